//! Decides what a member's files ask of its group. Pure.
//!
//! - The newest edit wins, also over a command. The *baseline* tells an edit from a file that is merely stale.
//! - All edited options are one edit, which applies whole or not at all. Only changed credentials are edits of their own,
//!   so that nothing holds up a revocation.
//! - No edit takes away what its author has not seen, or lifts a restriction that its author has not stated.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use operator_api::admin::config::Writer;
use operator_api::certificate::Validity;
use operator_api::config::Lapse;
use operator_api::config::group::{CLIENT_CRL, GroupConfig};
use operator_api::config::read_rules::ReadRules;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::config::client_cas;
use crate::config::credentials::{CREDENTIALS, after_removals, lapse, only_removes};
use crate::config::effects::{ADDRESSES, effects};
use crate::config::writers::{SOURCES, Writers};

/// The options in which machines may differ. Each may renew a hub's certificate by itself, and the members on one machine
/// need their own ports.
pub(super) const PER_MACHINE: [&str; 3] = [CERTIFICATE[0], CERTIFICATE[1], "service.http.listen"];
const CERTIFICATE: [&str; 2] = ["service.tls.certFile", "service.tls.keyFile"];

/// Digests by option.
pub type Digests = BTreeMap<String, String>;

/// What [`compare`] decides from.
pub(super) struct Facts<'a> {
    /// The group's options in the member's files.
    pub(super) own: &'a GroupConfig,
    /// The member's file as its author wrote it.
    pub(super) written: &'a Value,
    /// Whether an administrator keeps the service's options in that file, and not only in flags.
    pub(super) is_complete: bool,
    /// Whether `quorate-agent local` has written the file from its command line.
    pub(super) is_local: bool,
    /// The options whose files cannot be read, each with the reason.
    pub(super) unreadable: &'a [(&'static str, String)],
    pub(super) group: &'a GroupConfig,
    pub(super) writers: &'a Writers,
    /// The options that are being tried. An equal edit of the files is committed too, which ends their trial.
    pub(super) tried: &'a [String],
    /// Whether this option in `own` has a credential that the group has revoked.
    pub(super) revives: &'a dyn Fn(&str) -> bool,
    /// A digest that other members may see.
    pub(super) digest: &'a dyn Fn(&str) -> String,
}

/// The last comparison of the member's files with the group's configuration.
#[derive(Debug, Default)]
pub struct OwnFiles {
    /// Its result.
    pub found: Comparison,
    /// The options that members compare while the group stores none.
    pub running: Option<Digests>,
    pub(super) config: GroupConfig,
    /// The version that was compared; 0 if none was.
    pub(super) version: u64,
}

/// How a member's files differ from its group's configuration.
#[derive(Debug, Clone, Default)]
pub struct Comparison {
    /// Each option as the files had it when they last agreed with the group.
    pub(super) baseline: Digests,
    /// What the files ask for, credentials first.
    pub edits: Vec<Edit>,
    /// The unedited options that other members' files or a rollback have changed since.
    pub stale: Digests,
    /// The unedited options that a command has changed since.
    pub overridden: Digests,
}

/// Options that the group takes together or not at all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Edit {
    /// The changed and the removed options.
    pub options: BTreeSet<String>,
    /// The new values.
    pub(super) values: GroupConfig,
    /// The options that most members must have too. The digest of a removed one is empty.
    pub votes: Digests,
    /// Whether it changes credentials, so that absent members do not count.
    pub is_urgent: bool,
    /// Whether it only removes credentials. A member whose files never had them then agrees without an edit.
    pub is_revocation: bool,
    /// Why it must not be committed.
    pub held: Option<String>,
    /// Whether it replaces rules that these files never had, as after a restore. These then stay in force too.
    pub(super) keeps_rules: bool,
}

/// Compares a member's files with its group. `baseline` is `None` if the group has never seen them, as after a restore.
pub(super) fn compare(baseline: Option<Digests>, facts: &Facts<'_>) -> Comparison {
    let sha256 = |text: &str| hex::encode(Sha256::digest(text));
    let [own, group] = [facts.own, facts.group].map(|config| digests(config, &sha256));
    // Behind a virtual IP, all members need the same port, which is the last of these.
    let per_machine = &PER_MACHINE[..if group.contains_key(ADDRESSES) { 2 } else { 3 }];
    let [shared, of_group] =
        [facts.own, facts.group].map(|config| shared_digests(config, per_machine, facts.digest));
    let is_own = |option: &str| {
        CERTIFICATE.contains(&option)
            || !facts.is_commanded(option) && shared.get(option) == of_group.get(option)
    };
    let mut baseline = baseline.unwrap_or_else(|| {
        let mut unedited = own.clone();
        unedited.retain(|option, _| facts.is_unedited(option, is_own(option)));
        unedited
    });
    let (mut found, mut units) = (Comparison::default(), BTreeMap::<String, BTreeSet<String>>::new());
    let vote = |option: &String| (option.clone(), shared.get(option).cloned().unwrap_or_default());
    for option in BTreeSet::from_iter(own.keys().chain(group.keys()).chain(baseline.keys()).cloned()) {
        let [before, mine, ours] = [&baseline, &own, &group].map(|digests| digests.get(&option).cloned());
        if facts.why_unreadable(&option).is_some() && ours.is_some() && facts.is_commanded(&option) {
            // The group stores the content, so the machine need not keep a file that a command has replaced.
        } else if mine == ours && (mine == before || !facts.tried.contains(&option)) {
            baseline.remove(&option);
            baseline.extend(mine.map(|digest| (option, digest)));
        } else if mine != before {
            let unit = unit_of(&option, mine.is_some() && ours.is_some());
            units.entry(unit.to_owned()).or_default().insert(option);
        } else if is_own(&option) {
            // Machines may differ in it.
        } else if !facts.is_commanded(&option) {
            found.stale.extend([vote(&option)]);
        } else if mine.is_some() || facts.is_complete {
            found.overridden.extend([vote(&option)]);
        }
    }
    for (unit, mut options) in units.into_iter().rev() {
        let mut edit = Edit {
            votes: options
                .iter()
                .filter(|option| !is_own(option))
                .map(vote)
                .collect(),
            is_urgent: baseline.contains_key(&unit),
            ..Edit::default()
        };
        if unit == CERTIFICATE[0] {
            options.extend(CERTIFICATE.map(str::to_owned));
            // One machine may renew the certificate. Any other replacement could be a slip.
            edit.votes
                .extend((!facts.is_renewed()).then(|| (unit.clone(), (facts.digest)(&own[&unit]))));
        }
        options
            .iter()
            .for_each(|option| edit.values.copy(option, facts.own));
        // The options whose value in the group these files never had.
        let mut unseen = options.clone();
        unseen.retain(|option| {
            group
                .get(option)
                .is_some_and(|ours| baseline.get(option) != Some(ours))
        });
        edit.keeps_rules = unseen.iter().any(|option| {
            !baseline.contains_key(option) && !facts.is_commanded(option) && has_rules(facts.group, option)
        });
        edit.held = facts.why_held(&options, &unseen, &found);
        if edit.held.is_none() && CREDENTIALS.contains(&unit.as_str()) {
            facts.keep_only_removals(&unit, unseen.contains(&unit), &mut edit);
            edit.is_revocation = only_removes(&unit, &edit.values, facts.group);
        }
        edit.options = options;
        found.edits.push(edit);
    }
    Comparison { baseline, ..found }
}

/// Names the edit that a changed option belongs to. The empty name is that of the file as a whole.
fn unit_of(option: &str, stays_set: bool) -> &str {
    match stays_set {
        true if CERTIFICATE.contains(&option) => CERTIFICATE[0],
        true if CREDENTIALS.contains(&option) || client_cas::OPTIONS.contains(&option) => option,
        _ => "",
    }
}

impl Facts<'_> {
    fn is_commanded(&self, option: &str) -> bool {
        !self.writers.leave_to_files(option)
    }

    fn is_renewed(&self) -> bool {
        expiry(self.own) > expiry(self.group)
    }

    /// Whether an option in files of unknown age is no edit. They overrule no command, and bring back no older certificate.
    /// But they revoke credentials that a command has only taken from such a file.
    fn is_unedited(&self, option: &str, is_own: bool) -> bool {
        match self.is_commanded(option) {
            true => !(CREDENTIALS.contains(&option) && self.writers.of(option).contains(&Writer::File)),
            false => {
                let is_renewed = CERTIFICATE.contains(&option) && self.is_renewed();
                is_own && self.group.options.contains_key(option) && !is_renewed
            }
        }
    }

    /// If the `edit` of a list of credentials opens access by a slip, reduces it to its removals, or holds it if it has none.
    fn keep_only_removals(&self, option: &str, is_unseen: bool, edit: &mut Edit) {
        let revival = (is_unseen && (self.revives)(option))
            .then(|| format!("{option} would open access that the group has closed"));
        let Some(why) = revival.or_else(|| lapse(option, self.own, self.group)) else {
            return;
        };
        match after_removals(option, self.own, self.group) {
            Some(values) => edit.values = values,
            None => edit.held = Some(unless_meant(&why)),
        }
    }

    fn why_unreadable(&self, option: &str) -> Option<String> {
        let (_, why) = self.unreadable.iter().find(|(other, _)| *other == option)?;
        Some(format!("{why}; the previous version stays in use"))
    }

    /// Why an edit of `options` must wait for an administrator. `found` has the file's other differences.
    fn why_held(
        &self,
        options: &BTreeSet<String>,
        unseen: &BTreeSet<String>,
        found: &Comparison,
    ) -> Option<String> {
        if let Some(why) = options.iter().find_map(|option| self.why_unreadable(option)) {
            return Some(why);
        }
        let mut next = self.group.clone();
        options.iter().for_each(|option| next.copy(option, self.own));
        let unstated = Lapse::between(self.group, &next).into_iter().find(|lapse| {
            // A command line that no longer has a flag states that.
            let is_of_flag =
                self.is_local || !self.is_complete && self.writers.of(&lapse.field).contains(&Writer::Flags);
            let deletes =
                !is_of_flag && [SOURCES, ADDRESSES, Lapse::KEEP_DAYS].contains(&lapse.field.as_str());
            (lapse.opens || deletes) && !lapse.is_stated_in(self.written)
        });
        let undone = || {
            let mut commanded = unseen.iter().filter(|option| self.is_commanded(option));
            commanded.find_map(|option| {
                let effect = effects(&self.group.only(option), &next.only(option), &|_| None).pop()?;
                Some(format!("it {effect}, which a command has set"))
            })
        };
        let unprotected = || {
            let mut differing = found.stale.keys().chain(found.overridden.keys());
            let rules = differing.find(|option| options.contains(SOURCES) && has_rules(self.own, option))?;
            Some(format!(
                "the group does not have the file's {rules}, which may protect its sources"
            ))
        };
        let why = unstated
            .map(|lapse| lapse.to_string())
            .or_else(undone)
            .or_else(unprotected)?;
        Some(unless_meant(&why))
    }
}

fn unless_meant(why: &str) -> String {
    format!("{why}. If you mean that, run `quorate-agent config apply` with the file")
}

fn has_rules(config: &GroupConfig, option: &str) -> bool {
    ReadRules::of(&config.only(option)).is_some()
}

fn expiry(config: &GroupConfig) -> Option<i64> {
    let chain = base::pem::certificates(config.files.get(CERTIFICATE[0])?.as_bytes(), "certificate").ok()?;
    Some(Validity::of(chain.first()?)?.until)
}

/// Line endings do not count, because copies of a file may differ in them. Nor does a new issue of the same revocations.
fn digests(config: &GroupConfig, digest: &dyn Fn(&str) -> String) -> Digests {
    let digests = config.options.iter().map(|(option, value)| {
        let file = config.files.get(option);
        let revoked = file
            .filter(|_| option == CLIENT_CRL)
            .and_then(|pem| client_cas::revoked(pem));
        let text = revoked
            .or_else(|| Some(file?.replace("\r\n", "\n")))
            .unwrap_or_else(|| value.to_string());
        (option.clone(), digest(text.trim_end()))
    });
    digests.collect()
}

/// Digests what must be the same on all members: neither the options `per_machine`, nor where a source keeps its files.
pub(super) fn shared_digests(
    config: &GroupConfig,
    per_machine: &[&str],
    digest: &dyn Fn(&str) -> String,
) -> Digests {
    let mut config = config.clone();
    config
        .options
        .retain(|option, _| !per_machine.contains(&option.as_str()));
    let sources = config.options.get_mut(SOURCES).and_then(Value::as_array_mut);
    for source in sources.into_iter().flatten().filter_map(Value::as_object_mut) {
        source.remove("directory");
    }
    digests(&config, digest)
}

/// How the members stand towards one member's files.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tally {
    /// All members, with witnesses.
    pub members: usize,
    /// Those that are known to be unreachable.
    pub absent: usize,
    /// The reachable witnesses, which have no files.
    pub witnesses: usize,
    /// Those that agree, including the member itself.
    pub agreeing: usize,
}

impl Tally {
    /// Whether most members with files agree. For an urgent edit, only those of a running quorum count. Any other edit
    /// could be a slip, which the failure of another machine must not put into force.
    pub const fn is_majority(self, is_urgent: bool) -> bool {
        let excused = if is_urgent && 2 * self.absent < self.members {
            self.absent
        } else {
            0
        };
        2 * self.agreeing + excused + self.witnesses > self.members
    }
}

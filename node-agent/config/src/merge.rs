//! Decides what a member's files ask of its group. Pure.
//!
//! - The newest edit wins, whoever set the option before. The *baseline* tells an edit from a file that is merely stale.
//! - All edited options are one edit, which applies whole or not at all. Only changed credentials are edits of their own,
//!   so that nothing holds up a revocation.
//! - No edit opens access that its author has not seen and stated.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use operator_api::certificate::Validity;
use operator_api::config::Lapse;
use operator_api::config::group::GroupConfig;
use operator_api::config::read_rules::ReadRules;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::effects::{CREDENTIALS, restricts_access};
use crate::writers::{SOURCES, Writers};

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
    /// The options whose files cannot be read, each with the reason.
    pub(super) unreadable: &'a [(&'static str, String)],
    pub(super) group: &'a GroupConfig,
    pub(super) writers: &'a Writers,
    /// Whether this option in `own` has a credential that the group has revoked.
    pub(super) revives: &'a dyn Fn(&str) -> bool,
    /// A digest that other members may see.
    pub(super) digest: &'a dyn Fn(&str) -> String,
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
    pub overridden: BTreeSet<String>,
}

/// Options that the group takes together or not at all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Edit {
    /// The changed and the removed options.
    pub options: BTreeSet<String>,
    /// Those that most members must have too. The digest of a removed one is empty.
    pub votes: Digests,
    /// Whether it changes credentials, so that absent members do not count.
    pub is_urgent: bool,
    /// Why it must not be committed.
    pub held: Option<String>,
    /// Whether it replaces rules that its author may not have seen. These then stay in force too.
    pub(super) keeps_rules: bool,
}

/// Compares a member's files with its group. `baseline` is `None` if the group has never seen them, as after a restore.
pub(super) fn compare(baseline: Option<Digests>, facts: &Facts<'_>) -> Comparison {
    let sha256 = |text: &str| hex::encode(Sha256::digest(text));
    let [own, group] = [facts.own, facts.group].map(|config| digests(config, &sha256));
    // Behind a virtual IP, all members need the same port, which is the last of these.
    let per_machine = &PER_MACHINE[..if group.contains_key("addresses") { 2 } else { 3 }];
    let [shared, of_group] =
        [facts.own, facts.group].map(|config| shared_digests(config, per_machine, facts.digest));
    let is_commanded = |option: &str| !facts.writers.leave_to_files(option);
    let is_own = |option: &str| {
        CERTIFICATE.contains(&option) || !is_commanded(option) && shared.get(option) == of_group.get(option)
    };
    // Files of unknown age remove nothing, overrule no command, and bring back no older certificate.
    let mut baseline = baseline.unwrap_or_else(|| {
        let is_renewed =
            |option: &str| CERTIFICATE.contains(&option) && expiry(facts.own) > expiry(facts.group);
        let is_known = |option: &str| {
            is_commanded(option) || is_own(option) && group.contains_key(option) && !is_renewed(option)
        };
        own.clone()
            .into_iter()
            .filter(|(option, _)| is_known(option))
            .collect()
    });
    let (mut found, mut units) = (Comparison::default(), BTreeMap::<String, BTreeSet<String>>::new());
    let vote = |option: &String| (option.clone(), shared.get(option).cloned().unwrap_or_default());
    let mut stricter = Vec::new();
    for option in BTreeSet::from_iter(own.keys().chain(group.keys()).chain(baseline.keys()).cloned()) {
        let [before, mine, ours] = [&baseline, &own, &group].map(|digests| digests.get(&option).cloned());
        let unit = unit_of(&option, mine.is_some() && ours.is_some());
        if facts.why_unreadable(&option).is_some() && ours.is_some() && is_commanded(&option) {
            // The group stores the content, so the machine need not keep a file that a command has replaced.
        } else if mine == ours {
            baseline.remove(&option);
            baseline.extend(mine.map(|digest| (option, digest)));
        } else if mine != before {
            units.entry(unit.to_owned()).or_default().insert(option);
        } else if !is_own(&option) {
            stricter.extend(
                (unit.is_empty() && restricts_access(&facts.own.only(&option))).then(|| option.clone()),
            );
            match is_commanded(&option) {
                true => found.overridden.extend(mine.map(|_| option)),
                false => found.stale.extend([vote(&option)]),
            }
        }
    }
    for (unit, mut options) in units.into_iter().rev() {
        if unit == CERTIFICATE[0] {
            options.extend(CERTIFICATE.map(str::to_owned));
        } else if unit.is_empty() {
            // The author of an edit relies on all the restrictions in the file.
            options.extend(stricter.drain(..));
        }
        let is_unseen =
            |option: &&String| group.contains_key(*option) && baseline.get(*option) != group.get(*option);
        let unseen = Vec::from_iter(options.iter().filter(is_unseen));
        found.edits.push(Edit {
            votes: options
                .iter()
                .filter(|option| !is_own(option))
                .map(vote)
                .collect(),
            is_urgent: baseline.contains_key(&unit),
            held: facts.why_held(&options, &unseen),
            keeps_rules: unseen.iter().any(|option| {
                (is_commanded(option) || !baseline.contains_key(*option))
                    && ReadRules::of(&facts.group.only(option)).is_some()
            }),
            options,
        });
    }
    Comparison { baseline, ..found }
}

/// Names the edit that a changed option belongs to. The empty name is that of the file as a whole.
fn unit_of(option: &str, stays_set: bool) -> &str {
    match stays_set {
        true if CERTIFICATE.contains(&option) => CERTIFICATE[0],
        true if CREDENTIALS.contains(&option) => option,
        _ => "",
    }
}

impl Facts<'_> {
    fn why_unreadable(&self, option: &str) -> Option<String> {
        self.unreadable
            .iter()
            .find(|(other, _)| *other == option)
            .map(|(_, why)| why.clone())
    }

    /// `unseen` has those of the edit's `options` whose value in the group the files never had.
    fn why_held(&self, options: &BTreeSet<String>, unseen: &[&String]) -> Option<String> {
        if let Some(why) = options.iter().find_map(|option| self.why_unreadable(option)) {
            return Some(format!("{why}; the previous version stays in use"));
        }
        let mut next = self.group.clone();
        options.iter().for_each(|option| next.copy(option, self.own));
        let mut lapses = Lapse::between(self.group, &next).into_iter();
        let why = match lapses.find(|lapse| lapse.opens && !lapse.is_stated_in(self.written)) {
            Some(lapse) => format!("{} is missing or empty, which {}", lapse.field, lapse.effect),
            None => format!(
                "{} would open access that the group has closed",
                unseen.iter().find(|option| (self.revives)(option))?
            ),
        };
        Some(format!(
            "{why}. If you mean that, run `quorate-agent config apply` with the file"
        ))
    }
}

fn expiry(config: &GroupConfig) -> Option<i64> {
    let chain = base::pem::certificates(config.files.get(CERTIFICATE[0])?.as_bytes(), "certificate").ok()?;
    Some(Validity::of(chain.first()?)?.until)
}

/// Line endings do not count, because copies of a file may differ in them.
fn digests(config: &GroupConfig, digest: &dyn Fn(&str) -> String) -> Digests {
    let digests = config.options.iter().map(|(option, value)| {
        let text = config
            .files
            .get(option)
            .map_or_else(|| value.to_string(), |text| text.replace("\r\n", "\n"));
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

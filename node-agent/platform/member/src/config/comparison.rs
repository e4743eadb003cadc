//! Compares a member's files with its group's documents, and decides what follows from a difference. Pure.
//!
//! - A document that the commands do not own applies whole, once most members have the same one.
//! - Only an *edit* asks for that. The *baseline* tells it from files that are merely stale, as after a rollback.
//! - An edit that opens or deletes something by absence is held until an administrator confirms it.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use operator_api::admin::config::{EditConfig, FilesRequest, Writer};
use operator_api::config::group::{CLIENT_CRL, GroupConfig, HTTP_LISTEN, KIND, SOURCES};
use operator_api::config::read_rules::ReadRules;
use operator_api::config::{CERTIFICATE, Document, Lapse};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::config::credentials::{CREDENTIALS, lapse};
use crate::config::effects::ADDRESSES;
use crate::config::owners::{Owner, Owners, foreign};
use crate::config::{certificate, client_cas};

/// Digests by option.
pub type Digests = BTreeMap<String, String>;

/// What [`compare`] decides from.
pub(super) struct Facts<'a> {
    /// The group's options in the member's files.
    pub(super) own: &'a GroupConfig,
    /// The member's file as its author wrote it; null if it has only flags.
    pub(super) written: &'a Value,
    /// Whether `quorate-agent local` has written the file. A changed flag then changes only its option, as a command does.
    pub(super) is_local: bool,
    /// The options whose files cannot be read, each with the reason.
    pub(super) unreadable: &'a [(&'static str, String)],
    pub(super) group: &'a GroupConfig,
    pub(super) owners: &'a Owners,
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
    /// A digest of each document in the files. Members with the same one agree on that document.
    pub votes: Vec<String>,
    /// At most one for each document, and one for the certificate.
    pub differences: Vec<Difference>,
    /// Whether the sources are edited, and more is at stake than this machine's own directories.
    pub(super) awaits_sources: bool,
}

/// One document in a member's files, or its certificate, that the group does not take from these files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Difference {
    /// The options that differ.
    pub options: BTreeSet<String>,
    /// Those of them that have changed in the files.
    pub(super) edited: BTreeSet<String>,
    /// The document, if the commands own it.
    pub(super) foreign: Option<Document>,
    /// What most members must have too; `None` if this one decides alone.
    pub vote: Option<String>,
    /// Whether it only changes credentials, so that absent members do not count.
    is_urgent: bool,
    /// Why a file cannot be read.
    unreadable: Option<String>,
    /// Why it needs a confirmation.
    held: Option<String>,
    /// Whether only a reload of this machine confirms it. `config confirm` is meant for an edit that most members have.
    needs_reload: bool,
    /// The request that commits it.
    pub request: EditConfig,
}

/// What follows from a [`Difference`]. Each text says why it is not in force, and what to do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Nothing: the files repeat a document of the commands.
    None,
    /// Send its request to the leader.
    Submit,
    /// Other machines may still change.
    Wait(String),
    /// It needs an administrator.
    Refuse(String),
    /// It needs `config confirm`, which the text does not say; see [`Step::advice`].
    Held(String),
    /// Its request has not been committed, and is sent again.
    Failed(String),
    /// The leader has refused its request.
    Invalid(String),
    /// The files have options that were in force before the commands changed them.
    Note(String),
}

impl Step {
    /// The text of [`Step::Held`], with what to do.
    pub fn advice(why: &str) -> String {
        format!("{why}. To apply these files, run `quorate-agent config confirm`")
    }
}

impl Difference {
    /// Whether the files ask for it by themselves.
    pub(super) fn is_proposed(&self) -> bool {
        !self.edited.is_empty() && self.foreign.is_none() && self.unreadable.is_none() && self.held.is_none()
    }

    /// Says that it is not in force, and `why`.
    pub fn not_in_force(&self, why: &str) -> String {
        let list = |options: &BTreeSet<String>| Vec::from_iter(options.iter().cloned()).join(", ");
        match (self.edited.is_empty(), self.options.is_empty()) {
            (false, _) => format!(
                "this machine's edit of {} is not in force: {why}",
                list(&self.edited)
            ),
            (true, false) => format!(
                "this machine's files have another {} than the group: {why}",
                list(&self.options)
            ),
            (true, true) => format!("this machine's files have not taken over: {why}"),
        }
    }

    /// `tally` counts the members with the same [`Self::vote`]. `asked` is what an administrator permits just now.
    pub fn step(&self, tally: Tally, asked: FilesRequest) -> Step {
        let text = |why: &str| self.not_in_force(why);
        let is_agreed = self.vote.is_none() || tally.is_majority(self.is_urgent);
        let is_released = asked.confirm && (asked.reload || !self.needs_reload);
        let held = self.held.as_ref().filter(|_| !is_released).map(|why| {
            let refuse = |remedy: &str| Step::Refuse(text(&format!("{why}. If you mean that, {remedy}")));
            match self.foreign {
                Some(_) => refuse("add --yes"),
                None if self.needs_reload => {
                    refuse("run `quorate-agent config reload --yes` on this machine")
                }
                None => Step::Held(text(why)),
            }
        });
        let refusal = self.unreadable.as_deref().map(text).map(Step::Refuse).or(held);
        match (self.foreign.filter(|_| !asked.take_over), refusal) {
            (Some(_), _) if self.options.is_empty() => Step::None,
            (Some(document), _) if self.edited.is_empty() => {
                Step::Note(text(&foreign(document, Owner::Files)))
            }
            (Some(document), _) => Step::Refuse(text(&foreign(document, Owner::Files))),
            // A rollback or a restore has overruled the files, or this machine has missed an edit.
            _ if self.edited.is_empty() && self.foreign.is_none() && !(asked.confirm && is_agreed) => {
                let advice = "update them from `quorate-agent config show`";
                match is_agreed {
                    true => Step::Held(text(&format!("{advice}, or compare them with `config diff`"))),
                    false => Step::Wait(text(advice)),
                }
            }
            (_, Some(refusal)) => refusal,
            _ if is_agreed => Step::Submit,
            _ if self.foreign.is_some() => Step::Wait(text(
                "give most members the same options, reload them, and repeat this",
            )),
            _ => Step::Wait(text("make the same edit on most members, and reload them")),
        }
    }
}

/// Compares a member's files with its group. `baseline` is `None` if the group has never seen them, as after a restore.
pub(super) fn compare(baseline: Option<Digests>, facts: &Facts<'_>) -> Comparison {
    let sha256 = |text: &str| hex::encode(Sha256::digest(text));
    let [own, group] = [facts.own, facts.group].map(|config| digests(config, &sha256));
    let has_one_port = group.contains_key(ADDRESSES);
    let [shared, of_group] =
        [facts.own, facts.group].map(|config| shared_digests(config, has_one_port, facts.digest));
    let is_shared =
        |option: &str| !facts.owners.is_commanded(option) && shared.get(option) == of_group.get(option);
    let is_foreign =
        |option: &str| Document::of(option).is_some_and(|document| facts.is_of_commands(document));
    let mut baseline = baseline.unwrap_or_else(|| {
        let mut unedited = own.clone();
        unedited.retain(|option, _| match CERTIFICATE.contains(&option.as_str()) {
            true => group.contains_key(option) && !certificate::is_newer(facts.own, facts.group),
            false => is_foreign(option) || is_shared(option) || facts.owners.is_commanded(option),
        });
        unedited
    });
    let mut found = Comparison::default();
    let all = BTreeSet::from_iter(own.keys().chain(group.keys()).chain(baseline.keys()).cloned());
    for document in [Some(Document::Group), Some(Document::Service), None] {
        let options = Vec::from_iter(
            all.iter()
                .filter(|option| Document::of(option) == document && *option != KIND),
        );
        let foreign = document.filter(|document| facts.is_of_commands(*document));
        let is_stated = options.iter().any(|option| own.contains_key(*option));
        let mut difference = Difference {
            foreign,
            ..Difference::default()
        };
        let mut unseen = BTreeSet::new();
        for &option in &options {
            let [mine, ours] = [&own, &group].map(|digests| digests.get(option));
            // A machine's own client CAs apply while the group stores none.
            let is_own = ours.is_none() && client_cas::OPTIONS.contains(&option.as_str());
            if mine == ours || foreign.is_some() && (!is_stated || is_own) {
                baseline.remove(option);
                baseline.extend(mine.map(|digest| (option.clone(), digest.clone())));
            }
            // The group stores the content, so the machine need not keep a file that a command has replaced.
            let is_replaced = ours.is_some()
                && facts.why_unreadable(option).is_some()
                && (foreign.is_some() || facts.owners.is_commanded(option));
            let is_edited = mine != baseline.get(option) && !is_replaced;
            let is_whole = document.is_some() && !facts.is_local;
            if mine != ours && (is_edited || is_whole && !is_shared(option)) {
                difference.options.insert(option.clone());
                difference.edited.extend(is_edited.then(|| option.clone()));
                unseen.extend((ours.is_some() && baseline.get(option) != ours).then_some(option.as_str()));
            }
        }
        found.awaits_sources |= difference.edited.contains(SOURCES)
            && (foreign.is_some() || !difference.options.iter().all(|option| is_shared(option)));
        let stated = shared.iter().filter(|(option, _)| options.contains(option));
        let vote = (facts.digest)(&format!("{document:?} {:?}", Vec::from_iter(stated)));
        found.votes.push(vote.clone());
        if foreign.map_or(!difference.options.is_empty(), |_| is_stated) {
            // One machine may renew a certificate, but only most may remove it.
            let decides_alone = facts.is_local || document.is_none() && is_stated;
            difference.needs_reload = decides_alone && !facts.is_local;
            difference.vote = (!decides_alone).then_some(vote);
            facts.complete(&mut difference, &options, &unseen);
            found.differences.push(difference);
        }
    }
    Comparison { baseline, ..found }
}

impl Facts<'_> {
    fn is_of_commands(&self, document: Document) -> bool {
        !self.is_local && self.owners.of(document, self.group) == Some(Owner::Commands)
    }

    /// Adds the request to a `difference` in the document with these `options`, and what stands in its way. `unseen` has the
    /// options whose value in the group these files never had.
    fn complete(&self, difference: &mut Difference, options: &[&String], unseen: &BTreeSet<&str>) {
        let (mut next, request) = (self.group.clone(), &mut difference.request);
        for &option in options {
            // A certificate needs its key, whichever of them has changed.
            if difference.options.contains(option) || CERTIFICATE.contains(&option.as_str()) {
                next.copy(option, self.own);
            }
            request.config.copy(option, &next);
            request.named.insert(option.clone());
        }
        (request.writer, request.take_over) = (Writer::File, difference.foreign.is_some());
        request.keeps_rules = unseen.iter().any(|option| {
            !self.owners.is_commanded(option) && ReadRules::of(&self.group.only(option)).is_some()
        });
        let is_credential = |option: &String| {
            (CREDENTIALS.contains(&option.as_str()) || client_cas::OPTIONS.contains(&option.as_str()))
                && self.group.options.contains_key(option)
                && self.own.options.contains_key(option)
        };
        difference.is_urgent =
            difference.foreign.is_none() && unseen.is_empty() && difference.options.iter().all(is_credential);
        difference.unreadable = difference
            .options
            .iter()
            .find_map(|option| self.why_unreadable(option));
        difference.held = self.why_held(&next, unseen);
    }

    fn why_unreadable(&self, option: &str) -> Option<String> {
        let (_, why) = self.unreadable.iter().find(|(other, _)| *other == option)?;
        Some(format!("{why}; the previous version stays in use"))
    }

    /// Why a change to `next` must wait for an administrator.
    fn why_held(&self, next: &GroupConfig, unseen: &BTreeSet<&str>) -> Option<String> {
        let unstated = Lapse::between(self.group, next).into_iter().find(|lapse| {
            // A command line that no longer has a flag states that.
            let is_of_flag = self.is_local || self.written.is_null() && lapse.field == ADDRESSES;
            let deletes =
                !is_of_flag && [SOURCES, ADDRESSES, Lapse::KEEP_DAYS].contains(&lapse.field.as_str());
            (lapse.opens || deletes || unseen.contains(lapse.option())) && !lapse.is_stated_in(self.written)
        });
        let opening = |option: &str| {
            let revives = unseen.contains(option) && (self.revives)(option);
            let revival = revives.then(|| format!("{option} would open access that the group has closed"));
            revival.or_else(|| lapse(option, next, self.group))
        };
        let older = || {
            certificate::is_newer(self.group, next).then(|| "the group has a newer certificate".to_owned())
        };
        unstated
            .map(|lapse| lapse.to_string())
            .or_else(|| CREDENTIALS.into_iter().find_map(opening))
            .or_else(older)
    }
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

/// Digests what must be the same on all members. Each may renew a hub's certificate, and keep a source's files in another
/// place. The members on one machine need their own HTTP ports, unless a virtual IP makes the group have one port.
pub(super) fn shared_digests(
    config: &GroupConfig,
    has_one_port: bool,
    digest: &dyn Fn(&str) -> String,
) -> Digests {
    let mut config = config.clone();
    config.options.retain(|option, _| {
        !CERTIFICATE[1..].contains(&option.as_str()) && (has_one_port || option != HTTP_LISTEN)
    });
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

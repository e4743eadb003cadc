//! The member's own files as a writer. An edit is committed once most members have it, so that a slip on one machine
//! changes nothing.

use std::sync::{Arc, PoisonError};

use base::Settled;
use operator_api::MemberConfig;
use operator_api::admin::config::{EditConfig, Writer};
use operator_api::config::Deployment;
use operator_api::config::group::{FILE_OPTIONS, GroupConfig, Scope};
use operator_api::config::read_rules::ReadRules;
use replication::{CONFIG_VERSIONS_MAX, NoRules};
use tokio::time::Instant;

use crate::baseline::{self, Digests, OwnFiles};
use crate::effective::{Part, Reading, read_own_files};
use crate::effects::{restricts_access, revives};
use crate::live::LiveConfig;
use crate::version::Version;
use crate::writers::{SOURCES, Writers};

const HTTP_LISTEN: &str = "service.http.listen";
const HEALTH_PART: &str = "own configuration file";

impl LiveConfig {
    /// A digest of each of the group's options that this member takes from its own file; `None` if it need not be
    /// compared.
    pub fn digests(&self) -> Option<Digests> {
        self.0.state.borrow().own_files.running.clone()
    }

    /// A digest of each option that was edited in this member's files, and that the group lacks.
    pub fn edits(&self) -> Digests {
        self.0.state.borrow().own_files.edits.clone()
    }

    /// A digest of each option in which this member's unedited file differs from the group. If most members have the same,
    /// a rollback has overruled the files.
    pub fn stale_options(&self) -> Digests {
        self.0.state.borrow().own_files.stale.clone()
    }

    /// Whether a starting member should wait for its edits: they restrict access, need no other member's consent, or
    /// may adapt a restored group to its new site.
    pub(super) fn has_urgent_edits(&self) -> bool {
        let awaits_all = self.is_new()
            || self.own().deployment() == Deployment::Local
            || self.node().status().members.len() <= 1;
        let files = &self.0.state.borrow().own_files;
        restricts_access(&files.edited) || awaits_all && !files.edits.is_empty()
    }

    /// Whether an option such as `tokensFile` has just been added. If that file is unusable, a start from the stored
    /// options would leave open what the administrator means to close.
    pub(super) fn names_new_file(&self, version: &Version) -> bool {
        let (own, stored) = (self.own(), version.config.as_ref());
        let known = baseline::read(&own.data_dir).unwrap_or_default();
        GroupConfig::of_member(&own, false)
            .file_options()
            .any(|(option, _)| {
                version.writers.admit_files(option)
                    && !known.contains_key(option)
                    && stored.is_some_and(|stored| !stored.options.contains_key(option))
            })
    }

    /// The request that commits those [edits](Self::edits) for whose option and digest `has_majority` holds.
    pub fn agreed_edit(&self, has_majority: impl Fn(&str, &String) -> bool) -> Option<EditConfig> {
        let (files, mut edit) = (self.0.state.borrow().own_files.clone(), EditConfig::default());
        for (option, digest) in &files.edits {
            if files.local.contains(option) || has_majority(option, digest) {
                edit.config.copy(option, &files.edited);
                edit.named.insert(option.clone());
            }
        }
        (edit.writer, edit.flags, edit.if_version) =
            (Writer::File, self.0.flags.clone(), Some(files.version));
        edit.keeps_rules = !edit.named.is_disjoint(&files.undated);
        edit.comment = format!("the files of {}", self.own().name);
        (!edit.named.is_empty()).then_some(edit)
    }

    /// Reads the member's own files, records their edits, and reports conflicts. Blocks.
    pub(super) fn compare_own_files(&self) {
        let (own, (number, version)) = (self.own(), self.in_force());
        if own.deployment() == Deployment::Pod || self.0.part == Part::Witness {
            return;
        }
        let mut files = OwnFiles {
            version: number,
            running: self.running_digests(&version),
            ..OwnFiles::default()
        };
        let mut problems = Vec::new();
        if let Some(group) = version.config.as_ref().filter(|group| !group.is_managed) {
            let known = self.0.state.borrow().own_files.baseline.clone();
            let before = known.or_else(|| baseline::read(&own.data_dir));
            files.baseline.clone_from(&before);
            problems = self.find_edits(&mut files, group, &version.writers);
            if let Some(base) = files.baseline.as_ref().filter(|_| files.baseline != before)
                && let Err(error) = baseline::write(&own.data_dir, base)
            {
                tracing::warn!(%error, "cannot record the state of the configuration file");
            }
        }
        match problems.is_empty() {
            true => self.node().health().well(HEALTH_PART),
            false => self.node().health().trouble(HEALTH_PART, problems.join("; ")),
        }
        self.0.state.send_modify(|state| state.own_files = files);
    }

    /// Reads the member's files. A start or a reload says that they are complete; a later change must have settled.
    fn settled_files(&self, own: &Arc<MemberConfig>) -> Reading {
        let reading = read_own_files(own);
        let mut last = self.0.polled.lock().unwrap_or_else(PoisonError::into_inner);
        last.take_if(|(loaded, _)| !Arc::ptr_eq(loaded, own));
        let (_, files) = last.get_or_insert_with(|| (own.clone(), Settled::new(reading.clone())));
        files.after(reading, Instant::now()).clone()
    }

    /// Fills in the edits and the baseline of `files`. Returns the conflicts, and why files cannot be read.
    fn find_edits(&self, files: &mut OwnFiles, group: &GroupConfig, writers: &Writers) -> Vec<String> {
        let (own, mut problems) = (self.own(), Vec::new());
        let (named, unreadable) = self.settled_files(&own);
        let (mut digests, of_group) = (baseline::digests(&named), baseline::digests(group));
        let (shared, shared_of_group) = (
            self.shared_digests(named.clone()),
            self.shared_digests(group.clone()),
        );
        let is_local = |option: &String| {
            named.options.contains_key(option)
                && group.options.contains_key(option)
                && shared.get(option) == shared_of_group.get(option)
        };
        // Files that are new to the group remove nothing. At the upgrade of an applied configuration, they are no edit.
        let mut base = files.baseline.take().unwrap_or_else(|| {
            digests
                .clone()
                .into_iter()
                .filter(|(option, _)| is_local(option) || !writers.began_with_files)
                .collect()
        });
        for (option, error) in unreadable {
            digests.remove(option);
            digests.extend(base.get(option).map(|digest| (option.to_owned(), digest.clone())));
            problems.extend(
                writers
                    .leave_to_files(option)
                    .then(|| format!("{error}; the previous version stays in use")),
            );
        }
        for option in baseline::edited(&mut base, &digests, &of_group, writers) {
            // A file that the group has never seen, as after a restore, overrules no command.
            let may_write =
                writers.leave_to_files(&option) || writers.admit_files(&option) && base.contains_key(&option);
            if self.0.part == Part::Member && may_write {
                if !base.contains_key(&option) && self.is_outdated(&option, &named, group) {
                    problems.push(format!(
                        "this machine's {option} is ignored, because it would open access that the group has closed: update \
                         it from `quorate-agent config show`, or run `quorate-agent config apply` with the file"
                    ));
                    continue;
                }
                if !base.contains_key(&option) && is_rule_of(group, &option) {
                    files.undated.insert(option.clone());
                }
                files.edited.copy(&option, &named);
                files
                    .edits
                    .insert(option.clone(), shared.get(&option).cloned().unwrap_or_default());
                files
                    .local
                    .extend((is_local(&option) && writers.leave_to_files(&option)).then_some(option));
            } else if self.0.part.takes(own.service.kind(), &option, false)
                && !writers.leave_to_files(&option)
            {
                problems.push(format!(
                        "this machine's {option} is ignored, because the group has another value from {}: run `quorate-agent config \
                         apply` with the file, or remove the option from it",
                        Writer::list(&writers.of(&option))
                    ));
            }
        }
        files.stale = shared;
        files.stale.retain(|option, digest| {
            let is_read = named.files.contains_key(option) || !FILE_OPTIONS.contains(&option.as_str());
            is_read
                && shared_of_group.get(option) != Some(digest)
                && writers.leave_to_files(option)
                && !files.edits.contains_key(option)
        });
        files.baseline = Some(base);
        problems
    }

    /// Whether `option` in the `own` files [`revives`] a credential, as on a machine that was rebuilt from an old image.
    fn is_outdated(&self, option: &str, own: &GroupConfig, group: &GroupConfig) -> bool {
        let history = self.node().config().borrow().versions().to_vec();
        let mut earlier = history
            .iter()
            .filter_map(|version| self.open(version).ok()?.config);
        // A version that the group has forgotten may have had any of them.
        let has_forgotten = history
            .last()
            .is_some_and(|newest| newest.version > CONFIG_VERSIONS_MAX as u64);
        group.options.contains_key(option)
            && (has_forgotten && revives(option, own, group, own)
                || earlier.any(|earlier| revives(option, own, group, &earlier)))
    }

    fn running_digests(&self, version: &Version) -> Option<Digests> {
        // `local` gives all members the same file.
        if self.0.part != Part::Member
            || self.own().deployment() != Deployment::Machine
            || self.keys().of_config().is_none()
            || self.0.state.borrow().no_rules == Some(NoRules::Unusable)
        {
            return None;
        }
        let Ok(mut running) = self.effective().exported(false) else {
            // A file that is being replaced may be unreadable for a moment.
            return self.digests();
        };
        let kind = self.own().service.kind();
        running.options.retain(|option, _| {
            version.config.is_none()
                || Scope::of(kind, option, false) == Scope::Restart && version.writers.leave_to_files(option)
        });
        Some(self.shared_digests(running))
    }

    /// Digests the options that must be the same on all members.
    fn shared_digests(&self, mut group: GroupConfig) -> Digests {
        // Members on one machine need their own ports, and each machine may keep a source's files in another place.
        group.options.remove(HTTP_LISTEN);
        let sources = group
            .options
            .get_mut(SOURCES)
            .and_then(serde_json::Value::as_array_mut);
        for source in sources
            .into_iter()
            .flatten()
            .filter_map(serde_json::Value::as_object_mut)
        {
            source.remove("directory");
        }
        baseline::digests_with(&group, |text| self.keys().digest(text))
    }
}

/// Whether `option` is one of a boot server's rules, and `group` has set it.
fn is_rule_of(group: &GroupConfig, option: &str) -> bool {
    ReadRules::OPTIONS.contains(&option) && group.options.contains_key(option)
}

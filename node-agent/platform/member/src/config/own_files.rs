//! Reads the member's own files for `comparison.rs`, and keeps their baseline in the data directory.

use std::sync::Arc;

use base::atomic::Fsync;
use base::{Settled, StateFile};
use operator_api::MemberConfig;
use operator_api::admin::config::EditConfig;
use operator_api::config::Deployment;
use operator_api::config::group::GroupConfig;
use replication::{CONFIG_VERSIONS_MAX, NoRules};
use tokio::time::Instant;

use crate::config::client_cas;
use crate::config::comparison::{Comparison, Difference, Digests, Facts, compare, shared_digests};
use crate::config::credentials::revives;
use crate::config::effective::{Part, Reading, read_own_files};
use crate::config::effects::restricts_access;
use crate::config::live::LiveConfig;
use crate::config::version::Version;

const BASELINE_FILE: &str = "config-baseline.json";

/// The last comparison of the member's files with the group's configuration.
#[derive(Debug, Default)]
pub struct OwnFiles {
    /// Its result.
    pub found: Comparison,
    /// The options that members compare while the group stores none.
    pub running: Option<Digests>,
    config: GroupConfig,
    /// The version that was compared; 0 if none was.
    version: u64,
}

impl LiveConfig {
    /// How this member's files differ from the group's configuration.
    pub fn compared(&self) -> Arc<OwnFiles> {
        self.0.state.borrow().own_files.clone()
    }

    /// The request that commits one of the differences in `files`.
    pub fn request_for(&self, files: &OwnFiles, difference: &Difference) -> EditConfig {
        let mut request = difference.request.clone();
        request.if_version = Some(files.version);
        request.comment = format!("the files of {}", self.own().name);
        request
    }

    /// Whether a starting member should wait for its edits: they restrict access, need no other member's consent, or
    /// may adapt a restored group to its new site.
    pub(super) fn has_urgent_edits(&self) -> bool {
        let awaits_all = self.is_new()
            || self.own().deployment() == Deployment::Local
            || self.node().status().members.len() <= 1;
        let files = self.compared();
        let mut edited = files
            .found
            .differences
            .iter()
            .filter(|difference| difference.is_proposed())
            .flat_map(|difference| &difference.edited);
        edited.any(|option| awaits_all || restricts_access(&files.config.only(option)))
    }

    /// Whether an option such as `tokensFile` has just been added. If that file is unusable, a start from the stored
    /// options would leave open what the administrator means to close.
    pub(super) fn names_new_file(&self, version: &Version) -> bool {
        let files = self.compared();
        files.config.file_options().any(|(option, _)| {
            !files.found.baseline.contains_key(option)
                && version
                    .config
                    .as_ref()
                    .is_some_and(|stored| !stored.options.contains_key(option))
        })
    }

    /// Compares the member's own files with a version. Blocks.
    pub(super) fn compare_own_files(&self, number: u64, version: &Version) {
        let (own, last) = (self.own(), self.compared());
        if own.deployment() == Deployment::Pod || self.0.part != Part::Member {
            return;
        }
        let mut files = OwnFiles::default();
        match &version.config {
            Some(group) if group.is_managed => {}
            Some(group) => {
                let file = StateFile::new(&own.data_dir, BASELINE_FILE);
                let (mut config, unreadable) = self.settled_files(&own);
                let before = (last.version > 0).then(|| last.found.baseline.clone());
                let before = before.or_else(|| stored_baseline(&file));
                // They become an edit when all members can store them.
                for option in client_cas::OPTIONS
                    .into_iter()
                    .filter(|_| self.may_have_older_peers())
                {
                    let was_stored = before.as_ref().is_some_and(|before| before.contains_key(option));
                    if !was_stored && !group.options.contains_key(option) {
                        config.copy(option, group);
                    }
                }
                let written = self.0.state.borrow().written.clone();
                let facts = Facts {
                    own: &config,
                    written: &written,
                    is_local: own.deployment() == Deployment::Local,
                    unreadable: &unreadable,
                    group,
                    owners: &version.owners,
                    revives: &|option| self.is_outdated(option, &config, group),
                    digest: &|text| self.keys().digest(text),
                };
                files.found = compare(before.clone(), &facts);
                if before.as_ref() != Some(&files.found.baseline)
                    && let Err(error) = file.write(&files.found.baseline, Fsync::Yes)
                {
                    tracing::warn!(%error, "cannot record the state of the configuration file");
                }
                (files.config, files.version) = (config, number);
            }
            None => files.running = self.running_digests(),
        }
        self.0
            .state
            .send_modify(|state| state.own_files = Arc::new(files));
    }

    /// Reads the member's files. A start or a reload says that they are complete; a later change must have settled.
    fn settled_files(&self, own: &Arc<MemberConfig>) -> Reading {
        let reading = read_own_files(own);
        let mut last = self.0.polled.lock();
        last.take_if(|(loaded, _)| !Arc::ptr_eq(loaded, own));
        let (_, files) = last.get_or_insert_with(|| (own.clone(), Settled::new(reading.clone())));
        files.after(reading, Instant::now()).clone()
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
        revives(option, own, group, own)
            && (has_forgotten || earlier.any(|earlier| revives(option, own, group, &earlier)))
    }

    fn running_digests(&self) -> Option<Digests> {
        // `local` gives all members the same file.
        if self.own().deployment() != Deployment::Machine
            || self.keys().of_config().is_none()
            || self.0.state.borrow().no_rules == Some(NoRules::Unusable)
        {
            return None;
        }
        match self.effective().exported(false) {
            Ok(running) => Some(shared_digests(&running, false, &|text| self.keys().digest(text))),
            // A file that is being replaced may be unreadable for a moment.
            Err(_) => self.compared().running.clone(),
        }
    }
}

/// Reads the baseline. A damaged one leaves the age of the member's files unknown, which is the case in which [`compare`]
/// trusts them least.
fn stored_baseline(file: &StateFile<Digests>) -> Option<Digests> {
    file.read().unwrap_or_else(|error| {
        tracing::warn!(%error, "this machine's last edits are unknown, so its files count as those of a new machine");
        None
    })
}

//! Syncs the group's files with one source. Files that cannot be read, or that the source does not own, are left alone.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use replication::Replica;
use tftp_core::path::FilePath;
use tftp_core::state::{ContentHash, NewFile, TftpState};
use tftp_server::files::{DeclineKind, ExpectedContent, PutError, StagedChange};
use tokio::time::Instant;

use super::claims::Claims;
use super::drift::Drift;
use super::held::Hashes;
use super::plan::{Plan, SourceListing, plan};
use super::records::Records;
use super::settle::{Readiness, Settling};
use super::source::{Copies, Source};
use super::{Sources, baseline};

type Change<'a> = StagedChange<'a, Replica<TftpState>>;

/// Syncs one source: imports its new and changed files, and removes those that it no longer has.
pub(super) struct SourceSync {
    pub(super) name: String,
    sources: Sources,
    replica: Replica<TftpState>,
    records: Records,
    claims: Claims,
    /// Whether a change of the group's files may be an upload that tools expect in the directory at once.
    is_writable: bool,
    /// Files whose import failed and will be retried.
    failures: BTreeMap<FilePath, Failure>,
    settling: Settling,
    /// The last warning about name conflicts. It is logged again only when it changes.
    conflict_warning: String,
    /// The value of [`TftpState::files_changed`] at the last scan, to detect changes of the group's files.
    seen: u64,
    /// Set if the members' copies of the source can differ.
    drift: Option<Drift>,
    /// Where the baseline of `drift` is stored; `None` if the copies converge by themselves.
    baseline_file: Option<PathBuf>,
    /// Since when this member's copy has differed from the group's files.
    differs_since: Option<Instant>,
}

impl Drop for SourceSync {
    fn drop(&mut self) {
        self.reset();
    }
}

/// The retry state of a file whose import failed.
struct Failure {
    content: ContentHash,
    reason: String,
    count: u32,
    again_at: Instant,
}

/// The outcome of one sync pass.
pub(super) enum SyncOutcome {
    /// Everything that can be imported has been imported.
    Done,
    /// Some files are still changing.
    Unsettled,
    /// The group cannot store files at the moment, for example while its first members join.
    Unavailable,
}

impl SourceSync {
    pub(super) fn new(source: &Source, sources: &Sources) -> Self {
        Self {
            name: source.settings.name().to_owned(),
            sources: sources.clone(),
            replica: sources.replica.clone(),
            records: Records::new(source, sources),
            claims: Claims::default(),
            is_writable: source.writable.is_some(),
            failures: BTreeMap::new(),
            settling: Settling::default(),
            conflict_warning: String::new(),
            seen: 0,
            drift: None,
            baseline_file: None,
            differs_since: None,
        }
    }

    /// Starts tracking how this member's copy differs from the group's files, if it can.
    pub(super) async fn track(&mut self, copies: &Copies) {
        match copies {
            Copies::Same => {}
            Copies::Lagging => self.drift = Some(Drift::new(None, true)),
            Copies::Independent(file) => {
                // A source that was dropped starts afresh, or its former files would count as removed on purpose.
                let is_known = self.sources.record(&self.name).is_some() || !self.group_files().is_empty();
                let stored = baseline::load(file.clone()).await.filter(|_| is_known);
                self.drift = Some(Drift::new(stored, false));
                self.baseline_file = Some(file.clone());
            }
        }
    }

    /// Compares this member's copy with the group's files, and stores the baseline. Returns the files that differ.
    async fn compare(&mut self, listing: &SourceListing, group: &Hashes) -> Vec<FilePath> {
        let Some(drift) = &mut self.drift else {
            return Vec::new();
        };
        let (differing, is_changed) = drift.compare(listing, group);
        if let (true, Some(file), Some(agreed)) = (is_changed, &self.baseline_file, &drift.baseline)
            && let Err(error) = baseline::store(file, agreed).await
        {
            tracing::warn!(source = self.name, %error, "cannot store which files of a source agree with the group");
        }
        differing
    }

    /// On a follower: compares `listing` with the group's files whenever they change, and raises an alarm about a
    /// lasting difference.
    pub(super) async fn keep_comparing(&mut self, listing: &SourceListing) -> Infallible {
        let (mut seen, mut differing) = (None, Vec::new());
        loop {
            let changes = self.replica.local(TftpState::files_changed);
            if seen != Some(changes) && self.replica.is_caught_up() {
                let group = self.records.compare(listing);
                differing = self.compare(listing, &group).await;
                self.replica
                    .local(|state| differing.retain(|path| !self.has_other_owner(state, path)));
                seen = Some(changes);
            }
            if self.baseline_file.is_some() {
                self.records.flush().await;
            }
            let trouble = listing.trouble.clone().or_else(|| outdated(differing.iter()));
            self.note_difference(trouble.is_some());
            let is_due = self.baseline_file.is_some() && self.has_differed_for(DIFFERS_ALARM_AFTER);
            self.alarm(trouble.filter(|_| is_due));
            tokio::time::sleep(COMPARE_INTERVAL).await;
        }
    }

    /// On the leader: removes from `plan` the steps that would undo another member's changes. Returns the alarm about
    /// them.
    async fn hold_back(
        &mut self,
        listing: &SourceListing,
        plan: &mut Plan,
        is_accepted: bool,
    ) -> Option<String> {
        self.drift.as_ref()?;
        let group = self.group_files();
        self.compare(listing, &group).await;
        let is_overdue = self.is_lag_overdue();
        let drift = self.drift.as_mut()?;
        drift.decide(listing, &group);
        drift.held.spare(plan, is_overdue || is_accepted);
        let is_own = |path: &&FilePath| plan.conflicts.binary_search(path).is_err();
        let alarm = outdated(drift.held.differing().filter(is_own));
        self.note_difference(alarm.is_some());
        alarm.filter(|_| self.baseline_file.is_some())
    }

    /// Whether a pod's copy of a ConfigMap has differed for so long that it cannot be a delayed update.
    fn is_lag_overdue(&self) -> bool {
        self.baseline_file.is_none() && self.has_differed_for(KUBELET_LAG_MAX)
    }

    fn note_difference(&mut self, differs: bool) {
        self.differs_since = differs.then(|| self.differs_since.unwrap_or_else(Instant::now));
    }

    fn has_differed_for(&self, duration: Duration) -> bool {
        self.differs_since
            .is_some_and(|since| since.elapsed() >= duration)
    }

    /// Raises the alarm that no member has the name that the source is tied to.
    pub(super) fn report_missing(&self, member: &str) {
        let alarm = format!(
            "file source `{}` is tied to {member}, which is not a member: set `member` to a name that `status` lists",
            self.name
        );
        self.replica.health().trouble(self.health_key(), alarm);
    }

    /// Scans the source, after writing the pending uploads into it.
    async fn list(&mut self, source: &mut Source) -> SourceListing {
        let listing = source.scan(self.uploads()).await;
        self.seen = self.replica.local(TftpState::files_changed);
        self.records.compare(&listing);
        // A directory that lacks the source's files may be the place of a missing mount.
        let is_known = listing.location.is_some() && self.records.contact.established().is_some();
        if let Some(writable) = source.writable.as_ref().filter(|_| is_known)
            && self.claims.write_back(&self.records, writable).await
        {
            return source.scan(self.uploads()).await;
        }
        listing
    }

    /// Takes the listed names that have no source. Returns whether the source has got any.
    async fn claim(&mut self, listing: &SourceListing, source: &Source, is_accepted: bool) -> bool {
        let held = self.drift.as_ref().map(|drift| &drift.held.0);
        let is_outdated = |path: &FilePath| held.is_some_and(|held| held.contains_key(path));
        let (claims, listed) = (&mut self.claims, (listing, source.writable.as_ref()));
        claims.take(&self.records, listed, is_accepted, is_outdated).await
    }

    /// The group's files from this source that were written back to it.
    fn uploads(&self) -> Hashes {
        self.replica.local(|state| {
            let own = state
                .uploads()
                .filter(|(path, _)| state.origin(path) == Some(&self.name));
            own.map(|(path, file)| (path.clone(), file.content)).collect()
        })
    }

    /// Scans the source and applies the differences to the group, once the source has stopped changing.
    pub(super) async fn scan(&mut self, source: &mut Source) -> SyncOutcome {
        let mut listing = self.list(source).await;
        let is_accepted = self.records.is_accepted();
        if is_accepted && listing.location.is_some() {
            listing.uncertainty = None;
        }
        let (mut plan, mut outdated) = self.plan(&listing, is_accepted).await;
        if self.claim(&listing, source, is_accepted).await {
            (plan, outdated) = self.plan(&listing, is_accepted).await;
        }
        self.failures
            .retain(|path, _| plan.put.binary_search_by(|(listed, _)| listed.cmp(path)).is_ok());
        let now = Instant::now().into_std();
        let outcome = match self.settling.check(&plan.unsettled, &plan.remove, now) {
            Readiness::Changing => SyncOutcome::Unsettled,
            readiness => self.import(source, &plan, readiness).await,
        };
        if matches!(outcome, SyncOutcome::Unavailable) {
            self.report(false);
            return outcome;
        }
        self.compare(&listing, &self.group_files()).await;
        self.log_conflicts(&plan.conflicts);
        let outdated = self.records.alarm().or(outdated).or(self.claims.alarm()).map(|why| {
            let (name, quote) = (&self.name, if self.name.contains(' ') { "'" } else { "" });
            format!("{why}. `quorate-agent files accept {quote}{name}{quote}` makes the group follow it instead")
        });
        let trouble = self.trouble(&listing, plan.unverified).or(outdated);
        let is_done = matches!(outcome, SyncOutcome::Done);
        let is_same = is_done && trouble.is_none() && self.failures.is_empty();
        if is_done && is_accepted {
            self.records.use_up_acceptance().await;
        }
        self.records
            .note_sync(is_same && listing.uncertainty.is_none(), &plan.conflicts);
        self.records.flush().await;
        self.report(is_same);
        self.alarm(trouble);
        outcome
    }

    /// Commits the plan as one change. If a file cannot be imported, the group's files are neither replaced nor
    /// removed, because the new ones may depend on that file.
    async fn import(&mut self, source: &Source, plan: &Plan, readiness: Readiness) -> SyncOutcome {
        let files = self.sources.files.clone();
        let (mut change, mut remove) = (StagedChange::new(&files, &self.name), plan.remove.as_slice());
        // How often each file that is missing from the change has failed.
        let mut failed = Vec::new();
        // After a failure, a batch could write files that the group has no room for.
        let mut batches = Some(plan.put.chunks(BATCH_FILES_MAX)).filter(|_| self.failures.is_empty());
        for (number, (path, content)) in plan.put.iter().enumerate() {
            if number % BATCH_FILES_MAX == 0
                && let Some(batch) = batches.as_mut().and_then(Iterator::next)
                && !(failed.is_empty() && preload(&mut change, source, batch).await)
            {
                batches = None;
            }
            if !self.is_backing_off(path, *content) {
                match stage(&mut change, source, path, *content).await {
                    Ok(()) => continue,
                    Err(error) => self.fail(path.clone(), *content, &format!("{error:#}")),
                }
            }
            failed.extend(self.failures.get(path).map(|failure| failure.count));
        }
        if failed.iter().any(|count| *count >= UNHEALTHY_AFTER) {
            change.keep_only_additions();
            remove = &[];
        } else if !failed.is_empty() && readiness == Readiness::Settled {
            return SyncOutcome::Unsettled;
        }
        match change.commit(remove).await {
            Ok(()) => self.note_committed(&change, remove),
            Err(declined) if matches!(declined.kind, DeclineKind::NoRoom | DeclineKind::Broken) => {
                for file in change.files() {
                    self.fail(file.path.clone(), file.content, &declined.reason);
                }
            }
            Err(declined) => {
                tracing::info!(
                    source = self.name,
                    error = declined.reason,
                    "the group cannot store files at the moment; retrying"
                );
                return SyncOutcome::Unavailable;
            }
        }
        self.settling.finish();
        match plan.unsettled.is_empty() {
            true => SyncOutcome::Done,
            false => SyncOutcome::Unsettled,
        }
    }

    fn note_committed(&mut self, change: &Change<'_>, removed: &[FilePath]) {
        for NewFile { path, size, .. } in change.files() {
            self.failures.remove(path);
            tracing::info!(
                source = self.name,
                path = path.as_str(),
                size,
                "file imported from its source"
            );
        }
        for path in removed {
            tracing::info!(
                source = self.name,
                path = path.as_str(),
                "file removed: its source no longer has it"
            );
        }
    }

    /// Waits until a sync is needed although the source is unchanged: the group's files have changed since the last
    /// scan, or a failed import is due for a retry.
    pub(super) async fn wait_for_work(&mut self) {
        loop {
            if self.is_writable {
                let is_changed = self
                    .sources
                    .files
                    .await_local(|state| state.files_changed() != self.seen);
                tokio::time::timeout(POLL_INTERVAL, is_changed).await.ok();
            } else {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            self.records.flush().await;
            let is_due = |failure: &Failure| failure.again_at <= Instant::now();
            if self.replica.local(TftpState::files_changed) != self.seen
                || self.is_lag_overdue()
                || self.claims.failure.is_some()
                || self.failures.values().any(is_due)
            {
                return;
            }
        }
    }

    /// Clears the source's metric and health report on this member, after its duty has changed.
    pub(super) fn reset(&mut self) {
        self.drift.iter_mut().for_each(Drift::step_down);
        self.records.reset();
        self.claims = Claims::default();
        self.differs_since = None;
        self.failures.clear();
        self.settling = Settling::default();
        self.sources.same.remove_label_values(&[&self.name]).ok();
        self.alarm(None);
    }

    /// Raises or clears this source's alarm.
    fn alarm(&self, why: Option<String>) {
        let (health, key) = (self.replica.health(), self.health_key());
        match why {
            Some(why) => health.trouble(key, format!("file source `{}`: {why}", self.name)),
            None => health.well(key),
        }
    }

    /// The key of this source in the member's health report.
    fn health_key(&self) -> String {
        format!("source {}", self.name)
    }

    /// The group's files that came from this source.
    fn group_files(&self) -> Hashes {
        self.replica.local(|state| self.records.files_in(state))
    }

    fn has_other_owner(&self, state: &TftpState, path: &FilePath) -> bool {
        state.lookup(path).is_some() && state.origin(path) != Some(&self.name)
    }

    /// Plans a sync that spares the files which the source has not seen, unless an administrator has accepted all
    /// differences. Also returns the alarm of [`Self::hold_back`].
    async fn plan(&mut self, listing: &SourceListing, is_accepted: bool) -> (Plan, Option<String>) {
        let own = self.records.compare(listing);
        let planned = |state: &TftpState| plan(listing, &own, |path| self.has_other_owner(state, path));
        let mut plan = self.replica.local(planned);
        self.records.contact.held.spare(&mut plan, is_accepted);
        self.records.flush().await;
        let outdated = self.hold_back(listing, &mut plan, is_accepted).await;
        (plan, outdated)
    }

    fn is_backing_off(&self, path: &FilePath, content: ContentHash) -> bool {
        let failure = self.failures.get(path);
        failure.is_some_and(|failure| failure.content == content && Instant::now() < failure.again_at)
    }

    fn fail(&mut self, path: FilePath, content: ContentHash, reason: &str) {
        let before = self.failures.get(&path).map_or(0, |failure| failure.count);
        let pause = base::backoff(RETRY_MIN, RETRY_MAX, before);
        tracing::info!(source = self.name, path = path.as_str(), reason, again_in = ?pause, "could not import a file; retrying");
        let failure = Failure {
            content,
            reason: reason.to_owned(),
            count: before.saturating_add(1),
            again_at: Instant::now() + pause,
        };
        self.failures.insert(path, failure);
    }

    /// Describes the source's current problem for the health report; `None` if it is healthy.
    fn trouble(&self, listing: &SourceListing, unverified: usize) -> Option<String> {
        let lasting = self.failures.iter().find(|(_, own)| own.count >= UNHEALTHY_AFTER);
        let uncertain = listing.uncertainty.as_ref().filter(|_| unverified > 0);
        let general = listing.trouble.as_ref().or(uncertain);
        let reason = match (general.or(self.claims.failure.as_ref()), lasting) {
            (Some(reason), _) => reason.clone(),
            (None, Some((path, failure))) => format!(
                "{} of its files cannot be imported, including {path}: {}; until then, it replaces and removes no file",
                self.failures.len(),
                failure.reason
            ),
            (None, None) => return None,
        };
        let stays = match unverified {
            0 => String::new(),
            unverified => format!("; files imported earlier are kept ({unverified} in all)"),
        };
        Some(reason + &stays)
    }

    fn report(&self, is_same: bool) {
        self.sources
            .same
            .with_label_values(&[&self.name])
            .set(is_same.into());
    }

    fn log_conflicts(&mut self, conflicts: &[FilePath]) {
        let of_others =
            |state: &TftpState| Vec::from_iter(conflicts.iter().filter(|path| state.origin(path).is_some()));
        let conflicts = self.replica.local(of_others);
        let conflict_warning = conflicts.first().map_or_else(String::new, |first| {
            format!(
                "{} of its files are skipped, including `{first}`: another source has a file of that name",
                conflicts.len()
            )
        });
        if self.conflict_warning != conflict_warning {
            if !conflict_warning.is_empty() {
                tracing::warn!(
                    source = self.name,
                    reason = conflict_warning,
                    "some files of a source conflict with existing files of the same name and are not \
                         imported; rename or remove one of each pair"
                );
            }
            self.conflict_warning = conflict_warning;
        }
    }
}

/// Describes the files in which this member's copy differs from the group's; `None` if there are none.
fn outdated<'a>(mut files: impl Iterator<Item = &'a FilePath>) -> Option<String> {
    let (first, count) = (files.next()?, 1 + files.count());
    Some(format!(
        "this machine's directory differs from the group's files in {count} of them, including {first}: make it equal to \
         those (`files export` copies them), or tie the source to one machine with `member`"
    ))
}

/// Stores the small files of `batch` together, which saves two disk flushes for each. Returns false if that fails.
async fn preload(change: &mut Change<'_>, source: &Source, batch: &[(FilePath, ContentHash)]) -> bool {
    let new = batch.iter().filter(|(_, content)| change.lacks(content));
    let new = Vec::from_iter(new.map(|(path, _)| path));
    let contents = source.read_small(&new).await;
    contents.len() < BATCH_FILES_MIN || change.preload(contents).await
}

/// Adds a file of `source` to `change`.
async fn stage(
    change: &mut Change<'_>,
    source: &Source,
    path: &FilePath,
    content: ContentHash,
) -> anyhow::Result<()> {
    if change.add_known(path, content)? {
        return Ok(());
    }
    let (bytes, size) = source.open(path).await?;
    let expected = ExpectedContent {
        size,
        content: Some(content),
    };
    match change.add(path, bytes, expected).await {
        // A client or another source has just put a file of that name. The next scan reports that.
        Err(PutError::OfAnother) => Ok(()),
        added => Ok(added?),
    }
}

/// The size of a batch of small files. A batch flushes the whole file system, which a few files do not justify.
const BATCH_FILES_MIN: usize = 16;
const BATCH_FILES_MAX: usize = 512;

/// Consecutive failures of one file before the source is reported as unhealthy. A single failure is normal: a file
/// changes while it is read, or a server restarts.
const UNHEALTHY_AFTER: u32 = 2;

/// Initial and maximum backoff after a failed import. The backoff doubles with each failure.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(300);

/// How often the member that syncs a source checks the group's files for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How often a follower checks the group's files for changes.
const COMPARE_INTERVAL: Duration = Duration::from_millis(250);

/// How long a follower's directory may differ from the group's files without an alarm. Copying a change to all machines
/// takes a moment.
const DIFFERS_ALARM_AFTER: Duration = Duration::from_secs(5);

/// The longest time that the kubelet takes to update a mounted ConfigMap: its sync period plus its cache's TTL.
const KUBELET_LAG_MAX: Duration = Duration::from_secs(120);

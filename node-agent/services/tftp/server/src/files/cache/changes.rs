//! Keeps the old files of an upstream change until all its new content has arrived. Pure.
//!
//! Otherwise a boot menu would name a new kernel, and the old kernel would be gone, for as long as the new one takes to
//! cross the WAN link. The file list does not say which files belong together, so all that differ between two lists do.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tftp_core::inventory::{Assignment, PROFILES};
use tftp_core::path::FilePath;
use tftp_core::state::{ContentHash, TftpState};
use tokio::time::Instant;

use super::plan::Plan;
use crate::files::list::List;

/// Maximum time that replacements and removals wait. Some content never arrives, such as a file that the group has lost.
const WAIT_MAX: Duration = Duration::from_secs(60 * 60);

/// The upstream changes whose content is still being fetched. No path is in two of them.
pub(super) struct PendingChanges {
    /// The last list that was seen.
    list: Arc<List>,
    changes: Vec<PendingChange>,
}

struct PendingChange {
    paths: BTreeSet<FilePath>,
    since: Instant,
}

impl PendingChanges {
    /// Starts with the files that the cache has.
    pub(super) const fn new(list: Arc<List>) -> Self {
        Self {
            list,
            changes: Vec::new(),
        }
    }

    /// Records the differences to the last list as one change. It absorbs the pending changes that it overlaps, because a
    /// corrected menu still names the kernel of the earlier change. A profile's directory counts as one file there, because
    /// the group gets its new files before it removes the old ones.
    pub(super) fn record(&mut self, list: &Arc<List>, now: Instant) {
        if Arc::ptr_eq(&self.list, list) {
            return;
        }
        let old = std::mem::replace(&mut self.list, list.clone());
        let names = old.keys().chain(list.keys());
        let differing = names.filter(|path| old.get(*path) != list.get(*path));
        let mut change = PendingChange {
            paths: differing.cloned().collect(),
            since: now,
        };
        let units = BTreeSet::from_iter(change.paths.iter().map(|path| unit(path).to_owned()));
        self.changes.retain_mut(|earlier| {
            let is_separate = !earlier.paths.iter().any(|path| units.contains(unit(path)));
            if !is_separate {
                change.paths.append(&mut earlier.paths);
                change.since = change.since.min(earlier.since);
            }
            is_separate
        });
        self.changes.push(change);
    }

    pub(super) const fn are_waiting(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Lets the changes so far take effect file by file.
    pub(super) fn end_wait(&mut self) {
        self.changes.clear();
    }

    /// Like [`Self::end_wait`], but a profile's files have versions, and wait until its record no longer needs them.
    pub(super) fn end_wait_outside_profiles(&mut self) {
        for change in &mut self.changes {
            change.paths.retain(|path| path.as_str().starts_with(PROFILES));
        }
    }

    /// Takes the replacements and removals of incomplete changes out of `plan`. `own` has the cached files. If their old
    /// versions do not fit into `bytes_max` beside the new ones, nothing waits.
    ///
    /// Returns the content that has arrived for those replacements. No file refers to it yet, so the caller must pin it.
    pub(super) fn defer(
        &mut self,
        plan: &mut Plan,
        own: &List,
        bytes_max: u64,
        now: Instant,
    ) -> Vec<ContentHash> {
        let lacking: BTreeSet<_> = plan.fetch.iter().map(|(content, _)| content).collect();
        self.changes.retain(|change| {
            let mut files = change.paths.iter().filter_map(|path| self.list.get(path));
            now - change.since < WAIT_MAX && files.any(|file| lacking.contains(&file.content))
        });
        let paths = self.changes.iter().flat_map(|change| &change.paths);
        let kept: BTreeSet<_> = paths.filter(|path| own.contains_key(*path)).collect();
        let bytes = kept.iter().map(|path| own[*path].size);
        if bytes.fold(plan.bytes, u64::saturating_add) > bytes_max {
            return Vec::new();
        }
        plan.remove.retain(|path| !kept.contains(path));
        let deferred = plan.enter.extract_if(.., |file| kept.contains(&file.path));
        deferred.map(|file| file.content).collect()
    }
}

/// Whether a one-time boot is pending. It cannot be undone, so no file that its templates may include stays outdated.
pub(super) fn has_orders(state: &TftpState) -> bool {
    let mut records = state.inventory().devices_after(None);
    records.any(|(_, record)| !record.has_expired() && record.assignment.iter().any(Assignment::is_pending))
}

/// The directory of the profile that `path` belongs to, or else the path itself.
fn unit(path: &FilePath) -> &str {
    let path = path.as_str();
    let name = path.strip_prefix(PROFILES).and_then(|rest| rest.find('/'));
    name.map_or(path, |length| &path[..PROFILES.len() + length])
}

#[cfg(test)]
mod tests {
    use super::super::plan::tests::{hash, list};
    use super::super::plan::{CachePolicy, plan};
    use super::*;

    const OLD: &[(&str, u8, u64)] = &[("kernel-1", 1, 10), ("menu", 2, 1), ("phone", 3, 1)];
    const NEW: &[(&str, u8, u64)] = &[("kernel-2", 4, 10), ("menu", 5, 1), ("phone", 3, 1)];

    /// What a cache with the files `OLD` does after it has seen `lists`, while only `kernel-2` is missing.
    fn steps(lists: &[&[(&str, u8, u64)]], bytes_max: u64, waited: Duration) -> Vec<String> {
        let (own, start) = (list(OLD), Instant::now());
        let mut changes = PendingChanges::new(Arc::new(own.clone()));
        for files in lists {
            changes.record(&Arc::new(list(files)), start);
        }
        let policy = CachePolicy {
            prefixes: &[],
            bytes_max,
            asked: &BTreeSet::new(),
        };
        let mut plan = plan(&changes.list, &own, &policy, |content, _| *content != hash(4));
        changes.defer(&mut plan, &own, bytes_max, start + waited);
        let entered = plan.enter.iter().map(|file| format!("+{}", file.path));
        entered
            .chain(plan.remove.iter().map(|path| format!("-{path}")))
            .collect()
    }

    #[test]
    fn correction_waits_with_its_change_but_other_changes_do_not() {
        let corrected = [("kernel-2", 4, 10), ("menu", 6, 1), ("phone", 3, 1)];
        let other = [("kernel-2", 4, 10), ("menu", 6, 1), ("phone", 7, 1)];
        assert_eq!(steps(&[NEW, &corrected, &other], 100, Duration::ZERO), ["+phone"]);
    }

    #[test]
    fn change_waits_only_while_there_is_room_and_time() {
        assert_eq!(steps(&[NEW], 23, Duration::ZERO), [""; 0]);
        assert_eq!(steps(&[NEW], 22, Duration::ZERO), ["+menu", "-kernel-1"]);
        assert_eq!(steps(&[NEW], 23, WAIT_MAX), ["+menu", "-kernel-1"]);
    }
}

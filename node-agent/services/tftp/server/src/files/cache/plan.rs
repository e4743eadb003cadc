//! Decides which files an edge cache keeps and which content it fetches. Pure.

use std::collections::BTreeSet;

use tftp_core::inventory::PROFILES;
use tftp_core::path::FilePath;
use tftp_core::state::{ContentHash, NewFile, TftpState};

use crate::files::list::List;

/// The changes that bring the cache closer to the upstream file list.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    /// Files to add or replace; their content is already on disk.
    pub(super) enter: Vec<NewFile>,
    /// Files to remove because they were deleted upstream or no longer fit.
    pub(super) remove: Vec<FilePath>,
    /// Content to fetch with its size, the most urgent first.
    pub(super) fetch: Vec<(ContentHash, u64)>,
    /// Files that do not fit into the size limit.
    pub(super) left_out: BTreeSet<FilePath>,
    /// Total size of the content that the cache holds once it is in sync.
    pub(super) bytes: u64,
}

/// The cache's priorities and size limit.
pub(super) struct CachePolicy<'a> {
    /// Files under earlier prefixes are given space first.
    pub(super) prefixes: &'a [String],
    pub(super) bytes_max: u64,
    /// Files that clients have requested but that are not cached yet. They are fetched first.
    pub(super) asked: &'a BTreeSet<FilePath>,
}

/// Plans the next changes. `own` has the cached files and `list` the upstream files. A cached file is kept unchanged
/// until its new content has arrived.
pub(super) fn plan(
    list: &List,
    own: &List,
    policy: &CachePolicy<'_>,
    is_here: impl Fn(&ContentHash, u64) -> bool,
) -> Plan {
    let mut plan = Plan::default();
    let mut held = BTreeSet::new();
    let is_wanted = |path: &FilePath| rank(path, policy.prefixes).is_some();
    let mut files: Vec<_> = list.iter().filter(|(path, _)| is_wanted(path)).collect();
    // Within a prefix, the files that are served keep their room.
    files.sort_by_key(|(path, _)| (rank(path, policy.prefixes), !own.contains_key(*path)));
    let mut urgent = Vec::new();
    for (path, file) in files {
        if !held.contains(&file.content) {
            let with_it = plan.bytes.saturating_add(file.size);
            if with_it > policy.bytes_max {
                plan.left_out.insert(path.clone());
                continue;
            }
            plan.bytes = with_it;
            held.insert(file.content);
            if !is_here(&file.content, file.size) {
                plan.fetch.push((file.content, file.size));
            }
        }
        if policy.asked.contains(path) {
            urgent.push(file.content);
        }
        if own.get(path).map(|own| own.content) != Some(file.content) && is_here(&file.content, file.size) {
            plan.enter.push(NewFile {
                path: path.clone(),
                content: file.content,
                size: file.size,
            });
        }
    }
    plan.fetch.sort_by_key(|(content, _)| !urgent.contains(content));
    let stays = |path: &FilePath| is_wanted(path) && list.contains_key(path) && !plan.left_out.contains(path);
    plan.remove = own.keys().filter(|path| !stays(path)).cloned().collect();
    plan
}

/// The index of the first prefix that matches `path`; `None` if the cache does not hold such files.
pub(super) fn rank(path: &FilePath, prefixes: &[String]) -> Option<usize> {
    let found = prefixes
        .iter()
        .position(|prefix| path.as_str().starts_with(prefix));
    found.or(prefixes.is_empty().then_some(0))
}

/// A profile that a device will boot, and that has a file among those `left_out`.
pub(super) fn unfit_profile(state: &TftpState, left_out: &BTreeSet<FilePath>) -> Option<String> {
    let names = left_out
        .iter()
        .filter_map(|path| path.as_str().strip_prefix(PROFILES)?.split_once('/'));
    let is_booted = |name: &&str| {
        let mut records = state.inventory().devices_after(None);
        name.parse()
            .is_ok_and(|name| records.any(|(_, record)| record.will_boot(&name)))
    };
    BTreeSet::from_iter(names.map(|(name, _)| name))
        .into_iter()
        .find(is_booted)
        .map(str::to_owned)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::files::list::Listed;

    pub(in crate::files::cache) const fn hash(byte: u8) -> ContentHash {
        ContentHash([byte; 32])
    }

    fn path(name: &str) -> FilePath {
        FilePath::try_new(name).unwrap()
    }

    pub(in crate::files::cache) fn list(files: &[(&str, u8, u64)]) -> List {
        let file = |(name, byte, size): &(&str, u8, u64)| {
            let content = hash(*byte);
            (path(name), Listed { content, size: *size })
        };
        files.iter().map(file).collect()
    }

    fn own(files: &[(&str, u8)]) -> List {
        let sized: Vec<_> = files.iter().map(|(name, byte)| (*name, *byte, 1)).collect();
        list(&sized)
    }

    fn entered(plan: &Plan) -> String {
        let names: Vec<_> = plan.enter.iter().map(|file| file.path.as_str()).collect();
        names.join(", ")
    }

    #[test]
    fn old_file_stays_until_the_new_one_is_here() {
        let (list, own) = (list(&[("a", 2, 5), ("b", 3, 5)]), own(&[("a", 1), ("gone", 1)]));
        let policy = CachePolicy {
            prefixes: &[],
            bytes_max: 10,
            asked: &BTreeSet::from([path("b")]),
        };
        let before = plan(&list, &own, &policy, |_, _| false);
        assert_eq!(entered(&before), "");
        assert_eq!(before.remove, [path("gone")]);
        assert_eq!(before.fetch, [(hash(3), 5), (hash(2), 5)], "clients wait for b");
        let after = plan(&list, &own, &policy, |content, _| *content == hash(2));
        assert_eq!(entered(&after), "a");
        assert_eq!(after.fetch, [(hash(3), 5)]);
    }

    #[test]
    fn content_that_is_here_under_another_name_is_not_fetched() {
        let (list, own) = (list(&[("new name", 1, 5)]), own(&[("old name", 1)]));
        let policy = CachePolicy {
            prefixes: &[],
            bytes_max: 5,
            asked: &BTreeSet::new(),
        };
        let plan = plan(&list, &own, &policy, |_, _| true);
        assert_eq!(entered(&plan), "new name");
        assert_eq!(plan.fetch, []);
        assert_eq!(plan.remove, [path("old name")]);
    }

    #[test]
    fn first_prefixes_have_room_first_and_content_counts_once() {
        let files = [
            ("a/1", 1, 6),
            ("b/1", 2, 5),
            ("b/2", 2, 5),
            ("b/3", 3, 9),
            ("b/4", 4, 1),
        ];
        let prefixes = ["b/".to_owned(), "a/".to_owned()];
        let policy = CachePolicy {
            prefixes: &prefixes,
            bytes_max: 10,
            asked: &BTreeSet::new(),
        };
        let plan = plan(&list(&files), &own(&[("a/1", 1)]), &policy, |_, _| false);
        assert_eq!(plan.fetch, [(hash(2), 5), (hash(4), 1)]);
        assert_eq!(plan.left_out, [path("a/1"), path("b/3")].into());
        assert_eq!(plan.remove, [path("a/1")]);
    }
}

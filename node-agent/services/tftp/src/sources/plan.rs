//! Decides which files to put and remove so that the group matches a source. Pure.

use std::collections::{BTreeMap, BTreeSet};

use tftp_core::path::FilePath;
use tftp_core::state::ContentHash;

/// The files that a scan of a source found.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SourceListing {
    /// Each file with its hash, or `None` while the hash is not known.
    pub files: BTreeMap<FilePath, Option<ContentHash>>,
    /// Paths that could not be read. A directory's path covers everything below it.
    pub unread: BTreeSet<FilePath>,
    /// Why the source, or a part of it, could not be read.
    pub trouble: Option<String>,
    /// Why files may be missing from `files` although the source still has them, for example because its file
    /// system is not mounted. No file is removed then.
    pub uncertainty: Option<String>,
    /// The identity of the directory or listing; `None` if it could not be read.
    pub location: Option<String>,
    /// The location of the previous scan, if this one is its next release: it took its place on the same file system.
    pub succeeds: Option<String>,
}

impl SourceListing {
    /// The hash of a file, or `Some(None)` if the source does not have it. `None` while that is not known.
    #[expect(clippy::option_option, reason = "unknown differs from absent")]
    pub(super) fn version_of(&self, path: &FilePath) -> Option<Option<ContentHash>> {
        match self.files.get(path) {
            Some(content) => content.map(Some),
            None if self.uncertainty.is_some()
                || with_ancestors(path).any(|path| self.unread.contains(path)) =>
            {
                None
            }
            None => Some(None),
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub put: Vec<(FilePath, ContentHash)>,
    pub remove: Vec<FilePath>,
    /// Files of the source that are skipped because a client or another source owns a file of the same name. Sorted.
    pub conflicts: Vec<FilePath>,
    /// Number of imported files that are kept because it is unknown whether the source still has them.
    pub unverified: usize,
    /// Files whose hash is not known yet, because they may still be being written.
    pub unsettled: Vec<FilePath>,
}

/// Plans one sync. `own` has the group's files that came from this source, and `has_other_owner` returns whether a path
/// is taken by any other file.
pub(super) fn plan(
    listing: &SourceListing,
    own: &BTreeMap<FilePath, ContentHash>,
    has_other_owner: impl Fn(&FilePath) -> bool,
) -> Plan {
    let mut plan = Plan::default();
    for (path, content) in &listing.files {
        if has_other_owner(path) {
            plan.conflicts.push(path.clone());
            continue;
        }
        match content {
            Some(content) if own.get(path) != Some(content) => plan.put.push((path.clone(), *content)),
            Some(_) => {}
            None => plan.unsettled.push(path.clone()),
        }
    }
    for path in own.keys().filter(|path| !listing.files.contains_key(*path)) {
        if listing.version_of(path).is_none() {
            plan.unverified += 1;
        } else {
            plan.remove.push(path.clone());
        }
    }
    plan
}

/// The directories that contain `path`, and `path` itself.
fn with_ancestors(path: &FilePath) -> impl Iterator<Item = &str> {
    let path = path.as_str();
    path.match_indices('/').map(|(end, _)| &path[..end]).chain([path])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(name: &str) -> FilePath {
        FilePath::try_new(name).unwrap()
    }

    const fn hash(byte: u8) -> ContentHash {
        ContentHash([byte; 32])
    }

    fn listing(files: &[(&str, Option<ContentHash>)]) -> SourceListing {
        SourceListing {
            files: files
                .iter()
                .map(|(name, content)| (path(name), *content))
                .collect(),
            ..SourceListing::default()
        }
    }

    #[test]
    fn group_gets_what_the_source_has() {
        let listing = listing(&[
            ("new", Some(hash(1))),
            ("changed", Some(hash(2))),
            ("same", Some(hash(3))),
            ("unknown yet", None),
            ("changing", None),
            ("by hand", Some(hash(4))),
        ]);
        let own = BTreeMap::from([
            (path("changed"), hash(9)),
            (path("same"), hash(3)),
            (path("changing"), hash(5)),
            (path("gone"), hash(6)),
        ]);
        let found = plan(&listing, &own, |other| *other == path("by hand"));
        assert_eq!(
            found,
            Plan {
                put: vec![(path("changed"), hash(2)), (path("new"), hash(1))],
                remove: vec![path("gone")],
                conflicts: vec![path("by hand")],
                unverified: 0,
                unsettled: vec![path("changing"), path("unknown yet")],
            }
        );
    }

    #[test]
    fn nothing_to_do_is_nothing_done() {
        let own = BTreeMap::from([(path("a"), hash(1))]);
        assert_eq!(
            plan(&listing(&[("a", Some(hash(1)))]), &own, |_| false),
            Plan::default()
        );
    }

    #[test]
    fn what_could_not_be_read_stays() {
        let own: BTreeMap<_, _> = ["boot/a", "boot/deep/b", "boots/c", "d"]
            .map(|name| (path(name), hash(1)))
            .into();
        let unread = SourceListing {
            unread: [path("boot")].into(),
            ..SourceListing::default()
        };
        let found = plan(&unread, &own, |_| false);
        assert_eq!(
            (found.unverified, found.remove),
            (2, vec![path("boots/c"), path("d")])
        );
        let uncertain = SourceListing {
            uncertainty: Some("it is empty".to_owned()),
            ..SourceListing::default()
        };
        let found = plan(&uncertain, &own, |_| false);
        assert_eq!((found.unverified, found.remove), (4, Vec::new()));
    }
}

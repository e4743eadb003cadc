//! The files in which the group does not follow a source, because the source may be the outdated side. Pure.
//!
//! `drift.rs` and `contact.rs` say which files those are. Each stays held until the source has another version of it, the
//! two agree, or an administrator accepts the difference. A file that vanishes from the source has no other version.

use std::collections::BTreeMap;

use tftp_core::path::FilePath;
use tftp_core::state::ContentHash;

use super::plan::{Plan, SourceListing};

/// Files with their hashes.
pub(super) type Hashes = BTreeMap<FilePath, ContentHash>;

/// Each held file with its version in the source, once that is hashed. The inner `None` is a file that the source lacks.
#[derive(Debug, Default)]
pub(super) struct Held(pub(super) BTreeMap<FilePath, Option<Option<ContentHash>>>);

impl Held {
    /// Releases the files that have changed in the source, or that equal those of the `group`.
    pub(super) fn update(&mut self, listing: &SourceListing, group: &Hashes) {
        self.0.retain(|path, first| {
            let Some(now) = listing.version_of(path) else {
                return true;
            };
            let is_changed = now.is_some() && first.is_some_and(|first| first != now);
            *first = Some(now);
            !is_changed && now != group.get(path).copied()
        });
    }

    /// The held files that are known to differ.
    pub(super) fn differing(&self) -> impl Iterator<Item = &FilePath> {
        self.0.iter().filter_map(|(path, first)| first.map(|_| path))
    }

    /// Spares the held files in `plan`. If the differences are accepted, it releases them instead.
    pub(super) fn spare(&mut self, plan: &mut Plan, is_accepted: bool) {
        if is_accepted {
            self.0.clear();
        }
        plan.put.retain(|(path, _)| !self.0.contains_key(path));
        plan.remove.retain(|path| !self.0.contains_key(path));
    }
}

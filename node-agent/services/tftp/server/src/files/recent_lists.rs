//! Shares the comparison of the file list among edge caches. After a change, all caches ask the same, and each
//! comparison visits all files.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::watch;

use super::list::{self, Part};
use super::{FilesOf, Group, Sharing};

/// The number of comparisons that are kept, and the most files in the result of one.
const KEPT_MAX: usize = 8;
const FILES_MAX: usize = 4096;

/// Everything that a comparison depends on, apart from the sharing rules.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Query {
    /// The applied index, and the state's `files_changed`.
    pub(super) version: (u64, u64),
    pub(super) prefixes: Vec<String>,
    pub(super) known: Vec<u64>,
    pub(super) has_rules: bool,
}

pub(super) struct Comparison {
    query: Query,
    sharing: watch::Receiver<Option<Arc<Sharing>>>,
    parts: Vec<Part>,
}

pub(super) type RecentLists = VecDeque<Comparison>;

impl<G: Group> FilesOf<G> {
    /// The buckets in which a cache's list differs from the files that it may have.
    pub(super) fn differing(&self, query: Query) -> Vec<Part> {
        let is_valid =
            |kept: &&Comparison| kept.query == query && matches!(kept.sharing.has_changed(), Ok(false));
        if let Some(kept) = self.inner.recent_lists.lock().iter().find(is_valid) {
            return kept.parts.clone();
        }
        let sharing = self.inner.sharing.subscribe();
        let parts = list::differing(&self.shared(&query.prefixes, query.has_rules), &query.known);
        if parts.iter().map(|part| part.files.len()).sum::<usize>() <= FILES_MAX {
            let mut recent = self.inner.recent_lists.lock();
            recent.push_front(Comparison {
                query,
                sharing,
                parts: parts.clone(),
            });
            recent.truncate(KEPT_MAX);
        }
        parts
    }
}

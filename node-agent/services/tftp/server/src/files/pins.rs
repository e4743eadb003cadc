//! Decides which content the garbage collector may delete, and when. Pure: the time is an argument.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tftp_core::state::ContentHash;

use crate::content::BlobKey;

/// How long content must be unreferenced before it is deleted. A put's content is unreferenced between being stored on
/// a quorum and the commit of its log entry. The grace period is many times longer than that gap.
pub(super) const GRACE: Duration = Duration::from_secs(60);

/// Reference counts of pinned content, and the time since which each other blob has been unreferenced.
#[derive(Debug, Default)]
pub(super) struct Pins {
    pinned: BTreeMap<ContentHash, u32>,
    idle_since: BTreeMap<BlobKey, Instant>,
}

impl Pins {
    pub(super) fn pin(&mut self, hash: ContentHash) {
        *self.pinned.entry(hash).or_default() += 1;
    }

    /// Releases one pin, and restarts the content's grace period.
    pub(super) fn unpin(&mut self, hash: ContentHash) {
        if let Some(count) = self.pinned.get_mut(&hash) {
            *count -= 1;
            if *count == 0 {
                self.pinned.remove(&hash);
            }
        }
        self.idle_since.remove(&BlobKey::Raw(hash));
        self.idle_since.remove(&BlobKey::Netascii(hash));
    }

    pub(super) fn is_pinned(&self, hash: &ContentHash) -> bool {
        self.pinned.contains_key(hash)
    }

    #[cfg(test)]
    pub(super) fn is_unused(&self) -> bool {
        self.pinned.is_empty()
    }

    /// Whether a blob returned by [`Pins::expired`] may still be deleted. `false` if the blob has been pinned since,
    /// even briefly, because a peer may now rely on this copy.
    pub(super) fn is_still_idle(&self, key: &BlobKey) -> bool {
        self.idle_since.contains_key(key) && !self.is_pinned(&key.content())
    }

    /// Returns the blobs in `idle` that have been idle for [`GRACE`], including pinned ones. The grace period of any
    /// blob that is not in `idle` is reset.
    pub(super) fn expired(&mut self, idle: &BTreeSet<BlobKey>, now: Instant) -> Vec<BlobKey> {
        self.idle_since.retain(|key, _| idle.contains(key));
        for key in idle {
            self.idle_since.entry(*key).or_insert(now);
        }
        self.idle_since
            .iter()
            .filter(|(_, since)| now.duration_since(**since) >= GRACE)
            .map(|(key, _)| *key)
            .collect()
    }

    /// Restarts the grace period of all blobs. This member may be lagging, so content that looks unreferenced may be
    /// needed.
    pub(super) fn restart_grace(&mut self) {
        self.idle_since.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::background;

    #[test]
    fn blob_pinned_for_a_moment_is_no_longer_idle() {
        let hash = ContentHash([1; 32]);
        let key = BlobKey::Raw(hash);
        let idle = BTreeSet::from([key]);
        let start = background::now();
        let mut pins = Pins::default();
        assert!(pins.expired(&idle, start).is_empty());
        assert_eq!(pins.expired(&idle, start + GRACE), [key]);
        assert!(pins.is_still_idle(&key));
        pins.pin(hash);
        assert!(!pins.is_still_idle(&key));
        pins.unpin(hash);
        assert!(!pins.is_still_idle(&key));
        assert!(pins.expired(&idle, start + GRACE).is_empty());
    }
}

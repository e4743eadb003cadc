//! Garbage collection: deletes content that no file or download uses, and the trash's content when the disk fills.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::error_chain;
use replication::Leadership;
use tokio::time::sleep;

use super::background::now;
use super::{FilesOf, Group, Inner};
use crate::content::BlobKey;

/// How often garbage collection runs; short compared with the grace period.
const COLLECT_EVERY: Duration = Duration::from_secs(10);

/// The trash leaves a quarter of the file system free, or this many bytes if that is less.
const RESERVE_BYTES_MAX: u64 = 4 << 30;

/// A file that is being received gets its disk space in steps of this size.
const ROOM_STEP_BYTES: u64 = 4 << 20;

impl<G: Group> FilesOf<G> {
    pub(super) async fn keep_collecting(&self) {
        loop {
            sleep(COLLECT_EVERY).await;
            self.collect_apart(0).await;
        }
    }

    /// Deletes content of the trash if the disk has no room for `bytes` more.
    pub(super) async fn make_room(&self, bytes: u64) {
        if self.inner.has_trash_on_disk.load(Ordering::Relaxed) && self.shortage(bytes) > 0 {
            self.collect_apart(bytes).await;
        }
    }

    /// Like [`Self::make_room`], before `length` bytes are appended to a file of `size` bytes.
    pub(super) async fn make_room_to_append(&self, size: u64, length: usize) {
        if size.div_ceil(ROOM_STEP_BYTES) != (size + length as u64).div_ceil(ROOM_STEP_BYTES) {
            self.make_room(ROOM_STEP_BYTES.max(length as u64)).await;
        }
    }

    /// By how many bytes writing `bytes` would cut into the space that the trash must leave free.
    pub(super) fn shortage(&self, bytes: u64) -> u64 {
        self.inner.store.disk_space().map_or(0, |(free, total)| {
            let reserve = RESERVE_BYTES_MAX.min(total / 4);
            reserve.saturating_add(bytes).saturating_sub(free)
        })
    }

    async fn collect_apart(&self, wanted_bytes: u64) {
        let role = *self.inner.group.leadership().borrow();
        // The state of a member that is catching up does not reference all content yet.
        let knows_leader =
            !matches!(role, Leadership::Follower { leader: None }) && self.inner.group.is_current();
        let files = self.clone();
        let collect = move || {
            let trash = files.collect(knows_leader, now());
            files.give_way(trash, files.shortage(wanted_bytes));
        };
        // A panic must not stop the other tasks. It is not hidden either: the next pass will hit the same bug.
        if tokio::task::spawn_blocking(collect).await.is_err() {
            tracing::error!(
                "garbage collection of content panicked; unused file data stays on disk until the next collection"
            );
        }
    }

    /// Deletes content that has been unreferenced for [`GRACE`](super::pins::GRACE), except for that of the trash, which
    /// it returns. Blocks.
    ///
    /// Nothing is deleted while there is no leader. For as long as the quorum is lost, this member may hold the content
    /// of a put whose entry is in the log but not yet committed.
    pub(super) fn collect(&self, knows_leader: bool, now: Instant) -> Vec<BlobKey> {
        let Inner {
            group, store, pins, ..
        } = &*self.inner;
        if !knows_leader {
            pins.lock().restart_grace();
            return Vec::new();
        }
        let used: BTreeSet<_> = group.local(|state| {
            let raw = state.referenced().map(|(hash, _)| BlobKey::Raw(hash));
            raw.chain(state.netascii_contents().map(BlobKey::Netascii))
                .collect()
        });
        let idle: BTreeSet<_> = store
            .list()
            .into_iter()
            .map(|(key, _)| key)
            .chain(store.damaged().into_iter().map(BlobKey::Raw))
            .filter(|key| !used.contains(key))
            .collect();
        let expired = pins.lock().expired(&idle, now);
        let (trash, garbage): (Vec<_>, _) = expired.into_iter().partition(
            |key| matches!(key, BlobKey::Raw(hash) if group.local(|state| state.is_in_trash(hash))),
        );
        for key in garbage {
            self.delete_if_idle(key);
        }
        trash
    }

    /// Deletes blobs of the `trash`, the oldest first, until `bytes` are freed. Blocks.
    pub(super) fn give_way(&self, mut trash: Vec<BlobKey>, bytes: u64) {
        let mut freed = 0;
        if bytes > 0 && !trash.is_empty() {
            let newest_ids: BTreeMap<_, _> = self.local(|state| {
                state
                    .trash_after(0)
                    .map(|(id, old)| (old.file.content, id))
                    .collect()
            });
            trash.sort_by_key(|key| std::cmp::Reverse(newest_ids.get(&key.content())));
            while freed < bytes
                && let Some(oldest) = trash.pop()
            {
                freed += self.delete_if_idle(oldest);
            }
            tracing::warn!(
                bytes = freed,
                "the disk is filling up: deleted this member's copies of the oldest files in the trash"
            );
        }
        self.inner
            .has_trash_on_disk
            .store(!trash.is_empty(), Ordering::Relaxed);
    }

    /// Returns the number of bytes that were freed.
    fn delete_if_idle(&self, key: BlobKey) -> u64 {
        // Hold the lock until the blob is deleted, so that no task can pin it between the check and the deletion.
        let pins = self.inner.pins.lock();
        let is_used = self.local(|state| match key {
            BlobKey::Raw(hash) => state.content_size(&hash).is_some(),
            BlobKey::Netascii(hash) => state.netascii_contents().any(|used| used == hash),
        });
        if is_used || !pins.is_still_idle(&key) {
            return 0;
        }
        let bytes = self.inner.store.length(&key).unwrap_or_default();
        if let Err(error) = self.inner.store.remove(&key) {
            tracing::warn!(
                ?key,
                error = error_chain(&error),
                "could not delete unreferenced content (data that no file uses); it still takes up disk space"
            );
            return 0;
        }
        tracing::debug!(?key, "deleted unreferenced content");
        bytes
    }
}

//! The in-memory chunk cache, shared by all sessions and bounded in bytes. Pure.
//!
//! The least recently used chunk is evicted first. A hit costs one lookup and no allocation.

use bytes::Bytes;
use lru::LruCache;

use super::{BlobKey, CHUNK_BYTES};

/// Minimum capacity in chunks, regardless of the configured limit. A chunk that was just loaded must stay cached until
/// the waiting send has used it.
const CHUNKS_MIN: u64 = 8;

/// One chunk of one blob.
pub(super) type ChunkKey = (BlobKey, u64);

#[derive(Debug)]
pub(super) struct ChunkCache {
    chunks: LruCache<ChunkKey, Bytes>,
    bytes: u64,
    bytes_max: u64,
}

impl ChunkCache {
    pub(super) fn new(bytes_max: u64) -> Self {
        Self {
            chunks: LruCache::unbounded(),
            bytes: 0,
            bytes_max: bytes_max.max(CHUNKS_MIN * CHUNK_BYTES),
        }
    }

    pub(super) fn get(&mut self, key: &ChunkKey) -> Option<&Bytes> {
        self.chunks.get(key)
    }

    pub(super) fn insert(&mut self, key: ChunkKey, chunk: Bytes) {
        self.bytes += cost(&chunk);
        self.bytes -= self.chunks.put(key, chunk).as_ref().map_or(0, cost);
        while self.bytes > self.bytes_max
            && let Some((_, oldest)) = self.chunks.pop_lru()
        {
            self.bytes -= cost(&oldest);
        }
    }

    /// Removes all cached chunks of a blob of this `length`.
    pub(super) fn forget(&mut self, blob: &BlobKey, length: u64) {
        for index in 0..=length / CHUNK_BYTES {
            self.bytes -= self.chunks.pop(&(*blob, index)).as_ref().map_or(0, cost);
        }
    }
}

/// Memory charged for a chunk: its length plus the table entries, so that many tiny files also count against the limit.
fn cost(chunk: &Bytes) -> u64 {
    256 + chunk.len() as u64
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use tftp_core::state::ContentHash;

    fn key(byte: u8, index: u64) -> ChunkKey {
        (BlobKey::Raw(ContentHash([byte; 32])), index)
    }

    fn chunk() -> Bytes {
        Bytes::from(vec![0; usize::try_from(CHUNK_BYTES).unwrap()])
    }

    #[test]
    fn hot_chunks_outlive_chunks_read_once() {
        let mut cache = ChunkCache::new(0);
        cache.insert(key(1, 0), chunk());
        for index in 0..100 {
            assert!(cache.get(&key(1, 0)).is_some(), "after {index}");
            cache.insert(key(2, index), chunk());
        }
        assert!(cache.bytes <= CHUNKS_MIN * CHUNK_BYTES);
        assert!(cache.get(&key(2, 0)).is_none());
        assert!(cache.get(&key(2, 99)).is_some());
    }

    #[test]
    fn forgotten_blob_leaves_others_alone() {
        let mut cache = ChunkCache::new(u64::MAX);
        for index in 0..10 {
            cache.insert(key(1, index), chunk());
            cache.insert(key(2, index), chunk());
        }
        cache.forget(&key(1, 0).0, 10 * CHUNK_BYTES - 1);
        assert!(
            (0..10).all(|index| cache.get(&key(1, index)).is_none() && cache.get(&key(2, index)).is_some())
        );
    }

    proptest! {
        #[test]
        fn size_is_counted_and_bounded(steps in prop::collection::vec((0_u8..3, 0_u64..12, 0_u8..4, 0_usize..400_000), 0..200)) {
            let mut cache = ChunkCache::new(0);
            for (byte, index, kind, length) in steps {
                match kind {
                    0 => cache.forget(&key(byte, 0).0, 12 * CHUNK_BYTES),
                    1 => { cache.get(&key(byte, index)); }
                    _ => {
                        cache.insert(key(byte, index), Bytes::from(vec![byte; length]));
                        prop_assert_eq!(cache.get(&key(byte, index)).map(Bytes::len), Some(length));
                    }
                }
                prop_assert_eq!(cache.bytes, cache.chunks.iter().map(|(_, chunk)| cost(chunk)).sum::<u64>());
                prop_assert!(cache.bytes <= cache.bytes_max);
            }
        }
    }
}

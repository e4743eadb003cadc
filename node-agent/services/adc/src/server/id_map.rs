//! A hash map for the numbers that the hub assigns: connection ids and SIDs. Every relayed line looks up several of
//! them, and with thousands of users a B-tree's cache misses take a tenth of a member's CPU time.

use std::hash::{BuildHasherDefault, Hasher};

/// Clients cannot choose these keys, so the hash needs no random seed.
#[expect(
    clippy::disallowed_types,
    reason = "for a member's own connections, never for replicated state"
)]
pub(super) type IdMap<K, V> = std::collections::HashMap<K, V, BuildHasherDefault<IdHasher>>;

/// 2^64 divided by the golden ratio (Fibonacci hashing).
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

#[derive(Debug, Default)]
pub(super) struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    fn write_u32(&mut self, number: u32) {
        self.write_u64(number.into());
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0 ^ number).wrapping_mul(MULTIPLIER);
    }

    fn finish(&self) -> u64 {
        // The table picks a bucket by the low bits. Those of the product depend only on the key's low bits, which are
        // the same for all connections of one worker thread.
        self.0 ^ (self.0 >> 32)
    }
}

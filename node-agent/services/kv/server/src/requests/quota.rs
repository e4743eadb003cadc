//! How much a store may hold: by its storage quota, and by this member's memory. A change that frees space is never refused.

use kv_core::{Change, KvState};
use operator_api::Bytes;
use operator_api::config::{KV_QUOTA_DEFAULT_MIN, KV_STORAGE_BYTES_MAX, kv_default_quota, kv_keys_within};

/// The limits of a store on one member, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Quota {
    /// The limit of [`KvState::used`].
    pub bytes: u64,
    /// The limit of [`KvState::memory`].
    pub memory: u64,
    /// The size from which those of the MVCC history and of the memory budgets follow.
    pub scale: u64,
}

/// The use of the limit that a store is closest to.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    /// The bytes that count against the limit.
    pub used: u64,
    /// The limit in bytes.
    pub limit: u64,
    /// What an administrator must raise.
    pub limit_name: &'static str,
}

impl Quota {
    /// No limits.
    pub const NONE: Self = Self {
        bytes: u64::MAX,
        memory: u64::MAX,
        scale: u64::MAX,
    };

    /// The limits for a `storageBytesMax`, on a member with a volume and a memory of these sizes.
    #[must_use]
    pub fn new(configured: Option<Bytes>, volume: Bytes, memory: Bytes) -> Self {
        let (configured, memory) = (
            configured.map(|it| it.min(KV_STORAGE_BYTES_MAX)),
            kv_keys_within(memory),
        );
        Self {
            bytes: configured.unwrap_or(kv_default_quota(volume)).0,
            memory: memory.0,
            // A large disk alone does not say that a member may spend more memory.
            scale: configured.unwrap_or(KV_QUOTA_DEFAULT_MIN).min(memory).0,
        }
    }

    /// The use of the limit of which the least is left.
    #[must_use]
    pub fn usage(self, state: &KvState) -> Usage {
        let [stored, memory] = self.both(state);
        if memory.free() < stored.free() {
            memory
        } else {
            stored
        }
    }

    /// The use of a limit of which nine tenths are used, if there is one.
    #[must_use]
    pub fn alarm(self, state: &KvState) -> Option<Usage> {
        self.both(state)
            .into_iter()
            .find(|usage| usage.free() <= usage.limit / 10)
    }

    /// Describes by how much a change would exceed a limit; `None` if it fits.
    pub(crate) fn excess(self, state: &KvState, change: &Change) -> Option<String> {
        let ([stored, memory], growth) = (self.both(state), state.growth(change));
        // Only a part of the growth takes memory, and its limit has room for one more write.
        let exceeded = [(stored, growth), (memory, growth.min(1))];
        let (usage, _) = exceeded
            .into_iter()
            .find(|(usage, needed)| *needed > usage.free())?;
        let Usage {
            used,
            limit,
            limit_name,
        } = usage;
        Some(format!(
            "storage quota exceeded: the store holds {used} of {limit} bytes, and this write needs {growth} more; delete data, \
             or raise {limit_name}"
        ))
    }

    fn both(self, state: &KvState) -> [Usage; 2] {
        [
            (state.used(), self.bytes, "storageBytesMax"),
            (state.memory(), self.memory, "this member's memory limit"),
        ]
        .map(|(used, limit, limit_name)| Usage {
            used,
            limit,
            limit_name,
        })
    }
}

impl Usage {
    /// The bytes that are left.
    #[must_use]
    pub const fn free(self) -> u64 {
        self.limit.saturating_sub(self.used)
    }
}

#[cfg(test)]
mod tests {
    use kv_core::{Command, Lifetime, Request, Value};
    use replication::{LogTime, State as _};

    use super::*;

    #[test]
    fn default_quota_follows_the_volume_and_a_stated_one_is_capped() {
        let (gibi, mebi) = (Bytes::gibi, Bytes::mebi);
        let quota = |configured, volume| Bytes(Quota::new(configured, volume, gibi(1)).bytes);
        assert_eq!(
            [gibi(1), gibi(5), gibi(500)].map(|volume| quota(None, volume)),
            [mebi(256), gibi(1), gibi(2)]
        );
        assert_eq!(
            [mebi(1), gibi(100)].map(|stated| quota(Some(stated), gibi(5))),
            [mebi(1), gibi(64)]
        );
    }

    #[test]
    fn large_values_fill_the_quota_and_small_ones_the_memory() {
        // 1 MiB for the keys.
        let quota = Quota::new(Some(Bytes::mebi(8)), Bytes::gibi(1), Bytes::mebi(51));
        for (value_bytes, limit_name) in [(100, "memory limit"), (10_000, "storageBytesMax")] {
            let (mut state, value) = (KvState::default(), Value::from(&vec![0; value_bytes][..]));
            let refusal = (0..100_000).find_map(|key| {
                let change = Change::set(key.to_string().into(), value.clone(), Lifetime::Forever);
                quota.excess(&state, &change).or_else(|| {
                    let request = Request {
                        session: 0,
                        seq: 0,
                        floor: 0,
                        change,
                    };
                    state.apply(LogTime::default(), Command::Batch(vec![request]));
                    None
                })
            });
            assert!(refusal.unwrap().ends_with(limit_name));
            assert!(quota.alarm(&state).unwrap().limit_name.ends_with(limit_name));
            assert_eq!(quota.excess(&state, &Change::Delete { key: "1".into() }), None);
        }
    }
}

//! Builds a state from the contents of an etcd snapshot, so that a group can be restored from it.

use replication::RestoreError;

use super::Pair;
use crate::history::History;
use crate::{Item, KvState, Lifetime, Lineage, NewLease, Owner};

/// Size limit of the MVCC history in bytes, until the first leader derives one from its quota.
const HISTORY_BYTES_MAX: u64 = 64 << 20;

impl KvState {
    /// Builds a state at `revision` that holds `pairs`, whose keys must be unique. MVCC history starts at that
    /// revision.
    ///
    /// Each lease is an ID and a TTL in milliseconds. The TTLs start when the group has its first leader. `unix_ms` becomes
    /// the write time of the values. As in etcd, a key whose lease is missing never expires.
    ///
    /// # Errors
    /// If two leases have the same ID.
    pub fn import(
        revision: u64,
        unix_ms: u64,
        leases: impl IntoIterator<Item = (u64, u64)>,
        pairs: impl IntoIterator<Item = Pair>,
    ) -> Result<Self, RestoreError> {
        let mut state = Self {
            revision,
            history: History::after(revision),
            ..Self::default()
        };
        state.history.enable_mvcc(revision, HISTORY_BYTES_MAX);
        state.upgrade();
        for (lease, ttl_ms) in leases {
            let new = NewLease {
                lease,
                above: 0,
                ttl_ms,
            };
            let opened = state.leases.open(new, Owner::NONE, 0);
            opened.ok_or_else(|| RestoreError {
                reason: format!("two leases have the ID {lease:x}"),
            })?;
        }
        for Pair { key, record } in pairs {
            let lifetime = Lifetime::Lease(record.lease);
            if record.lease != 0 && state.leases.can_bind(lifetime) {
                state.leases.bind(&key, lifetime, unix_ms);
            }
            let item = Item {
                value: record.value,
                revision: record.modified,
                unix_ms,
                member: 0,
                number: 0,
                lineage: Lineage {
                    created: record.created,
                    version: record.version,
                },
            };
            state.keyspace.upsert(key, |_| item);
        }
        Ok(state)
    }
}

#[cfg(test)]
mod tests {
    use replication::{LogTime, State as _};

    use super::*;
    use crate::etcd::{Declined, Range, Record, Span};
    use crate::{Change, Command, Request};

    fn pair(key: &str, created: u64, modified: u64, version: u64, lease: u64) -> Pair {
        let record = Record {
            value: key.into(),
            created,
            modified,
            version,
            lease,
        };
        Pair {
            key: key.into(),
            record,
        }
    }

    fn apply(state: &mut KvState, unix_ms: u64, change: Change) {
        let request = Request {
            session: 0,
            seq: 0,
            floor: 0,
            change,
        };
        let at = LogTime {
            unix_ms,
            ..LogTime::default()
        };
        state.apply(at, Command::Batch(vec![request]));
    }

    #[test]
    fn imported_state_continues_from_the_etcd_revision() {
        let pairs = [
            pair("a", 2, 7, 3, 0),
            pair("b", 5, 5, 1, 9),
            pair("c", 6, 6, 1, 4),
        ];
        let imported = KvState::import(8, 1000, [(9, 60_000)], pairs.clone()).unwrap();
        assert_eq!(imported.bytes(), 6);
        let mut state = KvState::restore(&imported.snapshot()).unwrap();
        assert_eq!(state.snapshot(), imported.snapshot());
        let everything = |revision| Range {
            revision,
            ..Range::now(Span::of_prefix(b""))
        };
        // There is no lease 4, so its key stays.
        let mut expected = pairs.to_vec();
        expected[2].record.lease = 0;
        assert_eq!(state.find(&everything(0)).unwrap().pairs, expected);

        // A restored group continues its revisions from the time of the restore.
        state.count_from(1 << 50);
        assert_eq!(state.find(&everything(0)).unwrap().pairs, expected);
        assert_eq!(state.find(&everything(8)), Err(Declined::Compacted));
        let set = |key: &str| Change::Set {
            key: key.into(),
            value: "new".into(),
        };
        apply(&mut state, 2000, set("a"));
        let (restored, next) = (1 << 50, (1 << 50) + 1);
        assert_eq!(state.find(&everything(restored)).unwrap().pairs, expected);
        let record = state.record(b"a").unwrap();
        assert_eq!((record.created, record.modified, record.version), (2, next, 4));

        // The leader times the lease.
        apply(&mut state, 100_000, set("d"));
        assert!(state.get("b").is_some());
        let due = vec![state.lease_start(9).unwrap()];
        apply(&mut state, 100_000, Change::ExpireLeases(due));
        assert!(state.get("b").is_none());
    }

    #[test]
    fn any_number_of_leases_is_kept() {
        let leases = (1..=70_000).map(|id| (id, 1000));
        assert_eq!(KvState::import(1, 0, leases, []).unwrap().leases(), 70_000);
    }

    #[test]
    fn a_long_key_is_kept() {
        let long = "k".repeat(100_000);
        assert!(
            KvState::import(1, 0, [], [pair(&long, 1, 1, 1, 0)])
                .unwrap()
                .get(&long)
                .is_some()
        );
    }
}

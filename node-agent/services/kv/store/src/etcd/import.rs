//! Builds a state from the contents of an etcd snapshot, so that a group can be restored from it.

use replication::RestoreError;

use super::Pair;
use crate::history::History;
use crate::{Item, KvState, Lifetime, Lineage, Owner};

/// Size limit of the MVCC history in bytes, until the first leader derives one from its quota.
const HISTORY_BYTES_MAX: u64 = 64 << 20;

impl KvState {
    /// Builds a state at `revision` that holds `pairs`, whose keys must be unique. MVCC history starts at that
    /// revision.
    ///
    /// Each lease is an ID and a TTL in milliseconds. All TTLs count from `unix_ms`, which also becomes the write time
    /// of the values. As in etcd, a key whose lease is missing never expires.
    ///
    /// # Errors
    /// If there are too many leases, or two leases have the same ID.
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
        for (id, ttl_ms) in leases {
            let reason = match state.leases.grant_as(id, Owner::NONE, ttl_ms, unix_ms) {
                Some(true) => continue,
                Some(false) => format!("two leases have the ID {id:x}"),
                None => format!(
                    "the snapshot has more leases than {}, the store's limit",
                    state.leases()
                ),
            };
            return Err(RestoreError { reason });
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

        // The lease gets its full TTL, counted from the restore.
        apply(&mut state, 60_999, set("d"));
        assert!(state.get("b").is_some());
        apply(&mut state, 61_000, set("d"));
        assert!(state.get("b").is_none());
    }

    #[test]
    fn what_does_not_fit_is_refused() {
        let leases = (1..=70_000).map(|id| (id, 1000));
        let error = KvState::import(1, 0, leases, []).unwrap_err();
        assert!(error.reason.contains("more leases than 65536"), "{error}");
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

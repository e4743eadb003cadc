//! The transactions that join and leave a lock's queue. Pure.
//!
//! A call and its retries share the key `NAME/LEASE`, possibly at different members. A retry adopts the key by writing it,
//! and an abandoned call deletes only its own write. A call that was delayed on its way can look like a retry, so no
//! abandoned call deletes an adopted key that holds the lock.

use kv_core::etcd::{
    Compare, Delete, Field, Order, Pair, Put, Range, Relation, Span, Step, StepDone, Target, Txn, TxnDone,
};
use kv_core::{Key, KvState, Value};

/// A contender's key in a lock's queue.
#[derive(Debug, Clone)]
pub struct Contender {
    /// The key, `NAME/LEASE`.
    pub key: Key,
    /// The key's creation revision, which is its position in the queue.
    pub created: u64,
    /// The lease to which the key is attached.
    pub lease: u64,
}

impl Contender {
    /// A transaction that runs `step` only if the contender's key has not been deleted since it was created.
    pub(super) fn if_queued(&self, step: Step) -> Txn {
        only_if(&self.key, Target::Created(self.created), step)
    }
}

/// A call of `Lock` or `Campaign` that has yet to join the queue.
pub(super) struct Arrival {
    queue: Span,
    key: Key,
    lease: u64,
    /// The member's revision when the call arrived. A later write of the key may be that of this call's retry.
    revision: u64,
}

impl Arrival {
    /// Also returns the transaction that creates or adopts the key. An adopted key keeps its position.
    pub(super) fn new(state: &KvState, prefix: &[u8], lease: u64, value: Value) -> (Self, Txn) {
        let key = Key::from(&[prefix, format!("{lease:x}").as_bytes()].concat()[..]);
        // No cleanup deletes such a key, so a holder that keeps repeating its call need not wake the watchers.
        let settled = state.record(&key).filter(|record| {
            record.version > 1
                && record
                    .value
                    .try_read()
                    .is_some_and(|stored| *stored == *value.as_ref())
                && last_before(state, prefix, record.created).is_none()
        });
        let has_changed = settled.map(|record| Compare {
            span: Span::one(key.clone()),
            relation: Relation::NotEqual,
            target: Target::Modified(record.modified),
        });
        let read = Step::Range(Range::now(Span::one(key.clone())));
        let join = Txn {
            compare: Vec::from_iter(has_changed),
            then: vec![read.clone(), put(key.clone(), value, lease)],
            otherwise: vec![read],
        };
        let arrival = Self {
            queue: Span::of_prefix(prefix),
            key,
            lease,
            revision: state.revision(),
        };
        (arrival, join)
    }

    /// Takes the outcome of that transaction. Returns the contender, and the cleanup to commit if the call is abandoned.
    pub(super) fn joined(self, done: &TxnDone, revision: u64) -> (Contender, Option<Txn>) {
        let Self { key, lease, .. } = self;
        let adopted = match done.steps.first() {
            Some(StepDone::Range(found)) => found.pairs.first().map(|pair| &pair.record),
            _ => None,
        };
        let created = adopted.map_or(revision, |record| record.created);
        let leave = match adopted {
            None => Some(delete(key.clone())),
            Some(record) if record.modified > self.revision => None,
            Some(_) => Some(unless_first(self.queue, created, delete(key.clone()))),
        };
        let cleanup = leave.map(|leave| only_if(&key, Target::Modified(revision), leave));
        (Contender { key, created, lease }, cleanup)
    }
}

fn only_if(key: &Key, target: Target, step: Step) -> Txn {
    let compare = Compare {
        span: Span::one(key.clone()),
        relation: Relation::Equal,
        target,
    };
    Txn {
        compare: vec![compare],
        then: vec![step],
        otherwise: Vec::new(),
    }
}

/// Runs `step` only if the queue has a key from before the revision `created`.
fn unless_first(queue: Span, created: u64, step: Step) -> Step {
    let is_first = Compare {
        span: queue,
        relation: Relation::Greater,
        target: Target::Created(created.saturating_sub(1)),
    };
    Step::Txn(Box::new(Txn {
        compare: vec![is_first],
        then: Vec::new(),
        otherwise: vec![step],
    }))
}

pub(super) const fn put(key: Key, value: Value, lease: u64) -> Step {
    Step::Put(Put {
        key,
        value: Some(value),
        lease: Some(lease),
        previous: false,
    })
}

pub(super) fn delete(key: Key) -> Step {
    Step::Delete(Delete {
        span: Span::one(key),
        previous: false,
    })
}

/// The newest key with a prefix that was created before the revision `created`, and its creation revision.
pub(super) fn last_before(state: &KvState, prefix: &[u8], created: u64) -> Option<(Key, u64)> {
    let queue = Span::of_prefix(prefix);
    let last = state
        .scan(&queue)
        .filter(|pair| pair.created() < created)
        .max_by_key(|pair| pair.created())?;
    Some((last.key().clone(), last.created()))
}

/// The oldest key with a prefix.
pub(super) fn first(state: &KvState, prefix: &[u8]) -> Option<Pair> {
    let range = Range {
        order: Some(Order {
            by: Field::Created,
            falls: false,
        }),
        limit: 1,
        ..Range::now(Span::of_prefix(prefix))
    };
    state.find(&range).ok()?.pairs.pop()
}

#[cfg(test)]
mod tests {
    use kv_core::{Change, Command, Outcome, Request};
    use replication::{LogTime, State as _};

    use super::*;

    const HOLDER: u64 = 1;
    const WAITER: u64 = 2;

    struct Store(KvState);

    impl Store {
        /// A lock with a holder. The waiter has made `lost` calls at members that then crashed.
        fn new(lost: usize) -> Self {
            let mut store = Self(KvState::default());
            store.apply(Change::KeepPast { bytes_max: 1 << 20 });
            for (lease, calls) in [(HOLDER, 1), (WAITER, lost)] {
                store.apply(Change::GrantAs { lease, ttl_ms: 1000 });
                for _ in 0..calls {
                    store.join(store.arrive(lease));
                }
            }
            store
        }

        fn apply(&mut self, change: Change) -> Outcome {
            let request = Request {
                session: 0,
                seq: 0,
                floor: 0,
                change,
            };
            self.0
                .apply(LogTime { unix_ms: 0, index: 1 }, Command::Batch(vec![request]))
                .remove(0)
        }

        fn arrive(&self, lease: u64) -> (Arrival, Txn) {
            Arrival::new(&self.0, b"door/", lease, Value::empty())
        }

        fn join(&mut self, (arrival, join): (Arrival, Txn)) -> Option<Txn> {
            match self.apply(Change::Txn(Box::new(join))) {
                Outcome::Txn { done, revision } => arrival.joined(&done, revision).1,
                other => panic!("{other:?}"),
            }
        }

        fn abandon(&mut self, cleanup: Option<Txn>) {
            self.apply(Change::Txn(Box::new(cleanup.unwrap_or_default())));
        }

        fn has_waiter(&self) -> bool {
            self.0.get("door/2").is_some()
        }
    }

    #[test]
    fn abandoned_call_spares_the_key_of_its_retry_in_every_order() {
        // The steps are those of the abandoned call (0), of its retry (1), and of the holder (2).
        let orders = (0..3_usize.pow(6)).map(|number| [1, 3, 9, 27, 81, 243].map(|unit| number / unit % 3));
        for (order, lost) in orders.flat_map(|order| [(order, 0), (order, 1), (order, 2)]) {
            let mut store = Store::new(lost);
            let (mut steps, mut arrivals, mut cleanups) = ([0; 3], [None, None], [None, None]);
            let (mut is_delayed, mut has_acquired) = (false, false);
            for actor in order {
                match (actor, steps[actor]) {
                    (0 | 1, 0) => arrivals[actor] = Some(store.arrive(WAITER)),
                    (0 | 1, 1) => cleanups[actor] = store.join(arrivals[actor].take().unwrap()),
                    (0, 2) => store.abandon(cleanups[0].take()),
                    (2, 0) => drop(store.apply(Change::Revoke { lease: HOLDER })),
                    _ => {}
                }
                steps[actor] += 1;
                if steps[1] >= 2 {
                    is_delayed |= steps[0] == 0;
                    has_acquired |= steps[2] > 0 && store.has_waiter();
                    assert!(
                        store.has_waiter() || is_delayed && !has_acquired,
                        "{order:?} after {lost} lost calls"
                    );
                }
            }
        }
    }

    #[test]
    fn last_call_leaves_the_queue_when_it_is_abandoned() {
        for lost in 0..3 {
            let mut store = Store::new(lost);
            let cleanup = store.join(store.arrive(WAITER));
            store.abandon(cleanup);
            assert!(!store.has_waiter(), "after {lost} lost calls");
        }
    }
}

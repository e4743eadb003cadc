//! The native API and etcd's share one engine: the same transaction in both forms must have the same effect.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::etcd::{self, Compare, Relation, StepDone, Target, Txn};

/// Exists at first, and expires during a test case.
const LEASE: u64 = 1;
const MISSING_LEASE: u64 = 2;

fn key() -> impl Strategy<Value = Arc<str>> {
    prop::sample::select(&["a", "ab", "b", "c"][..]).prop_map(Arc::from)
}

fn stored_value() -> impl Strategy<Value = Value> {
    prop::sample::select(&["", "x", "y"][..]).prop_map(Value::from)
}

fn comparison() -> impl Strategy<Value = Comparison> {
    let condition = prop_oneof![
        stored_value().prop_map(Condition::Value),
        (0..6_u64).prop_map(Condition::Revision),
        any::<bool>().prop_map(Condition::Exists),
    ];
    (key(), condition).prop_map(|(key, condition)| Comparison { key, condition })
}

fn step() -> impl Strategy<Value = Step> {
    let lifetime = prop_oneof![
        8 => Just(Lifetime::Forever),
        3 => Just(Lifetime::Lease(LEASE)),
        1 => Just(Lifetime::Lease(MISSING_LEASE)),
    ];
    prop_oneof![
        3 => (key(), stored_value(), lifetime).prop_map(|(key, value, lifetime)| Step::Set { key, value, lifetime }),
        1 => key().prop_map(|key| Step::Delete { key }),
        1 => key().prop_map(|key| Step::Get { key }),
    ]
}

fn transaction() -> impl Strategy<Value = Transaction> {
    let steps = || prop::collection::vec(step(), 0..4);
    (prop::collection::vec(comparison(), 0..3), steps(), steps()).prop_map(|(compare, then, otherwise)| {
        Transaction {
            compare,
            then,
            otherwise,
        }
    })
}

/// The transaction as an etcd client would write it. Existence is tested by the creation revision, unlike in `native.rs`.
fn in_etcd_form(transaction: &Transaction) -> Txn {
    let span = |key: &Arc<str>| Span::one(key.clone().into());
    let compare = |comparison: &Comparison| {
        let (relation, target) = match &comparison.condition {
            Condition::Value(value) => (Relation::Equal, Target::Value(value.clone())),
            Condition::Revision(revision) => (Relation::Equal, Target::Modified(*revision)),
            Condition::Exists(true) => (Relation::NotEqual, Target::Created(0)),
            Condition::Exists(false) => (Relation::Equal, Target::Created(0)),
        };
        let span = span(&comparison.key);
        Compare {
            span,
            relation,
            target,
        }
    };
    let step = |step: &Step| match step {
        Step::Set { key, value, lifetime } => etcd::Step::Put(etcd::Put {
            key: key.clone().into(),
            value: Some(value.clone()),
            lease: Some(lifetime.lease().unwrap_or(0)),
            previous: false,
        }),
        Step::Delete { key } => etcd::Step::Delete(etcd::Delete {
            span: span(key),
            previous: false,
        }),
        Step::Get { key } => etcd::Step::Range(Range::now(span(key))),
    };
    Txn {
        compare: transaction.compare.iter().map(compare).collect(),
        then: transaction.then.iter().map(step).collect(),
        otherwise: transaction.otherwise.iter().map(step).collect(),
    }
}

/// The outcome that the native API must report, given etcd's outcome and the events that the transaction produced.
fn in_native_form<'a>(outcome: Outcome, mut events: impl Iterator<Item = &'a Event>) -> Outcome {
    let Outcome::Txn { done, revision } = outcome else {
        assert_eq!(outcome, Outcome::Declined(Declined::NoLease));
        return Outcome::NoLease;
    };
    let results = done.steps.into_iter().map(|step| match step {
        StepDone::Range(found) => StepResult::Found {
            value: found.pairs.first().map(|pair| pair.record.value.clone()),
            revision: found.pairs.first().map_or(0, |pair| pair.record.modified),
        },
        StepDone::Delete { deleted: 0, .. } => StepResult::Absent,
        _ => StepResult::Changed {
            revision: events.next().unwrap().revision,
        },
    });
    Outcome::Transacted {
        holds: done.holds,
        made: results.collect(),
        revision,
    }
}

fn apply_at(state: &mut KvState, unix_ms: u64, change: Change) -> Outcome {
    let request = Request {
        session: 0,
        seq: 0,
        floor: 0,
        change,
    };
    let at = LogTime { unix_ms, index: 1 };
    state.apply(at, Command::Batch(vec![request])).remove(0)
}

/// Two equal stores that have the lease [`LEASE`].
fn stores(is_mvcc: bool) -> [KvState; 2] {
    [(); 2].map(|()| {
        let mut state = KvState::default();
        apply(&mut state, Change::Grant { ttl_ms: 8 });
        if is_mvcc {
            apply(&mut state, Change::KeepPast { bytes_max: 1 << 20 });
        }
        state
    })
}

// A snapshot holds the keys, revisions, leases and events, so equal snapshots mean equal effects.
proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_transaction_has_the_same_effect_in_both_forms(
        is_mvcc: bool,
        transactions in prop::collection::vec(transaction(), 1..12),
    ) {
        let [mut native, mut etcd] = stores(is_mvcc);
        for (now, transaction) in (0..).zip(transactions) {
            // Expire first, so that all later events are the transaction's own.
            apply_at(&mut native, now, Change::Expire);
            apply_at(&mut etcd, now, Change::Expire);
            let next = etcd.revision() + 1;
            let outcome = apply_at(&mut etcd, now, Change::Txn(Box::new(in_etcd_form(&transaction))));
            let expected = in_native_form(outcome, etcd.changes(next).unwrap());
            prop_assert_eq!(apply_at(&mut native, now, Change::Transact(transaction)), expected);
            prop_assert_eq!(native.snapshot(), etcd.snapshot());
        }
    }

    #[test]
    fn a_single_write_has_the_effect_of_a_transaction_with_one_step(
        is_mvcc: bool,
        steps in prop::collection::vec(step(), 1..12),
    ) {
        let [mut native, mut etcd] = stores(is_mvcc);
        for (now, step) in (0..).zip(steps) {
            let change = match step.clone() {
                Step::Set { key, value, lifetime } => Change::set(key, value, lifetime),
                Step::Delete { key } => Change::Delete { key },
                Step::Get { .. } => Change::Expire,
            };
            let txn = in_etcd_form(&Transaction { then: vec![step], ..Transaction::default() });
            apply_at(&mut native, now, change);
            apply_at(&mut etcd, now, Change::Txn(Box::new(txn)));
            prop_assert_eq!(native.snapshot(), etcd.snapshot());
        }
    }
}

#[test]
fn a_page_has_the_keys_of_its_prefix_after_the_previous_page() {
    let keys = ["", "a", "a\0", "a\0\0", "aa", "ab", "b", "ba"];
    let mut state = KvState::default();
    for key in keys {
        apply(&mut state, set(key, ""));
    }
    for prefix in keys {
        for after in keys.map(Some).into_iter().chain([None]) {
            let is_wanted = |key: &&str| key.starts_with(prefix) && after.is_none_or(|after| *key > after);
            let expected: Vec<_> = keys.into_iter().filter(is_wanted).collect();
            let page = state.scan(&Span::page(prefix, after));
            let found: Vec<_> = page.map(|pair| pair.key().text().unwrap()).collect();
            assert_eq!(found, expected, "prefix {prefix:?}, after {after:?}");
        }
    }
}

//! The rule: a request with an idempotency key is applied at most once in ten minutes, whatever else the store does.

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::session::keyed::{KEPT_MS_MAX, KEPT_MS_MIN};

const KEYED: u64 = 1 << 63;

fn begun() -> KvState {
    let mut state = KvState::default();
    apply(&mut state, Change::BeginFormat19);
    state
}

fn at(state: &mut KvState, unix_ms: u64, (key, seq): (u64, u64), change: Change) -> Outcome {
    let request = Request {
        session: KEYED | key,
        seq,
        floor: 0,
        change,
    };
    state
        .apply(LogTime { unix_ms, index: 1 }, Command::Batch(vec![request]))
        .remove(0)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn retry_within_ten_minutes_gets_the_first_outcome_through_overload_and_restarts(
        attempts in prop::collection::vec((0..16_u64, 0..2_u64, 0..KEPT_MS_MIN / 10, 0..8_u8), 1..120),
    ) {
        let (mut state, mut now, mut first) = (begun(), 0, BTreeMap::new());
        for (key, operation, pause, act) in attempts {
            now += pause;
            if act == 0 {
                state = KvState::restore(&state.snapshot()).unwrap();
            }
            let (before, change) = (state.revision(), if act == 1 { Change::Cancel } else { set("k", "v") });
            let outcome = at(&mut state, now, (key, operation), change);
            let is_new = outcome == Outcome::Done { revision: before + 1 } || (act == 1 && outcome == Outcome::Cancelled);
            prop_assert_eq!(state.revision(), before + u64::from(is_new && act != 1));
            match first.get(&key) {
                Some((since, its_operation, its_outcome)) if now - since <= KEPT_MS_MIN => {
                    let expected = if *its_operation == operation { its_outcome } else { &Outcome::KeyReused };
                    prop_assert_eq!(&outcome, expected);
                }
                // The repeated cancellation of an old key may or may not be a new record.
                Some((_, _, Outcome::Cancelled)) if outcome == Outcome::Cancelled => {}
                _ if is_new => drop(first.insert(key, (now, operation, outcome))),
                known => prop_assert!(known.is_some() || outcome == Outcome::KeysFull),
            }
        }
    }
}

#[test]
fn full_store_refuses_new_keys_until_the_oldest_may_be_forgotten() {
    let mut state = begun();
    for key in 0..10 {
        at(&mut state, key, (key, 1), set("k", "v"));
    }
    assert_eq!(
        at(&mut state, KEPT_MS_MIN, (10, 1), set("k", "v")),
        Outcome::KeysFull
    );
    let done = |revision| Outcome::Done { revision };
    assert_eq!(at(&mut state, KEPT_MS_MIN + 1, (10, 1), set("k", "v")), done(11));
    assert_eq!(at(&mut state, KEPT_MS_MAX, (9, 1), set("k", "v")), done(10));
    assert_eq!(at(&mut state, 2 * KEPT_MS_MAX, (11, 1), set("k", "v")), done(12));
    assert_eq!(state.answer(Owner::NONE, KEYED | 9, 1), None);
}

#[test]
fn same_key_of_another_owner_is_another_request() {
    let mut state = begun();
    for (name, revision) in [("a", 1), ("b", 2), ("a", 1)] {
        let caller = Caller {
            owner: Owner::of(name),
            has_numbered: true,
        };
        assert_eq!(
            at(&mut state, 0, (1, 1), set("k", "v").asked_by(caller)),
            Outcome::Done { revision }
        );
    }
}

#[test]
fn write_that_two_members_have_queued_under_one_key_is_merged_once() {
    let mut state = begun();
    for member in [4, 5] {
        let remembered = vec![OfflineWrite {
            session: KEYED | 1,
            seq: 1,
            ..offline_write(1, "k", Some("queued"), Policy::Arrival)
        }];
        apply(&mut state, Change::Merge { member, remembered });
    }
    assert_eq!(state.revision(), 1);
}

#[test]
fn log_before_format_19_keeps_its_meaning() {
    let outcome = at(&mut KvState::default(), 0, (1, 1), set("k", "v"));
    assert_eq!(outcome, Outcome::NoSession);
}

#[test]
fn only_a_new_store_gives_a_transaction_one_revision_from_its_start() {
    let step = |key: &str| Step::Set {
        key: key.into(),
        value: "v".into(),
        lifetime: Lifetime::Forever,
    };
    let both = Change::Transact(Transaction {
        then: vec![step("a"), step("b")],
        ..Transaction::default()
    });
    let mut old = KvState::default();
    apply(&mut old, set("k", "v"));
    for (mut state, revisions) in [(begun(), 1), (old, 2)] {
        for _ in 0..2 {
            apply(&mut state, Change::BeginFormat19);
            state = KvState::restore(&state.snapshot()).unwrap();
            let before = state.revision();
            apply(&mut state, both.clone());
            assert_eq!(state.revision() - before, revisions);
        }
    }
}

#[test]
fn format_19_keeps_its_bytes() {
    assert_eq!(postcard::to_allocvec(&Change::BeginFormat19).unwrap(), b"\x22");
    let mut state = begun();
    at(&mut state, 3, (0, 2), Change::Cancel);
    let section = b"\x11\x01\x01\0\x80\x80\x80\x80\x80\x80\x80\x80\x80\x01\x02\x03\x03";
    assert!(state.snapshot().ends_with(section));
}

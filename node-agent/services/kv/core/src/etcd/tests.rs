use std::collections::BTreeMap;

use proptest::prelude::*;
use replication::{LogTime, State as _};

use super::*;
use crate::{Change, Command, KvState, Lifetime, Outcome, Request};

fn apply(state: &mut KvState, change: Change) -> Outcome {
    apply_at(state, 0, change)
}

fn apply_at(state: &mut KvState, unix_ms: u64, change: Change) -> Outcome {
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
    state.apply(at, Command::Batch(vec![request])).remove(0)
}

/// A store with MVCC history enabled.
fn store() -> KvState {
    let mut state = KvState::default();
    apply(&mut state, Change::KeepPast { bytes_max: 1 << 20 });
    state
}

fn put(key: &str, value: &str) -> Step {
    Step::Put(Put {
        key: key.into(),
        value: Some(value.into()),
        lease: Some(0),
        previous: true,
    })
}

fn delete(key: &str, end: End) -> Step {
    Step::Delete(Delete {
        span: Span { key: key.into(), end },
        previous: true,
    })
}

fn run(state: &mut KvState, then: Vec<Step>) -> Vec<StepDone> {
    let txn = Txn {
        then,
        ..Txn::default()
    };
    match apply(state, Change::Txn(Box::new(txn))) {
        Outcome::Txn { done, .. } => done.steps,
        other => panic!("{other:?}"),
    }
}

fn everything(revision: u64) -> Range {
    let span = Span {
        key: "".into(),
        end: End::Nowhere,
    };
    Range {
        revision,
        ..Range::now(span)
    }
}

/// Keys and values at a revision, as `k=v`.
fn read(state: &KvState, revision: u64) -> Result<String, Declined> {
    let found = state.find(&everything(revision))?;
    let pair = |pair: &Pair| {
        let value = String::from_utf8_lossy(&pair.record.value.read()).into_owned();
        format!("{}={value}", pair.key.text().unwrap())
    };
    Ok(found.pairs.iter().map(pair).collect::<Vec<_>>().join(" "))
}

fn record(state: &KvState, key: &str) -> (u64, u64, u64, u64) {
    let record = state.record(key.as_bytes()).unwrap();
    (record.created, record.modified, record.version, record.lease)
}

#[test]
fn an_empty_store_begins_with_revision_1() {
    let mut state = store();
    assert_eq!((state.revision(), read(&state, 1)), (1, Ok(String::new())));
    assert_eq!(read(&state, 2), Err(Declined::Future));
    run(&mut state, vec![put("a", "1")]);
    assert_eq!(state.revision(), 2);
    assert_eq!(record(&state, "a"), (2, 2, 1, 0));
}

#[test]
fn changes_of_a_transaction_share_a_revision() {
    let mut state = store();
    let done = run(
        &mut state,
        vec![put("a", "1"), put("b", "2"), delete("x", End::Here)],
    );
    assert_eq!(
        done,
        [
            StepDone::Put { previous: None },
            StepDone::Put { previous: None },
            StepDone::Delete {
                deleted: 0,
                previous: Vec::new()
            }
        ]
    );
    assert_eq!(state.revision(), 2);
    let revisions: Vec<_> = state.changes(1).unwrap().map(|event| event.revision).collect();
    assert_eq!(revisions, [2, 2]);
    // A native transaction also takes a single revision.
    let step = |key: &str| kv_api::Step::Set {
        key: key.into(),
        value: "3".into(),
        lifetime: Lifetime::Forever,
    };
    let transaction = kv_api::Transaction {
        then: vec![step("a"), step("b")],
        ..kv_api::Transaction::default()
    };
    apply(&mut state, Change::Transact(transaction));
    assert_eq!(state.revision(), 3);
    // A transaction that changes nothing takes no revision.
    run(
        &mut state,
        vec![delete("x", End::Here), Step::Range(everything(0))],
    );
    assert_eq!(state.revision(), 3);
    assert_eq!(read(&state, 2).unwrap(), "a=1 b=2");
}

#[test]
fn old_revisions_are_readable_until_compacted() {
    let mut state = store();
    for (key, value) in [("a", "1"), ("b", "1"), ("a", "2")] {
        run(&mut state, vec![put(key, value)]);
    }
    run(&mut state, vec![delete("a", End::Nowhere)]);
    run(&mut state, vec![put("a", "3")]);
    let history = ["", "a=1", "a=1 b=1", "a=2 b=1", "", "a=3"];
    for (revision, expected) in (1..).zip(history) {
        assert_eq!(read(&state, revision).unwrap(), expected, "revision {revision}");
    }
    assert_eq!(record(&state, "a"), (6, 6, 1, 0));
    let back = KvState::restore(&state.snapshot()).unwrap();
    assert_eq!(back.snapshot(), state.snapshot());
    let mut back = back;
    for state in [&mut state, &mut back] {
        let declined = |revision| (revision, Outcome::Declined(Declined::Compacted));
        assert_eq!(read(state, 4).unwrap(), "a=2 b=1");
        assert_eq!(
            apply(state, Change::Compact { revision: 4 }),
            Outcome::Done { revision: 6 }
        );
        assert_eq!((4, apply(state, Change::Compact { revision: 4 })), declined(4));
        assert_eq!(
            apply(state, Change::Compact { revision: 7 }),
            Outcome::Declined(Declined::Future)
        );
        assert_eq!(read(state, 3), Err(Declined::Compacted));
        assert_eq!(read(state, 4).unwrap(), "a=2 b=1");
        assert_eq!(state.changes(3).err().unwrap().oldest, 4);
        assert_eq!(state.changes(4).unwrap().count(), 4);
    }
    assert_eq!(back.snapshot(), state.snapshot());
}

#[test]
fn mvcc_history_starts_with_the_events_of_its_first_revision() {
    let set = |key: &str, value: &str| Change::set(key.into(), value.into(), Lifetime::Forever);
    let first = [set("a", "1"), set("a", "2")];
    let last = [
        (set("b", "3"), vec![("b", Some("3"), 3, 1)]),
        (Change::Delete { key: "a".into() }, vec![("a", None, 0, 0)]),
    ];
    for (last, expected) in last {
        let mut state = KvState::default();
        for change in first.clone().into_iter().chain([last]) {
            apply(&mut state, change);
        }
        let all = everything(0).span;
        assert_eq!(state.beginning(3, &all), None);
        apply(&mut state, Change::KeepPast { bytes_max: 1 << 20 });
        // Later changes do not matter.
        run(&mut state, vec![put("a", "4"), put("b", "4")]);
        let told = state.beginning(3, &all).unwrap();
        let told = told.iter().map(|event| {
            let (value, trace) = (event.value.as_ref(), event.trace.as_ref().unwrap());
            let value = value.map(|value| &*String::from_utf8(value.read().to_vec()).unwrap().leak());
            (event.key.text().unwrap(), value, trace.created, trace.version)
        });
        assert_eq!(told.collect::<Vec<_>>(), expected);
        assert_eq!(state.beginning(3, &Span::one("c".into())), Some(vec![]));
        assert_eq!((state.beginning(2, &all), state.beginning(4, &all)), (None, None));
        apply(&mut state, Change::Compact { revision: 4 });
        assert_eq!(state.beginning(3, &all), None);
    }
}

#[test]
fn old_revisions_make_room_for_new_ones() {
    let mut state = KvState::default();
    apply(&mut state, Change::KeepPast { bytes_max: 2000 });
    for value in 1..=20 {
        run(&mut state, vec![put("key", &value.to_string())]);
    }
    let from = state.readable_from();
    assert!((12..20).contains(&from), "{from}");
    assert_eq!(read(&state, from - 1), Err(Declined::Compacted));
    assert_eq!(read(&state, from).unwrap(), format!("key={}", from - 1));
}

#[test]
fn a_transaction_reads_a_revision_that_its_own_changes_push_out() {
    let mut state = KvState::default();
    apply(&mut state, Change::KeepPast { bytes_max: 2000 });
    for value in ["old", "new"] {
        run(&mut state, vec![put("key", value)]);
    }
    let old = state.find(&everything(2)).unwrap();
    let done = run(
        &mut state,
        vec![put("large", &"x".repeat(2000)), Step::Range(everything(2))],
    );
    assert_eq!(read(&state, 2), Err(Declined::Compacted));
    assert_eq!(done[1], StepDone::Range(old));
}

/// A store whose history is limited to 10,000 bytes, and whose revision 12 has deleted ten values of that size.
fn emptied(keeps_deleted: bool) -> KvState {
    let mut state = KvState::default();
    apply(&mut state, Change::KeepPast { bytes_max: 10_000 });
    if keeps_deleted {
        apply(&mut state, Change::KeepDeleted);
    }
    for key in 0..10 {
        run(&mut state, vec![put(&key.to_string(), &"x".repeat(10_000))]);
    }
    let mut state = KvState::restore(&state.snapshot()).unwrap();
    let (span, previous) = (everything(0).span, false);
    run(&mut state, vec![Step::Delete(Delete { span, previous })]);
    state
}

#[test]
fn deletion_that_outweighs_the_history_stays_watchable_since_format_18() {
    let events = |state: KvState| state.changes(12).map(Iterator::count).ok();
    assert_eq!([emptied(true), emptied(false)].map(events), [Some(10), None]);
}

#[test]
fn compaction_at_a_deletion_keeps_its_events_and_drops_the_values() {
    let mut state = emptied(true);
    run(&mut state, vec![put("later", "1")]);
    run(&mut state, vec![put("later", "2")]);
    assert!(state.snapshot().len() > 100_000);
    apply(&mut state, Change::Compact { revision: 12 });
    assert!(state.snapshot().len() < 1000);
    assert_eq!(state.changes(12).unwrap().count(), 12);
    assert_eq!(
        [12, 13].map(|revision| read(&state, revision).unwrap()),
        ["", "later=1"]
    );
}

#[test]
fn ranges_are_filtered_sorted_and_cut() {
    let mut state = store();
    for (key, value) in [("a", "3"), ("b", "1"), ("c", "2"), ("a", "3")] {
        run(&mut state, vec![put(key, value)]);
    }
    let find = |range: Range| {
        let found = state.find(&range).unwrap();
        let keys: String = found.pairs.iter().map(|pair| pair.key.text().unwrap()).collect();
        (keys, found.more, found.count)
    };
    let all = || everything(0);
    assert_eq!(find(Range { limit: 2, ..all() }), ("ab".into(), true, 3));
    assert_eq!(find(Range { limit: 3, ..all() }), ("abc".into(), false, 3));
    assert_eq!(
        find(Range {
            count_only: true,
            ..all()
        }),
        (String::new(), false, 3)
    );
    for (by, falls, expected) in [
        (Field::Key, true, "cba"),
        (Field::Value, false, "bca"),
        (Field::Created, true, "cba"),
        (Field::Modified, false, "bca"),
        (Field::Version, true, "abc"),
    ] {
        let order = Some(Order { by, falls });
        assert_eq!(find(Range { order, ..all() }).0, expected, "{by:?}");
    }
    assert_eq!(
        find(Range {
            modified: (4, 4),
            ..all()
        })
        .0,
        "c"
    );
    assert_eq!(
        find(Range {
            created: (0, 3),
            limit: 1,
            ..all()
        }),
        ("a".into(), true, 3)
    );
    let part = Span {
        key: "b".into(),
        end: End::Before("c".into()),
    };
    assert_eq!(find(Range::now(part)).0, "b");
    let backwards = Span {
        key: "c".into(),
        end: End::Before("b".into()),
    };
    assert_eq!(find(Range::now(backwards)).0, "");
}

#[test]
fn inner_transactions_decide_by_what_was_there_before() {
    let mut state = store();
    run(&mut state, vec![put("a", "1")]);
    let is_one = Compare {
        span: Span::one("a".into()),
        relation: Relation::Equal,
        target: Target::Value("1".into()),
    };
    let inner = Txn {
        compare: vec![is_one.clone()],
        then: vec![put("b", "then")],
        otherwise: vec![put("b", "else")],
    };
    let outer = Txn {
        compare: vec![is_one],
        then: vec![put("a", "2"), Step::Txn(Box::new(inner))],
        otherwise: Vec::new(),
    };
    apply(&mut state, Change::Txn(Box::new(outer)));
    assert_eq!(read(&state, 0).unwrap(), "a=2 b=then");
}

#[test]
fn comparisons_hold_of_every_key_of_their_span() {
    let mut state = store();
    run(&mut state, vec![put("a", "1"), put("b", "1")]);
    run(&mut state, vec![put("b", "2")]);
    let holds = |key: &str, end: End, relation, target| {
        state.all_hold(&[Compare {
            span: Span { key: key.into(), end },
            relation,
            target,
        }])
    };
    assert!(holds("a", End::Nowhere, Relation::Equal, Target::Created(2)));
    assert!(!holds("a", End::Nowhere, Relation::Equal, Target::Modified(2)));
    assert!(holds("a", End::Nowhere, Relation::Less, Target::Version(3)));
    assert!(holds(
        "b",
        End::Here,
        Relation::Greater,
        Target::Value("1".into())
    ));
    // An absent key compares as zeros, and has no value.
    assert!(holds("x", End::Here, Relation::Equal, Target::Version(0)));
    assert!(holds("x", End::Here, Relation::Equal, Target::Lease(0)));
    assert!(!holds(
        "x",
        End::Here,
        Relation::NotEqual,
        Target::Value("1".into())
    ));
}

#[test]
fn a_step_that_cannot_be_done_leaves_everything_as_it_was() {
    let mut state = store();
    run(&mut state, vec![put("a", "1")]);
    let keep = |key: &str, value: Option<&str>, lease| {
        Step::Put(Put {
            key: key.into(),
            value: value.map(Value::from),
            lease,
            previous: false,
        })
    };
    for (step, why) in [
        (keep("x", None, Some(0)), Declined::NoKey),
        (keep("x", Some("v"), None), Declined::NoKey),
        (keep("a", Some("v"), Some(9)), Declined::NoLease),
        (Step::Range(everything(9)), Declined::Future),
    ] {
        let txn = Txn {
            then: vec![put("b", "1"), step],
            ..Txn::default()
        };
        assert_eq!(
            apply(&mut state, Change::Txn(Box::new(txn))),
            Outcome::Declined(why)
        );
    }
    assert_eq!((read(&state, 0).unwrap().as_str(), state.revision()), ("a=1", 2));
}

#[test]
fn leases_have_the_ids_that_clients_choose_and_end_at_once() {
    let mut state = store();
    let grant = |state: &mut KvState, lease| apply(state, Change::GrantAs { lease, ttl_ms: 1000 });
    assert_eq!(
        grant(&mut state, 1),
        Outcome::Leased {
            lease: 1,
            ttl_ms: 1000
        }
    );
    assert_eq!(grant(&mut state, 1), Outcome::Declined(Declined::LeaseExists));
    // Generated lease IDs skip the one that the client chose.
    let other = apply(&mut state, Change::Grant { ttl_ms: 5000 });
    assert_eq!(
        other,
        Outcome::Leased {
            lease: 2,
            ttl_ms: 5000
        }
    );
    let leased = |key: &str, value: Option<&str>, lease| {
        Step::Put(Put {
            key: key.into(),
            value: value.map(Value::from),
            lease,
            previous: false,
        })
    };
    run(
        &mut state,
        vec![leased("a", Some("1"), Some(1)), leased("b", Some("1"), Some(1))],
    );
    run(
        &mut state,
        vec![leased("a", Some("2"), None), leased("b", None, Some(2))],
    );
    assert_eq!(
        (record(&state, "a"), record(&state, "b")),
        ((2, 3, 2, 1), (2, 3, 2, 2))
    );
    run(&mut state, vec![leased("c", Some("1"), Some(1))]);
    // All keys of a lease expire in one revision.
    apply_at(&mut state, 1000, Change::Expire);
    assert_eq!((read(&state, 0).unwrap().as_str(), state.revision()), ("b=1", 5));
    let removed: Vec<_> = state.changes(5).unwrap().map(|event| event.key.clone()).collect();
    assert_eq!(removed, ["a".into(), "c".into()]);
}

#[test]
fn old_revisions_name_the_lease_that_has_ended() {
    let mut state = store();
    apply(
        &mut state,
        Change::GrantAs {
            lease: 7,
            ttl_ms: 1000,
        },
    );
    apply(
        &mut state,
        Change::set("a".into(), "1".into(), Lifetime::Lease(7)),
    );
    let before = state.hash(2);
    apply_at(&mut state, 1000, Change::Expire);
    assert_eq!((read(&state, 0).unwrap().as_str(), state.revision()), ("", 3));
    assert_eq!(state.hash(2), before);
    // A restarted member computes the same hash.
    assert_eq!(KvState::restore(&state.snapshot()).unwrap().hash(2), before);
}

#[test]
fn golden_bytes() {
    let bytes = |change: Change| postcard::to_allocvec(&change).unwrap();
    assert_eq!(bytes(Change::KeepPast { bytes_max: 300 }), b"\x13\xac\x02");
    let txn = Txn {
        compare: vec![Compare {
            span: Span::one("a".into()),
            relation: Relation::Equal,
            target: Target::Modified(5),
        }],
        then: vec![put("k", "v")],
        otherwise: vec![Step::Range(everything(0)), delete("d", End::Before("e".into()))],
    };
    assert_eq!(
        bytes(Change::Txn(Box::new(txn))),
        b"\x14\x01\x01a\0\0\x02\x05\x01\x01\x01k\x01\x01v\x01\0\x01\
          \x02\0\0\x02\0\0\0\0\0\0\0\0\0\x02\x01d\x01\x01e\x01"
    );
    assert_eq!(bytes(Change::GrantAs { lease: 7, ttl_ms: 9 }), b"\x15\x07\x09");
    assert_eq!(bytes(Change::Compact { revision: 4 }), b"\x16\x04");
    assert_eq!(bytes(Change::KeepDeleted), b"\x21");
    let mut state = KvState::default();
    apply(&mut state, Change::KeepDeleted);
    assert_eq!(
        state.snapshot(),
        [KvState::default().snapshot(), vec![16]].concat()
    );
    let mut state = store();
    run(&mut state, vec![put("k", "v")]);
    let snapshot = state.snapshot();
    let past = &snapshot[snapshot.len() - 13..];
    assert_eq!(
        past,
        b"\x09\x80\x80\x40\0\0\x01\x02\x01\x01\x02\x01\0\0"[1..].as_ref()
    );
}

#[derive(Debug, Clone)]
enum Act {
    Put(u8, u8),
    Delete(u8, u8),
    Compact(u64),
    KeepDeleted,
    Restart,
}

fn act() -> impl Strategy<Value = Act> {
    prop_oneof![
        6 => (0..6_u8, 0..9_u8).prop_map(|(key, value)| Act::Put(key, value)),
        2 => (0..6_u8, 0..6_u8).prop_map(|(from, to)| Act::Delete(from, to)),
        1 => (0..60_u64).prop_map(Act::Compact),
        1 => Just(Act::KeepDeleted),
        1 => Just(Act::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, rng_seed: proptest::test_runner::RngSeed::Fixed(7), failure_persistence: None, ..ProptestConfig::default() })]

    /// Every readable revision returns and counts what the store held at that revision, also after a restart or an eviction.
    #[test]
    fn old_revisions_are_what_they_were(bytes_max in 2000..20_000_u64, acts in prop::collection::vec(act(), 1..80)) {
        let name = |key: u8| format!("k{key}");
        let mut state = store();
        apply(&mut state, Change::KeepPast { bytes_max });
        let mut seen = BTreeMap::from([(1, String::new())]);
        for act in acts {
            match act {
                Act::Put(key, value) => drop(run(&mut state, vec![put(&name(key), &value.to_string())])),
                Act::Delete(from, to) => drop(run(&mut state, vec![delete(&name(from), End::Before((&*name(to)).into()))])),
                Act::Compact(revision) => drop(apply(&mut state, Change::Compact { revision })),
                Act::KeepDeleted => drop(apply(&mut state, Change::KeepDeleted)),
                Act::Restart => {
                    let restored = KvState::restore(&state.snapshot()).unwrap();
                    // A member that counted otherwise after a restart would evict other revisions than its peers.
                    prop_assert_eq!(restored.past_bytes(), state.past_bytes());
                    state = restored;
                }
            }
            seen.insert(state.revision(), read(&state, 0).unwrap());
            for (revision, then) in seen.range(state.readable_from().max(1)..) {
                prop_assert_eq!(&read(&state, *revision).unwrap(), then, "revision {}", revision);
                for prefix in ["k", "k3"] {
                    let first = Range { span: Span::of_prefix(prefix.as_bytes()), limit: 1, ..everything(*revision) };
                    prop_assert_eq!(state.find(&first).unwrap().count, then.matches(prefix).count() as u64);
                }
            }
        }
    }
}

#[test]
fn only_commands_that_may_go_through_a_large_store_take_long() {
    let takes_long = |state: &KvState, unix_ms, change| {
        let request = Request {
            session: 0,
            seq: 0,
            floor: 0,
            change,
        };
        state.may_take_long(LogTime { unix_ms, index: 1 }, &Command::Batch(vec![request]))
    };
    let txn = |step| {
        Change::Txn(Box::new(Txn {
            otherwise: vec![step],
            ..Txn::default()
        }))
    };
    let mut state = store();
    assert!(!takes_long(&state, 0, txn(delete("", End::Nowhere))));
    for key in 0..10_000 {
        let set = Change::set(key.to_string().into(), "v".into(), Lifetime::Millis(1000));
        apply(&mut state, set);
    }
    for (unix_ms, change, expected) in [
        (0, txn(put("k", "v")), false),
        (0, txn(delete("k", End::Here)), false),
        (0, txn(delete("", End::Nowhere)), true),
        (0, txn(Step::Range(everything(0))), true),
        (0, Change::Compact { revision: 9 }, false),
        (0, Change::Revoke { lease: 1 }, true),
        (1000, txn(put("k", "v")), true),
    ] {
        assert_eq!(
            takes_long(&state, unix_ms, change.clone()),
            expected,
            "{change:?}"
        );
    }
}

#[test]
fn deletion_after_a_put_in_one_transaction_shows_the_previous_revision() {
    let mut state = store();
    run(&mut state, vec![put("a", "old")]);
    run(
        &mut state,
        vec![put("a", "new"), put("b", "new"), delete("a", End::Nowhere)],
    );
    let deletions = state
        .changes(state.revision())
        .unwrap()
        .filter(|event| event.value.is_none());
    let mut deletions = Vec::from_iter(deletions.cloned());
    state.show_previous_revisions(&mut deletions);
    let previous = |event: &crate::Event| Some(event.trace.as_ref()?.before.as_ref()?.value.clone());
    assert_eq!(
        Vec::from_iter(deletions.iter().map(previous)),
        [Some("old".into()), None]
    );
}

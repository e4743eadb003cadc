mod alarms;
mod equivalence;
mod idempotency;
mod lifetimes;
mod owners;
mod quiet;
mod users;

use std::sync::Arc;

use super::*;

fn apply(state: &mut KvState, change: Change) -> Outcome {
    request(state, 0, 0, change)
}

fn request(state: &mut KvState, session: u64, seq: u64, change: Change) -> Outcome {
    let request = Request {
        session,
        seq,
        floor: 0,
        change,
    };
    state
        .apply(LogTime::default(), Command::Batch(vec![request]))
        .remove(0)
}

fn set(key: &str, value: &str) -> Change {
    Change::Set {
        key: key.into(),
        value: value.into(),
    }
}

fn swap(key: &str, old: &str, new: &str) -> Change {
    Change::Swap {
        key: key.into(),
        old: old.into(),
        new: new.into(),
    }
}

fn offline_write(number: u64, key: &str, value: Option<&str>, policy: Policy) -> OfflineWrite {
    OfflineWrite {
        number,
        session: 0,
        seq: 0,
        key: key.into(),
        value: value.map(Value::from),
        base: 0,
        after: 0,
        unix_ms: 10,
        policy,
    }
}

fn merge(state: &mut KvState, remembered: Vec<OfflineWrite>) -> (u64, Vec<u64>) {
    match apply(
        state,
        Change::Merge {
            member: 5,
            remembered,
        },
    ) {
        Outcome::Merged { stored, dropped } => (stored, dropped),
        other => panic!("{other:?}"),
    }
}

fn value(state: &KvState, key: &str) -> Option<String> {
    let item = state.get(key)?;
    Some(String::from_utf8(item.value.read().to_vec()).unwrap())
}

fn done(revision: u64) -> Outcome {
    Outcome::Done { revision }
}

fn is(value: &str, revision: u64) -> Outcome {
    Outcome::Differs {
        value: Some(value.into()),
        revision,
    }
}

#[test]
fn swap_changes_only_what_it_expects() {
    let mut state = KvState::default();
    assert_eq!(apply(&mut state, swap("k", "x", "y")), Outcome::differs(None));
    // An absent key and an empty value are the same to a swap.
    assert_eq!(apply(&mut state, swap("k", "", "a")), done(1));
    assert_eq!(apply(&mut state, swap("k", "b", "c")), is("a", 1));
    assert_eq!(apply(&mut state, swap("k", "a", "b")), done(2));
    assert_eq!(state.get("k").unwrap().value, "b".into());
    assert_eq!(state.revision(), 2);
}

#[test]
fn delete_of_an_absent_key_changes_nothing() {
    let mut state = KvState::default();
    let delete = Change::Delete { key: "k".into() };
    assert_eq!(apply(&mut state, delete.clone()), Outcome::differs(None));
    assert_eq!(apply(&mut state, set("k", "value")), done(1));
    assert_eq!(state.bytes(), 6);
    assert_eq!(apply(&mut state, set("k", "v")), done(2));
    assert_eq!(state.bytes(), 2);
    assert_eq!(apply(&mut state, delete), done(3));
    assert_eq!((state.keys(), state.bytes()), (0, 0));
}

#[test]
fn snapshot_is_read_back() {
    let mut state = KvState::default();
    apply(&mut state, set("b", "2"));
    apply(&mut state, set("a", "1"));
    let bytes = state.snapshot();
    let back = KvState::restore(&bytes).unwrap();
    assert_eq!(back.snapshot(), bytes);
    assert_eq!((back.revision(), back.bytes(), back.keys()), (2, 4, 2));
    assert!(KvState::restore(&bytes[..bytes.len() - 1]).is_err());
    assert!(KvState::restore(&[9]).unwrap_err().reason.contains("version 9"));
}

#[test]
fn golden_bytes() {
    let bytes = |change| {
        let request = Request {
            session: 7,
            seq: 300,
            floor: 9,
            change,
        };
        let bytes = postcard::to_allocvec(&Command::Batch(vec![request])).unwrap();
        assert_eq!(bytes[..6], [0, 1, 7, 0xac, 0x02, 9]);
        bytes[6..].to_vec()
    };
    assert_eq!(bytes(set("k", "v")), b"\x00\x01k\x01v");
    assert_eq!(bytes(Change::Delete { key: "k".into() }), b"\x01\x01k");
    assert_eq!(bytes(swap("k", "o", "n")), b"\x02\x01k\x01o\x01n");
    assert_eq!(bytes(Change::Open { member: Some(5) }), b"\x03\x01\x05");
    assert_eq!(bytes(Change::Cancel), b"\x04");
    let merge = Change::Merge {
        member: 5,
        remembered: vec![offline_write(1, "k", Some("v"), Policy::Latest)],
    };
    assert_eq!(bytes(merge), b"\x05\x05\x01\x01\0\0\x01k\x01\x01v\0\0\x0a\x02");
    let mut state = KvState::default();
    apply(&mut state, set("k", "v"));
    let opened = apply(&mut state, Change::Open { member: None });
    assert_eq!(opened, Outcome::Opened { session: 1 });
    request(&mut state, 1, 3, Change::Cancel);
    assert_eq!(
        state.snapshot(),
        b"\x02\x01\x01\x01k\x01v\x01\0\0\0\x01\x01\x01\0\0\0\x01\x03\x03\0\0\
          \x04\0\x01\x01\x01k\x01\x01v"
    );
}

#[test]
fn golden_bytes_of_parts() {
    let bytes = |change: &Change| postcard::to_allocvec(change).unwrap();
    let extract = Change::Extract {
        server: "s".into(),
        digests: Value::from(&7_u64.to_le_bytes()[..]),
    };
    assert_eq!(bytes(&extract), b"\x06\x01s\x08\x07\0\0\0\0\0\0\0");
    let mut state = KvState::default();
    let extracted = apply(&mut state, extract);
    assert_eq!(postcard::to_allocvec(&extracted).unwrap(), b"\x07\0\0\x01");
    assert_eq!(postcard::to_allocvec(&Outcome::Full).unwrap(), b"\x08");
    apply(&mut state, set("k", "v"));
    merge(
        &mut state,
        vec![offline_write(1, "k", Some("w"), Policy::KeepQuorum)],
    );
    assert_eq!(
        state.snapshot(),
        b"\x02\x01\x01\x01k\x01v\x01\0\0\0\0\0\x01\x05\x01\x01\
          \x01\x01\x05\x01\x01\
          \x02\x01\x01s\x01\x01\x01\x81\xe1\xb4\xc4\xa2\x82\x95\xc2\x53\x01\x07\x01\x07\
          \x04\0\x01\x01\x01k\x01\x01v"
    );
    let back = KvState::restore(&state.snapshot()).unwrap();
    assert_eq!(back.snapshot(), state.snapshot());
    let append = Change::Append {
        journal: "j".into(),
        value: "e".into(),
    };
    assert_eq!(bytes(&append), b"\x0e\x01j\x01e");
    let remove = Change::RemoveJournal { journal: "j".into() };
    assert_eq!(bytes(&remove), b"\x0f\x01j");
    let appended = apply(&mut state, append);
    assert_eq!(postcard::to_allocvec(&appended).unwrap(), b"\x0c\x01");
    assert!(state.snapshot().ends_with(b"\x05\x01\x01j\0\x01\0\x01e"));
    let later = [&state.snapshot()[..], b"\xff"].concat();
    assert!(
        KvState::restore(&later)
            .unwrap_err()
            .reason
            .contains("a newer version")
    );
}

#[test]
fn golden_bytes_of_a_cache() {
    let item = Item {
        value: "v".into(),
        revision: 2,
        unix_ms: 3,
        member: 0,
        number: 0,
        lineage: Lineage::default(),
    };
    let walk = Walk {
        begun: 4,
        next: "n".into(),
        known_to: Some("t".into()),
    };
    let part = Change::Mirror(Mirrored {
        extent: Extent {
            group: 300,
            prefixes: vec!["".into()],
            border: Some("b".into()),
            walk: Some(walk),
        },
        revision: 1,
        copies: vec![("k".into(), Copied::Item(item)), ("l".into(), Copied::Removed(2))],
        merged: Some(Merged {
            member: 5,
            number: 6,
            dropped: vec![4],
        }),
    });
    let extent = b"\xac\x02\x01\0\x01\x01b\x01\x04\x01n\x01\x01t";
    let rest = b"\x01\x02\x01k\0\x01v\x02\x03\0\0\x01l\x01\x02\x01\x05\x06\x01\x04";
    let expected = [&b"\x12"[..], extent, rest].concat();
    assert_eq!(postcard::to_allocvec(&part).unwrap(), expected);
    let mut state = KvState::default();
    apply(&mut state, part);
    assert!(state.snapshot().ends_with(&[&b"\x08"[..], extent].concat()));
    let back = KvState::restore(&state.snapshot()).unwrap();
    assert_eq!((back.extent(), back.merged(5)), (state.extent(), 6));
    assert_eq!(back.merged_after(5, 0).unwrap().dropped, [4]);
    state.count_from(1);
    assert_eq!(state.extent(), None);
}

#[test]
fn golden_bytes_of_restored_journals() {
    let numbers = |bytes: &[u8]| {
        let mut state = KvState::restore(bytes).unwrap();
        assert_eq!(state.snapshot(), bytes);
        let (journal, value) = ("j".into(), "e".into());
        apply(&mut state, Change::Append { journal, value });
        let entries = state.journal("j", None).unwrap().unwrap();
        entries.map(|(number, _)| number).collect::<Vec<_>>()
    };
    const STORE: &[u8] = b"\x02\0\0\0\0\0\0";
    // Older versions renumbered the stored entry.
    assert_eq!(
        numbers(&[STORE, b"\x05\x01\x01j\x64\x01\0\x01e"].concat()),
        [101, 102]
    );
    let with_gap = b"\x05\x01\x01j\0\x01\0\x01e\x0a\x01\x01j\x01\x01\x65";
    assert_eq!(numbers(&[STORE, with_gap].concat()), [1, 101]);
}

#[test]
fn restored_group_reuses_no_number() {
    const BEGIN: u64 = 1_800_000_000_000_000;
    let append = |journal: &str| Change::Append {
        journal: journal.into(),
        value: "e".into(),
    };
    let mut state = KvState::default();
    for change in [set("a", "1"), append("j"), Change::Grant { ttl_ms: 1 }] {
        apply(&mut state, change);
    }
    state.count_from(BEGIN);
    let mut state = KvState::restore(&state.snapshot()).unwrap();
    // A client that resumes from a revision of the old group learns that events are missing.
    let oldest = restored_revision(1, BEGIN) + 1;
    assert_eq!(state.changes(7).err(), Some(Compacted { oldest }));
    assert_eq!(apply(&mut state, set("a", "2")), done(oldest));
    assert_eq!(
        apply(&mut state, append("j")),
        Outcome::Appended { index: BEGIN + 1 }
    );
    let entries = state.journal("j", Some(1)).unwrap().unwrap();
    assert_eq!(
        entries.map(|(number, _)| number).collect::<Vec<_>>(),
        [1, BEGIN + 1]
    );
    // The old group may have had a journal of this name after the backup, so its numbers are not used again.
    let at = LogTime {
        unix_ms: 0,
        index: BEGIN + 5,
    };
    assert_eq!(
        state.append(at, "k".into(), "e".into()),
        Outcome::Appended { index: BEGIN + 6 }
    );
    let Outcome::Leased { lease, .. } = apply(&mut state, Change::Grant { ttl_ms: 1 }) else {
        panic!();
    };
    let Outcome::Opened { session } = apply(&mut state, Change::Open { member: None }) else {
        panic!();
    };
    assert_eq!((lease, session), (BEGIN + 1, BEGIN + 1));
    assert_eq!(state.changes(oldest).unwrap().count(), 1);
}

#[test]
fn dropped_offline_write_is_reported() {
    let mut state = KvState::default();
    apply(&mut state, set("k", "theirs"));
    let all = vec![
        offline_write(1, "k", Some("mine"), Policy::KeepQuorum),
        offline_write(2, "l", Some("mine"), Policy::KeepQuorum),
    ];
    assert_eq!(merge(&mut state, all), (1, vec![1]));
    let state = KvState::restore(&state.snapshot()).unwrap();
    assert_eq!(state.merged_after(5, 0).unwrap().dropped, [1]);
    assert_eq!(state.merged_after(4, 0), None);
}

#[test]
fn request_sent_twice_acts_once() {
    let mut state = KvState::default();
    let Outcome::Opened { session } = apply(&mut state, Change::Open { member: None }) else {
        panic!();
    };
    assert_eq!(request(&mut state, session, 1, swap("k", "", "a")), done(1));
    assert_eq!(request(&mut state, session, 1, swap("k", "", "a")), done(1));
    assert_eq!(request(&mut state, session, 2, swap("k", "", "b")), is("a", 1));
    assert_eq!(apply(&mut state, set("k", "c")), done(2));
    // Snapshots preserve the original outcomes.
    let mut state = KvState::restore(&state.snapshot()).unwrap();
    assert_eq!(request(&mut state, session, 1, swap("k", "", "a")), done(1));
    assert_eq!(request(&mut state, session, 2, swap("k", "", "b")), is("a", 1));
    assert_eq!(state.revision(), 2);
    assert_eq!(request(&mut state, 99, 1, set("k", "d")), Outcome::NoSession);
    assert_eq!(value(&state, "k").unwrap(), "c");
}

#[test]
fn cancelled_request_never_acts_and_a_late_cancellation_changes_nothing() {
    let mut state = KvState::default();
    apply(&mut state, Change::Open { member: None });
    assert_eq!(request(&mut state, 1, 1, Change::Cancel), Outcome::Cancelled);
    assert_eq!(request(&mut state, 1, 1, set("k", "v")), Outcome::Cancelled);
    assert_eq!(request(&mut state, 1, 2, set("k", "v")), done(1));
    assert_eq!(request(&mut state, 1, 2, Change::Cancel), done(1));
    assert_eq!(
        (state.answer(Owner::NONE, 1, 2), state.answer(Owner::NONE, 1, 3)),
        (Some(done(1)), None)
    );
}

#[test]
fn requests_below_the_floor_are_forgotten_and_never_applied_again() {
    let mut state = KvState::default();
    apply(&mut state, Change::Open { member: Some(3) });
    for seq in 1..=3 {
        request(&mut state, 1, seq, set("k", "v"));
    }
    let with_floor = Request {
        session: 1,
        seq: 4,
        floor: 3,
        change: set("k", "w"),
    };
    state.apply(LogTime::default(), Command::Batch(vec![with_floor]));
    assert_eq!(request(&mut state, 1, 2, set("k", "x")), Outcome::Forgotten);
    assert_eq!(request(&mut state, 1, 3, set("k", "x")), done(3));
    assert_eq!(value(&state, "k").unwrap(), "w");
}

#[test]
fn sessions_of_clients_are_bounded_and_end_by_the_logs_time() {
    let mut state = KvState::default();
    let open = |state: &mut KvState, unix_ms| {
        let request = Request {
            session: 0,
            seq: 0,
            floor: 0,
            change: Change::Open { member: None },
        };
        state.apply(LogTime { unix_ms, index: 0 }, Command::Batch(vec![request]));
    };
    apply(&mut state, Change::Open { member: Some(3) });
    for at in 0..5000 {
        open(&mut state, at);
    }
    assert_eq!(state.sessions(), 4097);
    assert_eq!(state.answer(Owner::NONE, 2, 1), Some(Outcome::NoSession));
    open(&mut state, 48 * 3600 * 1000);
    assert_eq!(state.sessions(), 2);
    // A member session never expires, because the member may return.
    assert_eq!(state.answer(Owner::NONE, 1, 1), None);
}

#[test]
fn offline_writes_are_merged_once_and_in_order() {
    let mut state = KvState::default();
    let all = vec![
        offline_write(1, "a", Some("1"), Policy::Arrival),
        offline_write(2, "a", Some("2"), Policy::Arrival),
        offline_write(3, "b", None, Policy::Arrival),
    ];
    assert_eq!(merge(&mut state, all.clone()), (3, vec![]));
    assert_eq!(value(&state, "a").unwrap(), "2");
    apply(&mut state, set("a", "3"));
    assert_eq!(merge(&mut state, all.clone()), (0, vec![]));
    let mut state = KvState::restore(&state.snapshot()).unwrap();
    assert_eq!(merge(&mut state, all), (0, vec![]));
    assert_eq!(value(&state, "a").unwrap(), "3");
}

#[test]
fn offline_write_that_was_committed_does_not_overwrite_a_newer_value() {
    let mut state = KvState::default();
    apply(&mut state, Change::Open { member: Some(5) });
    request(&mut state, 1, 1, set("a", "old"));
    apply(&mut state, set("a", "new"));
    let mut late = offline_write(1, "a", Some("old"), Policy::Arrival);
    (late.session, late.seq) = (1, 1);
    assert_eq!(merge(&mut state, vec![late.clone()]), (1, vec![]));
    assert_eq!(value(&state, "a").unwrap(), "new");
    // The other way round: the request arrives after its write was merged.
    (late.number, late.seq) = (2, 2);
    merge(&mut state, vec![late]);
    apply(&mut state, set("a", "newest"));
    request(&mut state, 1, 2, set("a", "old"));
    assert_eq!(value(&state, "a").unwrap(), "newest");
}

#[test]
fn conflicts_are_settled_by_the_policy() {
    for (policy, with_conflict, without) in [
        (Policy::Arrival, "mine", "mine"),
        (Policy::Base, "theirs", "mine"),
        (Policy::Latest, "theirs", "mine"),
        (Policy::KeepQuorum, "theirs", "mine"),
    ] {
        let mut state = KvState::default();
        let write = Request {
            session: 0,
            seq: 0,
            floor: 0,
            change: set("k", "theirs"),
        };
        let at = LogTime {
            unix_ms: 20,
            index: 1,
        };
        state.apply(at, Command::Batch(vec![write]));
        let both = vec![
            offline_write(1, "k", Some("mine"), policy),
            offline_write(2, "l", Some("mine"), policy),
        ];
        let (stored, dropped) = merge(&mut state, both);
        assert_eq!(value(&state, "k").unwrap(), with_conflict, "{policy:?}");
        assert_eq!(value(&state, "l").unwrap(), without, "{policy:?}");
        assert_eq!(stored, 2 - dropped.len() as u64);
        assert_eq!(state.dropped(), dropped.len() as u64);
    }
}

#[test]
fn own_earlier_write_is_no_conflict() {
    for policy in [Policy::Base, Policy::Latest, Policy::KeepQuorum] {
        let mut state = KvState::default();
        let mut second = offline_write(2, "k", Some("2"), policy);
        (second.after, second.unix_ms) = (1, 11);
        let both = vec![offline_write(1, "k", Some("1"), policy), second];
        assert_eq!(merge(&mut state, both), (2, vec![]), "{policy:?}");
        assert_eq!(value(&state, "k").unwrap(), "2");
    }
}

#[test]
fn salvage_applies_each_write_of_a_lost_session_once() {
    let mut state = KvState::default();
    assert_eq!(request(&mut state, 1, 1, set("a", "1")), Outcome::NoSession);
    state.skip_lost_entries();
    for _retry in 0..2 {
        assert_eq!(
            request(&mut state, 1, 1, set("a", "1")),
            Outcome::Done { revision: 1 }
        );
        apply(&mut state, Change::Open { member: None });
    }
    let mut salvaged = KvState::restore(&state.snapshot()).unwrap();
    assert_eq!(request(&mut salvaged, 9, 1, set("a", "2")), Outcome::NoSession);
}

//! Sessions, outcomes and leases belong to their owners.

use super::*;

fn app() -> Owner {
    Owner::of("app")
}

fn other() -> Owner {
    Owner::of("other")
}

fn ask(state: &mut KvState, owner: Owner, has_numbered: bool, ids: (u64, u64), change: Change) -> Outcome {
    let caller = Caller { owner, has_numbered };
    request(state, ids.0, ids.1, change.asked_by(caller))
}

/// Sends a request whose ID the caller supplied.
fn by(state: &mut KvState, owner: Owner, ids: (u64, u64), change: Change) -> Outcome {
    ask(state, owner, true, ids, change)
}

/// Sends a request whose ID the receiving member assigned.
fn through_member(state: &mut KvState, owner: Owner, ids: (u64, u64), change: Change) -> Outcome {
    ask(state, owner, false, ids, change)
}

fn with_session_of(owner: Owner) -> KvState {
    let mut state = KvState::default();
    let opened = by(&mut state, owner, (0, 0), Change::Open { member: None });
    assert_eq!(opened, Outcome::Opened { session: 1 });
    state
}

#[test]
fn stranger_neither_learns_an_answer_nor_uses_a_number_up() {
    let mut state = with_session_of(app());
    let before = state.snapshot();
    for stranger in [other(), Owner::NONE] {
        assert_eq!(
            by(&mut state, stranger, (1, 1), set("k", "theirs")),
            Outcome::NoSession
        );
        assert_eq!(
            by(&mut state, stranger, (1, 1), Change::Cancel),
            Outcome::NoSession
        );
    }
    assert_eq!(state.snapshot(), before);
    assert_eq!(by(&mut state, app(), (1, 1), swap("k", "", "mine")), done(1));
    for restored in [false, true] {
        if restored {
            state = KvState::restore(&state.snapshot()).unwrap();
        }
        for stranger in [other(), Owner::NONE] {
            assert_eq!(state.answer(stranger, 1, 1), Some(Outcome::NoSession));
            assert_eq!(
                by(&mut state, stranger, (1, 1), set("k", "theirs")),
                Outcome::NoSession
            );
        }
        assert_eq!(state.answer(app(), 1, 1), Some(done(1)));
        assert_eq!(by(&mut state, app(), (1, 1), swap("k", "", "mine")), done(1));
        assert_eq!(
            (state.revision(), value(&state, "k").unwrap()),
            (1, "mine".to_owned())
        );
    }
}

#[test]
fn session_opened_without_a_token_has_no_owner() {
    let mut state = with_session_of(Owner::NONE);
    assert_eq!(by(&mut state, Owner::NONE, (1, 1), set("k", "v")), done(1));
    assert_eq!(by(&mut state, app(), (1, 1), set("k", "w")), Outcome::NoSession);
    assert_eq!(state.answer(app(), 1, 1), Some(Outcome::NoSession));
    assert_eq!(value(&state, "k").unwrap(), "v");
}

#[test]
fn in_a_members_session_each_settles_its_own_requests_only() {
    let mut state = KvState::default();
    apply(&mut state, Change::Open { member: Some(3) });
    // Cancelling before the request arrives works only for its owner.
    assert_eq!(
        by(&mut state, other(), (1, 1), Change::Cancel),
        Outcome::Cancelled
    );
    assert_eq!(through_member(&mut state, app(), (1, 1), set("k", "a")), done(1));
    assert_eq!(by(&mut state, app(), (1, 2), Change::Cancel), Outcome::Cancelled);
    assert_eq!(
        through_member(&mut state, app(), (1, 2), set("k", "b")),
        Outcome::Cancelled
    );
    // Cancelling after the request returns its outcome only to its owner.
    let mut state = KvState::restore(&state.snapshot()).unwrap();
    assert_eq!(by(&mut state, app(), (1, 1), Change::Cancel), done(1));
    assert_eq!(
        by(&mut state, other(), (1, 1), Change::Cancel),
        Outcome::Cancelled
    );
    assert_eq!(state.answer(app(), 1, 1), Some(done(1)));
    assert_eq!(state.answer(Owner::NONE, 1, 1), None);
    assert_eq!(value(&state, "k").unwrap(), "a");
}

#[test]
fn callers_neither_start_requests_nor_raise_the_floor_in_a_member_session() {
    let mut state = KvState::default();
    apply(&mut state, Change::Open { member: Some(3) });
    assert_eq!(by(&mut state, app(), (1, 7), set("k", "a")), Outcome::NoSession);
    assert_eq!(through_member(&mut state, app(), (1, 7), set("k", "b")), done(1));
    // The owner gets the recorded outcome of an applied request.
    assert_eq!(by(&mut state, app(), (1, 7), set("k", "b")), done(1));
    let caller = Caller {
        owner: app(),
        has_numbered: true,
    };
    let with_floor = Request {
        session: 1,
        seq: 100,
        floor: 100,
        change: Change::Cancel.asked_by(caller),
    };
    state.apply(LogTime::default(), Command::Batch(vec![with_floor]));
    assert_eq!(state.answer(app(), 1, 7), Some(done(1)));
    assert_eq!(through_member(&mut state, app(), (1, 8), set("k", "c")), done(2));
}

#[test]
fn offline_write_is_deduplicated_under_its_owner() {
    let mut state = with_session_of(app());
    assert_eq!(by(&mut state, app(), (1, 1), set("k", "old")), done(1));
    apply(&mut state, set("k", "new"));
    let mut write = offline_write(1, "k", Some("old"), Policy::Arrival);
    (write.session, write.seq) = (1, 1);
    let merge = |state: &mut KvState, owner, write| apply(state, Change::merge(5, vec![(owner, write)]));
    let stored = Outcome::Merged {
        stored: 1,
        dropped: vec![],
    };
    // The request was committed before the member queued it as an offline write.
    assert_eq!(merge(&mut state, app(), write.clone()), stored);
    assert_eq!(value(&state, "k").unwrap(), "new");
    // Another owner's write is merged too. The session is not theirs, so the write consumes no sequence number in it.
    (write.number, write.seq, write.value) = (2, 2, Some("theirs".into()));
    assert_eq!(merge(&mut state, other(), write.clone()), stored);
    assert_eq!(value(&state, "k").unwrap(), "theirs");
    assert_eq!(by(&mut state, app(), (1, 2), set("k", "mine")), done(4));
    // The request arrives after its write was merged.
    (write.number, write.seq, write.value) = (3, 3, Some("late".into()));
    assert_eq!(merge(&mut state, app(), write), stored);
    assert_eq!(by(&mut state, app(), (1, 3), set("k", "late")), done(5));
    assert_eq!(state.revision(), 5);
}

#[test]
fn golden_bytes_of_owners() {
    const APP: &[u8] = b"\xcb\x8e\x9d\xf2\xca\xdb\xb3\xb9\xa1\x01";
    let bytes = |change: &Change| postcard::to_allocvec(change).unwrap();
    let caller = Caller {
        owner: app(),
        has_numbered: true,
    };
    let cancel = Change::Cancel.asked_by(caller);
    assert_eq!(bytes(&cancel), [&b"\x10"[..], APP, b"\x01\x04"].concat());
    assert_eq!(Change::Cancel.asked_by(Caller::default()), Change::Cancel);
    let write = offline_write(1, "k", Some("v"), Policy::Latest);
    let merge = Change::merge(5, vec![(app(), write.clone())]);
    let expected = [&b"\x11\x05\x01"[..], APP, b"\x01\0\0\x01k\x01\x01v\0\0\x0a\x02"].concat();
    assert_eq!(bytes(&merge), expected);
    assert_eq!(bytes(&Change::merge(5, vec![(Owner::NONE, write)]))[0], 5);
    let mut state = with_session_of(app());
    request(&mut state, 1, 3, cancel);
    let expected = [
        &b"\x02\0\0\x01\x01\x01\0\0\0\0\0\0\x06\x01\x01"[..],
        APP,
        b"\x01\x01\x03",
        APP,
        b"\x03",
    ];
    assert_eq!(state.snapshot(), expected.concat());
    let back = KvState::restore(&state.snapshot()).unwrap();
    assert_eq!(back.snapshot(), state.snapshot());
}

#[test]
fn lease_is_its_tokens_also_after_a_snapshot() {
    let mut state = KvState::default();
    by(&mut state, Owner::NONE, (0, 0), Change::Grant { ttl_ms: 7 });
    by(&mut state, app(), (0, 0), Change::Grant { ttl_ms: 7 });
    let bytes = state.snapshot();
    assert!(bytes.ends_with(b"\x07\x01\x02\xcb\x8e\x9d\xf2\xca\xdb\xb3\xb9\xa1\x01"));
    let mut state = KvState::restore(&bytes).unwrap();
    let owners = [1, 2, 3].map(|lease| state.lease_owner(lease));
    assert_eq!(owners, [Some(Owner::NONE), Some(app()), None]);
    by(&mut state, app(), (0, 0), Change::Revoke { lease: 2 });
    assert_eq!(state.lease_owner(2), None);
    assert!(!state.snapshot().ends_with(b"\xa1\x01"));
}

fn guarded(writable: &[&str], change: Change) -> Change {
    Change::Guarded {
        writable: writable.iter().map(|prefix| (*prefix).into()).collect(),
        change: Box::new(change),
    }
}

const FOREIGN: Outcome = Outcome::Declined(Declined::ForeignLease);

#[test]
fn guard_refuses_every_use_of_a_lease_that_another_token_got_earlier_in_the_log() {
    let (lease, lifetime) = (7, Lifetime::Lease(7));
    let (key, value) = (Arc::<str>::from("k"), Value::from("v"));
    let put = etcd::Step::Put(etcd::Put {
        key: "k".into(),
        value: Some(value.clone()),
        lease: Some(lease),
        previous: false,
    });
    let uses = [
        Change::KeepAlive { lease },
        Change::Revoke { lease },
        Change::set(key.clone(), value.clone(), lifetime),
        Change::swap(key.clone(), Value::empty(), value.clone(), lifetime),
        Change::Transact(Transaction {
            compare: Vec::new(),
            then: vec![Step::Set { key, value, lifetime }],
            otherwise: Vec::new(),
        }),
        Change::Txn(Box::new(etcd::Txn {
            then: vec![put],
            ..etcd::Txn::default()
        })),
    ];
    for change in uses {
        let granted = || {
            let mut state = KvState::default();
            by(&mut state, other(), (0, 0), Change::GrantAs { lease, ttl_ms: 9 });
            state
        };
        let mut state = granted();
        assert_eq!(
            by(&mut state, app(), (0, 0), guarded(&[""], change.clone())),
            FOREIGN,
            "{change:?}"
        );
        assert_eq!(state.snapshot(), granted().snapshot());
        // An entry without a guard keeps its meaning, and the owner passes the guard.
        let unguarded = by(&mut granted(), app(), (0, 0), change.clone());
        assert_ne!(unguarded, FOREIGN);
        assert_eq!(by(&mut state, other(), (0, 0), guarded(&[""], change)), unguarded);
    }
}

#[test]
fn guard_lets_a_token_revoke_a_lease_without_owner_only_with_keys_that_it_may_write() {
    let mut state = KvState::default();
    apply(&mut state, Change::Grant { ttl_ms: 9 });
    for key in ["a/k", "b/k"] {
        apply(
            &mut state,
            Change::set(key.into(), "v".into(), Lifetime::Lease(1)),
        );
    }
    let mut revoke = |writable| {
        by(
            &mut state,
            app(),
            (0, 0),
            guarded(writable, Change::Revoke { lease: 1 }),
        )
    };
    assert_eq!(revoke(&["a/"]), FOREIGN);
    assert_eq!(revoke(&["a/", "b/"]), done(4));
    assert_eq!(revoke(&[]), Outcome::NoLease);
}

#[test]
fn golden_bytes_of_guards() {
    let revoke = guarded(&["a/"], Change::Revoke { lease: 7 });
    assert_eq!(postcard::to_allocvec(&revoke).unwrap(), b"\x17\x01\x02a/\x0c\x07");
    assert_eq!(postcard::to_allocvec(&FOREIGN).unwrap(), b"\x0e\x05");
}

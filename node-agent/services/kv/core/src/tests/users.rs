//! Users and roles: what the store itself enforces, and their stored form.

use super::*;
use crate::auth::{Access, AuthChange, AuthError, Need, PasswordHash, Permission};

fn change(state: &mut KvState, change: AuthChange) -> Outcome {
    apply(state, Change::Auth(Box::new(change)))
}

fn span(key: &str, end: &str) -> Span {
    let end = if end.is_empty() {
        End::Here
    } else {
        End::Before(end.into())
    };
    Span { key: key.into(), end }
}

fn hash() -> PasswordHash {
    PasswordHash("h".into())
}

/// A store with authentication, whose user `app` has these permissions.
fn with_app(permissions: &[(Access, &str, &str)]) -> KvState {
    let mut state = KvState::default();
    let setup = [
        AuthChange::AddUser("app".into(), Some(hash())),
        AuthChange::AddRole("role".into()),
        AuthChange::GrantRole("app".into(), "role".into()),
        AuthChange::AddUser("root".into(), None),
        AuthChange::GrantRole("root".into(), "root".into()),
        AuthChange::Enable,
    ];
    let grants = permissions.iter().map(|&(access, key, end)| {
        AuthChange::GrantPermission(
            "role".into(),
            Permission {
                span: span(key, end),
                access,
            },
        )
    });
    for step in setup.into_iter().chain(grants) {
        assert_eq!(change(&mut state, step), done(0));
    }
    KvState::restore(&state.snapshot()).unwrap()
}

fn as_user(state: &mut KvState, user: &str, change: Change) -> Outcome {
    let stamp = if user == "app" { 1 } else { 4 };
    apply(
        state,
        Change::AsUser {
            user: user.into(),
            stamp,
            change: Box::new(change),
        },
    )
}

const fn declined(why: AuthError) -> Outcome {
    Outcome::Declined(Declined::Auth(why))
}

#[test]
fn permissions_join_only_without_a_gap() {
    let state = with_app(&[
        (Access::Read, "a", "c"),
        (Access::ReadWrite, "c", "e"),
        (Access::Write, "e", "f"),
        (Access::Read, "f", "g"),
        (Access::Read, "x", ""),
    ]);
    let reads = |key, end| state.auth().permits("app", Need::Read(&span(key, end)));
    assert!(reads("a", "e") && reads("b", "d") && reads("x", "") && reads("x", "x\0"));
    assert!(!reads("a", "g") && !reads("e", "") && !reads("x", "y") && !reads("0", "b") && !reads("h", "b"));
    let writes = |key, end| state.auth().permits("app", Need::Write(&span(key, end)));
    assert!(writes("c", "f") && !writes("b", "d"));
}

#[test]
fn write_is_judged_by_the_rights_at_its_place_in_the_log() {
    let mut state = with_app(&[(Access::Write, "k", "")]);
    assert_eq!(as_user(&mut state, "app", set("k", "1")), done(1));
    // A failed swap would return the value.
    assert_eq!(
        as_user(&mut state, "app", swap("k", "", "2")),
        declined(AuthError::Denied)
    );
    change(
        &mut state,
        AuthChange::RevokePermission("role".into(), span("k", "")),
    );
    assert_eq!(
        as_user(&mut state, "app", set("k", "2")),
        declined(AuthError::Denied)
    );
    change(&mut state, AuthChange::SetPassword("app".into(), hash()));
    assert_eq!(
        as_user(&mut state, "app", set("k", "2")),
        declined(AuthError::Outdated)
    );

    apply(&mut state, Change::Open { member: Some(1) });
    assert_eq!(
        request(&mut state, 1, 1, set("k", "2")),
        declined(AuthError::Anonymous)
    );
    assert_eq!(value(&state, "k").unwrap(), "1");
}

#[test]
fn lease_is_shared_by_those_who_may_write_its_keys() {
    let mut state = with_app(&[(Access::Write, "a", ""), (Access::Write, "c", "")]);
    let attach = |key: &str| Change::set(key.into(), "v".into(), Lifetime::Lease(7));
    as_user(
        &mut state,
        "root",
        Change::OpenLease(NewLease {
            lease: 7,
            above: 0,
            ttl_ms: 1000,
        }),
    );
    assert_eq!(as_user(&mut state, "app", attach("a")), done(1));
    assert_eq!(as_user(&mut state, "app", attach("c")), done(2));
    assert_eq!(as_user(&mut state, "root", attach("b")), done(3));
    assert_eq!(
        as_user(&mut state, "app", Change::Revoke { lease: 7 }),
        declined(AuthError::Denied)
    );
}

#[test]
fn user_without_a_write_permission_gets_a_lease_only_by_the_newer_entry() {
    let mut state = with_app(&[]);
    let open = Change::OpenLease(NewLease {
        lease: 7,
        above: 0,
        ttl_ms: 1000,
    });
    assert_eq!(
        as_user(&mut state, "app", open.clone()),
        declined(AuthError::Denied)
    );
    let newer = |change| Change::AsLeaseUser {
        user: "app".into(),
        stamp: 1,
        change: Box::new(change),
    };
    assert!(matches!(apply(&mut state, newer(open)), Outcome::Leased { .. }));
    as_user(
        &mut state,
        "root",
        Change::set("k".into(), "v".into(), Lifetime::Lease(7)),
    );
    for forbidden in [Change::Revoke { lease: 7 }, set("k", "w")] {
        assert_eq!(apply(&mut state, newer(forbidden)), declined(AuthError::Denied));
    }
}

#[test]
fn table_is_bounded_and_can_still_shrink() {
    let mut state = with_app(&[]);
    let name = |number: usize| -> Arc<str> { number.to_string().repeat(1 << 20).into() };
    let added = (0..5).map(|number| change(&mut state, AuthChange::AddRole(name(number))));
    assert_eq!(
        added
            .filter(|outcome| *outcome == declined(AuthError::Full))
            .count(),
        2
    );
    assert_eq!(change(&mut state, AuthChange::DeleteRole(name(0))), done(0));
}

#[test]
fn entries_and_snapshot_of_format_5_keep_their_bytes() {
    let permission = Permission {
        span: span("a", "b"),
        access: Access::ReadWrite,
    };
    let changes = [
        Change::OpenLease(NewLease {
            lease: 0,
            above: 6,
            ttl_ms: 9,
        }),
        Change::ExpireLeases(vec![LeaseStart { index: 3, lease: 2 }]),
        Change::Auth(Box::new(AuthChange::AddUser("u".into(), Some(hash())))),
        Change::Auth(Box::new(AuthChange::AddRole("r".into()))),
        Change::Auth(Box::new(AuthChange::GrantPermission("r".into(), permission))),
        Change::AsUser {
            user: "u".into(),
            stamp: 1,
            change: Box::new(Change::Expire),
        },
        set("d", "1"),
        Change::Delete { key: "d".into() },
        Change::Trim { revision: 2 },
        set("k", "v"),
    ];
    let (mut state, mut entries) = (KvState::default(), Vec::new());
    for change in changes {
        entries.extend(postcard::to_allocvec(&change).unwrap());
        apply(&mut state, change);
    }
    assert_eq!(
        entries.escape_ascii().to_string(),
        r"\x18\x00\x06\t\x19\x01\x03\x02\x1b\x02\x01u\x01\x01h\x1b\x07\x01r\x1b\t\x01r\x01a\x01\x01b\x02\x1c\x01u\x01\r\x00\x01d\x011\x01\x01d\x1a\x02\x00\x01k\x01v"
    );
    assert_eq!(
        state.snapshot().escape_ascii().to_string(),
        r"\x02\x03\x01\x01k\x01v\x03\x00\x00\x00\x00\x00\x00\x00\x03\x07\x01\x07\t\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x00\x00\x0e\x02\x01\x03\x01k\x01\x0b\x01\x01\x01d\x01d\x02\x0c\x01\x07\x00\r\x00\x03\x01\x01u\x01\x01h\x00\x01\x00\x01\x01r\x01\x01a\x01\x01b\x02"
    );
}

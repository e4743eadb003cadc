//! Alarms, and the other entries of log format 12.

use super::*;

const fn alarm(kind: AlarmKind) -> Alarm {
    Alarm { kind, member: 7 }
}

#[test]
fn alarms_stop_writes_until_they_are_disarmed_and_survive_a_snapshot() {
    let mut state = KvState::default();
    let (no_space, corrupt) = (alarm(AlarmKind::NoSpace), alarm(AlarmKind::Corrupt));
    let refused = |alarm: Alarm| Outcome::Declined(Declined::Alarm(alarm.kind));
    let delete = |key: &str| Change::Delete { key: key.into() };
    for (change, outcome) in [
        (set("a", "1"), done(1)),
        (set("b", "1"), done(2)),
        (Change::RaiseAlarm(no_space), done(2)),
        (set("a", "2"), refused(no_space)),
        (Change::Grant { ttl_ms: 1000 }, refused(no_space)),
        (delete("a"), done(3)),
        (Change::RaiseAlarm(corrupt), done(3)),
        (delete("b"), refused(corrupt)),
        (Change::DisarmAlarm(no_space), done(3)),
        (Change::DisarmAlarm(no_space), Outcome::differs(None)),
        (set("a", "2"), refused(corrupt)),
        (Change::DisarmAlarm(corrupt), done(3)),
        (set("a", "2"), done(4)),
    ] {
        assert_eq!(apply(&mut state, change.clone()), outcome, "{change:?}");
        state = KvState::restore(&state.snapshot()).unwrap();
    }
}

#[test]
fn alarms_are_bounded() {
    let (mut state, kind) = (KvState::default(), AlarmKind::NoSpace);
    let raised = (0..100).map(|member| apply(&mut state, Change::RaiseAlarm(Alarm { kind, member })));
    assert_eq!(raised.filter(|outcome| *outcome == done(0)).count(), 64);
}

#[test]
fn golden_bytes_of_format_12() {
    let raise = Change::RaiseAlarm(alarm(AlarmKind::NoSpace));
    let as_user = Change::AsLeaseUser {
        user: "u".into(),
        stamp: 1,
        change: Box::new(Change::Revoke { lease: 2 }),
    };
    let changes = (&raise, Change::DisarmAlarm(alarm(AlarmKind::Corrupt)), as_user);
    let encoded = postcard::to_allocvec(&changes).unwrap();
    assert_eq!(encoded, b"\x1e\x01\x07\x1f\0\x07\x20\x01u\x01\x0c\x02");
    let refused = Outcome::Declined(Declined::Alarm(AlarmKind::NoSpace));
    assert_eq!(postcard::to_allocvec(&refused).unwrap(), b"\x0e\x07\x01");
    let mut state = KvState::default();
    let empty = state.snapshot();
    apply(&mut state, raise);
    assert_eq!(state.snapshot(), [&empty[..], b"\x0f\x01\x01\x07"].concat());
}

//! Which bans are lifted together.

use super::*;

fn ban(log: &Log, target: BanTarget, reason: &str) -> Vec<Order> {
    let (for_ms, reason) = (None, reason.to_owned());
    log.state
        .orders_for(
            Class::Owner,
            Order::Ban {
                target,
                for_ms,
                reason,
            },
            &LIMITS,
        )
        .unwrap()
}

fn lifted_with(state: &AdcState, id: u64) -> Vec<Order> {
    state
        .orders_for(Class::Owner, Order::Unban { id }, &LIMITS)
        .unwrap()
}

#[test]
fn bans_of_an_older_format_with_similar_reasons_are_lifted_separately() {
    let mut log = Log::new();
    for (address, reason) in [
        ("192.0.2.1", "spam (as before)"),
        ("192.0.2.2", "flood (as before)"),
    ] {
        log.order(ban(&log, network(address, 32), reason).remove(0))
            .unwrap();
    }
    assert_eq!(lifted_with(&log.state, 1), [Order::Unban { id: 1 }]);
}

#[test]
fn recorded_link_outranks_the_reason_and_survives_a_snapshot() {
    let mut log = Log::new();
    log.claim(1, 1, 1, 2, "Pest");
    for (target, reason) in [
        (BanTarget::Nick("pest".to_owned()), "spam"),
        (network("192.0.2.1", 32), "spam (as Pest)"),
    ] {
        for order in Order::linked(ban(&log, target, reason)) {
            log.order(order).unwrap();
        }
    }
    let snapshot = log.state.snapshot();
    assert!(snapshot.starts_with(&[4]) && snapshot.ends_with(b"\x02\x02\x01\x04pest\x03\x00"));
    let restored = AdcState::restore(&snapshot).unwrap();
    assert_eq!(lifted_with(&restored, 2), [1, 2].map(|id| Order::Unban { id }));
    assert_eq!(lifted_with(&restored, 3), [Order::Unban { id: 3 }]);
}

#[test]
fn linked_ban_keeps_its_bytes() {
    let order = Order::LinkedBan {
        target: network("192.0.2.1", 32),
        for_ms: None,
        reason: "r".to_owned(),
        nick: Some("n".to_owned()),
    };
    assert_eq!(
        postcard::to_stdvec(&order).unwrap(),
        b"\x14\x02\x00\xc0\x00\x02\x01\x20\x00\x01r\x01\x01n"
    );
}

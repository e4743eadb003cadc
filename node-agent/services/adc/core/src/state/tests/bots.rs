//! Bots, and renamed accounts.

use super::*;

fn profile(nick: &str, command: &str) -> BotProfile {
    BotProfile {
        nick: nick.to_owned(),
        token: nick.to_lowercase(),
        description: String::new(),
        commands: [(command.to_owned(), String::new())].into(),
    }
}

fn says(to: Option<&str>, event: Option<u64>) -> Order {
    let message = BotMessage {
        text: "it rains".to_owned(),
        to: to.map(str::to_owned),
        is_private: false,
        event,
    };
    Order::BotSays {
        token: "sky".to_owned(),
        message,
    }
}

fn rename(nick: &str, new_nick: &str) -> Order {
    Order::RenameAccount {
        nick: nick.to_owned(),
        new_nick: new_nick.to_owned(),
        former: SealedPassword(vec![]),
        password: SealedPassword(vec![7]),
    }
}

/// A hub with the user ann, who has called the bot Sky. Returns the number of that event too.
fn called() -> (Log, u64) {
    let mut log = Log::new();
    log.claim(1, 1, 0, 1, "ann");
    log.order(Order::PutBot(profile("Sky", "weather"))).unwrap();
    let (bot, event) = (log.state.bot("sky").unwrap().sid, log.state.next_activity());
    log.event(
        1,
        Event::CallBot {
            sid: sid(0),
            bot,
            text: "weather Oslo".to_owned(),
            is_private: false,
        },
    );
    (log, event)
}

#[test]
fn a_command_is_an_event_for_its_bot_alone() {
    let (log, event) = called();
    let call = log.state.activities_since(event).next().unwrap();
    assert_eq!(
        (call.kind.name(), call.text().as_str()),
        ("command", "weather Oslo")
    );
    assert_eq!(
        [Some("sky"), Some("other"), None].map(|token| call.is_for(token)),
        [true, false, false]
    );
}

#[test]
fn a_retried_response_is_sent_once_also_after_a_restore() {
    let (mut log, event) = called();
    assert!(log.order(says(Some("absent"), Some(event))).is_err());
    assert!(log.order(says(None, Some(event + 1))).is_err());
    log.order(says(Some("ann"), Some(event))).unwrap();
    assert!(matches!(log.effects()[..], [Effect::BotSaid { front: 1, to, .. }] if to == sid(0)));
    log.state = AdcState::restore(&log.state.snapshot()).unwrap();
    log.order(says(Some("ann"), Some(event))).unwrap();
    assert_eq!(log.effects(), []);
    log.order(says(None, None)).unwrap();
    let line = log.state.history().next_back().unwrap();
    assert_eq!((&*line.nick, &*line.text), ("Sky", "it\\srains"));
}

#[test]
fn a_bot_shares_no_nick_sid_token_or_command() {
    let (mut log, _) = called();
    assert_eq!(
        log.state.bot("sky").unwrap().sid,
        sid(1),
        "ann has the SID before it"
    );
    assert_eq!(*refusal(&log.claim(1, 2, 1, 2, "bob")), Refusal::SidTaken);
    assert_eq!(*refusal(&log.claim(1, 2, 2, 2, "SKY")), Refusal::NickTaken);
    assert!(
        log.state
            .orders_for(Class::Owner, register("sky", Class::Owner), &LIMITS)
            .is_err()
    );
    let same_token = BotProfile {
        token: "sky".to_owned(),
        ..profile("Other", "dice")
    };
    for clashing in [
        profile("Ann", "dice"),
        profile("Other", "weather"),
        profile("Other", "a b"),
        same_token,
    ] {
        assert!(
            log.order(Order::PutBot(clashing.clone())).is_err(),
            "{clashing:?}"
        );
    }
    log.order(Order::RemoveBot {
        nick: "SKY".to_owned(),
    })
    .unwrap();
    assert!(matches!(log.effects()[..], [Effect::Bot { inf: None, .. }]));
    assert!(
        log.state
            .orders_for(Class::Owner, says(None, None), &LIMITS)
            .is_err()
    );
}

#[test]
fn a_renamed_account_keeps_its_class_and_replaces_no_other() {
    let mut log = Log::new();
    enter_registered(&mut log, 0, 1, "ann", Class::Operator);
    for nick in ["bob", "pest"] {
        log.order(register(nick, Class::Registered)).unwrap();
    }
    let (target, reason) = (BanTarget::Nick("pest".to_owned()), String::new());
    log.order(Order::Ban {
        target,
        for_ms: None,
        reason,
    })
    .unwrap();
    let (nick, password) = ("filed".to_owned(), SealedPassword(vec![]));
    log.order(Order::ListAccount {
        nick,
        class: Class::Owner,
        password,
    })
    .unwrap();
    for (nick, new_nick) in [
        ("ann", "BOB"),
        ("ann", " x"),
        ("absent", "x"),
        ("pest", "x"),
        ("filed", "x"),
    ] {
        assert!(log.order(rename(nick, new_nick)).is_err(), "{nick} to {new_nick}");
    }
    log.order(rename("Ann", "Anna")).unwrap();
    let account = log.state.account("anna").unwrap();
    assert_eq!(
        (account.class, &account.password.0[..]),
        (Class::Operator, &[7][..])
    );
    assert_eq!(log.state.class_now(sid(0)), Class::Guest);
    // The password is no longer the one that this order has read.
    assert!(log.order(rename("anna", "x")).is_err());
}

#[test]
fn a_ban_of_an_unknown_nick_is_doubted_and_a_disguise_stays_muted() {
    let mut log = Log::new();
    log.claim(1, 1, 0, 1, "ann");
    let is_doubted = |nick: &str| {
        let (target, reason) = (BanTarget::Nick(nick.to_owned()), String::new());
        log.state
            .doubt_about(
                &Order::Ban {
                    target,
                    for_ms: None,
                    reason,
                },
                &LIMITS,
            )
            .is_some()
    };
    assert!(is_doubted("anm") && !is_doubted("ANN"));
    log.order(Order::Mute {
        nick: "ann".to_owned(),
        for_ms: None,
    })
    .unwrap();
    let (cid, address) = (Cid([9; 24]), IpAddr::from([10, 0, 0, 9]));
    assert!(
        log.state
            .mute_in_effect("an\u{200b}n", cid, address, Class::Guest)
            .is_some()
    );
}

#[test]
fn stored_formats_of_bots_do_not_change() {
    let orders = [
        rename("a", "b"),
        Order::PutBot(profile("Sky", "w")),
        Order::RemoveBot { nick: "a".to_owned() },
        says(Some("a"), Some(9)),
    ];
    let encoded = orders.map(|order| data_encoding::HEXLOWER.encode(&postcard::to_stdvec(&order).unwrap()));
    expect!["1501610162000107 1603536b7903736b790001017700 170161 1803736b79086974207261696e73010161000109"]
        .assert_eq(&encoded.join(" "));
    let call = Event::CallBot {
        sid: sid(0),
        bot: sid(1),
        text: "w".to_owned(),
        is_private: true,
    };
    assert_eq!(postcard::to_stdvec(&call).unwrap(), [7, 1, 2, 1, b'w', 1]);
    let (mut log, event) = called();
    log.order(says(None, Some(event))).unwrap();
    let snapshot = log.state.snapshot();
    assert_eq!(snapshot[0], 5);
    assert!(snapshot.ends_with(b"\x01\x03sky\x03Sky\x03sky\x00\x01\x07weather\x00\x02\x01\x01"));
}

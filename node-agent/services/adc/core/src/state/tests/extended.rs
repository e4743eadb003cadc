//! What log format 6 adds: the login history, mutes of persons, overridden entries of the users file, and events.

use super::*;

const KEPT_MS: u64 = 1000;

fn extended() -> Log {
    let mut log = Log::new();
    log.apply(Command::KeepVisits { for_ms: KEPT_MS });
    log
}

impl Log {
    fn leave(&mut self, number: u64) {
        let (sid, departure) = (sid(number), Departure::Left);
        self.event(1, Event::Leave { sid, departure });
    }

    /// Gives an order as an operator's member does.
    fn give(&mut self, text: &str) -> Result<(), OrderError> {
        let Ok(crate::session::bot::Request::Order(order)) = crate::session::bot::parse(text) else {
            panic!("{text} is no order");
        };
        let orders = self.state.orders_for(Class::Operator, order, &LIMITS)?;
        orders
            .into_iter()
            .try_for_each(|order| self.order(order).map(drop))
    }

    fn is_heard(&mut self, number: u64) -> bool {
        self.effects();
        let say = Event::Say {
            sid: sid(number),
            text: "a\\sb XXmore".to_owned(),
            third_person: false,
        };
        !self.event(1, say).is_empty()
    }

    fn restart(&mut self) {
        self.effects();
        self.state = AdcState::restore(&self.state.snapshot()).unwrap();
    }
}

#[test]
fn a_ban_holds_a_user_who_has_left_as_long_as_the_history_knows_it() {
    let mut log = extended();
    for (number, who, nick) in [(0, 1, "pest"), (1, 2, "early")] {
        log.claim(1, number, number, who, nick);
        log.leave(number);
    }
    log.restart();
    log.give("+ban Pest").unwrap();
    log.effects();
    assert!(matches!(
        refusal(&log.claim(1, 2, 2, 1, "pest2")),
        Refusal::Banned { .. }
    ));
    assert!(!log.state.is_due(log.at.unix_ms));
    log.at.unix_ms += 3_600_000;
    assert!(log.state.is_due(log.at.unix_ms));
    log.apply(Command::Expire);
    assert_eq!(log.state.visits().count(), 0);
}

#[test]
fn the_login_history_is_bounded_and_can_be_off() {
    let mut log = extended();
    log.claim(1, 0, 0, 1, "a");
    let user = log.state.user(sid(0)).unwrap().clone();
    (0..=visits::VISITS_MAX).for_each(|_| log.state.end_visit(&user, "left"));
    assert_eq!(log.state.visits().count(), visits::VISITS_MAX);
    assert!(log.state.activities_since(0).next().unwrap().number > 0);
    log.apply(Command::KeepVisits { for_ms: 0 });
    log.leave(0);
    assert_eq!(log.state.visits().count(), 0);
}

#[test]
fn a_mute_follows_the_client_to_another_nick() {
    let mut log = extended();
    log.claim(1, 0, 0, 1, "pest");
    log.leave(0);
    log.give("+mute pest 1h").unwrap();
    log.restart();
    log.claim(1, 1, 1, 1, "pest2");
    log.claim(1, 2, 2, 2, "ann");
    assert!(!log.is_heard(1) && log.is_heard(2));
    log.give("+unmute pest2").unwrap();
    assert!(log.is_heard(1));
    // A later mute of the nick's next user does not bring the first one back.
    log.claim(1, 3, 3, 3, "pest");
    log.give("+mute pest").unwrap();
    assert!(log.is_heard(1) && !log.is_heard(3));
}

#[test]
fn shorter_mute_of_a_clients_second_nick_leaves_its_longer_one_in_force() {
    let mut log = extended();
    log.claim(1, 0, 0, 1, "pest");
    log.give("+mute pest").unwrap();
    log.leave(0);
    log.claim(1, 1, 1, 1, "pest2");
    log.give("+mute pest2 1h").unwrap();
    log.give("+unmute pest2").unwrap();
    assert!(!log.is_heard(1));
}

#[test]
fn a_timed_mute_covers_the_household() {
    let mut log = extended();
    let enter = |log: &mut Log, who: u8, address: &str| {
        let mut claim = claim(who.into(), who.into(), who, &format!("n{who}"));
        claim.address = address.parse().unwrap();
        log.event(1, Event::Claim(Box::new(claim)));
    };
    enter(&mut log, 0, "2001:db8::7");
    log.give("+mute n0 1h").unwrap();
    enter(&mut log, 1, "2001:db8::8");
    enter(&mut log, 2, "2001:db8:0:1::7");
    assert!(!log.is_heard(1) && log.is_heard(2));
}

#[test]
fn an_id_never_names_the_next_user_of_a_nick() {
    let mut log = extended();
    log.claim(1, 0, 0, 1, "tom");
    log.leave(0);
    log.claim(1, 1, 1, 2, "Tom");
    let (gone, here) = (Cid([1; 24]), Cid([2; 24]));
    assert!(matches!(
        log.give(&format!("+kick cid:{gone}")),
        Err(OrderError::NoSuchUser(_))
    ));
    log.give(&format!("+mute cid:{gone}")).unwrap();
    log.give(&format!("+ban sid:{}", sid(0))).unwrap();
    assert!(log.is_heard(1));
    assert!(
        log.state
            .bans()
            .any(|(_, ban)| ban.target == BanTarget::Cid(gone))
    );
    log.give(&format!("+kick cid:{here}")).unwrap();
    assert_eq!(log.state.users().len(), 0);
    assert!(is_reference("sid:AAAB") && is_reference("nick:tom") && !is_reference("sid:the:kid"));
}

#[test]
fn an_operator_who_is_not_connected_keeps_its_rank() {
    let mut log = extended();
    enter_registered(&mut log, 0, 1, "op", Class::Operator);
    log.leave(0);
    for text in ["+ban op", "+mute op", &format!("+ban {}", Cid([1; 24]))] {
        assert!(matches!(log.give(text), Err(OrderError::Outranked(_))), "{text}");
    }
}

fn account(nick: &str) -> Account {
    Account {
        nick: nick.to_owned(),
        class: Class::Operator,
        password: SealedPassword(vec![9]),
    }
}

#[test]
fn before_the_extension_a_change_that_the_users_file_would_undo_is_refused() {
    let mut log = Log::new();
    let Account {
        nick,
        class,
        password,
    } = account("op");
    log.order(Order::ListAccount {
        nick,
        class,
        password,
    })
    .unwrap();
    let remove = || Order::RemoveAccount {
        nick: "Op".to_owned(),
    };
    let refused = log.state.orders_for(Class::Owner, remove(), &LIMITS).unwrap_err();
    assert!(refused.to_string().contains("usersFile"), "{refused}");
    assert_eq!(log.state.snapshot()[0], SNAPSHOT_VERSION_LISTED);
    log.apply(Command::KeepVisits { for_ms: 0 });
    assert!(log.state.orders_for(Class::Owner, remove(), &LIMITS).is_ok());
}

#[test]
fn the_users_file_does_not_promote_an_account_that_an_owner_has_replaced() {
    let mut log = extended();
    let follow = |change| Order::FollowFile {
        changes: vec![change],
    };
    log.order(follow(FileChange::Put(account("op")))).unwrap();
    log.order(register("op", Class::Registered)).unwrap();
    let (nick, class) = ("op".to_owned(), Class::Owner);
    log.order(follow(FileChange::Class { nick, class })).unwrap();
    log.order(follow(FileChange::Remove("op".to_owned()))).unwrap();
    assert_eq!(log.state.account("op").unwrap().class, Class::Registered);
    assert_eq!(log.state.overridden_nicks().count(), 0);
}

#[test]
fn events_keep_their_numbers_across_a_snapshot() {
    let mut log = extended();
    log.claim(1, 0, 0, 1, "a");
    log.restart();
    log.is_heard(0);
    log.give("+kick a noise").unwrap();
    let events = log.state.activities_since(0);
    let events: Vec<_> = events
        .map(|one| format!("{} {} {}", one.number, one.kind.name(), one.text()))
        .collect();
    assert_eq!(
        events,
        [
            "1 chat a b",
            "2 departure kicked by test",
            "3 order kicked a: noise"
        ]
    );
}

#[test]
fn stored_formats_do_not_change() {
    let hex = |bytes: Vec<u8>| data_encoding::HEXLOWER.encode(&bytes);
    let (a, address) = (|| "a".to_owned(), IpAddr::from([10, 0, 0, 1]));
    let range = BanTarget::Range {
        first: address,
        last: address,
    };
    let class = FileChange::Class {
        nick: a(),
        class: Class::Owner,
    };
    let orders = [
        Order::MutePerson {
            nick: a(),
            covered: vec![range.clone()],
            for_ms: None,
        },
        Order::Announce { text: a() },
        Order::Tell { nick: a(), text: a() },
        Order::TellOperators { text: a() },
        Order::ClearHistory,
        Order::FollowFile {
            changes: vec![FileChange::Remove(a()), class, FileChange::Put(account("a"))],
        },
        Order::Import {
            accounts: vec![account("b")],
            bans: vec![range],
        },
    ];
    assert!(orders.iter().all(Order::is_extended));
    let encoded = orders
        .each_ref()
        .map(|order| hex(postcard::to_stdvec(order).unwrap()));
    expect!["0d01610103000a000001000a00000100 0e0161 0f01610161 100161 11 120302016101016103000161020109 130101620201090103000a000001000a000001"].assert_eq(&encoded.join(" "));
    let key = SealedPassword(vec![9]);
    let commands = [
        Command::KeepVisits { for_ms: KEPT_MS },
        Command::AddCertificate(OwnCertificate {
            certificate: a(),
            key,
        }),
    ];
    let encoded = commands
        .each_ref()
        .map(|command| hex(postcard::to_stdvec(command).unwrap()));
    assert_eq!(encoded, ["05e807", "0601610109"]);
    let mut log = Log::new();
    commands.into_iter().for_each(|command| drop(log.apply(command)));
    log.claim(1, 0, 0, 1, "a");
    log.leave(0);
    orders.into_iter().for_each(|order| drop(log.order(order)));
    log.order(Order::RemoveAccount { nick: a() }).unwrap();
    log.state.audit.clear();
    expect!["0302010702000207000000000101620162020109010103000a000001000a0000010029746869732062616e2077617320696d706f727465642066726f6d2074686520666f726d6572206875620474657374010101610004746573740000000400010101010101010101010101010101010101010101010101010101610161000a000001000506046c656674e8070103000a000001000a00000101610101610161020109010161010908"].assert_eq(&hex(log.state.snapshot()));
}

//! The features of a hub of three members, and its handling of protocol violations.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::Barrier;
use std::time::Duration;

use anyhow::ensure;
use e2e::adc_user::AdcIdentity;
use e2e::clock::{DEADLINE, eventually};
use e2e::{AdcUser, Group, Setup, Site};
use serde_json::json;

use crate::adc_owner::{has_seen, is_refused, join, log_in, registered, start};

/// Log-ins that race for one nick.
const RACES: usize = 1000;
/// Users that prove an address at another member as soon as they are let in.
const QUICK: usize = 200;
/// Number of connections that send nothing.
const PROBES: usize = 2000;
/// How long a test waits for a line that must not come.
const QUIET: Duration = Duration::from_millis(300);

/// The number of a SID.
fn number(sid: &str) -> u32 {
    let digit = |byte: u8| match byte {
        b'A'..=b'Z' => byte - b'A',
        _ => byte - b'2' + 26,
    };
    sid.bytes().fold(0, |sid, byte| sid << 5 | u32::from(digit(byte)))
}

#[test]
fn probes_cost_no_sid_and_one_of_two_gets_a_nick() {
    let group = start(json!({}));
    let ports = group.adc_member_ports();
    // Connections that send nothing consume no SID, so the next user gets the next one.
    let before = join(ports[0], "before");
    for _ in 0..PROBES {
        drop(AdcUser::connect(ports[0], Ipv4Addr::LOCALHOST).unwrap());
    }
    let after = join(ports[0], "after");
    assert_eq!(number(&after.sid), number(&before.sid) + 1);
    // Two clients on two members race for one nick, many times.
    let barrier = Barrier::new(2);
    let race = |member: usize| {
        let mut won = Vec::new();
        for round in 0..RACES {
            let who = AdcIdentity {
                nick: format!("r{round}"),
                ..AdcIdentity::new(&format!("client {member}.{round}"))
            };
            let mut user = AdcUser::connect(ports[member], Ipv4Addr::LOCALHOST).unwrap();
            user.greet().unwrap();
            barrier.wait();
            user.identify(&who).unwrap();
            let outcome = user.wait_until_in();
            if let Err(error) = &outcome {
                assert!(format!("{error:#}").contains("ISTA 222"), "{error:#}");
            }
            won.push(outcome.is_ok());
            // Neither client leaves before both know which one got the nick.
            barrier.wait();
        }
        won
    };
    let (one, other) = std::thread::scope(|scope| {
        let one = scope.spawn(|| race(1));
        let other = scope.spawn(|| race(2));
        (one.join().unwrap(), other.join().unwrap())
    });
    let winners = one
        .iter()
        .zip(&other)
        .map(|(one, other)| u32::from(*one) + u32::from(*other));
    assert!(
        winners.clone().all(|winners| winners == 1),
        "{:?}",
        winners.collect::<Vec<_>>()
    );
}

#[test]
fn bad_input_is_rejected_and_reaches_no_other_user() {
    let group = start(json!({ "setupSecondsMax": 2 }));
    let ports = group.adc_member_ports();
    let who = AdcIdentity::new("ann");
    let mut ann = AdcUser::log_in(ports[0], &who).unwrap();
    let mut bob = join(ports[1], "bob");
    ann.expect_part(" NIbob ").unwrap();
    // Invalid lines before a login, and the hub's response before it closes the connection.
    let connect = || AdcUser::connect(ports[2], Ipv4Addr::LOCALHOST).unwrap();
    for (line, answer) in [
        ("GET / HTTP/1.1\r", ""),
        ("$ValidateNick bob|", ""),
        ("\u{16}\u{3}\u{1}", ""),
        ("HSUP ADTIGR", "ISTA 245"),
        ("HSUP ADBASE", "ISTA 247"),
        ("BINF AAAB NIx", "ISTA 244"),
        ("", ""),
    ] {
        let mut client = connect();
        client.send(line).unwrap();
        let end = loop {
            match client.next_line(DEADLINE) {
                Ok(Some(_)) => {}
                Ok(None) => panic!("{line:?} is not answered"),
                Err(end) => break format!("{end:#}"),
            }
        };
        assert!(end.contains("closed") && end.contains(answer), "{line:?}: {end}");
    }
    // Changes that make an INF invalid, and the hub's responses.
    for (change, answer) in [
        ((who.pid.as_str(), AdcIdentity::new("x").pid), "ISTA 227"),
        (("NIann", "XXann".to_owned()), "ISTA 243"),
        (("NIann", "NIbob".to_owned()), "ISTA 22"),
        (("NIann", "NIbell\u{7}".to_owned()), "ISTA 221"),
    ] {
        let mut client = connect();
        client.greet().unwrap();
        let (from, to) = change;
        let inf = format!("BINF {} ID{} PD{} NIann", client.sid, who.cid, who.pid).replace(from, &to);
        client.send(&inf).unwrap();
        client.expect_prefix(answer).unwrap();
    }
    // Commands that a user may not send.
    let (me, other) = (ann.sid.clone(), bob.sid.clone());
    for line in [
        format!("BMSG {other} not\\sme"),
        format!("BMSG {me} bro\\ken"),
        format!("BCTM {me} ADC/1.0 1 x"),
        format!("CMSG {me} x"),
        format!("IMSG {me} x"),
        format!("IQUI {other}"),
        format!("DINF {me} {other} NIx"),
        format!("DMSG {me} {other} x PM{other}"),
        format!("BMSG {me} {}", "x".repeat(20_000)),
        "nonsense".to_owned(),
    ] {
        ann.send(&line).unwrap();
    }
    ann.say("end").unwrap();
    let end = format!("BMSG {me} end ");
    ann.expect_prefix(&end).unwrap();
    let before = bob.seen.len();
    bob.expect_prefix(&end).unwrap();
    bob.lines_until_quiet(QUIET);
    assert_eq!(bob.seen.len(), before + 1, "{:?}", &bob.seen[before..]);
    // No user ever receives a PID.
    for user in [&ann, &bob] {
        assert!(!has_seen(user, " PD"));
    }
}

#[test]
fn operators_keep_order_from_inside_and_outside() {
    let group = start(json!({ "selfRegistration": true, "motd": "be kind" }));
    let ports = group.adc_member_ports();
    // The first owner is registered from the command line.
    let mut op = registered(&group, ports[0], "op", "owner");
    let wrong = AdcIdentity::new("op").with_password("guess");
    assert!(op.users[&op.sid].contains(" CT16"));
    is_refused(ports[1], &wrong, "ISTA 223");
    let bob = AdcIdentity::new("bob");
    let mut guest = AdcUser::log_in(ports[1], &bob).unwrap();
    guest.expect_part("be\\skind").unwrap();
    guest.say("+kick op").unwrap();
    guest.expect_part("you\\smay\\snot").unwrap();
    op.say("+topic news").unwrap();
    guest.expect_line("IINF DEnews").unwrap();
    op.say("+ban bob 1h spam").unwrap();
    guest.expect_prefix("ISTA 232 spam").unwrap();
    let quit = format!("IQUI {} ID{} MSspam TL3", guest.sid, op.sid);
    guest.expect_prefix(&quit).unwrap();
    is_refused(ports[2], &bob, "ISTA 232");
    let bans = group.cli("adc bans").unwrap();
    assert!(bans.contains("nick bob") && bans.contains("spam"), "{bans}");
    group.cli("adc unban 1").unwrap();
    log_in(ports[2], &bob);
    let audit = group.cli("adc audit").unwrap();
    for what in [
        "registered op as owner",
        "set the topic: news",
        "banned nick bob",
        "lifted ban 1",
    ] {
        assert!(audit.contains(what), "{audit}");
    }
    assert!(!audit.contains("secret"));
    // No password and no PID is on any disk.
    let pid = AdcIdentity::new("op").pid;
    for member in ["adc-0", "adc-1", "adc-2"] {
        let found = Command::new("grep")
            .args(["-rl", "-e", "secret", "-e", &pid])
            .arg(group.member_dir(member))
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&found.stdout), "");
    }
}

#[test]
fn a_user_is_redirected_as_its_client_knows_it() {
    let group = start(json!({}));
    let ports = group.adc_member_ports();
    let log_in = |nick: &str, port: u16, more: &str| {
        let mut user = AdcUser::connect(port, Ipv4Addr::LOCALHOST).unwrap();
        user.greet().unwrap();
        let who = AdcIdentity::new(nick);
        let inf = format!("BINF {} ID{} PD{} NI{nick} {more}", user.sid, who.cid, who.pid);
        user.send(&inf).unwrap();
        user.wait_until_in().unwrap();
        user
    };
    let plain = log_in("plain", ports[0], "SUTCP4");
    let extended = log_in("extended", ports[1], "RP3");
    assert!(
        plain
            .seen
            .iter()
            .any(|line| line.starts_with("IINF ") && line.ends_with(" RP7"))
    );
    for nick in ["plain", "extended"] {
        group.await_cli("adc users", 0, nick).unwrap();
    }
    let redirect = |nick: &str, addresses: &str| {
        group.succeed(&["adc", "redirect", nick, addresses, "we moved", "--permanent"])
    };
    let error = redirect("plain", "adcs://a.example:1").unwrap_err();
    assert!(
        format!("{error:#}").contains("follows no such address"),
        "{error:#}"
    );
    for (mut user, nick, expected) in [
        (plain, "plain", "RDadc://b.example:2"),
        (
            extended,
            "extended",
            "RDadcs://a.example:1 RXadc://b.example:2 PT1",
        ),
    ] {
        redirect(nick, "adcs://a.example:1,adc://b.example:2").unwrap();
        let quit = format!("IQUI {} {expected} MSwe\\smoved", user.sid);
        user.expect_line(&quit).unwrap();
    }
    let entry = "redirected plain for good to adcs://a.example:1,adc://b.example:2: we moved";
    group.cli_says("adc audit", 0, entry).unwrap();
}

/// A connection that arrives over IPv6, according to the load balancer at 127.0.0.2.
fn over_ipv6(port: u16) -> AdcUser {
    let mut connection = AdcUser::connect(port, Ipv4Addr::new(127, 0, 0, 2)).unwrap();
    connection
        .send("PROXY TCP6 2001:db8::7 2001:db8::1 4000 411\r")
        .unwrap();
    connection
}

fn hybrid_group() -> Group {
    start(json!({
        "proxyNetworks": ["127.0.0.2/32"],
        "hybrid": {"ipv4": "192.0.2.1", "ipv6": "2001:db8::1", "port": 411},
    }))
}

/// Logs in over IPv4 and says that it has an IPv6 address, too. Returns the token that proves it.
fn log_in_with_two(port: u16, nick: &str) -> (AdcUser, String) {
    let who = AdcIdentity::new(nick);
    let mut user = AdcUser::connect(port, Ipv4Addr::LOCALHOST).unwrap();
    user.send("HSUP ADBASE ADTIGR ADHBRI").unwrap();
    user.expect_prefix("ISID ").unwrap();
    let (sid, cid, pid) = (&user.sid, &who.cid, &who.pid);
    let inf = format!("BINF {sid} ID{cid} PD{pid} NI{nick} SUTCP4,TCP6,UDP6 I6:: U61412");
    user.send(&inf).unwrap();
    user.wait_until_in().unwrap();
    let request = user.expect_prefix("ITCP ").unwrap();
    let token = request.strip_prefix("ITCP I62001:db8::1 P6411 TO").unwrap();
    (user, token.to_owned())
}

/// Proves an address by sending a token on a second connection. Returns the hub's response.
fn prove(mut connection: AdcUser, token: &str) -> String {
    connection.send(&format!("HTCP I6:: U61412 TO{token}")).unwrap();
    connection.expect_prefix("ISTA ").unwrap()
}

#[test]
fn a_second_address_is_proved_at_any_member() {
    let group = hybrid_group();
    let ports = group.adc_member_ports();
    let mut bob = join(ports[2], "bob");
    for (nick, member) in [("near", 0), ("far", 1)] {
        let (mut user, token) = log_in_with_two(ports[0], nick);
        let (sid, token) = (user.sid.clone(), token.as_str());
        let same_family = AdcUser::connect(ports[member], Ipv4Addr::LOCALHOST).unwrap();
        let other_token = format!("{}{}", &token[..5], token[5..].chars().rev().collect::<String>());
        for (connection, token) in [
            (same_family, token),
            (over_ipv6(ports[member]), other_token.as_str()),
            (over_ipv6(ports[member]), "AAAAx"),
            (over_ipv6(ports[member]), ""),
        ] {
            assert!(prove(connection, token).starts_with("ISTA 240 "), "{token}");
        }
        assert!(prove(over_ipv6(ports[member]), token).starts_with("ISTA 000 "));
        let proved = format!("BINF {sid} SUTCP4,TCP6,UDP6 I62001:db8::7 U61412");
        for user in [&mut user, &mut bob] {
            user.expect_line(&proved).unwrap();
            let told = user.seen.iter().filter(|line| line.contains("2001:db8::7"));
            assert_eq!(told.filter(|line| line.contains(&sid)).count(), 1);
        }
        bob.send(&format!("FSCH {} +TCP6 ANgiraffe", bob.sid)).unwrap();
        user.expect_prefix("FSCH ").unwrap();
        // A token is valid only once.
        assert!(prove(over_ipv6(ports[member]), token).starts_with("ISTA 240 "));
    }
}

#[test]
fn a_second_address_is_proved_at_a_member_that_hears_of_the_user_later() {
    let group = hybrid_group();
    let ports = group.adc_member_ports();
    for number in 0..QUICK {
        // The user gets its token as soon as its own member knows the user and the token. The other members may learn
        // of them later.
        let (_user, token) = log_in_with_two(ports[0], &format!("q{number}"));
        let told = prove(over_ipv6(ports[1]), &token);
        assert!(told.starts_with("ISTA 000 "), "{number}: {told}");
    }
}

#[test]
fn bans_cover_second_addresses() {
    let group = hybrid_group();
    let ports = group.adc_member_ports();
    let mut eve = join(ports[2], "eve");
    let (mut early, token) = log_in_with_two(ports[0], "early");
    assert!(prove(over_ipv6(ports[1]), &token).starts_with("ISTA 000 "));
    let proved = format!("BINF {} SUTCP4,TCP6,UDP6 I62001:db8::7 U61412", early.sid);
    eve.expect_line(&proved).unwrap();
    group.cli_says("adc users", 0, "2001:db8::7").unwrap();
    let (late, token) = log_in_with_two(ports[0], "late");
    let (far, far_token) = log_in_with_two(ports[0], "far");
    // An operator bans a range in which one of the users has a proved address.
    group.cli("adc ban 2001:db8::/64 spam --for 1h").unwrap();
    let mut is_put_out = |user: &mut AdcUser| {
        user.expect_prefix("ISTA 232 spam TL3").unwrap();
        let quit = format!("IQUI {} MSspam TL3", user.sid);
        user.expect_prefix(&quit).unwrap();
        assert!(user.next_line(DEADLINE).is_err(), "the connection is closed");
        let quit = format!("IQUI {} MSspam DI1", user.sid);
        eve.expect_line(&quit).unwrap();
    };
    is_put_out(&mut early);
    // The others prove an address in that range only now, at their own member and at another one.
    for (mut user, token, member) in [(late, token, 0), (far, far_token, 1)] {
        let told = prove(over_ipv6(ports[member]), &token);
        assert!(
            told.starts_with("ISTA 232 You\\sare\\sbanned:\\sspam TL3"),
            "{told}"
        );
        is_put_out(&mut user);
    }
    assert_eq!(
        eve.seen
            .iter()
            .filter(|line| line.contains("2001:db8::7"))
            .count(),
        1,
        "no user may learn of a banned address"
    );
}

#[test]
fn muted_user_is_notified_and_reaches_no_other_user() {
    let group = start(json!({}));
    let ports = group.adc_member_ports();
    let mut bob = join(ports[0], "bob");
    let mut eve = join(ports[1], "eve");
    group.cli("adc mute bob --for 1h").unwrap();
    // Bob's member may learn of the mute a moment after the leader.
    eventually("bob is muted", DEADLINE, || {
        bob.say("spam")?;
        bob.expect_within(QUIET, "why", |line| {
            line.starts_with("IMSG You\\sare\\smuted\\sfor\\s3")
        })
    })
    .unwrap();
    eve.lines_until_quiet(QUIET);
    bob.say("more spam").unwrap();
    bob.expect_prefix("IMSG You\\sare\\smuted").unwrap();
    group.cli("adc unmute bob").unwrap();
    eventually("bob may speak", DEADLINE, || {
        bob.say("hello")?;
        let own = format!("BMSG {} hello", bob.sid);
        bob.expect_within(QUIET, "his own line", |line| line.starts_with(&own))
    })
    .unwrap();
    eve.expect_prefix(&format!("BMSG {} hello", bob.sid)).unwrap();
    assert!(!has_seen(&eve, "more\\sspam"), "{:?}", eve.seen);
}

#[test]
fn user_removed_from_the_users_file_is_no_longer_registered() {
    let place = tempfile::tempdir().unwrap();
    let file = place.path().join("users.json");
    let write = |users: serde_json::Value| {
        let new = place.path().join("new");
        std::fs::write(&new, users.to_string()).unwrap();
        std::fs::rename(&new, &file).unwrap();
    };
    let anna = json!({"nick": "anna", "password": "one", "class": "operator"});
    let bert = json!({"nick": "bert", "password": "two", "class": "registered"});
    write(json!([anna, bert]));
    let group = start(json!({ "usersFile": file }));
    let accounts = |wanted: &[&str], gone: &[&str]| {
        eventually("the group follows the file", DEADLINE, || {
            let known = group.cli("adc account ls")?;
            ensure!(
                wanted.iter().all(|nick| known.contains(nick))
                    && !gone.iter().any(|nick| known.contains(nick)),
                "{known}"
            );
            Ok(())
        })
        .unwrap();
    };
    accounts(&["anna", "bert"], &[]);
    let ports = group.adc_member_ports();
    AdcUser::log_in(ports[0], &AdcIdentity::new("bert").with_password("two")).unwrap();
    write(json!([anna]));
    accounts(&["anna"], &["bert"]);
    let mut guest = log_in(ports[1], &AdcIdentity::new("bert"));
    // Once the nick is registered again, it requires the password.
    write(json!([anna, bert]));
    guest
        .expect_prefix("ISTA 230 This\\snick\\sis\\sregistered\\snow")
        .unwrap();
    guest.expect_prefix(&format!("IQUI {} ", guest.sid)).unwrap();
    AdcUser::log_in(ports[1], &AdcIdentity::new("bert").with_password("two")).unwrap();
}

#[test]
fn slow_readers_of_private_messages_share_one_budget() {
    let flood = json!({"private": {"burst": 1, "intervalMilliseconds": 0}});
    let options = json!({"threads": 1, "sendQueueBytesMax": "16Mi", "slowReaderSecondsMax": 3600, "floodLimits": flood});
    let group = Setup::adc().members(1).options(options).local().unwrap();
    let log_in = |nick: &str| join(group.adc_port(), nick);
    let (stalled, mut sender) = (["a", "b", "c", "d"].map(log_in), log_in("sender"));
    // Each queue stays below its own limit.
    let (from, text) = (sender.sid.clone(), "x".repeat(16_000));
    for user in stalled.iter().cycle().take(4000) {
        sender
            .send(&format!("DMSG {from} {} {text} PM{from}", user.sid))
            .unwrap();
    }
    // A slow reader is dropped all the same.
    sender.expect_prefix("IQUI ").unwrap();
}

#[test]
fn password_from_another_machine_is_refused_without_tls() -> anyhow::Result<()> {
    let group = start(json!({"proxyNetworks": ["127.0.0.2/32"], "selfRegistration": true}));
    let mut remote = over_ipv6(group.adc_port());
    remote.greet()?;
    remote.identify(&AdcIdentity::new("remote"))?;
    remote.wait_until_in()?;
    remote.say("+regme plain")?;
    remote.expect("the refusal", |line| line.contains("only\\sover\\sTLS"))?;
    let mut local = join(group.adc_port(), "local");
    local.say("+regme plain")?;
    local.expect("the confirmation", |line| line.contains("you\\sare\\sregistered"))?;
    ensure!(!group.cli("adc audit")?.contains("registered remote"));
    Ok(())
}

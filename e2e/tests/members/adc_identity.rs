//! User identity in a hub of three members: rights are revoked on all members at once, only a user who proves its
//! identity can resume a session, and password guesses are audited.

use anyhow::ensure;
use e2e::adc_user::AdcIdentity;
use e2e::clock::{DEADLINE, eventually};
use e2e::group::pid;
use e2e::process::signal;
use e2e::{AdcUser, Setup, Site};
use rustix::process::Signal;

use crate::adc_owner::{has_seen, is_refused, join, log_in, registered};

#[test]
fn rights_end_at_every_member_at_once() {
    let group = Setup::adc().local().unwrap();
    let ports = group.adc_member_ports();
    let mut boss = registered(&group, ports[0], "boss", "owner");
    let mut victim = join(ports[0], "victim");
    for (member, nick, end) in [
        (1, "sven", "+unreg sven"),
        (2, "lena", "+reg lena registered other"),
    ] {
        let mut dismissed = registered(&group, ports[member], nick, "owner");
        boss.say(end).unwrap();
        boss.expect_prefix("IMSG re").unwrap();
        // The user's member may not know of it yet. All the same, no
        // command of the user is carried out from now on.
        dismissed.say("+reg mole owner x").unwrap();
        dismissed.expect_prefix("IQUI ").unwrap();
        let accounts = group.cli("adc account ls").unwrap();
        assert!(!accounts.contains("mole"), "{accounts}");
    }
    // Rights also end when the account is removed with `quorate-agent`.
    let mut last = registered(&group, ports[1], "last", "operator");
    group.cli("adc account rm last").unwrap();
    last.expect_prefix("IQUI ").unwrap();
    victim.say("still here").unwrap();
    let own = format!("BMSG {} still\\shere ", victim.sid);
    victim.expect_prefix(&own).unwrap();
}

#[test]
fn user_who_proves_its_id_resumes_its_session_at_once() {
    let group = Setup::adc().local().unwrap();
    let ports = group.adc_member_ports();
    let who = AdcIdentity::new("traveller");
    let mut watcher = join(ports[0], "watcher");
    let mut old = AdcUser::log_in(ports[1], &who).unwrap();
    let sid = old.sid.clone();
    // The user logs in at the same member, then at another one, while the old connection is still open.
    for member in [1, 2] {
        let mut new = AdcUser::log_in(ports[member], &who).unwrap();
        old.expect("it does not come back by itself", |line| {
            line.starts_with("IQUI ") && line.ends_with(" TL-1")
        })
        .unwrap();
        new.say(&format!("back{member}")).unwrap();
        let line = format!("BMSG {sid} back{member} ");
        watcher.expect_prefix(&line).unwrap();
        old = new;
    }
    assert!(!watcher.seen.iter().any(|line| line.starts_with("IQUI")));
    // Resuming a registered user's session requires the password.
    let _op = registered(&group, ports[0], "op", "operator");
    let thief = AdcIdentity {
        nick: "thief".to_owned(),
        ..AdcIdentity::new("op")
    };
    is_refused(ports[0], &thief, "ISTA 224");
}

#[test]
fn what_is_written_to_a_user_of_a_dead_member_arrives_later() {
    let group = Setup::adc().local().unwrap();
    let leader = group.await_leader().unwrap();
    let (stays, dies) = (leader - 1, leader % 3);
    let ports = group.adc_member_ports();
    let who = AdcIdentity::new("anna").at(9);
    let mut ben = join(ports[stays], "ben");
    let anna = AdcUser::log_in(ports[dies], &who).unwrap();
    ben.expect_part(" NIanna ").unwrap();
    group.kill(&group.member_status(dies + 1).unwrap()).unwrap();
    // The other members have not yet noticed that this one is dead.
    let (from, to) = (ben.sid.clone(), anna.sid.clone());
    ben.send(&format!("EMSG {from} {to} early PM{from}")).unwrap();
    ben.expect_part("gets\\syour\\smessage").unwrap();
    ben.send(&format!("DMSG {from} {to} late PM{from}")).unwrap();
    ben.say("public").unwrap();
    ben.expect_part(" public ").unwrap();
    let mut anna = log_in(ports[stays], &who);
    for text in ["<ben>\\spublic", " early ", " late "] {
        if !has_seen(&anna, text) {
            anna.expect_part(text).unwrap();
        }
    }
}

#[test]
fn last_lines_of_a_user_never_follow_the_news_that_it_left() {
    let group = Setup::adc().local().unwrap();
    let (leader, ports) = (group.await_leader().unwrap(), group.adc_member_ports());
    let (near, far) = (leader - 1, leader % 3);
    let mut reader = join(ports[far], "reader");
    let mut witness = join(ports[near], "witness");
    let mut anna = join(ports[near], "anna");
    reader.expect_part(" NIanna ").unwrap();
    let (from, to) = (anna.sid.clone(), reader.sid.clone());
    let far = pid(&group.member_status(far + 1).unwrap()).unwrap();
    // The chat lines after the first queue up behind it, whereas the Raft log does not wait.
    signal(far, Signal::STOP).unwrap();
    for search in ["first", "second"] {
        anna.send(&format!("BSCH {from} AN{search}")).unwrap();
        witness.expect_part(search).unwrap();
    }
    anna.send(&format!("EMSG {from} {to} bye PM{from}")).unwrap();
    anna.expect_part("bye").unwrap();
    drop(anna);
    let quit = format!("IQUI {from}");
    witness.expect_prefix(&quit).unwrap();
    signal(far, Signal::CONT).unwrap();
    reader.expect_part("bye").unwrap();
    let after = reader.seen.iter().skip_while(|line| !line.starts_with(&quit));
    let late: Vec<_> = after
        .skip(1)
        .filter(|line| line.get(5..9) == Some(&from))
        .collect();
    assert!(late.is_empty(), "{late:?}");
}

#[test]
fn guesses_are_in_the_audit_and_their_victim_comes_in() {
    let group = Setup::adc().local().unwrap();
    let ports = group.adc_member_ports();
    drop(registered(&group, ports[0], "owner", "owner"));
    for number in 0..3 {
        let who = AdcIdentity {
            nick: "owner".to_owned(),
            ..AdcIdentity::new(&format!("guesser {number}"))
        };
        is_refused(ports[1], &who.with_password("wrong"), "ISTA 223");
    }
    let entry = "wrong passwords, the last one for owner";
    group.await_cli("adc audit", 0, entry).unwrap();
    // The guesses do not keep the owner out, although it comes from the same address.
    AdcUser::log_in(ports[1], &AdcIdentity::new("owner").with_password("secret")).unwrap();
}

#[test]
fn queued_private_message_outlives_the_member_that_queued_it() {
    let group = Setup::adc().local().unwrap();
    let (ports, members) = (group.adc_member_ports(), group.statuses());
    let stop = |index: usize| signal(pid(members[index].as_ref().unwrap()).unwrap(), Signal::TERM).unwrap();
    let who = AdcIdentity::new("reader");
    let mut reader = AdcUser::log_in(ports[0], &who).unwrap();
    let mut writer = join(ports[1], "writer");
    let (from, to) = (writer.sid.clone(), reader.sid.clone());
    stop(0);
    reader.expect_prefix("IQUI").unwrap();
    drop(reader);
    eventually("the member has restarted", DEADLINE, || {
        group.all_ready()?;
        let pid_now = group.statuses()[0].as_ref().and_then(|member| member.pid);
        ensure!(pid_now.is_some() && pid_now != members[0].as_ref().unwrap().pid);
        Ok(())
    })
    .unwrap();
    writer.send(&format!("DMSG {from} {to} kept PM{from}")).unwrap();
    writer.expect_part("is\\saway").unwrap();
    stop(1);
    writer.expect_prefix("IQUI").unwrap();
    drop(writer);
    eventually("the queue's member has ended", DEADLINE, || {
        let pid_now = group.statuses()[1].as_ref().and_then(|member| member.pid);
        ensure!(pid_now.is_some() && pid_now != members[1].as_ref().unwrap().pid);
        Ok(())
    })
    .unwrap();
    let mut reader = log_in(ports[2], &who);
    if !has_seen(&reader, "kept") {
        reader.expect_part("kept").unwrap();
    }
}

//! User identity in a hub of three members: rights are revoked on all members at once, only a user who proves its
//! identity can resume a session, and password guesses are audited.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::io::Write as _;
use std::process::{Command, Stdio};

use anyhow::ensure;
use e2e::adc_user::AdcIdentity;
use e2e::clock::{DEADLINE, eventually};
use e2e::group::pid;
use e2e::process::signal;
use e2e::program::agent;
use e2e::{AdcUser, Group, GroupOptions};
use operator_api::config::ServiceKind;
use rustix::process::Signal;

fn group() -> Group {
    Group::start_with(GroupOptions {
        service: ServiceKind::Adc,
        ..GroupOptions::default()
    })
    .unwrap()
}

/// Registers a user from the command line, and logs it in.
fn registered(group: &Group, port: u16, nick: &str, class: &str) -> AdcUser {
    let mut put = Command::new(agent().unwrap())
        .args(["adc", "account", "put", nick, class, "--dir"])
        .arg(group.dir())
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    put.stdin.take().unwrap().write_all(b"secret\n").unwrap();
    assert!(put.wait().unwrap().success());
    let who = AdcIdentity::new(nick).with_password("secret");
    eventually("the account is known everywhere", DEADLINE, || {
        AdcUser::log_in(port, &who)
    })
    .unwrap()
}

#[test]
fn rights_end_at_every_member_at_once() {
    let group = group();
    let ports = group.adc_member_ports();
    let mut boss = registered(&group, ports[0], "boss", "owner");
    let mut victim = AdcUser::log_in(ports[0], &AdcIdentity::new("victim")).unwrap();
    for (member, nick, end) in [
        (1, "sven", "+unreg sven"),
        (2, "lena", "+reg lena registered other"),
    ] {
        let mut dismissed = registered(&group, ports[member], nick, "owner");
        boss.say(end).unwrap();
        boss.expect("it is done", |line| line.starts_with("IMSG re"))
            .unwrap();
        // The user's member may not know of it yet. All the same, no
        // command of the user is carried out from now on.
        dismissed.say("+reg mole owner x").unwrap();
        dismissed
            .expect("the end", |line| line.starts_with("IQUI "))
            .unwrap();
        let accounts = group.succeed(&["adc", "account", "ls"]).unwrap();
        assert!(!accounts.contains("mole"), "{accounts}");
    }
    // Rights also end when the account is removed with `quorate-agent`.
    let mut last = registered(&group, ports[1], "last", "operator");
    group.succeed(&["adc", "account", "rm", "last"]).unwrap();
    last.expect("the end", |line| line.starts_with("IQUI ")).unwrap();
    victim.say("still here").unwrap();
    let own = format!("BMSG {} still\\shere ", victim.sid);
    victim
        .expect("its own line", |line| line.starts_with(&own))
        .unwrap();
}

#[test]
fn user_who_proves_its_id_resumes_its_session_at_once() {
    let group = group();
    let ports = group.adc_member_ports();
    let who = AdcIdentity::new("traveller");
    let mut watcher = AdcUser::log_in(ports[0], &AdcIdentity::new("watcher")).unwrap();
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
        watcher
            .expect("the same user", |came| came.starts_with(&line))
            .unwrap();
        old = new;
    }
    assert!(!watcher.seen.iter().any(|line| line.starts_with("IQUI")));
    // Resuming a registered user's session requires the password.
    let _op = registered(&group, ports[0], "op", "operator");
    let thief = AdcIdentity {
        nick: "thief".to_owned(),
        ..AdcIdentity::new("op")
    };
    let error = AdcUser::log_in(ports[0], &thief).unwrap_err();
    assert!(format!("{error:#}").contains("ISTA 224"), "{error:#}");
}

#[test]
fn what_is_written_to_a_user_of_a_dead_member_arrives_later() {
    let group = group();
    let leader = group.leader().unwrap();
    let number = |name: &str| name.rsplit('-').next().unwrap().parse::<usize>().unwrap();
    let (stays, dies) = (number(&leader.name), (number(&leader.name) + 1) % 3);
    let ports = group.adc_member_ports();
    let who = AdcIdentity::new("anna").at(9);
    let mut ben = AdcUser::log_in(ports[stays], &AdcIdentity::new("ben")).unwrap();
    let anna = AdcUser::log_in(ports[dies], &who).unwrap();
    ben.expect("anna joins", |line| line.contains(" NIanna "))
        .unwrap();
    let statuses = group.statuses();
    let member = statuses
        .iter()
        .flatten()
        .find(|status| number(&status.name) == dies);
    signal(pid(member.unwrap()).unwrap(), Signal::KILL).unwrap();
    // The other members have not yet noticed that this one is dead.
    let (from, to) = (ben.sid.clone(), anna.sid.clone());
    ben.send(&format!("EMSG {from} {to} early PM{from}")).unwrap();
    ben.expect("it waits", |line| line.contains("gets\\syour\\smessage"))
        .unwrap();
    ben.send(&format!("DMSG {from} {to} late PM{from}")).unwrap();
    ben.say("public").unwrap();
    ben.expect("the public line", |line| line.contains(" public "))
        .unwrap();
    let mut anna = eventually("anna is back", DEADLINE, || AdcUser::log_in(ports[stays], &who)).unwrap();
    for text in ["<ben>\\spublic", " early ", " late "] {
        if !anna.seen.iter().any(|line| line.contains(text)) {
            anna.expect(text, |line| line.contains(text)).unwrap();
        }
    }
}

#[test]
fn last_lines_of_a_user_never_follow_the_news_that_it_left() {
    let group = group();
    let leader = group.leader().unwrap();
    let statuses = group.statuses().into_iter().flatten();
    let (members, ports): (Vec<_>, _) = (statuses.collect(), group.adc_member_ports());
    let near = members.iter().position(|member| member.name == leader.name);
    let (near, far) = (near.unwrap(), (near.unwrap() + 1) % 3);
    let mut reader = AdcUser::log_in(ports[far], &AdcIdentity::new("reader")).unwrap();
    let mut witness = AdcUser::log_in(ports[near], &AdcIdentity::new("witness")).unwrap();
    let mut anna = AdcUser::log_in(ports[near], &AdcIdentity::new("anna")).unwrap();
    reader
        .expect("anna joins", |line| line.contains(" NIanna "))
        .unwrap();
    let (from, to, far) = (anna.sid.clone(), reader.sid.clone(), pid(&members[far]).unwrap());
    // The chat lines after the first queue up behind it, whereas the Raft log does not wait.
    signal(far, Signal::STOP).unwrap();
    for search in ["first", "second"] {
        anna.send(&format!("BSCH {from} AN{search}")).unwrap();
        witness.expect(search, |line| line.contains(search)).unwrap();
    }
    anna.send(&format!("EMSG {from} {to} bye PM{from}")).unwrap();
    anna.expect("the echo", |line| line.contains("bye")).unwrap();
    drop(anna);
    let quit = format!("IQUI {from}");
    witness
        .expect("anna leaves", |line| line.starts_with(&quit))
        .unwrap();
    signal(far, Signal::CONT).unwrap();
    reader.expect("the message", |line| line.contains("bye")).unwrap();
    let after = reader.seen.iter().skip_while(|line| !line.starts_with(&quit));
    let late: Vec<_> = after
        .skip(1)
        .filter(|line| line.get(5..9) == Some(&from))
        .collect();
    assert!(late.is_empty(), "{late:?}");
}

#[test]
fn guesses_are_in_the_audit_and_their_victim_comes_in() {
    let group = group();
    let ports = group.adc_member_ports();
    drop(registered(&group, ports[0], "owner", "owner"));
    for number in 0..3 {
        let who = AdcIdentity {
            nick: "owner".to_owned(),
            ..AdcIdentity::new(&format!("guesser {number}"))
        };
        let error = AdcUser::log_in(ports[1], &who.with_password("wrong")).unwrap_err();
        assert!(format!("{error:#}").contains("ISTA 223"), "{error:#}");
    }
    eventually("the audit tells of them", DEADLINE, || {
        let audit = group.succeed(&["adc", "audit"])?;
        ensure!(
            audit.contains("wrong passwords, the last one for owner"),
            "{audit}"
        );
        Ok(())
    })
    .unwrap();
    // The guesses do not keep the owner out, although it comes from the same address.
    AdcUser::log_in(ports[1], &AdcIdentity::new("owner").with_password("secret")).unwrap();
}

#[test]
fn queued_private_message_outlives_the_member_that_queued_it() {
    let group = group();
    let (ports, members) = (group.adc_member_ports(), group.statuses());
    let stop = |index: usize| signal(pid(members[index].as_ref().unwrap()).unwrap(), Signal::TERM).unwrap();
    let who = AdcIdentity::new("reader");
    let mut reader = AdcUser::log_in(ports[0], &who).unwrap();
    let mut writer = AdcUser::log_in(ports[1], &AdcIdentity::new("writer")).unwrap();
    let (from, to) = (writer.sid.clone(), reader.sid.clone());
    stop(0);
    reader
        .expect("the farewell", |line| line.starts_with("IQUI"))
        .unwrap();
    drop(reader);
    eventually("the member has restarted", DEADLINE, || {
        group.all_ready()?;
        let pid_now = group.statuses()[0].as_ref().and_then(|member| member.pid);
        ensure!(pid_now.is_some() && pid_now != members[0].as_ref().unwrap().pid);
        Ok(())
    })
    .unwrap();
    writer.send(&format!("DMSG {from} {to} kept PM{from}")).unwrap();
    writer
        .expect("it is queued", |line| line.contains("is\\saway"))
        .unwrap();
    stop(1);
    writer
        .expect("the farewell", |line| line.starts_with("IQUI"))
        .unwrap();
    drop(writer);
    eventually("the queue's member has ended", DEADLINE, || {
        let pid_now = group.statuses()[1].as_ref().and_then(|member| member.pid);
        ensure!(pid_now.is_some() && pid_now != members[1].as_ref().unwrap().pid);
        Ok(())
    })
    .unwrap();
    let mut reader = eventually("a login", DEADLINE, || AdcUser::log_in(ports[2], &who)).unwrap();
    if !reader.seen.iter().any(|line| line.contains("kept")) {
        reader
            .expect("the message", |line| line.contains("kept"))
            .unwrap();
    }
}

//! Users stay on the hub when a member dies: chat continues, SIDs are kept, and the dead member's users resume their
//! sessions without the others noticing.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::time::Duration;

use anyhow::ensure;
use e2e::adc_user::AdcIdentity;
use e2e::clock::{DEADLINE, eventually};
use e2e::group::{detail, pid};
use e2e::process::signal;
use e2e::{AdcUser, Group, Setup, Site};
use rustix::process::Signal;

use crate::adc_owner::{join, log_in};

/// The number of sessions that each responding member reserves for disconnected users.
fn kept_places(group: &Group) -> Vec<u64> {
    let statuses = group.statuses();
    let details = statuses.iter().flatten().filter_map(|status| detail(status).ok());
    details
        .filter_map(|detail| detail.service_detail["keptPlaces"].as_u64())
        .collect()
}

/// Waits until the group has detected the lost member and reserved its users' sessions. A client that reconnects sooner
/// gets a new SID; real clients wait at least a second.
fn places_are_kept(group: &Group, count: u64) {
    eventually("places are kept", DEADLINE, || {
        let most = kept_places(group).into_iter().max().unwrap_or_default();
        ensure!(most >= count, "{most} places are kept");
        Ok(())
    })
    .unwrap();
}

fn said(user: &mut AdcUser, by: &str, text: &str) {
    user.expect_prefix(&format!("BMSG {by} {text} ")).unwrap();
}

#[test]
fn users_stay_with_their_sids_when_the_leader_dies() {
    let group = Setup::adc().local().unwrap();
    let leader = group.await_leader().unwrap() - 1;
    let ports = group.adc_member_ports();
    let living: Vec<usize> = (0..3).filter(|member| *member != leader).collect();
    let doomed = AdcIdentity::new("doomed").at(9);
    let mut ann = join(ports[living[0]], "ann");
    let mut bob = join(ports[living[1]], "bob");
    let old = AdcUser::log_in(ports[leader], &doomed).unwrap();
    for user in [&mut ann, &mut bob] {
        user.expect_prefix(&format!("BINF {} ", old.sid)).unwrap();
    }
    group.kill_leader().unwrap();
    // Chat continues between the surviving members, with the same SIDs.
    let (ann_sid, bob_sid) = (ann.sid.clone(), bob.sid.clone());
    ann.say("ping").unwrap();
    said(&mut bob, &ann_sid, "ping");
    bob.say("here").unwrap();
    said(&mut ann, &bob_sid, "here");
    // Private messages arrive too.
    bob.send(&format!("DMSG {bob_sid} {ann_sid} psst PM{bob_sid}"))
        .unwrap();
    ann.expect_part(" psst ").unwrap();
    // A new user logs in.
    let new = join(ports[living[0]], "new");
    assert_eq!(new.sid_of("bob"), Some(bob_sid.as_str()));
    // The dead member's user reconnects elsewhere and keeps its SID. No other user sees it quit or join.
    places_are_kept(&group, 1);
    let mut back = log_in(ports[living[1]], &doomed);
    assert_eq!(back.sid, old.sid);
    back.say("back").unwrap();
    for user in [&mut ann, &mut bob] {
        said(user, &old.sid, "back");
        let seen = |start: String| user.seen.iter().filter(|line| line.starts_with(&start)).count();
        assert_eq!(seen(format!("IQUI {}", old.sid)), 0);
        assert_eq!(seen(format!("BINF {}", old.sid)), 1);
        assert_eq!(seen(format!("BMSG {ann_sid} ping")), 1);
        assert_eq!(seen(format!("BMSG {bob_sid} here")), 1);
    }
    group.all_ready().unwrap();
}

#[test]
fn users_behind_one_address_resume_their_sessions() {
    let group = Setup::adc().local().unwrap();
    let leader = group.await_leader().unwrap() - 1;
    let ports = group.adc_member_ports();
    let other = (leader + 1) % 3;
    let mut watcher = join(ports[other], "watcher");
    let family: Vec<AdcIdentity> = (0..5)
        .map(|number| AdcIdentity::new(&format!("n{number}")).at(7))
        .collect();
    // These connections stay open until the leader dies.
    let connect = |who| AdcUser::log_in(ports[leader], who).unwrap();
    let old = Vec::from_iter(family.iter().map(connect));
    let sids = Vec::from_iter(old.iter().map(|user| user.sid.clone()));
    watcher.expect_prefix(&format!("BINF {} ", sids[4])).unwrap();
    group.kill_leader().unwrap();
    places_are_kept(&group, 5);
    let mut back: Vec<AdcUser> = family.iter().rev().map(|who| log_in(ports[other], who)).collect();
    back.reverse();
    for (user, sid) in back.iter_mut().zip(&sids) {
        user.say("hello").unwrap();
        said(&mut watcher, sid, "hello");
    }
    // A private message arrives, whichever SID its recipient believes it has.
    for (user, sid) in back.iter_mut().zip(&sids) {
        watcher.send(&format!("DMSG {} {sid} psst", watcher.sid)).unwrap();
        let mine = format!("DMSG {} {} psst", watcher.sid, user.sid);
        user.expect_line(&mine).unwrap();
    }
    watcher.lines_until_quiet(Duration::from_millis(300));
    assert!(!watcher.seen.iter().any(|line| line.starts_with("IQUI")));
    group.all_ready().unwrap();
}

#[test]
fn a_member_that_was_given_up_by_mistake_misses_no_line_afterwards() {
    let group = Setup::adc().local().unwrap();
    let leader = group.await_leader().unwrap() - 1;
    let ports = group.adc_member_ports();
    let paused = (leader + 1) % 3;
    let mut ann = join(ports[leader], "ann");
    let mut bob = join(ports[paused], "bob");
    ann.expect_prefix(&format!("BINF {} ", bob.sid)).unwrap();
    let (from, to) = (ann.sid.clone(), bob.sid.clone());
    let mut whisper = |text: &str| {
        ann.send(&format!("DMSG {from} {to} {text}")).unwrap();
        bob.expect_line(&format!("DMSG {from} {to} {text}")).unwrap();
    };
    for text in ["one", "two", "three"] {
        whisper(text);
    }
    let process = pid(&group.member_status(paused + 1).unwrap()).unwrap();
    signal(process, Signal::STOP).unwrap();
    places_are_kept(&group, 1);
    signal(process, Signal::CONT).unwrap();
    eventually("its users are back", DEADLINE, || {
        let kept = kept_places(&group);
        ensure!(kept.len() == 3 && kept.iter().all(|kept| *kept == 0), "{kept:?}");
        Ok(())
    })
    .unwrap();
    for text in ["four", "five", "six"] {
        whisper(text);
    }
    // The hub did not disconnect Bob in between.
    assert!(!bob.seen.iter().any(|line| line.starts_with("IQUI")));
}

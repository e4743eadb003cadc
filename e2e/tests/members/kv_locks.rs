//! Mutual exclusion: `quorate-agent kv lock` and `etcdctl lock` wait for each other, and the lock of a dead holder is
//! released.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::process::Command;

use anyhow::ensure;
use e2e::clock::{DEADLINE, eventually};
use e2e::etcd::programs;
use e2e::group::pid;
use e2e::process::{Process, signal};
use e2e::program::agent;
use e2e::{Group, GroupOptions};
use operator_api::config::ServiceKind;
use rustix::process::Signal;

fn group() -> Group {
    Group::start_with(GroupOptions {
        service: ServiceKind::Kv,
        ..GroupOptions::default()
    })
    .unwrap()
}

/// Starts `quorate-agent kv ARGUMENTS`, with all members as endpoints. `name` is that of its output, too.
fn start(group: &Group, name: &str, arguments: &[&str]) -> Process {
    let mut command = Command::new(agent().unwrap());
    command.arg("kv").current_dir(group.scratch());
    for port in group.kv_member_ports() {
        command.args(["--endpoint", &format!("http://127.0.0.1:{port}")]);
    }
    command.args(arguments);
    Process::start(name, command, group.scratch().join(name)).unwrap()
}

fn start_etcdctl(group: &Group, name: &str, arguments: &[&str]) -> Process {
    let mut command = Command::new(programs().unwrap().join("etcdctl"));
    command
        .args(arguments)
        .env("ETCDCTL_ENDPOINTS", format!("127.0.0.1:{}", group.kv_port()));
    Process::start(name, command, group.scratch().join(name)).unwrap()
}

/// Waits until a process has printed this, and returns all that it has printed.
fn prints(process: &Process, words: &str) -> String {
    eventually(&format!("it prints {words}"), DEADLINE, || {
        let output = process.output();
        ensure!(output.contains(words), "it has printed `{output}`");
        Ok(output)
    })
    .unwrap()
}

/// Waits until `expected` clients hold the lock or wait for it.
fn are_there(group: &Group, lock: &str, expected: usize) {
    let prefix = format!("{lock}/");
    eventually(&format!("{expected} keys of {lock}"), DEADLINE, || {
        let output = group.command(&["kv", "range", "--keys-only", "--blocking", &prefix])?;
        let keys = String::from_utf8(output.stdout)?;
        ensure!(keys.lines().count() == expected, "there are `{keys}`");
        Ok(())
    })
    .unwrap();
}

#[test]
fn lockers_take_turns_and_a_dead_holder_releases_the_lock() {
    let group = group();
    // The command fails if another holder runs it at the same time. Starting its subprocesses takes long enough to
    // expose an overlap.
    let work = "set -e; mkdir held; echo $QUORATE_LOCK_KEY >>count; for _ in $(seq 100); do env true; done; rmdir held";
    let mut workers: Vec<_> = (0..5)
        .map(|number| {
            let name = format!("worker-{number}");
            start(&group, &name, &["lock", "work", "--", "sh", "-c", work])
        })
        .collect();
    for worker in &mut workers {
        worker.succeed(DEADLINE).unwrap();
    }
    let count = std::fs::read_to_string(group.scratch().join("count")).unwrap();
    assert_eq!(count.lines().count(), 5, "{count}");
    assert!(count.lines().all(|key| key.starts_with("work/")), "{count}");
    are_there(&group, "work", 0);

    let holder = start(&group, "holder", &["lock", "work", "--ttl", "3"]);
    prints(&holder, "work/");
    let mut next = start(
        &group,
        "next",
        &["lock", "work", "--", "sh", "-c", "echo mine; exit 7"],
    );
    are_there(&group, "work", 2);
    let mut hasty = start(
        &group,
        "hasty",
        &["--timeout-ms", "1", "lock", "work", "--", "true"],
    );
    assert_eq!(hasty.wait(DEADLINE).unwrap().code(), Some(3));
    assert_eq!(next.output(), "");
    // Dropping the holder kills it.
    drop(holder);
    assert_eq!(next.wait(DEADLINE).unwrap().code(), Some(7));
    assert_eq!(next.output(), "mine\n");
    are_there(&group, "work", 0);
}

#[test]
fn command_ends_with_the_lock_and_is_told_to_stop() {
    let group = group();
    let work = "trap 'kill $!; echo told; exit 9' TERM; sleep 1000 & echo begun; wait";
    let locked = ["lock", "work", "--ttl", "3", "--", "sh", "-c", work];
    let mut told = start(&group, "told", &locked);
    prints(&told, "begun");
    told.signal(Signal::TERM).unwrap();
    assert_eq!(told.wait(DEADLINE).unwrap().code(), Some(9));
    assert_eq!(told.output(), "begun\ntold\n");

    // Another client takes the lock away.
    let mut robbed = start(&group, "robbed", &locked);
    prints(&robbed, "begun");
    group
        .succeed(&["kv", "delete", "--recurse", "work/", "--blocking"])
        .unwrap();
    assert_eq!(robbed.wait(DEADLINE).unwrap().code(), Some(124));
    prints(&robbed, "another client deleted its key");
    prints(&robbed, "told");

    // No quorum is left.
    let mut alone = start(&group, "alone", &locked);
    prints(&alone, "begun");
    group.supervisor().unwrap().signal(Signal::STOP).unwrap();
    for status in group.statuses().into_iter().flatten().skip(1) {
        signal(pid(&status).unwrap(), Signal::KILL).unwrap();
    }
    assert_eq!(alone.wait(DEADLINE).unwrap().code(), Some(124));
    prints(&alone, "no quorum renewed it");
    prints(&alone, "told");
}

#[test]
fn children_of_the_command_end_with_the_lock_also_when_the_log_is_full() {
    let group = group();
    let work = r#"sh -c 'trap "kill \$!; echo told; exit" TERM; sleep 100 & echo begun; wait'; true"#;
    let mut command = Command::new("sh");
    command
        .args(["-c", r#"exec "$@" 2>/dev/full"#, "sh"])
        .arg(agent().unwrap());
    command.args([
        "kv",
        "--endpoint",
        &format!("http://127.0.0.1:{}", group.kv_port()),
    ]);
    command.args(["lock", "work", "--", "sh", "-c", work]);
    let mut robbed = Process::start("robbed", command, group.scratch().join("robbed")).unwrap();
    prints(&robbed, "begun");
    group
        .succeed(&["kv", "delete", "--recurse", "work/", "--blocking"])
        .unwrap();
    assert_eq!(robbed.wait(DEADLINE).unwrap().code(), Some(124));
    assert_eq!(robbed.output(), "begun\ntold\n");
}

#[test]
fn waiter_removed_together_with_the_holder_never_leads() {
    let group = group();
    let holder = start(&group, "holder", &["elect", "chair", "first"]);
    prints(&holder, "\tfirst");
    let mut next = start(&group, "next", &["elect", "chair", "second"]);
    are_there(&group, "chair", 2);
    let mut removal = start_etcdctl(&group, "removal", &["del", "--prefix", "chair/"]);
    removal.succeed(DEADLINE).unwrap();
    next.wait(DEADLINE).unwrap();
    assert!(!next.output().contains("\tsecond"), "{}", next.output());
}

#[test]
fn etcdctl_and_ours_have_the_same_locks_and_elections() {
    let group = group();
    let mut theirs = start_etcdctl(&group, "theirs", &["lock", "work"]);
    prints(&theirs, "work/");
    let ours = start(&group, "ours", &["lock", "work"]);
    are_there(&group, "work", 2);
    assert_eq!(ours.output(), "");
    theirs.signal(Signal::INT).unwrap();
    theirs.succeed(DEADLINE).unwrap();
    prints(&ours, "work/");
    let mut theirs = start_etcdctl(&group, "theirs-again", &["lock", "work", "--", "echo", "mine"]);
    are_there(&group, "work", 2);
    assert_eq!(theirs.output(), "");
    stop(ours);
    theirs.succeed(DEADLINE).unwrap();
    assert_eq!(theirs.output(), "mine\n");

    let told = start(&group, "told", &["elect", "--listen", "chair"]);
    let theirs = start_etcdctl(&group, "they-lead", &["elect", "chair", "they"]);
    prints(&told, "\tthey\n");
    let ours = start(&group, "we-lead", &["elect", "chair", "we"]);
    are_there(&group, "chair", 2);
    assert_eq!(ours.output(), "");
    stop(theirs);
    prints(&ours, "\twe\n");
    prints(&told, "\twe\n");
    let listening = start_etcdctl(&group, "they-listen", &["elect", "--listen", "chair"]);
    prints(&listening, "we\n");
    stop(ours);
    // The election now has no leader.
    prints(&told, "\twe\n\n");
}

/// Tells a process to stop, and waits until it has.
fn stop(mut process: Process) {
    process.signal(Signal::TERM).unwrap();
    process.wait(DEADLINE).unwrap();
}

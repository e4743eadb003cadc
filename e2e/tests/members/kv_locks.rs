//! Mutual exclusion: `quorate-agent kv lock` and `etcdctl lock` wait for each other, and the lock of a dead holder is
//! released.

use std::process::Command;

use anyhow::ensure;
use e2e::clock::{DEADLINE, eventually};
use e2e::etcd::client;
use e2e::process::Process;
use e2e::program::agent;
use e2e::{Group, Setup, Site as _};
use rustix::process::Signal;

/// Starts `quorate-agent kv ARGUMENTS`, with all members as endpoints. `name` is that of its output, too.
fn start(group: &Group, name: &str, arguments: &[&str]) -> anyhow::Result<Process> {
    let mut command = Command::new(agent()?);
    command.arg("kv").current_dir(group.scratch());
    for port in group.kv_member_ports() {
        command.args(["--endpoint", &format!("http://127.0.0.1:{port}")]);
    }
    command.args(arguments);
    Process::start(name, command, group.scratch().join(name))
}

fn start_etcdctl(group: &Group, name: &str, arguments: &[&str]) -> anyhow::Result<Process> {
    let command = client(&[group.kv_port()], "etcdctl", arguments)?;
    Process::start(name, command, group.scratch().join(name))
}

/// Waits until `expected` clients hold the lock or wait for it.
fn are_there(group: &Group, lock: &str, expected: usize) -> anyhow::Result<()> {
    let prefix = format!("{lock}/");
    eventually(&format!("{expected} keys of {lock}"), DEADLINE, || {
        let output = group.command(&["kv", "range", "--keys-only", "--blocking", &prefix])?;
        let keys = String::from_utf8(output.stdout)?;
        ensure!(keys.lines().count() == expected, "there are `{keys}`");
        Ok(())
    })
}

#[test]
fn lockers_take_turns_and_a_dead_holder_releases_the_lock() -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
    // The command fails if another holder runs it at the same time. Starting its subprocesses takes long enough to
    // expose an overlap.
    let work = "set -e; mkdir held; echo $QUORATE_LOCK_KEY >>count; for _ in $(seq 100); do env true; done; rmdir held";
    let locked = ["lock", "work", "--", "sh", "-c", work];
    let workers = (0..5).map(|number| start(&group, &format!("worker-{number}"), &locked));
    let mut workers = workers.collect::<anyhow::Result<Vec<_>>>()?;
    for worker in &mut workers {
        worker.succeed(DEADLINE)?;
    }
    let count = std::fs::read_to_string(group.scratch().join("count"))?;
    assert_eq!(count.lines().count(), 5, "{count}");
    assert!(count.lines().all(|key| key.starts_with("work/")), "{count}");
    are_there(&group, "work", 0)?;

    let holder = start(&group, "holder", &["lock", "work", "--ttl", "3"])?;
    holder.await_output("work/")?;
    let failing = ["lock", "work", "--", "sh", "-c", "echo mine; exit 7"];
    let mut next = start(&group, "next", &failing)?;
    are_there(&group, "work", 2)?;
    let impatient = ["--timeout-ms", "1", "lock", "work", "--", "true"];
    let mut hasty = start(&group, "hasty", &impatient)?;
    assert_eq!(hasty.wait(DEADLINE)?.code(), Some(3));
    assert_eq!(next.output(), "");
    // Dropping the holder kills it.
    drop(holder);
    assert_eq!(next.wait(DEADLINE)?.code(), Some(7));
    assert_eq!(next.output(), "mine\n");
    are_there(&group, "work", 0)
}

#[test]
fn command_ends_with_the_lock_and_is_told_to_stop() -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
    let work = "trap 'kill $!; echo told; exit 9' TERM; sleep 1000 & echo begun; wait";
    let locked = ["lock", "work", "--ttl", "3", "--", "sh", "-c", work];
    let mut told = start(&group, "told", &locked)?;
    told.await_output("begun")?;
    told.signal(Signal::TERM)?;
    assert_eq!(told.wait(DEADLINE)?.code(), Some(9));
    assert_eq!(told.output(), "begun\ntold\n");

    // Another client takes the lock away.
    let mut robbed = start(&group, "robbed", &locked)?;
    robbed.await_output("begun")?;
    group.cli("kv delete --recurse work/ --blocking")?;
    assert_eq!(robbed.wait(DEADLINE)?.code(), Some(124));
    robbed.await_output("another client deleted its key")?;
    robbed.await_output("told")?;

    // No quorum is left.
    let mut alone = start(&group, "alone", &locked)?;
    alone.await_output("begun")?;
    group.leave_alone(0)?;
    assert_eq!(alone.wait(DEADLINE)?.code(), Some(124));
    alone.await_output("no quorum renewed it")?;
    alone.await_output("told")
}

#[test]
fn children_of_the_command_end_with_the_lock_also_when_the_log_is_full() -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
    let work = r#"sh -c 'trap "kill \$!; echo told; exit" TERM; sleep 100 & echo begun; wait'; true"#;
    let mut command = Command::new("sh");
    let endpoint = format!("http://{}", group.client_address()?);
    command.args(["-c", r#"exec "$@" 2>/dev/full"#, "sh"]);
    command.arg(agent()?).args(["kv", "--endpoint", &endpoint]);
    command.args(["lock", "work", "--", "sh", "-c", work]);
    let mut robbed = Process::start("robbed", command, group.scratch().join("robbed"))?;
    robbed.await_output("begun")?;
    group.cli("kv delete --recurse work/ --blocking")?;
    assert_eq!(robbed.wait(DEADLINE)?.code(), Some(124));
    assert_eq!(robbed.output(), "begun\ntold\n");
    Ok(())
}

#[test]
fn waiter_removed_together_with_the_holder_never_leads() -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
    let holder = start(&group, "holder", &["elect", "chair", "first"])?;
    holder.await_output("\tfirst")?;
    let mut next = start(&group, "next", &["elect", "chair", "second"])?;
    are_there(&group, "chair", 2)?;
    let mut removal = start_etcdctl(&group, "removal", &["del", "--prefix", "chair/"])?;
    removal.succeed(DEADLINE)?;
    next.wait(DEADLINE)?;
    assert!(!next.output().contains("\tsecond"), "{}", next.output());
    Ok(())
}

#[test]
fn etcdctl_and_ours_have_the_same_locks_and_elections() -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
    let mut theirs = start_etcdctl(&group, "theirs", &["lock", "work"])?;
    theirs.await_output("work/")?;
    let ours = start(&group, "ours", &["lock", "work"])?;
    are_there(&group, "work", 2)?;
    assert_eq!(ours.output(), "");
    theirs.signal(Signal::INT)?;
    theirs.succeed(DEADLINE)?;
    ours.await_output("work/")?;
    let mut theirs = start_etcdctl(&group, "theirs-again", &["lock", "work", "--", "echo", "mine"])?;
    are_there(&group, "work", 2)?;
    assert_eq!(theirs.output(), "");
    stop(ours)?;
    theirs.succeed(DEADLINE)?;
    assert_eq!(theirs.output(), "mine\n");

    let told = start(&group, "told", &["elect", "--listen", "chair"])?;
    let theirs = start_etcdctl(&group, "they-lead", &["elect", "chair", "they"])?;
    told.await_output("\tthey\n")?;
    let ours = start(&group, "we-lead", &["elect", "chair", "we"])?;
    are_there(&group, "chair", 2)?;
    assert_eq!(ours.output(), "");
    stop(theirs)?;
    ours.await_output("\twe\n")?;
    told.await_output("\twe\n")?;
    let listening = start_etcdctl(&group, "they-listen", &["elect", "--listen", "chair"])?;
    listening.await_output("we\n")?;
    stop(ours)?;
    // The election now has no leader.
    told.await_output("\twe\n\n")
}

/// Tells a process to stop, and waits until it has.
fn stop(mut process: Process) -> anyhow::Result<()> {
    process.signal(Signal::TERM)?;
    process.wait(DEADLINE).map(drop)
}

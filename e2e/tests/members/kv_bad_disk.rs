//! A full, failed or corrupted disk loses no acknowledged write as long as a majority keeps its disks. The tests run
//! under load and check the clients' history. The first two mount file systems, so they need root.
#![expect(
    clippy::print_stdout,
    reason = "what was checked, for the output of a failed test"
)]

use std::fs;
use std::os::unix::fs::FileExt as _;

use anyhow::ensure;
use e2e::clock::{DEADLINE, eventually};
use e2e::disk::Disk;
use e2e::group::pid;
use e2e::kv::campaign::check;
use e2e::kv::faults::await_answers;
use e2e::kv::load::{Load, LoadOptions, RunningLoad};
use e2e::{Group, Setup, Site as _};
use rustix::process::Signal;

/// Number of consistent operations that must complete during the fault.
const ANSWERS: u64 = 60;

fn load(group: &Group) -> anyhow::Result<RunningLoad> {
    let options = LoadOptions {
        seed: 7,
        clients: 8,
        local: true,
        etcd: true,
        users: false,
    };
    let running = RunningLoad::start(group.kv_member_ports(), options)?;
    await_answers(&running.load, ANSWERS)?;
    Ok(running)
}

fn finish(mut group: Group, running: RunningLoad) -> anyhow::Result<()> {
    let summary = check(&mut group, running)?;
    println!("{summary:?}");
    ensure!(summary.operations as u64 > 2 * ANSWERS, "{summary:?}");
    Ok(())
}

#[test]
fn full_disk_loses_nothing_and_stops_no_member() -> anyhow::Result<()> {
    let mut group = Group::prepare(Setup::kv().group_options())?;
    let disks = ["kv-0", "kv-1", "kv-2"].map(|name| Disk::small(&group.member_dir(name)));
    let disks = disks.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    group.launch()?;
    let running = load(&group)?;
    let pids = || -> anyhow::Result<Vec<_>> { group.statuses().iter().flatten().map(pid).collect() };
    let before = pids()?;
    let leader = group.await_whole()?;
    let follower = leader % 3 + 1;
    for full in [follower, leader] {
        disks[full - 1].fill()?;
        group.await_alarm(full, Some("free some space"))?;
        await_answers(&running.load, ANSWERS)?;
        disks[full - 1].free()?;
        group.all_ready()?;
    }
    assert_eq!(before, pids()?, "a process was restarted");
    finish(group, running)
}

#[test]
fn member_whose_disk_fails_ends_and_the_others_keep_what_was_acknowledged() -> anyhow::Result<()> {
    let mut group = Group::prepare(Setup::kv().group_options())?;
    let image = group.scratch().join("image.ext4");
    let disk = Disk::that_can_fail(&image, &group.member_dir("kv-0").join("data"))?;
    group.launch()?;
    let running = load(&group)?;
    group.make_leader(1)?;
    lose_first(&running.load);
    disk.fail()?;
    group.await_failed_member()?;
    await_answers(&running.load, ANSWERS)?;
    lose_first(&running.load);
    // Without that disk the member's directory is empty, so it joins as a new member.
    drop(disk);
    group.all_ready()?;
    lose_first(&running.load);
    finish(group, running)
}

/// Notes that the first member has lost its disk. Writes that only this member had may be lost.
fn lose_first(load: &Load) {
    load.remembered.disk_lost(0);
    load.local_reads.new_life(0);
}

#[test]
fn member_with_a_damaged_log_record_is_repaired_and_nothing_acknowledged_is_lost() -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
    let running = load(&group)?;
    let follower = group.await_whole()? % 3 + 1;
    let damaged = group.member_status(follower)?;
    group.supervisor()?.signal(Signal::STOP)?;
    running.load.local_reads.new_life(follower - 1);
    group.kill(&damaged)?;
    eventually("it is gone", DEADLINE, || {
        ensure!(group.member_status(follower).is_err(), "it still responds");
        Ok(())
    })?;
    damage(&group, &damaged.name)?;
    running.load.local_reads.new_life(follower - 1);
    group.supervisor()?.signal(Signal::CONT)?;
    group.all_ready()?;
    let now = group.member_status(follower)?;
    assert_eq!(now.node_id, damaged.node_id, "it gave up its vote");
    let repairs = group.metric(follower, "quorate_disk_repairs_total")?;
    ensure!(repairs > 0.0, "it kept running with a damaged log");
    finish(group, running)
}

/// Flips a bit in the first batch of a member's oldest WAL segment, which was acknowledged long ago and is followed by
/// many records.
fn damage(group: &Group, member: &str) -> anyhow::Result<()> {
    const FIRST_BATCH: u64 = 4096;
    let files = fs::read_dir(group.member_dir(member).join("data/log"))?;
    let mut segments = Vec::from_iter(files.flatten().map(|entry| entry.path()));
    segments.retain(|path| path.extension().is_some_and(|ending| ending == "wal"));
    segments.sort();
    let segment = fs::File::options().read(true).write(true).open(&segments[0])?;
    let mut byte = [0];
    segment.read_exact_at(&mut byte, FIRST_BATCH + 40)?;
    Ok(segment.write_all_at(&[byte[0] ^ 1], FIRST_BATCH + 40)?)
}

#[test]
fn member_whose_disk_stalls_its_start_is_not_ready_before_its_port_is_open() -> anyhow::Result<()> {
    let mut group = Setup::kv().local()?;
    group.stop()?;
    // Reading a FIFO blocks. The service reads the outbox before it opens its port, while Raft already runs.
    let outbox = group.member_dir("kv-1").join("data/outbox");
    fs::remove_file(&outbox)?;
    e2e::namespace::run("mkfifo", &[&outbox.to_string_lossy()])?;
    group.launch_only()?;
    eventually("the member names the closed port", DEADLINE, || {
        let reply = group.admin().get(group.admin_port(1), "/readyz", "text/plain")?;
        let body = reply.body;
        ensure!(body == "the member port is not open yet\n", "{body}");
        Ok(())
    })?;

    fs::remove_file(&outbox)?;
    group.kill(&group.member_status(2)?)?;
    group.all_ready()?;
    std::net::TcpStream::connect(group.member_address(2)?)?;
    Ok(())
}

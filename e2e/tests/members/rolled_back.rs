//! A follower whose disk was rolled back to an earlier image is rebuilt as a new member.

use std::fs;

use anyhow::{Context, ensure};
use e2e::clock::DEADLINE;
use e2e::group::pid;
use e2e::process::signal;
use e2e::{Group, eventually};
use rustix::process::Signal;

#[test]
fn local_rebuilds_a_follower_whose_disk_was_rolled_back() -> anyhow::Result<()> {
    let mut group = Group::start()?;
    group.stop()?;
    let data = group.member_dir("tftp-2").join("data");
    let image = group.scratch().join("image");
    e2e::namespace::run("cp", &["-a", &data.to_string_lossy(), &image.to_string_lossy()])?;
    group.launch()?;
    if group.leader()?.name == "tftp-2" {
        group.transfer()?;
    }
    group.put("file", b"content")?;
    let follower = || group.statuses().remove(2).context("it does not respond");
    let before = eventually("the follower has the file", DEADLINE, || {
        let follower = follower()?;
        ensure!(follower.applied_index == group.leader()?.applied_index);
        Ok(follower)
    })?;

    // The paused supervisor cannot start the member before its disk is rolled back.
    group.supervisor()?.signal(Signal::STOP)?;
    signal(pid(&before)?, Signal::KILL)?;
    let rolled_back =
        fs::rename(&data, group.scratch().join("lost")).and_then(|()| fs::rename(&image, &data));
    group.supervisor()?.signal(Signal::CONT)?;
    rolled_back?;
    eventually("a new node id", DEADLINE, || {
        ensure!(follower()?.node_id > before.node_id);
        Ok(())
    })?;
    group.all_ready()?;
    group.let_lead("tftp-2")?;
    ensure!(group.get("file")? == b"content");
    Ok(())
}

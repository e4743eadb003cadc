//! A member whose disk fails reports the error and exits. It acknowledges nothing that is not durable, and the others
//! continue without it.
//!
//! The disk is an ext4 image that is shut down on demand, so this test needs root.

#![allow(clippy::unwrap_used, reason = "helpers of tests, which may panic")]

use std::fs;

use e2e::clock::DEADLINE;
use e2e::data::{MIB, random_bytes};
use e2e::disk::Disk;
use e2e::scenario::{disturbed_download_without_proxy, serve};
use e2e::{Client, Group, GroupOptions, eventually};

/// The member whose data is on the disk that fails.
const MEMBER: &str = "tftp-0";

#[test]
fn leader_whose_disk_fails_exits_and_the_others_continue() {
    let mut group = Group::prepare(GroupOptions::default()).unwrap();
    let image = group.scratch().join("image.ext4");
    let disk = Disk::that_can_fail(&image, &group.member_dir(MEMBER).join("data")).unwrap();
    group.launch().unwrap();
    let content = serve(&group, "image.bin", 1, 24 * MIB).unwrap();
    group.let_lead(MEMBER).unwrap();
    let fail = || disk.fail();
    disturbed_download_without_proxy(&group, Client::TftpHpa, "image.bin", &content, fail).unwrap();
    // The two remaining members acknowledge this write, whatever happened to the third.
    let stored = random_bytes(2, MIB);
    eventually("files can be stored again", DEADLINE, || {
        group.put("stored.bin", &stored)
    })
    .unwrap();
    group.await_failed_member().unwrap();
    let log = fs::read_to_string(group.member_dir(MEMBER).join("log")).unwrap();
    let why = log
        .lines()
        .find(|line| line.contains("the member has failed and exits"));
    let why = why.expect("the log says that the member ends");
    eprintln!("{why}");
    assert!(why.contains("Input/output error"), "{why}");
    assert_ne!(group.leader().unwrap().name, MEMBER);
    // Without that disk the member's directory is empty, so it joins as a new member.
    drop(disk);
    group.all_ready().unwrap();
    assert_eq!(group.get("image.bin").unwrap(), content);
    assert_eq!(group.get("stored.bin").unwrap(), stored);
}

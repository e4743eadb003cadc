//! A full disk loses no acknowledged file and stops no process. Requests that need space are rejected with advice,
//! existing files are still served, and the group recovers by itself once there is space.
//!
//! Each data directory is a small file system of its own, so these tests need root.

#![allow(clippy::unwrap_used, reason = "helpers of tests, which may panic")]

use std::fs;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use e2e::clock::DEADLINE;
use e2e::data::{MIB, random_bytes};
use e2e::disk::Disk;
use e2e::group::{detail, pid};
use e2e::wire::{Packet, decode, request};
use e2e::{Client, Group, Setup, Site, curl, eventually};

/// How long a stock client may take for a file of some mebibytes.
const WITHIN: Duration = Duration::from_secs(90);

/// A group of three, each member on a disk of its own. The disks come second, so that tests drop them first.
fn group_on_disks() -> (Group, Vec<Disk>) {
    let mut group = Group::prepare(Setup::tftp().group_options()).unwrap();
    let disks = (0..3)
        .map(|number| Disk::small(&group.member_dir(&format!("tftp-{number}"))))
        .collect::<anyhow::Result<_>>()
        .unwrap();
    group.launch().unwrap();
    (group, disks)
}

fn pids(group: &Group) -> Vec<u32> {
    let all = || {
        let statuses = group.statuses().into_iter();
        statuses
            .map(|status| pid(&status.context("a member does not respond")?))
            .collect()
    };
    eventually("all members respond", DEADLINE, all).unwrap()
}

fn says_what_to_do(group: &Group, member: usize) {
    group
        .await_alarm(member, Some("is full: free some space"))
        .unwrap();
}

fn fetch_all(group: &Group, clients: &[Client], name: &str, content: &[u8]) {
    for client in clients {
        let local = group.scratch().join("download");
        fs::remove_file(&local).ok();
        client
            .fetch(group.tftp_port(), name, &local, content, WITHIN)
            .unwrap();
    }
}

/// Checks that a file of this size is rejected with a message that says what to do.
fn put_is_refused(group: &Group, len: usize) -> anyhow::Result<()> {
    let Err(error) = group.put("refused.bin", &random_bytes(9, len)) else {
        bail!("the file was stored");
    };
    let error = format!("{error:#}");
    assert!(error.contains("free"), "{error}");
    assert!(error.contains("full"), "{error}");
    eprintln!("refused: {error}");
    Ok(())
}

#[test]
fn member_with_a_full_disk_neither_stops_nor_holds_the_others_up() {
    let (group, disks) = group_on_disks();
    let content = random_bytes(1, 3 * MIB);
    group.put("image.bin", &content).unwrap();
    let before = pids(&group);
    // First a follower's disk is full, which clients must not notice.
    let follower = group.await_whole().unwrap() % 3 + 1;
    disks[follower - 1].fill().unwrap();
    says_what_to_do(&group, follower);
    let second = random_bytes(2, MIB);
    group.put("second.bin", &second).unwrap();
    fetch_all(&group, &Client::USUAL, "second.bin", &second);
    disks[follower - 1].free().unwrap();
    group.all_ready().unwrap();
    assert_eq!(
        detail(&group.member_status(follower).unwrap()).unwrap().alarm,
        None
    );
    // Then the leader's disk is full.
    let leader = group.await_leader().unwrap();
    disks[leader - 1].fill().unwrap();
    says_what_to_do(&group, leader);
    fetch_all(&group, &Client::USUAL, "image.bin", &content);
    assert_eq!(pids(&group), before, "a process was restarted");
    // The leader dies, and starts again although it cannot write. The others serve meanwhile.
    group.kill(&group.member_status(leader).unwrap()).unwrap();
    fetch_all(&group, &[Client::TftpHpa], "image.bin", &content);
    disks[leader - 1].free().unwrap();
    group.all_ready().unwrap();
    let third = random_bytes(3, MIB);
    group.put("third.bin", &third).unwrap();
    for (name, content) in [
        ("image.bin", &content),
        ("second.bin", &second),
        ("third.bin", &third),
    ] {
        assert_eq!(&group.get(name).unwrap(), content);
    }
}

#[test]
fn group_whose_disks_are_all_full_serves_what_it_has_and_recovers_by_itself() {
    let (group, disks) = group_on_disks();
    let content = random_bytes(1, 8 * MIB);
    group.put("image.bin", &content).unwrap();
    group.put("other.bin", &random_bytes(2, MIB)).unwrap();
    // Sessions of a large file with a long name fill the log fast.
    let long = format!("{}end", "directory/".repeat(24));
    group.put(&long, &content[..MIB]).unwrap();
    let before = pids(&group);
    let running = group.scratch().join("running");
    let mut running_download = Client::TftpHpa
        .start(group.tftp_port(), "image.bin", &running)
        .unwrap();
    for disk in &disks {
        disk.fill().unwrap();
    }
    running_download.ends_identical(&content, WITHIN).unwrap();
    (1..=3).for_each(|member| says_what_to_do(&group, member));
    put_is_refused(&group, MIB).unwrap();
    fetch_all(&group, &Client::USUAL, "image.bin", &content);
    // A file can be removed although the disk is full: that is how users free space.
    group.cli("files rm other.bin").unwrap();
    // Sessions are opened until not even the log has room.
    let mut running_download = Client::Curl { block_size: 512 }
        .start(group.tftp_port(), "image.bin", &running)
        .unwrap();
    exhaust_log(group.tftp_port(), &long).unwrap();
    fetch_all(&group, &[Client::TftpHpa], &long, &content[..MIB]);
    running_download.ends_identical(&content, WITHIN).unwrap();
    // Compaction frees space in the log, so the log may have to be filled again.
    eventually("an empty file is refused, too", DEADLINE, || {
        exhaust_log(group.tftp_port(), &long)?;
        put_is_refused(&group, 0)
    })
    .unwrap();
    assert_eq!(pids(&group), before, "a process was restarted");
    (1..=3).for_each(|member| says_what_to_do(&group, member));
    // An election needs space in the log too.
    group.kill_leader().unwrap();
    group.leader().unwrap();
    for disk in &disks {
        disk.free().unwrap();
    }
    group.all_ready().unwrap();
    eventually("the log has room again", DEADLINE, || {
        group.put("new.bin", b"new").map(drop)
    })
    .unwrap();
    fetch_all(&group, &Client::USUAL, "image.bin", &content);
    assert_eq!(group.get(&long).unwrap(), content[..MIB]);
    (1..=3).for_each(|member| group.await_alarm(member, None).unwrap());
}

#[test]
fn leader_whose_disk_refuses_a_file_hands_over_until_it_takes_one_again() -> anyhow::Result<()> {
    Setup::tftp().on_machines(|machines| {
        let leader = machines.await_whole()?;
        let (temporary, other) = (machines.data(leader).join("content/tmp"), leader % 3 + 1);
        fs::remove_dir_all(&temporary)?;
        eventually("another leader stores the file", DEADLINE, || {
            machines.put(other, "menu", b"menu")
        })?;
        machines.await_alarm(leader, Some("could not store a file"))?;
        fs::create_dir(&temporary)?;
        machines.await_alarm(leader, None)
    })
}

#[test]
fn store_that_outgrows_its_disk_runs_on_and_starts_again() {
    let mut group = Group::prepare(Setup::kv().members(1).group_options()).unwrap();
    let disk = Disk::small(&group.member_dir("kv-0")).unwrap();
    group.launch().unwrap();
    let before = pids(&group);
    let value = group.scratch().join("value");
    fs::write(&value, "v".repeat(1_000_000)).unwrap();
    let put = |number: usize| {
        let url = format!("http://127.0.0.1:{}/v1/kv/k{number}", group.kv_port());
        curl(url).args(["-T"]).args([&value]).response()
    };
    // The disk has 64 MiB, and a snapshot needs as much room again as the values.
    assert!((0..100).any(|number| put(number).is_ok_and(|(status, _)| status == 507)));
    says_what_to_do(&group, 1);
    assert_eq!(pids(&group), before, "the process was restarted");
    group.stop().unwrap();
    disk.fill().unwrap();
    group.launch().unwrap();
    says_what_to_do(&group, 1);
    let first = group.cli("kv get k0 --blocking").unwrap();
    assert_eq!(first.len(), 1_000_000);
}

#[test]
fn store_that_has_filled_its_disk_recovers_by_a_deletion() -> anyhow::Result<()> {
    let mut group = Group::prepare(Setup::kv().members(1).group_options())?;
    let _disk = Disk::small(&group.member_dir("kv-0"))?;
    group.launch()?;
    let value = group.scratch().join("value");
    let url = |path: &str| format!("http://127.0.0.1:{}/v1/kv{path}", group.kv_port());
    let put = |key: String| anyhow::Ok(curl(url(&key)).args(["-T"]).args([&value]).response()?.0);
    // Small values still fit where large ones are refused.
    for bytes in [1_000_000, 100_000] {
        fs::write(&value, "v".repeat(bytes))?;
        ensure!((0..200).any(|number| put(format!("/k{bytes}-{number}")).is_ok_and(|status| status == 507)));
    }
    curl(url("?prefix=k")).args(["-X", "DELETE"]).text()?;
    fs::write(&value, "v".repeat(1_000_000))?;
    group.await_alarm(1, None)?;
    ensure!(put("/after".to_owned())? == 200);
    Ok(())
}

#[test]
fn store_whose_followers_fill_their_disks_first_recovers_by_a_deletion() -> anyhow::Result<()> {
    Setup::kv().on_idle_machines(|machines| {
        let _disks = [Disk::small(&machines.data(2))?, Disk::small(&machines.data(3))?];
        machines.start_all(1..=3)?;
        machines.await_whole()?;
        machines.make_leader(1)?;
        let value = machines.scratch().join("value");
        let url = |path: &str| format!("http://{}:2391/v1/kv{path}", e2e::machines::address(1));
        let put = |key: &str| anyhow::Ok(curl(url(key)).args(["-T"]).args([&value]).response()?.0);
        fs::write(&value, "v".repeat(500_000))?;
        let mut statuses = (0..400).map(|number| put(&format!("/k{number}")));
        let refusal = statuses.find(|status| !status.as_ref().is_ok_and(|status| *status < 300));
        let refusal = refusal.context("all values were stored")??;
        ensure!(refusal == 507, "{refusal}");
        curl(url("?prefix=k")).args(["-X", "DELETE"]).text()?;
        machines.await_whole()?;
        eventually("the store takes values again", DEADLINE, || {
            ensure!(put("/after")? < 300);
            Ok(())
        })
    })
}

#[test]
fn store_on_a_full_disk_is_down_only_once_it_refuses_writes() -> anyhow::Result<()> {
    let mut group = Group::prepare(Setup::kv().members(1).group_options())?;
    let disk = Disk::small(&group.member_dir("kv-0"))?;
    group.launch()?;
    let value = group.scratch().join("value");
    fs::write(&value, "v".repeat(20_000))?;
    let url = format!("http://127.0.0.1:{}/v1/kv/key", group.kv_port());
    let put = || anyhow::Ok(curl(&url).args(["-T"]).args([&value]).response()?.0);
    let await_health = |health| {
        eventually("the verdict", DEADLINE, || {
            let verdict = group.verdict();
            ensure!(verdict.health.name() == health, "{verdict:?}");
            Ok(())
        })
    };
    disk.fill()?;
    await_health("degraded")?;
    loop {
        let verdict = group.verdict();
        match put()? {
            507 => break,
            status => ensure!(
                status < 300 && verdict.health.name() != "down",
                "{status} {verdict:?}"
            ),
        }
    }
    await_health("down")?;
    disk.free()?;
    await_health("healthy")
}

#[test]
fn machine_starts_with_a_full_disk() -> anyhow::Result<()> {
    Setup::tftp().members(1).on_idle_machines(|machines| {
        let disk = Disk::small(&machines.disk(1))?;
        let secret = machines.secret_file()?.display().to_string();
        let line = ["run", "tftp", "--seeds", "10.0.0.1", "--secret-file", &secret];
        disk.fill()?;
        machines.start(1, &line)?;
        machines.await_log(1, "starts once there is space")?;
        disk.free()?;
        machines.put(machines.await_whole()?, "image", b"content")?;
        machines.kill(1);
        disk.fill()?;
        machines.start(1, &line)?;
        machines.await_served(1, "image", b"content")?;
        let alarm = detail(&machines.status(1)?)?.alarm.clone();
        ensure!(alarm.is_some_and(|alarm| alarm.contains("is full")));
        Ok(())
    })
}

#[test]
fn disk_without_a_free_inode_counts_as_full() -> anyhow::Result<()> {
    let (group, _disks) = group_on_disks();
    let dir = group.member_dir("tftp-0");
    let mut remount = std::process::Command::new("mount");
    remount.args(["-o", "remount,nr_inodes=500"]).arg(&dir);
    e2e::process::run(remount, None)?;
    ensure!((0..500).any(|number| fs::write(dir.join(format!("empty{number}")), "").is_err()));
    says_what_to_do(&group, 1);
    Ok(())
}

/// Opens and abandons transfers until one is served without the log, which shows in its port.
fn exhaust_log(port: u16, name: &str) -> anyhow::Result<()> {
    let mut buffer = [0; 2048];
    for _ in 0..4000 {
        let sockets = (0..32)
            .map(|_| {
                let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
                socket.set_read_timeout(Some(Duration::from_secs(5)))?;
                socket.send_to(&request(1, name, "octet", &[]), (Ipv4Addr::LOCALHOST, port))?;
                Ok(socket)
            })
            .collect::<std::io::Result<Vec<_>>>()?;
        for socket in sockets {
            let Ok((len, server)) = socket.recv_from(&mut buffer) else {
                continue;
            };
            if let Packet::Data { .. } = decode(&buffer[..len])? {
                // Abandon the transfer with ERROR 0 and an empty message.
                socket.send_to(&[0, 5, 0, 0, 0], server)?;
                if server.port() != port {
                    return Ok(());
                }
            }
        }
    }
    Err(anyhow!("the log never ran out of space"))
}

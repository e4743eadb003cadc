//! An edge cache behind a lossy WAN link keeps serving while the link is down, and catches up afterwards.

use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::clock::DEADLINE;
use e2e::data::{MIB, random_bytes};
use e2e::eventually;
use e2e::group::detail;
use e2e::machines::Machines;
use e2e::namespace::isolated;
use e2e::wan::LinkQuality;

/// The machine behind the WAN link. The others are the members.
const CACHE: usize = 4;

#[test]
fn cache_serves_while_its_wan_link_is_down() {
    isolated("caches::cache_serves_while_its_wan_link_is_down", || {
        let place = tempfile::tempdir().context("creating a directory")?;
        let mut machines = Machines::connect(CACHE, place.path())?;
        let line = machines.add_wan_link(
            CACHE,
            LinkQuality {
                loss: 0.02,
                delay: Duration::from_millis(10),
                seed: 1,
            },
        )?;
        let secret = machines.secret_file()?.display().to_string();
        let seeds = "10.0.0.1,10.0.0.2,10.0.0.3";
        let member = ["run", "tftp", "--seeds", seeds, "--secret-file", &secret];
        (1..CACHE).try_for_each(|number| machines.start(number, &member))?;
        let leader = machines.leader(&[1, 2, 3], 3)?;
        let old = random_bytes(1, MIB / 4);
        machines.put(leader, "image", &old)?;
        let cache = [&member[..], &["--role", "cache"]].concat();
        machines.start(CACHE, &cache)?;
        eventually("the file at the cache", DEADLINE, || {
            machines.serves(CACHE, "image", &old)
        })?;

        // Take the link down when part of the new file has arrived.
        let before = line.passed();
        let new = random_bytes(2, 4 * MIB);
        machines.put(leader, "image", &new)?;
        eventually("a part of the new file", DEADLINE, || {
            let came = line.passed().arrived - before.arrived;
            ensure!(came > MIB as u64, "{came} bytes");
            Ok(())
        })?;
        line.cut(true);
        machines.serves(CACHE, "image", &old)?;
        line.cut(false);
        eventually("the new file at the cache", DEADLINE, || {
            machines.serves(CACHE, "image", &new)
        })?;
        let came = line.passed().arrived - before.arrived;
        eprintln!("{came} bytes came for a file of {}", new.len());
        // The margin allows for packet headers.
        ensure!(
            came < (new.len() + new.len() / 10) as u64,
            "{came} bytes came for {}",
            new.len()
        );

        line.cut(true);
        machines.kill(CACHE);
        machines.start(CACHE, &cache)?;
        eventually("the file after a restart", DEADLINE, || {
            machines.serves(CACHE, "image", &new)
        })?;
        line.cut(false);
        let told = machines.run(leader, &["status"])?;
        ensure!(told.contains(" cache "), "{told}");
        // On the cache's own machine, commands reach the members.
        let refused = machines.upload(CACHE, "image")?;
        ensure!(refused.contains("this server is a cache"), "{refused}");
        eventually("the commands there", DEADLINE, || {
            let files = machines.run(CACHE, &["files", "ls"])?;
            ensure!(files.contains("image"), "{files}");
            Ok(())
        })
    })
    .unwrap();
}

#[test]
fn cache_keeps_its_files_for_a_member_in_no_group_and_for_an_empty_group() {
    let name = "caches::cache_keeps_its_files_for_a_member_in_no_group_and_for_an_empty_group";
    isolated(name, || {
        let place = tempfile::tempdir().context("creating a directory")?;
        let mut machines = Machines::connect(2, place.path())?;
        let secret = machines.secret_file()?.display().to_string();
        let line = |seeds| ["run", "tftp", "--seeds", seeds, "--secret-file", &secret];
        let cache = [&line("10.0.0.1")[..], &["--role", "cache"]].concat();
        machines.start(1, &line("10.0.0.1"))?;
        machines.put(machines.leader(&[1], 1)?, "old", b"old")?;
        machines.start(2, &cache)?;
        eventually("the file", DEADLINE, || machines.serves(2, "old", b"old"))?;
        let says = |machines: &Machines, part: &str| {
            eventually(part, DEADLINE, || {
                let detail = machines.status(2)?.detail.context("no detail")?;
                let said = format!("{:?} {}", detail.alarm, detail.service_detail);
                ensure!(said.contains(part), "{said}");
                machines.serves(2, "old", b"old")
            })
        };

        machines.kill(1);
        machines.kill(2);
        std::fs::remove_dir_all(machines.disk(1).join("tftp"))?;
        // The second seed does not exist, so the member stays without a group.
        machines.start(1, &line("10.0.0.1,10.0.0.9"))?;
        eventually("the member's start", DEADLINE, || machines.status(1))?;
        machines.start(2, &cache)?;
        says(&machines, "not up to date")?;
        machines.kill(1);
        machines.start(1, &line("10.0.0.1"))?;
        says(&machines, "lead to an empty group")?;
        eventually("monitoring notices the cache's alarm", DEADLINE, || {
            let (code, printed) = machines.outcome(2, &["status", "--check"])?;
            ensure!(code == 4, "{code}: {printed}");
            Ok(())
        })?;

        machines.put(machines.leader(&[1], 1)?, "new", b"new")?;
        eventually("the files of the new group", DEADLINE, || {
            ensure!(detail(&machines.status(2)?)?.alarm.is_none());
            machines.serves(2, "new", b"new")
        })
    })
    .unwrap();
}

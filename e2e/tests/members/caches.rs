//! An edge cache behind a lossy WAN link keeps serving while the link is down, and catches up afterwards.

use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::clock::DEADLINE;
use e2e::data::{MIB, random_bytes};
use e2e::machines::Machines;
use e2e::wan::LinkQuality;
use e2e::{Setup, Site, eventually};
use serde_json::json;

/// The machine behind the WAN link. The others are the members.
const CACHE: usize = 4;

/// The quality of an edge cache's WAN link.
pub(crate) const LOSSY: LinkQuality = LinkQuality {
    loss: 0.02,
    delay: Duration::from_millis(10),
    seed: 1,
};

#[test]
fn cache_serves_while_its_wan_link_is_down() -> anyhow::Result<()> {
    Setup::tftp().cache().on_idle_machines(|machines| {
        let line = machines.add_wan_link(CACHE, LOSSY)?;
        machines.start_all(1..CACHE)?;
        let leader = machines.await_whole()?;
        let old = random_bytes(1, MIB / 4);
        machines.put(leader, "image", &old)?;
        machines.start_configured(CACHE)?;
        machines.await_served(CACHE, "image", &old)?;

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
        machines.await_served(CACHE, "image", &new)?;
        let came = line.passed().arrived - before.arrived;
        eprintln!("{came} bytes came for a file of {}", new.len());
        // The margin allows for packet headers.
        ensure!(
            came < (new.len() + new.len() / 10) as u64,
            "{came} bytes came for {}",
            new.len()
        );

        line.cut(true);
        machines.start_configured(CACHE)?;
        machines.await_served(CACHE, "image", &new)?;
        line.cut(false);
        machines.at(leader).cli_says("status", 0, " cache ")?;
        // On the cache's own machine, commands reach the members.
        let refused = machines.upload(CACHE, "image")?;
        ensure!(refused.contains("this server is a cache"), "{refused}");
        machines.at(CACHE).await_cli("files ls", 0, "image").map(drop)
    })
}

#[test]
fn cache_restarts_and_serves_without_a_route_to_its_seeds() -> anyhow::Result<()> {
    Setup::tftp().members(1).cache().on_machines(|machines| {
        machines.put(1, "menu", b"text")?;
        machines.await_served(2, "menu", b"text")?;
        let line = format!("-n m2 route add unreachable {}", e2e::machines::address(1));
        ensure!(
            std::process::Command::new("ip")
                .args(line.split(' '))
                .status()?
                .success()
        );
        machines.start_configured(2)?;
        machines.await_served(2, "menu", b"text")
    })
}

#[test]
fn cache_keeps_its_files_for_a_member_in_no_group_and_for_an_empty_group() -> anyhow::Result<()> {
    Setup::tftp().members(1).cache().on_idle_machines(|machines| {
        machines.start_configured(1)?;
        machines.put(machines.await_whole()?, "old", b"old")?;
        machines.start_configured(2)?;
        machines.await_served(2, "old", b"old")?;
        let says = |machines: &Machines, part: &str| {
            eventually(part, DEADLINE, || {
                let detail = machines.status(2)?.detail.context("no detail")?;
                let said = format!("{:?} {}", detail.alarm, detail.service_detail);
                ensure!(said.contains(part), "{said}");
                machines.serves(2, "old", b"old")
            })
        };

        machines.kill_all([1, 2]);
        std::fs::remove_dir_all(machines.data(1))?;
        // The second seed does not exist, so the member stays without a group.
        machines.edit(1, |file| file["seeds"] = json!(["10.0.0.1", "10.0.0.9"]))?;
        machines.start_configured(1)?;
        eventually("the member's start", DEADLINE, || machines.status(1))?;
        machines.start_configured(2)?;
        says(machines, "not up to date")?;
        machines.edit(1, |file| file["seeds"] = json!(["10.0.0.1"]))?;
        machines.start_configured(1)?;
        says(machines, "lead to an empty group")?;
        // Monitoring notices the cache's alarm.
        machines.at(2).await_cli("status --check", 4, "")?;

        machines.put(machines.await_whole()?, "new", b"new")?;
        machines.await_alarm(2, None)?;
        machines.await_served(2, "new", b"new")
    })
}

#[test]
fn cache_with_a_stalled_disk_serves_a_large_download() -> anyhow::Result<()> {
    Setup::tftp().members(1).cache().on_machines(|machines| {
        let image = random_bytes(1, MIB / 2);
        machines.put(1, "image", &image)?;
        machines.await_served(2, "image", &image)?;
        let _stall = machines.stall_disk(2)?;
        machines.await_served(2, "image", &image)
    })
}

#[test]
fn cache_serves_no_fallback_for_a_template_that_includes_a_file_outside_its_prefixes() -> anyhow::Result<()> {
    let rule = json!({"pattern": "^(?<mac>[0-9]{12})$", "to": ["boot/menu", "boot/default"], "template": {}});
    let setup = Setup::tftp().members(1).cache().options(json!({"names": [rule]}));
    setup.on_machines(|machines| {
        machines.put(1, "hosts/525400000001", b"own")?;
        machines.put(1, "boot/menu", b"{% include 'hosts/' ~ mac %}")?;
        machines.put(1, "boot/default", b"default")?;
        machines.await_served(2, "525400000002", b"default")?;
        machines.edit(2, |file| file["prefixes"] = json!(["boot/"]))?;
        machines.kill(1);
        machines.start_configured(2)?;
        machines.await_log(2, "removed=1")?;
        machines.start_configured(2)?;
        machines.await_served(2, "525400000002", b"default")?;
        ensure!(machines.serves(2, "525400000001", b"default").is_err());
        Ok(())
    })
}

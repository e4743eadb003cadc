//! A store that is larger than its cache serves its values from the disk, through each interface, and never a damaged one.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use e2e::archive::{TestArchive, await_archived};
use e2e::campaign::Fault;
use e2e::clock::DEADLINE;
use e2e::data::{MIB, ensure_same_bytes, files_below};
use e2e::process::{Process, run};
use e2e::{Group, GroupOptions, Setup, Site as _, curl, etcd, eventually};
use operator_api::ServiceKind;
use serde_json::{Value, json};

/// Values of 1 MiB. A member caches 32 of them at most.
const KEYS: usize = 56;

fn value(key: usize) -> String {
    format!("<{key:06}>").repeat(MIB / 8)
}

fn url(port: u16, path: &str) -> String {
    format!("http://127.0.0.1:{port}{path}")
}

fn filled() -> anyhow::Result<Group> {
    let group = Setup::kv().options(json!({"historyBytesMax": "256Mi"})).local()?;
    etcdctl(group.kv_port(), &["put", "first", "enables the history"])?;
    store(&group, KEYS)?;
    Ok(group)
}

fn store(group: &Group, keys: usize) -> anyhow::Result<()> {
    let file = group.scratch().join("value");
    for key in 0..keys {
        std::fs::write(&file, value(key))?;
        let url = url(group.kv_port(), &format!("/v1/kv/k{key:02}?timeoutMs=30000"));
        let put = curl(url).args(["--fail", "-T"]).args([&file]);
        eventually("a value is stored", DEADLINE, || put.bytes())?;
    }
    group.await_applied()
}

fn etcdctl(port: u16, words: &[&str]) -> anyhow::Result<String> {
    let words = [&["--command-timeout=60s"], words].concat();
    run(etcd::client(&[port], "etcdctl", &words)?, None)
}

/// What etcdctl prints of all values.
fn all_values() -> String {
    (0..KEYS).map(|key| value(key) + "\n").collect()
}

/// The body of a member's response, unless it says that it is unavailable.
fn get(port: u16, key: usize) -> anyhow::Result<String> {
    let (status, body) = curl(url(port, &format!("/v1/kv/k{key:02}?raw&timeoutMs=1000"))).response()?;
    ensure!(status < 500, "{status}: {body}");
    Ok(body)
}

#[test]
fn values_on_disk_are_listed_compared_watched_and_restarted_with() -> anyhow::Result<()> {
    let group = filled()?;
    let (ports, cold) = (group.kv_member_ports(), KEYS / 2);
    let list = |port, revision: &str| {
        let listed = etcdctl(
            port,
            &["get", "--prefix", "k", "--print-value-only", "--rev", revision],
        )?;
        ensure_same_bytes(listed.as_bytes(), all_values().as_bytes())
    };
    list(ports[0], "0")?;
    let page = curl(url(ports[1], &format!("/v1/kv?prefix=k{cold}"))).json()?;
    ensure!(
        page["items"][0]["value"] == value(cold),
        "the list has another value"
    );
    let before = page["revision"].to_string();
    let compare = format!(
        "value(\"k{cold}\") = \"{}\"\n\nput k{cold} new\n\n\n",
        value(cold)
    );
    let txn = run(
        etcd::client(&ports[2..], "etcdctl", &["txn", "--command-timeout=60s"])?,
        Some(&compare),
    )?;
    ensure!(txn.starts_with("SUCCESS"), "{txn}");

    group.kill_all_members()?;
    eventually("the former revision is read", DEADLINE, || {
        list(ports[1], &before)
    })?;
    let watch = ["watch", &format!("k{cold}"), "--prev-kv", "--rev", &before];
    let watch = etcd::client(&ports, "etcdctl", &watch)?;
    let watch = Process::start("etcdctl", watch, group.scratch().join("events"))?;
    watch.await_output(&format!("<{cold:06}>\nk{cold}\nnew\n"))?;
    let saved = group.scratch().join("snapshot.db");
    let saved = saved.to_str().context("no text")?;
    etcdctl(ports[0], &["snapshot", "save", saved])?;
    let status = run(
        etcd::client(&[], "etcdutl", &["snapshot", "status", "-w", "json", saved])?,
        None,
    )?;
    ensure!(
        serde_json::from_str::<Value>(&status)?["totalKey"] == KEYS + 1,
        "{status}"
    );
    Ok(())
}

#[test]
fn values_beyond_the_cache_are_replayed_from_an_archive_and_imported_from_a_snapshot() -> anyhow::Result<()> {
    let (archive, group) = (TestArchive::directory()?, Setup::kv().members(1).local()?);
    archive.attach(&group)?;
    store(&group, KEYS)?;
    await_archived(&group)?;
    let replayed = archive.restore(ServiceKind::Kv, "latest")?;
    let saved = group.scratch().join("snapshot.db");
    etcdctl(
        replayed.kv_port(),
        &["snapshot", "save", &saved.to_string_lossy()],
    )?;
    let imported = Group::start_with(GroupOptions {
        restore: Some(saved),
        ..Setup::kv().members(1).group_options()
    })?;
    let listed = etcdctl(
        imported.kv_port(),
        &["get", "--prefix", "k", "--print-value-only"],
    )?;
    ensure_same_bytes(listed.as_bytes(), all_values().as_bytes())
}

#[test]
fn deletion_beyond_the_historys_size_is_watched_and_its_compaction_gives_the_disk_space_back()
-> anyhow::Result<()> {
    let group = Setup::kv()
        .members(1)
        .options(json!({"historyBytesMax": "4Mi"}))
        .local()?;
    let snapshot = group.member_dir("kv-0").join("data/snapshot");
    store(&group, KEYS)?;
    eventually("a large snapshot", DEADLINE, || {
        store(&group, 4)?;
        ensure!(snapshot.metadata()?.len() > 40 * MIB as u64);
        Ok(())
    })?;
    let deleted = etcdctl(group.kv_port(), &["del", "--prefix", "k", "--write-out=json"])?;
    let revision = serde_json::from_str::<Value>(&deleted)?["header"]["revision"].to_string();
    let watch = ["watch", "--prefix", "k", "--rev", &revision];
    let watch = etcd::client(&[group.kv_port()], "etcdctl", &watch)?;
    let watch = Process::start("etcdctl", watch, group.scratch().join("events"))?;
    watch.await_output(&String::from_iter(
        (0..KEYS).map(|key| format!("DELETE\nk{key:02}\n\n")),
    ))?;
    etcdctl(group.kv_port(), &["compact", &revision])?;
    eventually("a small snapshot", DEADLINE, || {
        ensure!(snapshot.metadata()?.len() < 17 * MIB as u64);
        Ok(())
    })
}

/// The files that values are read from.
pub(crate) const FILES: [&str; 2] = ["snapshot", "log/"];

/// Damages the files whose names start with `part` on the first `members` of a running group, and reads all values there.
/// Fails on a wrong response, and on none at all if the group can repair the damage.
pub(crate) fn read_damaged(part: &str, fault: Fault, members: usize) -> anyhow::Result<()> {
    let group = filled()?;
    let data = |member: usize| group.member_dir(&format!("kv-{member}")).join("data");
    eventually("the snapshots are larger than the cache", DEADLINE, || {
        store(&group, 4)?;
        for member in 0..members {
            ensure!(data(member).join("snapshot").metadata()?.len() > 40 * MIB as u64);
        }
        Ok(())
    })?;
    if part == "log/" {
        // More than the cache holds, and too few for another snapshot.
        store(&group, KEYS / 2)?;
    }
    let before = group.status_of("kv-0")?.pid;
    for data in (0..members).map(data) {
        for file in files_below(&data)?.iter().filter(|file| file.starts_with(part)) {
            damage(&data.join(file), fault)?;
        }
    }
    let can_repair = members < 3 && fault != Fault::UnreadableFile;
    for port in &group.kv_member_ports()[..members] {
        for key in 0..KEYS {
            let found = match can_repair {
                true => Some(eventually("the member responds", DEADLINE, || get(*port, key))?),
                false => get(*port, key).ok(),
            };
            if let Some(found) = found {
                ensure_same_bytes(found.as_bytes(), value(key).as_bytes())?;
            }
        }
    }
    if can_repair {
        group.all_ready()?;
        // A deleted file stays readable while it is open.
        let has_restarted = group.status_of("kv-0")?.pid != before;
        ensure!(
            has_restarted || fault == Fault::DeletedFile,
            "no damaged value was read"
        );
    }
    Ok(())
}

/// Like [`Fault::damage`], but it flips bits in every value.
fn damage(file: &Path, fault: Fault) -> std::io::Result<()> {
    if fault != Fault::FlippedBit {
        return fault.damage(file);
    }
    let file = File::options().write(true).open(file)?;
    let mut offsets = (MIB as u64 / 2..file.metadata()?.len()).step_by(MIB / 2);
    offsets.try_for_each(|offset| file.write_all_at(b"!", offset))
}

#[test]
fn damaged_values_in_the_snapshot_or_the_log_are_never_served_and_are_repaired() -> anyhow::Result<()> {
    FILES
        .into_iter()
        .try_for_each(|part| read_damaged(part, Fault::FlippedBit, 1).context(part))
}

//! Small files: downloads that a quorum keeps in memory, and imports in batches.

use std::fs;

use anyhow::{Context, ensure};
use e2e::clock::DEADLINE;
use e2e::wire::{Packet, ack, decode, request};
use e2e::{Group, Setup};
use serde_json::json;

const NAMES: [&str; 2] = ["stored", "template"];

fn start() -> anyhow::Result<Group> {
    let rule = json!({"pattern": "^template$", "template": {}});
    Setup::tftp().options(json!({"names": [rule]})).local()
}

#[test]
fn hundred_small_downloads_write_no_log_entry() -> anyhow::Result<()> {
    let group = start()?;
    group.put("stored", b"2\n.")?;
    group.put("template", b"{{ 1 + 1 }}\n.")?;
    let before = group.all_ready()?.commit_index;
    for name in NAMES.repeat(25) {
        for (mode, expected) in [("octet", "2\n."), ("netascii", "2\r\n.")] {
            let download = group
                .raw_client()?
                .download_as(name, mode, &[("tsize", "0")], |_| Ok(()))?;
            ensure!(download.file()?.bytes == expected.as_bytes(), "{name}, {mode}");
        }
    }
    let entries = group.all_ready()?.commit_index - before;
    // A new group also stores its configuration and its keys. Each download in the log would take three entries.
    ensure!(entries < 3, "{entries} entries");
    Ok(())
}

#[test]
fn small_download_keeps_its_version_when_the_leader_dies_after_each_packet() -> anyhow::Result<()> {
    let (group, content) = (start()?, b"0123456789abcdefghij");
    let mut clients = Vec::new();
    for name in NAMES {
        let mut client = group.raw_client()?;
        // Firmware abandons a download, and requests another from the same port.
        group.put("abandoned", &[b'?'; 30])?;
        client.ask(&request(1, "abandoned", "octet", &[("blksize", "9")]))?;
        group.put(name, content)?;
        let asked = request(1, name, "octet", &[("blksize", "8")]);
        while !client.ask(&asked)?.ends_with(b"8\0") {}
        group.put(name, &[b'!'; 30])?;
        clients.push(client);
    }
    for (acked, expected) in (0..).zip(content.chunks(8)) {
        group.kill_leader()?;
        group.all_ready()?;
        for client in &mut clients {
            // A new leader sends blocks ahead, and each must come from the current one.
            client.forget()?;
            client.send(&ack(acked))?;
            loop {
                match decode(client.receive(DEADLINE)?.context("the download has stopped")?)? {
                    Packet::Data { block, bytes } if block == acked + 1 => {
                        break ensure!(bytes == expected, "block {block}: {bytes:?}");
                    }
                    packet => ensure!(!matches!(packet, Packet::Error { .. }), "{packet:?}"),
                }
            }
        }
    }
    Ok(())
}

#[test]
fn import_of_many_files_takes_few_entries_and_survives_the_leaders_disk() -> anyhow::Result<()> {
    let (group, tree) = (start()?, tempfile::tempdir()?);
    let name = |number: usize| format!("{number}{}", "ä".repeat(number / 3));
    for number in 0..300 {
        fs::write(tree.path().join(name(number)), "x".repeat(number / 2 * 200))?;
    }
    let before = group.all_ready()?.commit_index;
    let said = group.import(tree.path())?;
    ensure!(
        said.starts_with("300 files") && group.all_ready()?.commit_index < before + 10,
        "{said}"
    );
    group.kill_leader_and_empty_its_disk()?;
    let copy = group.scratch().join("copy");
    group.succeed(&["files", "export", &copy.to_string_lossy()])?;
    for number in 0..300 {
        ensure!(
            fs::read(copy.join(name(number)))? == fs::read(tree.path().join(name(number)))?,
            "{number}"
        );
    }
    Ok(())
}

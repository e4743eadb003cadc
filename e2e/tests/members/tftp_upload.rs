//! Clients can upload what the rules allow. An acknowledged upload is stored by a majority, and a partial one is never
//! visible.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{bail, ensure};
use e2e::clock::DEADLINE;
use e2e::data::{MIB, random_bytes};
use e2e::raw::RawClient;
use e2e::wire::{self, Packet};
use e2e::{Client, Group, GroupOptions, Setup, Site as _, eventually};
use serde_json::json;

pub(crate) fn group() -> anyhow::Result<Group> {
    Group::start_with(GroupOptions {
        tftp_uploads: Some("backup/"),
        ..GroupOptions::default()
    })
}

/// Uploads a file and compares what is stored. On a starved machine leadership moves by itself; then the
/// client is told to send the file again.
fn upload(group: &Group, client: Client, local: &Path, remote: &str, content: &[u8]) -> anyhow::Result<()> {
    std::fs::write(local, content)?;
    loop {
        let before = group.leader()?;
        let output = client.upload(group.tftp_port(), local, remote, DEADLINE)?;
        let stored = group.get(remote);
        if stored.as_ref().is_ok_and(|stored| stored == content) {
            return Ok(());
        }
        let after = group.leader()?;
        ensure!(
            before.term != after.term,
            "{} uploading {} bytes: {:?}\n{output}",
            client.name(),
            content.len(),
            stored.map(|stored| stored.len())
        );
    }
}

#[test]
fn stock_clients_upload_and_replace_files() -> anyhow::Result<()> {
    let group = group()?;
    let large = [
        Client::Curl { block_size: 8192 },
        Client::AtftpOptions {
            block_size: 65_464,
            window: 64,
        },
    ];
    for (number, client) in Client::USUAL.into_iter().chain(large).enumerate() {
        let local = group.scratch().join(format!("upload-{number}"));
        let remote = format!("backup/{number}.bin");
        // One with a short last block, one of whole blocks, one that is empty.
        for len in [3 * MIB + 77, 512 * 512, 0] {
            let content = random_bytes(len as u64, len);
            upload(&group, client, &local, &remote, &content)?;
        }
    }
    Ok(())
}

#[test]
fn five_hundred_clients_upload_at_the_same_moment() -> anyhow::Result<()> {
    const CLIENTS: usize = 500;
    let group = group()?;
    let mut clients = Vec::from_iter((0..CLIENTS).map(|_| group.raw_client().unwrap()));
    // Every client takes each step before any takes the next, so all uploads run together.
    for block in 0..=2_u16 {
        let datagram = |number: usize| match block {
            0 => wire::request(2, &format!("backup/{number}"), "octet", &[]),
            1 => [&[0, 3, 0, 1][..], &[b'x'; 512]].concat(),
            _ => [&[0, 3, 0, 2], number.to_string().as_bytes()].concat(),
        };
        for (number, client) in clients.iter().enumerate() {
            client.send(&datagram(number))?;
        }
        for (number, client) in clients.iter_mut().enumerate() {
            loop {
                match wire::decode(client.ask(&datagram(number))?)? {
                    Packet::Ack { block: acknowledged } if acknowledged == block => break,
                    Packet::Ack { .. } => {}
                    other => bail!("client {number} got {other:?}"),
                }
            }
        }
    }
    assert_eq!(group.ls()?.len(), CLIENTS);
    assert_eq!(group.get("backup/499")?, [&[b'x'; 512][..], b"499"].concat());
    Ok(())
}

#[test]
fn text_is_converted_on_its_way() -> anyhow::Result<()> {
    let group = group()?;
    let local = group.scratch().join("notes");
    let text = b"one\ntwo\rthree\r\n\n";
    upload(&group, Client::TftpHpaNetascii, &local, "backup/notes", text)
}

/// The code of the ERROR that rejects a write request.
fn refusal(group: &Group, name: &str, options: &[(&str, &str)]) -> anyhow::Result<u16> {
    let mut client = group.raw_client()?;
    let answer = client.ask(&wire::request(2, name, "octet", options))?;
    match wire::decode(answer)? {
        Packet::Error { code, .. } => Ok(code),
        other => bail!("{name} was answered {other:?}"),
    }
}

#[test]
fn what_no_rule_allows_is_refused() -> anyhow::Result<()> {
    let group = group()?;
    for name in ["boot.img", "backups", "../backup/x", "/etc/passwd", ""] {
        assert_eq!(refusal(&group, name, &[])?, 2, "{name:?}");
    }
    // Larger than any file may be: RFC 1350 code 3, before a byte is sent.
    assert_eq!(refusal(&group, "backup/huge", &[("tsize", "99999999999999")])?, 3);
    assert!(group.ls()?.is_empty());
    // Only one group may run on a machine at a time.
    drop(group);
    let without = Group::start()?;
    assert_eq!(refusal(&without, "backup/a", &[])?, 2);
    Ok(())
}

#[test]
fn upload_continues_when_its_leader_dies() -> anyhow::Result<()> {
    let group = group()?;
    let mut client = group.raw_client()?;
    let data = |block: u16, len: usize| {
        let mut datagram = vec![0, 3];
        datagram.extend(block.to_be_bytes());
        datagram.resize(4 + len, b'x');
        datagram
    };
    let acknowledged = |client: &mut RawClient, block: u16| {
        loop {
            let answer = client.receive(DEADLINE).unwrap().unwrap();
            match wire::decode(answer).unwrap() {
                Packet::Ack { block: number } if number == block => return,
                // The server retransmits its last ACK while it waits for the next block.
                Packet::Ack { block: number } if number + 1 == block => {}
                other => panic!("{other:?}"),
            }
        }
    };
    let request = wire::request(2, "backup/whole", "octet", &[]);
    client.send(&request)?;
    acknowledged(&mut client, 0);
    client.send(&data(1, 512))?;
    acknowledged(&mut client, 1);
    group.kill_leader()?;
    client.forget()?;
    // The new leader acknowledges the client's position without being asked.
    acknowledged(&mut client, 1);
    client.send(&data(2, 512))?;
    acknowledged(&mut client, 2);
    group.all_ready()?;
    group.kill_leader()?;
    client.forget()?;
    acknowledged(&mut client, 2);
    client.send(&data(3, 5))?;
    acknowledged(&mut client, 3);
    // An acknowledged upload survives the loss of any member.
    group.kill_leader()?;
    assert_eq!(group.get("backup/whole")?, vec![b'x'; 1029]);
    Ok(())
}

/// The metric that counts the bytes of uploads that a member has received.
pub(crate) const UPLOADED: &str = "quorate_tftp_uploaded_bytes_total";

#[test]
fn stock_clients_upload_through_a_fail_over() -> anyhow::Result<()> {
    let group = group()?;
    let uploads = Client::USUAL.into_iter().enumerate().map(|(number, client)| {
        let local = group.scratch().join(format!("upload-{number}"));
        let content = random_bytes(number as u64, MIB + number);
        std::fs::write(&local, &content)?;
        let remote = format!("backup/{number}");
        let process = client.start_upload(group.tftp_port(), &local, &remote)?;
        Ok((client, process, remote, content))
    });
    let mut uploads: Vec<_> = uploads.collect::<anyhow::Result<_>>()?;
    eventually("the uploads are under way", DEADLINE, || {
        let bytes = group.metric(group.await_leader()?, UPLOADED)?;
        ensure!(bytes >= MIB as f64, "{bytes} bytes have come");
        Ok(())
    })?;
    assert!(
        group.ls()?.len() < uploads.len(),
        "no upload is under way any more"
    );
    group.kill_leader()?;
    for (client, process, remote, content) in &mut uploads {
        process.wait_for_transfer(DEADLINE)?;
        let stored = group.get(remote);
        let is_whole = stored.as_ref().is_ok_and(|stored| stored == content);
        assert!(is_whole, "{}: {}", client.name(), process.output());
    }
    Ok(())
}

/// Waits until the group's files are these.
fn has(group: &Group, expected: &[(&str, &str)]) -> anyhow::Result<()> {
    eventually("the directory is imported", DEADLINE, || {
        let listed = group.ls()?;
        ensure!(listed.len() == expected.len(), "{listed:?}");
        for (name, text) in expected {
            let stored = group.get(name)?;
            ensure!(stored == text.as_bytes(), "{name}: {stored:?}");
        }
        Ok(())
    })
}

#[test]
fn directory_is_followed_while_the_group_runs() -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    std::fs::write(root.path().join("goes"), "January")?;
    let group = Group::start_with(GroupOptions {
        tftp_root: Some(root.path().to_owned()),
        ..GroupOptions::default()
    })?;
    has(&group, &[("goes", "January")])?;
    group.put("by-hand", b"stays")?;
    std::fs::create_dir(root.path().join("new"))?;
    std::fs::write(root.path().join("new/file"), "first")?;
    std::fs::remove_file(root.path().join("goes"))?;
    has(&group, &[("by-hand", "stays"), ("new/file", "first")])?;
    // The directory takes the name that an administrator has stored first.
    std::fs::write(root.path().join("by-hand"), "directory")?;
    has(&group, &[("by-hand", "directory"), ("new/file", "first")])?;
    // A new leader watches the directory too.
    group.kill_leader()?;
    group.all_ready()?;
    std::fs::write(root.path().join("new/file"), "second")?;
    has(&group, &[("by-hand", "directory"), ("new/file", "second")])?;
    let (copy, archive) = (group.scratch().join("copy"), group.scratch().join("copy.tar"));
    for target in [&copy, &archive] {
        let told = group.cli(&format!("files export {} --prefix new/", target.display()))?;
        assert_eq!(told, "1 files, 6 bytes\n");
    }
    assert_eq!(std::fs::read(copy.join("new/file"))?, b"second");
    let listed = Command::new("tar").arg("-tf").arg(&archive).output()?;
    assert_eq!(String::from_utf8(listed.stdout)?, "new/file\n");
    Ok(())
}

#[test]
fn import_of_an_equal_file_is_refused_for_a_name_of_a_source() -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    for name in ["goes", "stays"] {
        std::fs::write(root.path().join(name), "January")?;
    }
    let source = json!({"type": "directory", "name": "boot", "directory": root.path()});
    let group = Setup::tftp()
        .members(1)
        .options(json!({ "sources": [source] }))
        .local()?;
    has(&group, &[("goes", "January"), ("stays", "January")])?;
    let copy = tempfile::tempdir()?;
    std::fs::write(copy.path().join("stays"), "January")?;
    let import = format!("files import {}", copy.path().display());
    group.cli_says(&import, 1, "belongs to the file source `boot`")?;
    std::fs::write(copy.path().join("goes"), "December")?;
    std::fs::write(copy.path().join("new"), "December")?;
    let said = group.cli_says(&format!("{import} --json"), 1, r#""of":"file new""#)?;
    anyhow::ensure!(!said.contains(r#""of":"file goes""#), "{said}");
    Ok(())
}

#[test]
fn restart_changes_only_what_the_directory_brought() -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    std::fs::create_dir(root.path().join("backup"))?;
    for name in ["backup/owned.cfg", "changes", "goes"] {
        std::fs::write(root.path().join(name), "January")?;
    }
    let mut group = Group::start_with(GroupOptions {
        tftp_uploads: Some("backup/"),
        tftp_root: Some(root.path().to_owned()),
        ..GroupOptions::default()
    })?;
    let january = ["backup/owned.cfg", "changes", "goes"].map(|name| (name, "January"));
    has(&group, &january)?;
    let local = group.scratch().join("switch.cfg");
    let curl = Client::Curl { block_size: 512 };
    upload(&group, curl, &local, "backup/switch.cfg", b"December")?;
    upload(&group, curl, &local, "backup/owned.cfg", b"December").unwrap_err();
    std::fs::write(root.path().join("changes"), "December")?;
    std::fs::remove_file(root.path().join("goes"))?;
    group.stop()?;
    group.launch()?;
    has(
        &group,
        &[
            ("backup/owned.cfg", "January"),
            ("backup/switch.cfg", "December"),
            ("changes", "December"),
        ],
    )
}

#[test]
fn restart_with_another_directory_only_adds_files_until_it_is_accepted() -> anyhow::Result<()> {
    let place = tempfile::tempdir()?;
    let root = place.path().join("root");
    let fill = |names: [&str; 2], text| {
        std::fs::create_dir(&root)?;
        names
            .iter()
            .try_for_each(|name| std::fs::write(root.join(name), text))
    };
    fill(["a", "b"], "old")?;
    let mut group = Group::start_with(GroupOptions {
        replicas: 1,
        tftp_root: Some(root.clone()),
        ..GroupOptions::default()
    })?;
    has(&group, &[("a", "old"), ("b", "old")])?;
    group.stop()?;
    std::fs::rename(&root, place.path().join("former"))?;
    fill(["a", "c"], "new")?;
    group.launch()?;
    group.await_cli("status", 0, "files accept 'local --tftp-root'")?;
    has(&group, &[("a", "old"), ("b", "old"), ("c", "new")])?;
    group.succeed(&["files", "accept", "local --tftp-root"])?;
    has(&group, &[("a", "new"), ("c", "new")])
}

#[test]
fn upload_after_a_regained_lease_is_not_taken_for_an_earlier_one() -> anyhow::Result<()> {
    let group = Group::start_with(GroupOptions {
        tftp_uploads: Some("up/"),
        ..GroupOptions::default()
    })?;
    let server = ("127.0.0.1", group.tftp_port());
    let request = |name: &str| {
        let (socket, mut response) = (std::net::UdpSocket::bind("127.0.0.1:0")?, [0; 4]);
        socket.set_read_timeout(Some(Duration::from_secs(1)))?;
        eventually("the server responds", DEADLINE, || {
            socket.send_to(format!("\0\x02up/{name}\0octet\0").as_bytes(), server)?;
            Ok(socket.recv(&mut response)?)
        })?;
        ensure!(
            response == [0, 4, 0, 0],
            "the request for {name} got {response:?}"
        );
        Ok(socket)
    };
    // An aborted upload uses up the first number, so that counting again would reach that of the running one.
    request("aborted")?.send_to(b"\0\x05\0\0\0", server)?;
    let running = request("running")?;
    eventually("the first block is acknowledged", DEADLINE, || {
        let mut response = [0; 4];
        running.send_to(&[&[0, 3, 0, 1][..], &[7; 512]].concat(), server)?;
        running.recv(&mut response)?;
        ensure!(response == [0, 4, 0, 1]);
        Ok(())
    })?;
    let (leader, members) = (group.leader()?.admin_address, group.statuses());
    let signal_followers = |signal| {
        let mut followers = members
            .iter()
            .flatten()
            .filter(|member| member.admin_address != leader);
        followers.try_for_each(|member| e2e::process::signal(e2e::group::pid(member)?, signal))
    };
    signal_followers(rustix::process::Signal::STOP)?;
    let lost = eventually("the lease ends", DEADLINE, || {
        ensure!(!e2e::group::detail(&group.admin().status_at(&leader)?)?.serving);
        Ok(())
    });
    signal_followers(rustix::process::Signal::CONT).and(lost)?;
    group.all_ready()?;
    let _later = [request("next")?, request("last")?];
    let stored = eventually("the running upload ends", DEADLINE, || {
        running.send_to(&[0, 3, 0, 2, 7], server)?;
        group.get("up/running")
    })?;
    assert_eq!(stored, [7; 513]);
    Ok(())
}

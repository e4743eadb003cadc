//! A local group: its files, its members, its startup and its shutdown.

use std::net::{Ipv4Addr, UdpSocket};
use std::process::Command;

use e2e::clock::DEADLINE;
use e2e::data::{MIB, ensure_same_bytes, random_bytes, sha256};
use e2e::group::detail;
use e2e::process::all_running_on;
use e2e::program::agent;
use e2e::{Client, Group, GroupOptions, Site as _, eventually};
use operator_api::{GroupMember, MemberStatus, Role};

fn node_ids(members: &[GroupMember]) -> Vec<u64> {
    members.iter().map(|member| member.node_id).collect()
}

#[test]
fn files_are_put_listed_got_imported_and_removed() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = random_bytes(1, MIB);
    group.put("firmware/phone.bin", &content)?;
    let listed = group.ls()?;
    assert_eq!(listed.len(), 1);
    assert_eq!(
        (listed[0].path.as_str(), listed[0].size),
        ("firmware/phone.bin", MIB as u64)
    );
    assert_eq!(listed[0].sha256, sha256(&content));
    assert!(group.cli("files ls")?.contains("firmware/phone.bin"));
    assert_eq!(group.get("firmware/phone.bin")?, content);
    group.put("firmware/phone.bin", b"replaced")?;
    assert_eq!(group.get("firmware/phone.bin")?, b"replaced");

    let directory = tempfile::tempdir()?;
    std::fs::create_dir_all(directory.path().join("a/b"))?;
    std::fs::write(directory.path().join("a/b/c.txt"), "c")?;
    std::fs::write(directory.path().join("d.txt"), "d")?;
    group.import(directory.path())?;
    assert_eq!(group.names()?, ["a/b/c.txt", "d.txt", "firmware/phone.bin"]);

    group.cli("files rm d.txt")?;
    assert_eq!(group.names()?, ["a/b/c.txt", "firmware/phone.bin"]);
    group.cli_refuses("files get d.txt -o x", "d.txt")
}

#[test]
fn restart_keeps_files() -> anyhow::Result<()> {
    let mut group = Group::start()?;
    let content = random_bytes(2, MIB);
    group.put("kept.bin", &content)?;
    let before = node_ids(&detail(&group.leader()?)?.members);
    group.stop()?;
    group.launch()?;
    group.fetch(Client::Curl { block_size: 512 }, "kept.bin", &content)?;
    assert_eq!(
        node_ids(&detail(&group.leader()?)?.members),
        before,
        "members kept their disks"
    );
    Ok(())
}

#[test]
fn all_members_killed_at_once_keep_acknowledged_files() -> anyhow::Result<()> {
    let group = Group::start()?;
    for round in 0..3 {
        let name = format!("round-{round}.bin");
        group.put(&name, &random_bytes(round, 10_000))?;
        let killed = group.pids()?;
        group.kill_all_members()?;
        eventually("every member was started again", DEADLINE, || {
            anyhow::ensure!(group.pids()?.iter().all(|pid| !killed.contains(pid)));
            Ok(())
        })?;
        group.all_ready()?;
        for round in 0..=round {
            let found = group.get(&format!("round-{round}.bin"))?;
            ensure_same_bytes(&found, &random_bytes(round, 10_000))?;
        }
    }
    Ok(())
}

#[test]
fn member_with_an_emptied_disk_rejoins_under_a_new_node_id() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = random_bytes(3, MIB);
    group.put("kept.bin", &content)?;
    let emptied = group.kill_leader_and_empty_its_disk()?;
    eventually("the member is back under another node id", DEADLINE, || {
        let node_id = group.status_of(&emptied.name)?.node_id;
        anyhow::ensure!(
            node_id.is_some() && node_id != emptied.node_id,
            "its node id is {node_id:?}"
        );
        Ok(())
    })?;
    let leader = group.all_ready()?;
    let members = &detail(&leader)?.members;
    assert!(
        !node_ids(members).contains(&emptied.node_id.unwrap()),
        "{members:?}"
    );
    // Its copy is complete: it can serve the file as the leader of a group whose other members died.
    group.let_lead(&emptied.name)?;
    group.fetch(Client::Curl { block_size: 512 }, "kept.bin", &content)
}

#[test]
fn file_replaced_in_mid_transfer_keeps_its_version_also_under_the_next_leader() -> anyhow::Result<()> {
    let group = Group::start()?;
    let old = random_bytes(4, MIB);
    group.put("image.bin", &old)?;
    let mut client = group.raw_client()?;
    let replace = |block| match block {
        700 => group.put("image.bin", b"new"),
        1_000 => group.kill_leader().map(drop),
        1_400 => group.cli("files rm image.bin").map(drop),
        _ => Ok(()),
    };
    let download = client.download_as("image.bin", "octet", &[], replace)?.file()?;
    ensure_same_bytes(&download.bytes, &old)?;
    let (code, _) = group.download("image.bin", &[])?.refusal()?;
    assert_eq!(code, 1, "the file was removed meanwhile");
    Ok(())
}

#[test]
fn status_is_what_scripts_expect() -> anyhow::Result<()> {
    let group = Group::start()?;
    let text = group.cli("status --json")?;
    let value: serde_json::Value = serde_json::from_str(&text)?;
    let members: Vec<MemberStatus> = serde_json::from_value(value["members"].clone())?;
    assert_eq!(members.len(), 3);
    assert_eq!(
        members
            .iter()
            .filter(|member| member.role == Role::Leader)
            .count(),
        1
    );
    for member in value["members"].as_array().unwrap() {
        for field in [
            "service",
            "name",
            "nodeId",
            "pid",
            "role",
            "term",
            "commitIndex",
            "appliedIndex",
            "clientAddress",
            "adminAddress",
        ] {
            assert!(!member[field].is_null(), "{field} is missing in {member}");
        }
        assert_eq!(member["service"], "tftp");
        assert_eq!(
            member["clientAddress"],
            format!("127.0.0.1:{}", group.tftp_port())
        );
    }
    let table = group.cli("status")?;
    for member in &members {
        assert!(table.contains(&member.name), "{table}");
    }
    Ok(())
}

#[test]
fn version_flag_status_and_metric_name_the_same_build() -> anyhow::Result<()> {
    let group = Group::start()?;
    let leader = group.all_ready()?;
    let detail = detail(&leader)?;
    let (version, commit) = (&detail.version, detail.commit.as_ref().unwrap());
    // The operator compares this field, so it must hold nothing but the version.
    assert_eq!(version, env!("CARGO_PKG_VERSION"));
    assert!(u64::from_str_radix(commit, 16).is_ok(), "{commit}");
    let build = format!("{version} (commit {commit})");
    let flag = Command::new(agent()?).arg("--version").output()?;
    assert_eq!(flag.stdout, format!("quorate-agent {build}\n").as_bytes());
    let get = |path| group.admin().get(group.admin_port(0), path, "*/*").unwrap().body;
    let metric = format!("commit=\"{commit}\"");
    for (text, expected) in [
        (group.cli("status")?, &build),
        (get("/"), &build),
        (get("/metrics"), &metric),
    ] {
        assert!(text.contains(expected), "no `{expected}` in {text}");
    }
    Ok(())
}

#[test]
fn killed_member_is_started_again() -> anyhow::Result<()> {
    let group = Group::start()?;
    let killed = group.kill_leader()?;
    eventually("the member runs again", DEADLINE, || {
        let back = group.status_of(&killed.name)?;
        anyhow::ensure!(back.pid.is_some() && back.pid != killed.pid);
        Ok(())
    })?;
    let leader = group.all_ready()?;
    assert!(
        node_ids(&detail(&leader)?.members).contains(&killed.node_id.unwrap()),
        "it kept its disk"
    );
    Ok(())
}

#[test]
fn ctrl_c_stops_every_process() -> anyhow::Result<()> {
    let mut group = Group::start()?;
    let pids = group.pids()?;
    assert!(
        pids.iter().all(|pid| all_running_on(&group.dir()).contains(pid)),
        "the test must know its processes"
    );
    group.stop()?;
    assert_eq!(all_running_on(&group.dir()), [0; 0]);
    Ok(())
}

#[test]
fn members_do_not_outlive_a_killed_supervisor() -> anyhow::Result<()> {
    let mut group = Group::start()?;
    group.put("kept.bin", b"kept")?;
    group.kill_supervisor()?;
    group.launch()?;
    assert_eq!(group.get("kept.bin")?, b"kept");
    Ok(())
}

#[test]
fn taken_port_is_named_with_what_to_do() -> anyhow::Result<()> {
    let mut group = Group::prepare(GroupOptions::default())?;
    let _taken = UdpSocket::bind((Ipv4Addr::LOCALHOST, group.tftp_port()))?;
    group.launch_only()?;
    let port = group.tftp_port().to_string();
    let mut supervisor = group.take_supervisor()?;
    let status = supervisor.wait(DEADLINE)?;
    let output = supervisor.output();
    assert!(!status.success(), "{output}");
    assert!(
        output.contains(&port) && output.contains("--tftp-port"),
        "{output}"
    );
    assert_eq!(all_running_on(&group.dir()), [0; 0], "no member is left behind");
    Ok(())
}

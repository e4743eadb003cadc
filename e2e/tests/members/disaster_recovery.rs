//! When two of three disks are lost, one command makes a new group with everything that the survivor had, and
//! members that return with their old disks join it without losing what they held.

use std::process::Command;

use anyhow::{Context, ensure};
use e2e::adc_user::AdcIdentity;
use e2e::clock::{DEADLINE, eventually_slowly as eventually};
use e2e::data::{MIB, random_bytes};
use e2e::machines::Machines;
use e2e::{AdcUser, Client, Setup, Site, curl};
use serde_json::{Value, json};

/// Three machines with a virtual IP, and a spare one. Machine 1 is the survivor.
fn site(setup: Setup) -> Setup {
    // Use the slower timers, because a busy machine delays heartbeats.
    setup.virtual_ip().spares(1).fields(json!({"timing": "edge"}))
}

/// Waits until these machines are all the voters of one group, and returns its UUID.
fn group(machines: &Machines, numbers: &[usize]) -> anyhow::Result<String> {
    let detail = machines.status(machines.leader(numbers, numbers.len())?)?.detail;
    detail.and_then(|detail| detail.group_id).context("no group")
}

/// Destroys the data of machines 2 and 3, once machine 1 has applied what they have.
fn lose_two_disks(machines: &mut Machines) -> anyhow::Result<()> {
    let applied = |number| anyhow::Ok(machines.status(number)?.applied_index);
    let newest = applied(2)?.max(applied(3)?);
    eventually("the survivor is current", DEADLINE, || {
        ensure!(applied(1)? >= newest, "it is behind");
        Ok(())
    })?;
    for number in [2, 3] {
        machines.kill(number);
        std::fs::remove_dir_all(machines.data(number))?;
    }
    Ok(())
}

/// Runs `recover` on machine 1, as soon as that has noticed the outage.
fn recover(machines: &Machines, arguments: &str) -> anyhow::Result<String> {
    eventually("the recovery", DEADLINE, || {
        machines.cli(&format!("recover {arguments}"))
    })
}

/// Waits until a command fails with these words. It must never succeed.
fn await_refusal(machines: &Machines, line: &str, words: &str) -> anyhow::Result<()> {
    let code = eventually("the refusal", DEADLINE, || {
        let (code, said) = machines.cli_outcome(line)?;
        ensure!(code == 0 || said.contains(words), "{said}");
        Ok(code)
    })?;
    ensure!(code != 0, "`{line}` was carried out");
    Ok(())
}

/// The store's response to a request for `path` at `host`, once it is a success.
fn kv(host: &str, words: &[&str], path: &str) -> anyhow::Result<Value> {
    let request = curl(format!("http://{host}/v1/kv/{path}"))
        .args(["-m", "5"])
        .args(words);
    eventually(path, DEADLINE, || {
        let response = request.json()?;
        let is_queued = response["remembered"] == true;
        ensure!(response["timeout"] == false || is_queued, "{response}");
        Ok(response)
    })
}

fn set(key: &str, value: &str) -> anyhow::Result<Value> {
    kv("10.0.0.100:2390", &["-X", "PUT", "-d", value], key)
}

fn get(key: &str) -> anyhow::Result<Value> {
    kv("10.0.0.100:2390", &[], key)
}

#[test]
fn store_keeps_its_keys_and_queued_writes_and_reuses_no_revision() -> anyhow::Result<()> {
    site(Setup::kv()).on_machines(|machines| {
        let old = group(machines, &[1, 2, 3])?;
        let stored = set("stored", "before")?;
        await_refusal(machines, "recover kv --force", "needs no recovery")?;
        lose_two_disks(machines)?;
        machines.start_all([2, 3])?;
        let put = ["-X", "PUT", "-d", "offline"];
        let queued = kv("10.0.0.1:2391", &put, "queued?consistent=false")?;
        ensure!(queued["remembered"] == true, "{queued}");

        recover(machines, "kv")?;
        let kept = get("stored")?;
        ensure!(
            kept["value"] == "before" && kept["revision"] == stored["revision"],
            "{kept}"
        );
        let next = set("stored", "after")?["revision"].as_u64();
        ensure!(
            next > Some(1 << 40),
            "the lost members may have used the revision {next:?}"
        );
        let new = group(machines, &[1, 2, 3])?;
        ensure!(new != old && new[24..] == old[24..], "{new} succeeds {old}");

        // The new group is complete: it survives the loss of the survivor.
        eventually("the queued write is committed", DEADLINE, || {
            let queued = kv("10.0.0.2:2391", &[], "queued")?;
            ensure!(queued["value"] == "offline", "{queued}");
            Ok(())
        })?;
        machines.kill(1);
        ensure!(get("stored")?["value"] == "after");
        Ok(())
    })
}

#[test]
fn tftp_server_keeps_its_files_and_names_those_without_content() -> anyhow::Result<()> {
    site(Setup::tftp()).on_machines(|machines| {
        let content = random_bytes(1, MIB);
        for (name, bytes) in [("image", &content[..]), ("late", &b"on the lost disks only"[..])] {
            eventually("the upload", DEADLINE, || machines.put(1, name, bytes))?;
        }
        let stored = machines.disk(1).join("tftp/content");
        let blob = |size: usize| {
            let mut find = Command::new("find");
            find.arg(&stored)
                .args(["-type", "f", "-size", &format!("{size}c")]);
            let found = String::from_utf8(find.output()?.stdout)?;
            Ok(found.lines().next().context("not fetched yet")?.to_owned())
        };
        eventually("the survivor has the content", DEADLINE, || blob(MIB))?;
        let late = eventually("the survivor has the content", DEADLINE, || blob(22))?;
        lose_two_disks(machines)?;
        std::fs::remove_file(late)?;

        await_refusal(machines, "recover tftp", "no response from 10.0.0.2, 10.0.0.3")?;
        let said = recover(machines, "tftp --force")?;
        ensure!(said.ends_with("remove them:\n  late\n"), "{said}");
        let local = machines.disk(4).join("fetched");
        eventually("the download", DEADLINE, || {
            let client = Client::Curl { block_size: 1428 };
            let mut download = client.start_at(Setup::VIRTUAL_IP, 69, "image", &local)?;
            download.ends_identical(&content, DEADLINE)
        })?;
        machines.cli("files rm late")?;
        machines.start_all([2, 3])?;
        machines.await_whole().map(drop)
    })
}

#[test]
fn hub_keeps_its_accounts_and_passwords() -> anyhow::Result<()> {
    site(Setup::adc()).on_machines(|machines| {
        let put = machines.admin_command(&["adc", "account", "put", "op", "owner"])?;
        e2e::process::run(put, Some("secret\n"))?;
        lose_two_disks(machines)?;
        machines.start_all([2, 3])?;

        recover(machines, "adc")?;
        let hub = machines.client_address()?;
        let op = AdcIdentity::new("op").with_password("secret");
        let owner = eventually("the login", DEADLINE, || AdcUser::log_in_at(hub, &op))?;
        ensure!(owner.users[&owner.sid].contains(" CT16"));
        machines.await_whole().map(drop)
    })
}

/// Recovers machine 1 while it is cut off, after the others have stored the key `late` without it.
fn recover_behind_a_partition(machines: &Machines) -> anyhow::Result<()> {
    set("stored", "before")?;
    kv("10.0.0.1:2391", &[], "stored")?;
    machines.plug(1, false)?;
    kv("10.0.0.2:2391", &["-X", "PUT", "-d", "old group"], "late")?;
    recover(machines, "kv --force").map(drop)
}

#[test]
fn old_majority_that_restarts_never_serves_and_keeps_its_data_aside() -> anyhow::Result<()> {
    site(Setup::kv()).on_machines(|machines| {
        let old = group(machines, &[1, 2, 3])?;
        recover_behind_a_partition(machines)?;
        machines.kill_all([2, 3]);
        machines.plug(1, true)?;
        let new = group(machines, &[1])?;
        for number in [2, 3] {
            // An ARP lookup that began during the partition can still fail a connection.
            machines
                .at(number)
                .await_cli("members ls --admin 10.0.0.1:9411", 0, "")?;
        }
        machines.start_all([2, 3])?;
        ensure!(group(machines, &[1, 2, 3])? == new && new != old);
        for number in [2, 3] {
            let log = machines.agent(number)?.output();
            let (before, _) = log
                .rsplit_once("the member restarts")
                .context("it did not restart")?;
            let (_, last_start) = before.rsplit_once("log open").context("it opened no log")?;
            ensure!(!last_start.contains("the member runs"), "it served: {log}");
        }
        ensure!(get("stored")?["value"] == "before" && get("late")?["valid"] == false);
        machines
            .at(2)
            .cli_says("status", 0, "/var/lib/quorate/kv/set-aside holds")?;

        // The data that was set aside is read as docs/guides/disaster-recovery.md says.
        let kept = machines.disk(2).join("kv/set-aside").join(&old);
        std::fs::rename(kept, machines.data(4))?;
        machines.plug(4, false)?;
        let secret = machines.secret_file()?.display().to_string();
        machines.start(
            4,
            &["run", "kv", "--seeds", "127.0.0.1", "--secret-file", &secret],
        )?;
        machines.at(4).await_cli("recover kv --force", 0, "")?;
        let late = eventually("the key", DEADLINE, || machines.at(4).cli("kv get late"))?;
        ensure!(late == "old group", "{late}");
        Ok(())
    })
}

#[test]
fn old_majority_gives_way_when_the_partition_heals() -> anyhow::Result<()> {
    site(Setup::kv()).on_machines(|machines| {
        let old = group(machines, &[1, 2, 3])?;
        recover_behind_a_partition(machines)?;
        machines.plug(1, true)?;
        ensure!(group(machines, &[1, 2, 3])? != old);
        ensure!(get("stored")?["value"] == "before" && get("late")?["valid"] == false);
        Ok(())
    })
}

#[test]
fn machine_that_is_gone_is_replaced_and_the_quorum_is_kept() -> anyhow::Result<()> {
    site(Setup::tftp()).on_machines(|machines| {
        await_refusal(machines, "members replace 10.0.0.3", "still responds")?;
        machines.kill(3);
        machines.await_cli("status", 0, "members replace 10.0.0.3")?;
        let follower = if machines.await_leader()? == 1 { 2 } else { 1 };
        let id = machines.status(follower)?.node_id.context("no node id")?;
        await_refusal(machines, &format!("members remove {id}"), "which is not a quorum")?;
        machines.start_all([4])?;
        machines.leader(&[1, 2, 4], 4)?;
        machines.at(4).await_cli("members replace 10.0.0.3", 0, "")?;
        machines.leader(&[1, 2, 4], 3).map(drop)
    })
}

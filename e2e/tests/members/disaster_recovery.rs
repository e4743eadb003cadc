//! When two of three disks are lost, one command makes a new group with everything that the survivor had, and
//! members that return with their old disks join it without losing what they held.

use std::io::Write as _;
use std::process::{Command, Stdio};

use anyhow::{Context, bail, ensure};
use e2e::adc_user::AdcIdentity;
use e2e::clock::{DEADLINE, eventually_slowly as eventually};
use e2e::data::{MIB, random_bytes};
use e2e::machines::{Machines, address};
use e2e::namespace::isolated;
use e2e::program::agent;
use e2e::{AdcUser, Admin, Client};
use operator_api::{MemberStatus, ServiceKind};
use serde_json::Value;

const VIRTUAL_IP: &str = "10.0.0.100";

/// Three machines with a virtual IP. Machine 1 is the survivor.
struct Site {
    machines: Machines,
    service: ServiceKind,
}

fn on_site(test: &str, service: ServiceKind, run: impl FnOnce(&mut Site) -> anyhow::Result<()>) {
    isolated(&format!("disaster_recovery::{test}"), || {
        let place = tempfile::tempdir().context("creating a directory")?;
        let machines = Machines::connect(4, place.path())?;
        let mut site = Site { machines, service };
        site.start(&[1, 2, 3])?;
        site.group(&[1, 2, 3], 3)?;
        run(&mut site)
    })
    .expect("the test passes");
}

impl Site {
    fn start(&mut self, numbers: &[usize]) -> anyhow::Result<()> {
        let secret = self.machines.secret_file()?.display().to_string();
        let (seeds, virtual_ip) = ([1, 2, 3].map(address).join(","), format!("{VIRTUAL_IP}/24"));
        let options = [
            "--seeds",
            &seeds,
            "--address",
            &virtual_ip,
            "--secret-file",
            &secret,
        ];
        // Use the slower timers, because a busy machine delays heartbeats.
        let config = format!("{secret}.json");
        std::fs::write(&config, r#"{"timing": "edge"}"#)?;
        let line = [
            &["run", self.service.name(), "--config", &config][..],
            &options[..],
        ]
        .concat();
        numbers
            .iter()
            .try_for_each(|number| self.machines.start(*number, &line))
    }

    fn admin(&self, number: usize) -> String {
        format!("{}:{}", address(number), self.service.local_admin_port())
    }

    fn status(&self, number: usize) -> anyhow::Result<MemberStatus> {
        Admin::new()?.status_at(&self.admin(number))
    }

    /// Waits until these machines are ready members of one group with so many voters, and returns its UUID.
    fn group(&self, numbers: &[usize], voters: usize) -> anyhow::Result<String> {
        eventually("one group", DEADLINE, || {
            let mut groups = Vec::new();
            for number in numbers {
                let detail = self.status(*number)?.detail.context("no detail")?;
                let votes = detail.members.iter().filter(|member| member.voter).count();
                ensure!(detail.ready && votes == voters, "machine {number}: {detail:?}");
                groups.push(detail.group_id.context("no group")?);
            }
            groups.dedup();
            ensure!(groups.len() == 1, "several groups: {groups:?}");
            Ok(groups.remove(0))
        })
    }

    /// Destroys the disks of machines 2 and 3, once machine 1 has applied what they have.
    fn lose_two_disks(&mut self) -> anyhow::Result<()> {
        let applied = |number| anyhow::Ok(self.status(number)?.applied_index);
        let newest = applied(2)?.max(applied(3)?);
        eventually("the survivor is current", DEADLINE, || {
            ensure!(applied(1)? >= newest, "it is behind");
            Ok(())
        })?;
        for number in [2, 3] {
            self.machines.kill(number);
            std::fs::remove_dir_all(self.machines.disk(number))?;
            std::fs::create_dir(self.machines.disk(number))?;
        }
        Ok(())
    }

    /// Runs `recover` on machine 1, as soon as that has noticed the outage.
    fn recover(&self, more: &[&str]) -> anyhow::Result<String> {
        let line = [&["recover", self.service.name()], more].concat();
        eventually("the recovery", DEADLINE, || self.machines.run(1, &line))
    }

    /// Waits until a command on a machine fails with these words.
    fn refuses(&self, number: usize, line: &[&str], words: &str) -> anyhow::Result<()> {
        let refused = eventually("the refusal", DEADLINE, || {
            match self.machines.run(number, line) {
                Err(error) if !error.to_string().contains(words) => Err(error),
                outcome => Ok(outcome.is_err()),
            }
        });
        ensure!(refused?, "{line:?} was carried out");
        Ok(())
    }

    /// The store's response to a request for `path` at `host`, once it is a success.
    fn kv(host: &str, words: &[&str], path: &str) -> anyhow::Result<Value> {
        eventually(path, DEADLINE, || {
            let mut curl = Command::new("curl");
            curl.args(["-sS", "--noproxy", "*", "--max-time", "5"])
                .args(words);
            let output = curl.arg(format!("http://{host}/v1/kv/{path}")).output()?;
            let response: Value = serde_json::from_slice(&output.stdout)?;
            let is_queued = response["remembered"] == true;
            ensure!(response["timeout"] == false || is_queued, "{response}");
            Ok(response)
        })
    }

    fn set(key: &str, value: &str) -> anyhow::Result<Value> {
        Self::kv(&format!("{VIRTUAL_IP}:2390"), &["-X", "PUT", "-d", value], key)
    }

    fn get(key: &str) -> anyhow::Result<Value> {
        Self::kv(&format!("{VIRTUAL_IP}:2390"), &[], key)
    }
}

#[test]
fn store_keeps_its_keys_and_queued_writes_and_reuses_no_revision() {
    let test = "store_keeps_its_keys_and_queued_writes_and_reuses_no_revision";
    on_site(test, ServiceKind::Kv, |site| {
        let old = site.group(&[1, 2, 3], 3)?;
        let stored = Site::set("stored", "before")?;
        site.refuses(1, &["recover", "kv", "--force"], "needs no recovery")?;
        site.lose_two_disks()?;
        site.start(&[2, 3])?;
        let put = ["-X", "PUT", "-d", "offline"];
        let queued = Site::kv("10.0.0.1:2391", &put, "queued?consistent=false")?;
        ensure!(queued["remembered"] == true, "{queued}");

        site.recover(&[])?;
        let kept = Site::get("stored")?;
        ensure!(
            kept["value"] == "before" && kept["revision"] == stored["revision"],
            "{kept}"
        );
        let next = Site::set("stored", "after")?["revision"].as_u64();
        ensure!(
            next > Some(1 << 40),
            "the lost members may have used the revision {next:?}"
        );
        let new = site.group(&[1, 2, 3], 3)?;
        ensure!(new != old && new[24..] == old[24..], "{new} succeeds {old}");

        // The new group is complete: it survives the loss of the survivor.
        eventually("the queued write is committed", DEADLINE, || {
            let queued = Site::kv("10.0.0.2:2391", &[], "queued")?;
            ensure!(queued["value"] == "offline", "{queued}");
            Ok(())
        })?;
        site.machines.kill(1);
        ensure!(Site::get("stored")?["value"] == "after");
        Ok(())
    });
}

#[test]
fn tftp_server_keeps_its_files_and_names_those_without_content() {
    let test = "tftp_server_keeps_its_files_and_names_those_without_content";
    on_site(test, ServiceKind::Tftp, |site| {
        let content = random_bytes(1, MIB);
        for (name, bytes) in [("image", &content[..]), ("late", &b"on the lost disks only"[..])] {
            eventually("the upload", DEADLINE, || site.machines.put(1, name, bytes))?;
        }
        let stored = site.machines.disk(1).join("tftp/content");
        let blob = |size: usize| {
            let mut find = Command::new("find");
            find.arg(&stored)
                .args(["-type", "f", "-size", &format!("{size}c")]);
            let found = String::from_utf8(find.output()?.stdout)?;
            Ok(found.lines().next().context("not fetched yet")?.to_owned())
        };
        eventually("the survivor has the content", DEADLINE, || blob(MIB))?;
        let late = eventually("the survivor has the content", DEADLINE, || blob(22))?;
        site.lose_two_disks()?;
        std::fs::remove_file(late)?;

        site.refuses(1, &["recover", "tftp"], "no response from 10.0.0.2, 10.0.0.3")?;
        let said = site.recover(&["--force"])?;
        ensure!(said.ends_with("remove them:\n  late\n"), "{said}");
        let local = site.machines.disk(4).join("fetched");
        eventually("the download", DEADLINE, || {
            let mut download = Client::Curl { block_size: 1428 }.start_at(VIRTUAL_IP, 69, "image", &local)?;
            download.ends_identical(&content, DEADLINE)
        })?;
        site.machines.run(1, &["files", "rm", "late"])?;
        site.start(&[2, 3])?;
        site.group(&[1, 2, 3], 3).map(drop)
    });
}

#[test]
fn hub_keeps_its_accounts_and_passwords() {
    on_site("hub_keeps_its_accounts_and_passwords", ServiceKind::Adc, |site| {
        let mut put = Command::new(agent()?)
            .args(["adc", "account", "put", "op", "owner", "--admin", &site.admin(1)])
            .arg("--token-file")
            .arg(site.machines.disk(1).join("adc/keys/token"))
            .stdin(Stdio::piped())
            .spawn()?;
        writeln!(put.stdin.take().context("no input")?, "secret")?;
        ensure!(put.wait()?.success());
        site.lose_two_disks()?;
        site.start(&[2, 3])?;

        site.recover(&[])?;
        let hub = format!("{VIRTUAL_IP}:1511").parse()?;
        let op = AdcIdentity::new("op").with_password("secret");
        let owner = eventually("the login", DEADLINE, || AdcUser::log_in_at(hub, &op))?;
        ensure!(owner.users[&owner.sid].contains(" CT16"));
        site.group(&[1, 2, 3], 3).map(drop)
    });
}

/// Recovers machine 1 while it is cut off, after the others have stored the key `late` without it.
fn recover_behind_a_partition(site: &Site) -> anyhow::Result<()> {
    Site::set("stored", "before")?;
    Site::kv("10.0.0.1:2391", &[], "stored")?;
    site.machines.plug(1, false)?;
    Site::kv("10.0.0.2:2391", &["-X", "PUT", "-d", "old group"], "late")?;
    site.recover(&["--force"]).map(drop)
}

#[test]
fn old_majority_that_restarts_never_serves_and_keeps_its_data_aside() {
    let test = "old_majority_that_restarts_never_serves_and_keeps_its_data_aside";
    on_site(test, ServiceKind::Kv, |site| {
        let old = site.group(&[1, 2, 3], 3)?;
        recover_behind_a_partition(site)?;
        site.machines.kill(2);
        site.machines.kill(3);
        site.machines.plug(1, true)?;
        let new = site.group(&[1], 1)?;
        for number in [2, 3] {
            // An ARP lookup that began during the partition can still fail a connection.
            eventually("the route to the new group", DEADLINE, || {
                site.machines
                    .run(number, &["members", "ls", "--admin", "10.0.0.1:9411"])
            })?;
        }
        site.start(&[2, 3])?;
        ensure!(site.group(&[1, 2, 3], 3)? == new && new != old);
        for number in [2, 3] {
            let log = site.machines.agent(number)?.output();
            let (before, _) = log
                .rsplit_once("the member restarts")
                .context("it did not restart")?;
            let (_, last_start) = before.rsplit_once("log open").context("it opened no log")?;
            ensure!(!last_start.contains("the member runs"), "it served: {log}");
        }
        ensure!(Site::get("stored")?["value"] == "before" && Site::get("late")?["valid"] == false);
        let status = site.machines.run(2, &["status"])?;
        ensure!(status.contains("/var/lib/quorate/kv/set-aside holds"), "{status}");

        // The data that was set aside is read as docs/guides/disaster-recovery.md says.
        let kept = site.machines.disk(2).join("kv/set-aside").join(&old);
        std::fs::rename(kept, site.machines.disk(4).join("kv"))?;
        site.machines.plug(4, false)?;
        let secret = site.machines.secret_file()?.display().to_string();
        site.machines.start(
            4,
            &["run", "kv", "--seeds", "127.0.0.1", "--secret-file", &secret],
        )?;
        eventually("its recovery", DEADLINE, || {
            site.machines.run(4, &["recover", "kv", "--force"])
        })?;
        let late = eventually("the key", DEADLINE, || {
            site.machines.run(4, &["kv", "get", "late"])
        })?;
        ensure!(late == "old group", "{late}");
        Ok(())
    });
}

#[test]
fn old_majority_gives_way_when_the_partition_heals() {
    on_site(
        "old_majority_gives_way_when_the_partition_heals",
        ServiceKind::Kv,
        |site| {
            let old = site.group(&[1, 2, 3], 3)?;
            recover_behind_a_partition(site)?;
            site.machines.plug(1, true)?;
            ensure!(site.group(&[1, 2, 3], 3)? != old);
            ensure!(Site::get("stored")?["value"] == "before" && Site::get("late")?["valid"] == false);
            Ok(())
        },
    );
}

#[test]
fn machine_that_is_gone_is_replaced_and_the_quorum_is_kept() {
    let test = "machine_that_is_gone_is_replaced_and_the_quorum_is_kept";
    on_site(test, ServiceKind::Tftp, |site| {
        site.refuses(1, &["members", "replace", "10.0.0.3"], "still responds")?;
        site.machines.kill(3);
        eventually("the advice", DEADLINE, || {
            let status = site.machines.run(1, &["status"])?;
            ensure!(status.contains("members replace 10.0.0.3"), "{status}");
            Ok(())
        })?;
        let follower = eventually("a leader", DEADLINE, || {
            match [site.status(1)?, site.status(2)?] {
                [leader, follower] | [follower, leader] if leader.leads() => Ok(follower),
                _ => bail!("no member leads"),
            }
        })?;
        let id = follower.node_id.context("no node id")?.to_string();
        site.refuses(1, &["members", "remove", &id], "which is not a quorum")?;
        site.start(&[4])?;
        site.group(&[1, 2, 4], 4)?;
        eventually("the replacement", DEADLINE, || {
            site.machines.run(4, &["members", "replace", "10.0.0.3"])
        })?;
        site.group(&[1, 2, 4], 3).map(drop)
    });
}

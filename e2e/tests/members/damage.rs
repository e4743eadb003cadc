//! Whichever file of a data directory is damaged, a group either has the right data, or stays down with its files and
//! says why.
#![expect(clippy::print_stdout, reason = "the campaign reports each case")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use e2e::campaign::Fault;
use e2e::clock::DEADLINE;
use e2e::data::files_below;
use e2e::{Group, GroupOptions, Setup, Site as _, curl, eventually};
use operator_api::ServiceKind;

const SEGMENT: &str = "log/0000000000000001.wal";
/// The first item is in the snapshot, and the second in the log.
const ITEMS: [&str; 2] = ["first-item", "second-item"];

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    /// All members are ready, with the right data.
    Repaired,
    /// A member cannot replace the file, and names it. Another one serves the right data.
    HandedOver,
    /// A member refuses to start or to serve, and names the cause.
    Reported,
}

/// A stopped group of three, and a copy of its intact directories.
struct StoppedGroup {
    group: Group,
    service: ServiceKind,
}

fn is_content(file: &str) -> bool {
    file.starts_with("content/") && !file.contains("checksums")
}

fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    ensure!(
        Command::new("cp")
            .args(["-a", "--sparse=always"])
            .args([from, to])
            .status()?
            .success()
    );
    Ok(())
}

impl StoppedGroup {
    fn new(service: ServiceKind, is_relaxed: bool) -> anyhow::Result<Self> {
        let start = |replicas, restore_encrypted| {
            let options = GroupOptions {
                replicas,
                service,
                restore_encrypted,
                is_relaxed,
                ..GroupOptions::default()
            };
            Group::start_with(options).map(|group| Self { group, service })
        };
        // A restored group starts with a snapshot.
        let original = start(1, None)?;
        original.store(ITEMS[0])?;
        let [archive, key] = ["archive", "key"].map(|name| original.group.scratch().join(name));
        fs::write(&key, "0123456789abcdef".repeat(4))?;
        let mut backup = original
            .group
            .agent_command(&["backup", "--service", service.name()])?;
        let taken = backup
            .arg("--archive")
            .arg(&archive)
            .arg("--archive-key")
            .arg(&key)
            .output()?;
        ensure!(taken.status.success(), "{taken:?}");
        let mut disks = start(3, Some((archive, key)))?;
        disks.store(ITEMS[1])?;
        disks.group.await_applied()?;
        eventually("all members have the same files", DEADLINE, || {
            ensure!(disks.files(0)? == disks.files(1)? && disks.files(0)? == disks.files(2)?);
            Ok(())
        })?;
        disks.group.stop()?;
        copy(&disks.group.dir(), &disks.group.scratch().join("intact"))?;
        Ok(disks)
    }

    /// A file spans several checksummed blocks.
    fn value(&self, item: &str) -> String {
        item.repeat(if self.service == ServiceKind::Tftp {
            30_000
        } else {
            1
        })
    }

    fn store(&self, item: &str) -> anyhow::Result<()> {
        self.group.write(item, &self.value(item))
    }

    /// Whether the group responds with the right data. It is an error if it does not respond.
    fn has(&self, item: &str) -> anyhow::Result<bool> {
        match self.service {
            ServiceKind::Tftp => Ok(self.group.get(item)? == self.value(item).as_bytes()),
            _ => self.group.client()?.has(item, item),
        }
    }

    fn member(&self, number: usize) -> PathBuf {
        self.group.member_dir(&format!("{}-{number}", self.service))
    }

    /// The files of a data directory that are not empty.
    fn files(&self, number: usize) -> anyhow::Result<Vec<String>> {
        let mut files = files_below(&self.member(number).join("data"))?;
        // Only a member that was slow a moment ago has it. `raft/promise.rs` tests its damage.
        files.retain(|file| file != "promise.json");
        Ok(files)
    }

    /// Starts the group with `file` damaged on so many members.
    fn run(&mut self, file: &str, fault: Fault, members: usize) -> anyhow::Result<Outcome> {
        self.group.stop()?;
        fs::remove_dir_all(self.group.dir())?;
        copy(&self.group.scratch().join("intact"), &self.group.dir())?;
        for number in 0..members {
            fault.damage(&self.member(number).join("data").join(file))?;
        }
        let before = self.files(0)?;
        self.group.launch_only()?;
        let outcome = eventually(&format!("{file} {fault:?} on {members}"), DEADLINE, || {
            if self.is_reported(file, members) {
                return Ok(Some(Outcome::Reported));
            }
            let status = self.status();
            let outcome = if status.contains(file) && status.contains("or replace this member") {
                Outcome::HandedOver
            } else {
                self.group.ready_now()?;
                // For a second, a member that lacks content counts as ready.
                ensure!(!is_content(file) || self.member(0).join("data").join(file).is_file());
                Outcome::Repaired
            };
            Ok((self.has(ITEMS[0])? && self.has(ITEMS[1])?).then_some(outcome))
        })?;
        if outcome == Some(Outcome::Reported) {
            let now = self.files(0)?;
            ensure!(
                before.iter().all(|file| now.contains(file)),
                "{before:?} became {now:?}"
            );
        }
        outcome.with_context(|| format!("{file} {fault:?} on {members}: wrong data"))
    }

    /// The first member's status; empty if it does not respond.
    fn status(&self) -> String {
        let status = self
            .group
            .admin()
            .get(self.group.admin_port(0), "/v1/status", "application/json");
        status.map(|reply| reply.body).unwrap_or_default()
    }

    fn is_reported(&self, file: &str, members: usize) -> bool {
        let log = fs::read_to_string(self.member(0).join("log")).unwrap_or_default();
        let exits =
            |line: &str| line.contains("the member cannot start") || line.contains("has failed and exits");
        let status = self.status();
        let is_lost = ["has no intact copy", "has lost the end of its log"]
            .iter()
            .any(|text| status.contains(text));
        let lacks_content = file.starts_with("content/") && status.contains("no intact copy is reachable");
        is_lost
            || (members == 3 && lacks_content)
            || log.lines().any(|line| exits(line) && line.contains(file))
    }
}

#[test]
fn two_damaged_members_are_repaired_and_three_wait_for_recover() -> anyhow::Result<()> {
    let mut disks = StoppedGroup::new(ServiceKind::Kv, false)?;
    for file in [SEGMENT, "snapshot"] {
        ensure!(
            disks.run(file, Fault::FlippedBit, 2)? == Outcome::Repaired,
            "{file}"
        );
    }
    let metrics = disks
        .group
        .admin()
        .get(disks.group.admin_port(0), "/metrics", "text/plain")?
        .body;
    let is_counted = |line: &str| line.starts_with("quorate_disk_repairs_total") && line.ends_with(" 1");
    ensure!(metrics.lines().any(is_counted), "{metrics}");

    ensure!(disks.run(SEGMENT, Fault::FlippedBit, 3)? == Outcome::Reported);
    let refusal = disks
        .group
        .succeed(&["recover", "kv"])
        .err()
        .context("it recovered without --force")?;
    ensure!(refusal.to_string().contains("would lose log entry"), "{refusal}");
    disks.group.succeed(&["recover", "kv", "--force"])?;
    disks.group.all_ready()?;
    ensure!(disks.has(ITEMS[0])?);
    ensure!((0..3).all(|number| disks.member(number).join("data/set-aside").exists()));
    Ok(())
}

#[test]
fn damaged_content_is_fetched_again_during_a_download() -> anyhow::Result<()> {
    let mut disks = StoppedGroup::new(ServiceKind::Tftp, false)?;
    disks.group.launch()?;
    disks.group.let_lead("tftp-0")?;
    for file in disks.files(0)?.iter().filter(|file| is_content(file)) {
        Fault::FlippedBit.damage(&disks.member(0).join("data").join(file))?;
    }
    for (scheme, item) in ["http", "tftp"].into_iter().zip(ITEMS) {
        let url = format!("{scheme}://127.0.0.1:{}/{item}", disks.group.tftp_port());
        ensure!(curl(&url).text()? == disks.value(item), "{url}");
    }
    Ok(())
}

#[test]
fn members_that_cannot_replace_content_hand_over() -> anyhow::Result<()> {
    let mut disks = StoppedGroup::new(ServiceKind::Tftp, false)?;
    let file = disks.files(0)?.into_iter().find(|file| is_content(file));
    ensure!(disks.run(&file.context("no content")?, Fault::UnreadableFile, 2)? == Outcome::HandedOver);
    Ok(())
}

#[test]
fn leader_whose_log_is_damaged_keeps_running_and_fills_a_new_member() -> anyhow::Result<()> {
    let mut disks = StoppedGroup::new(ServiceKind::Kv, false)?;
    disks.group.launch()?;
    // Six megabytes push the items out of the log's cache.
    let filler = disks.group.scratch().join("filler");
    fs::write(&filler, "f".repeat(1_000_000))?;
    let url = format!("http://127.0.0.1:{}/v1/kv/filler[1-6]", disks.group.kv_port());
    curl(url).args(["-f", "-T"]).args([filler]).bytes()?;
    for number in 0..3 {
        Fault::FlippedBit.damage(&disks.member(number).join("data").join(SEGMENT))?;
    }
    let pids = || {
        Vec::from_iter(
            disks
                .group
                .statuses()
                .into_iter()
                .flatten()
                .map(|status| status.pid),
        )
    };
    let before = pids();
    disks.group.kill_leader_and_empty_its_disk()?;
    disks.group.all_ready()?;
    ensure!(pids().iter().filter(|pid| before.contains(pid)).count() == 2 && disks.has(ITEMS[1])?);
    Ok(())
}

#[test]
fn recover_on_a_damaged_machine_chooses_the_intact_one() -> anyhow::Result<()> {
    Setup::kv().on_machines(|machines| {
        // With the third member gone, the write must reach both others.
        machines.kill(3);
        eventually("a write", DEADLINE, || {
            machines.run(1, &["kv", "set", "key", "kept"])
        })?;
        (1..=2).for_each(|number| machines.kill(number));
        fs::remove_dir_all(machines.disk(1).join("kv/log"))?;
        machines.start_all(1..=2)?;
        eventually("the status of both", DEADLINE, || {
            let (_, status) = machines.outcome(1, &["status"])?;
            ensure!(status.contains("no response from 10.0.0.3. `recover"), "{status}");
            machines.status(2)
        })?;
        let told = eventually("the recovery", DEADLINE, || {
            machines.run(1, &["recover", "kv", "--force"])
        })?;
        ensure!(told.contains("10.0.0.2 leads the new group"), "{told}");
        ensure!(eventually("a read", DEADLINE, || machines.run(2, &["kv", "get", "key"]))? == "kept");
        Ok(())
    })
}

/// `e2e/run long damage`: each file, each fault, on one, two and all members.
mod long {
    use super::*;

    fn campaign(service: ServiceKind, is_relaxed: bool) -> anyhow::Result<()> {
        let (mut disks, mut failures) = (StoppedGroup::new(service, is_relaxed)?, 0);
        for file in disks.files(0)? {
            for fault in Fault::DAMAGES {
                for members in 1..=3 {
                    let outcome = disks
                        .run(&file, fault, members)
                        .map_err(|error| format!("{error:#}"));
                    println!("{service}, relaxed {is_relaxed}: {file} {fault:?} on {members}: {outcome:?}");
                    let must_repair = members == 1 && fault != Fault::UnreadableFile;
                    failures +=
                        usize::from(outcome.is_err() || (must_repair && outcome != Ok(Outcome::Repaired)));
                }
            }
        }
        ensure!(failures == 0, "{failures} cases failed");
        Ok(())
    }

    #[test]
    fn running_kv_with_damaged_values_on_its_disks_gives_no_wrong_response() -> anyhow::Result<()> {
        let mut failures = 0;
        for part in crate::kv_large_values::FILES {
            for fault in Fault::DAMAGES {
                for members in 1..=3 {
                    let outcome = crate::kv_large_values::read_damaged(part, fault, members);
                    println!("running kv: {part} {fault:?} on {members}: {outcome:?}");
                    failures += usize::from(outcome.is_err());
                }
            }
        }
        ensure!(failures == 0, "{failures} cases failed");
        Ok(())
    }

    #[test]
    fn strict_tftp_with_any_damaged_file_is_repaired_or_reports_it() -> anyhow::Result<()> {
        campaign(ServiceKind::Tftp, false)
    }

    #[test]
    fn relaxed_tftp_with_any_damaged_file_is_repaired_or_reports_it() -> anyhow::Result<()> {
        campaign(ServiceKind::Tftp, true)
    }

    #[test]
    fn strict_kv_with_any_damaged_file_is_repaired_or_reports_it() -> anyhow::Result<()> {
        campaign(ServiceKind::Kv, false)
    }

    #[test]
    fn relaxed_kv_with_any_damaged_file_is_repaired_or_reports_it() -> anyhow::Result<()> {
        campaign(ServiceKind::Kv, true)
    }

    #[test]
    fn strict_adc_with_any_damaged_file_is_repaired_or_reports_it() -> anyhow::Result<()> {
        campaign(ServiceKind::Adc, false)
    }

    #[test]
    fn relaxed_adc_with_any_damaged_file_is_repaired_or_reports_it() -> anyhow::Result<()> {
        campaign(ServiceKind::Adc, true)
    }
}

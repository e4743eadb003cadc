//! Whichever file of a data directory is damaged, a group either has the right data, or stays down with its files and
//! says why.
#![expect(clippy::print_stdout, reason = "the campaign reports each case")]

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use e2e::clock::DEADLINE;
use e2e::machines::Machines;
use e2e::namespace::isolated;
use e2e::{Group, GroupOptions, eventually};
use operator_api::ServiceKind;

const SEGMENT: &str = "log/0000000000000001.wal";
/// The first item is in the snapshot, and the second in the log.
const ITEMS: [&str; 2] = ["first-item", "second-item"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Flipped,
    Truncated,
    Missing,
    /// A directory takes the file's place, since permissions do not stop root.
    Unreadable,
}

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
struct Site {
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

impl Fault {
    fn apply(self, path: &Path) -> std::io::Result<()> {
        let bytes = fs::read(path)?;
        let item = bytes.windows(5).position(|found| found == b"-item");
        let at = item.unwrap_or(bytes.len().min(40) / 2);
        let file = fs::File::options().write(true).open(path)?;
        match self {
            Self::Flipped => file.write_all_at(&[bytes[at] ^ 1], at as u64),
            Self::Truncated => file.set_len(at as u64),
            Self::Missing => fs::remove_file(path),
            Self::Unreadable => fs::remove_file(path).and_then(|()| fs::create_dir(path)),
        }
    }
}

impl Site {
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
        let mut site = start(3, Some((archive, key)))?;
        site.store(ITEMS[1])?;
        let last = site.group.leader()?.applied_index;
        eventually("all members have the items", DEADLINE, || {
            ensure!(
                site.group
                    .statuses()
                    .iter()
                    .flatten()
                    .all(|status| status.applied_index >= last)
            );
            ensure!(site.files(0)? == site.files(1)? && site.files(0)? == site.files(2)?);
            Ok(())
        })?;
        site.group.stop()?;
        copy(&site.group.dir(), &site.group.scratch().join("intact"))?;
        Ok(site)
    }

    fn store(&self, item: &str) -> anyhow::Result<()> {
        match self.service {
            ServiceKind::Tftp => self.group.put(item, item.repeat(30_000).as_bytes()),
            ServiceKind::Kv => self.group.succeed(&["kv", "set", item, item]).map(drop),
            ServiceKind::Adc => {
                let password = self.group.scratch().join("password");
                fs::write(&password, "secret\n")?;
                let mut put = self
                    .group
                    .agent_command(&["adc", "account", "put", item, "registered"])?;
                ensure!(put.stdin(fs::File::open(password)?).output()?.status.success());
                Ok(())
            }
        }
    }

    /// Whether the group responds with the right data. It is an error if it does not respond.
    fn has(&self, item: &str) -> anyhow::Result<bool> {
        Ok(match self.service {
            ServiceKind::Tftp => self.group.get(item)? == item.repeat(30_000).as_bytes(),
            ServiceKind::Kv => self.group.succeed(&["kv", "get", item])? == item,
            ServiceKind::Adc => self.group.succeed(&["adc", "account", "ls"])?.contains(item),
        })
    }

    fn member(&self, number: usize) -> PathBuf {
        self.group.member_dir(&format!("{}-{number}", self.service))
    }

    /// The files of a data directory that are not empty.
    fn files(&self, number: usize) -> anyhow::Result<Vec<String>> {
        let mut find = Command::new("find");
        find.arg(self.member(number).join("data"))
            .args(["-type", "f", "-size", "+0", "-printf", "%P\n"]);
        let mut files = Vec::from_iter(
            String::from_utf8(find.output()?.stdout)?
                .lines()
                .map(str::to_owned),
        );
        files.sort();
        Ok(files)
    }

    /// Starts the group with `file` damaged on so many members.
    fn run(&mut self, file: &str, fault: Fault, members: usize) -> anyhow::Result<Outcome> {
        self.group.stop()?;
        fs::remove_dir_all(self.group.dir())?;
        copy(&self.group.scratch().join("intact"), &self.group.dir())?;
        for number in 0..members {
            fault.apply(&self.member(number).join("data").join(file))?;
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
    let mut site = Site::new(ServiceKind::Kv, false)?;
    for file in [SEGMENT, "snapshot"] {
        ensure!(site.run(file, Fault::Flipped, 2)? == Outcome::Repaired, "{file}");
    }
    let metrics = site
        .group
        .admin()
        .get(site.group.admin_port(0), "/metrics", "text/plain")?
        .body;
    let is_counted = |line: &str| line.starts_with("quorate_disk_repairs_total") && line.ends_with(" 1");
    ensure!(metrics.lines().any(is_counted), "{metrics}");

    ensure!(site.run(SEGMENT, Fault::Flipped, 3)? == Outcome::Reported);
    let refusal = site
        .group
        .succeed(&["recover", "kv"])
        .err()
        .context("it recovered without --force")?;
    ensure!(refusal.to_string().contains("would lose log entry"), "{refusal}");
    site.group.succeed(&["recover", "kv", "--force"])?;
    site.group.all_ready()?;
    ensure!(site.has(ITEMS[0])?);
    ensure!((0..3).all(|number| site.member(number).join("data/set-aside").exists()));
    Ok(())
}

#[test]
fn damaged_content_is_fetched_again_during_a_download() -> anyhow::Result<()> {
    let mut site = Site::new(ServiceKind::Tftp, false)?;
    site.group.launch()?;
    site.group.let_lead("tftp-0")?;
    for file in site.files(0)?.iter().filter(|file| is_content(file)) {
        Fault::Flipped.apply(&site.member(0).join("data").join(file))?;
    }
    for (scheme, item) in ["http", "tftp"].into_iter().zip(ITEMS) {
        let url = format!("{scheme}://127.0.0.1:{}/{item}", site.group.tftp_port());
        let got = Command::new("curl")
            .args(["-sS", "--noproxy", "*", "--max-time", "60", &url])
            .output()?;
        ensure!(
            got.stdout == item.repeat(30_000).as_bytes(),
            "{url}: {}",
            String::from_utf8_lossy(&got.stderr)
        );
    }
    Ok(())
}

#[test]
fn members_that_cannot_replace_content_hand_over() -> anyhow::Result<()> {
    let mut site = Site::new(ServiceKind::Tftp, false)?;
    let file = site.files(0)?.into_iter().find(|file| is_content(file));
    ensure!(site.run(&file.context("no content")?, Fault::Unreadable, 2)? == Outcome::HandedOver);
    Ok(())
}

#[test]
fn leader_whose_log_is_damaged_keeps_running_and_fills_a_new_member() -> anyhow::Result<()> {
    let mut site = Site::new(ServiceKind::Kv, false)?;
    site.group.launch()?;
    // Six megabytes push the items out of the log's cache.
    let filler = site.group.scratch().join("filler");
    fs::write(&filler, "f".repeat(1_000_000))?;
    let url = format!("http://127.0.0.1:{}/v1/kv/filler[1-6]", site.group.kv_port());
    let put = Command::new("curl")
        .args(["-fsS", "--noproxy", "*", &url, "-T"])
        .arg(filler)
        .output()?;
    ensure!(put.status.success(), "{put:?}");
    for number in 0..3 {
        Fault::Flipped.apply(&site.member(number).join("data").join(SEGMENT))?;
    }
    let pids = || {
        Vec::from_iter(
            site.group
                .statuses()
                .into_iter()
                .flatten()
                .map(|status| status.pid),
        )
    };
    let before = pids();
    site.group.kill_leader_and_empty_its_disk()?;
    site.group.all_ready()?;
    ensure!(pids().iter().filter(|pid| before.contains(pid)).count() == 2 && site.has(ITEMS[1])?);
    Ok(())
}

#[test]
fn recover_on_a_damaged_machine_chooses_the_intact_one() -> anyhow::Result<()> {
    isolated(
        "damage::recover_on_a_damaged_machine_chooses_the_intact_one",
        || {
            let place = tempfile::tempdir()?;
            let mut machines = Machines::connect(3, place.path())?.running(ServiceKind::Kv);
            let secret = machines.secret_file()?.display().to_string();
            let line = [
                "run",
                "kv",
                "--seeds",
                "10.0.0.1,10.0.0.2,10.0.0.3",
                "--secret-file",
                &secret,
            ];
            (1..=3).try_for_each(|number| machines.start(number, &line))?;
            machines.leader(&[1, 2, 3], 3)?;
            // With the third member gone, the write must reach both others.
            machines.kill(3);
            eventually("a write", DEADLINE, || {
                machines.run(1, &["kv", "set", "key", "kept"])
            })?;
            (1..=2).for_each(|number| machines.kill(number));
            fs::remove_dir_all(machines.disk(1).join("kv/log"))?;
            (1..=2).try_for_each(|number| machines.start(number, &line))?;
            eventually("the status of both", DEADLINE, || {
                let (_, status) = machines.outcome(1, &["status"])?;
                ensure!(status.contains("no response from 10.0.0.3. `recover"), "{status}");
                e2e::Admin::new()?.status_at("10.0.0.2:9411")
            })?;
            let told = eventually("the recovery", DEADLINE, || {
                machines.run(1, &["recover", "kv", "--force"])
            })?;
            ensure!(told.contains("10.0.0.2 leads the new group"), "{told}");
            ensure!(eventually("a read", DEADLINE, || machines.run(2, &["kv", "get", "key"]))? == "kept");
            Ok(())
        },
    )
}

/// `e2e/run long damage`: each file, each fault, on one, two and all members.
mod long {
    use super::*;

    fn campaign(service: ServiceKind, is_relaxed: bool) -> anyhow::Result<()> {
        let (mut site, mut failures) = (Site::new(service, is_relaxed)?, 0);
        for file in site.files(0)? {
            for fault in [
                Fault::Flipped,
                Fault::Truncated,
                Fault::Missing,
                Fault::Unreadable,
            ] {
                for members in 1..=3 {
                    let outcome = site
                        .run(&file, fault, members)
                        .map_err(|error| format!("{error:#}"));
                    println!("{service}, relaxed {is_relaxed}: {file} {fault:?} on {members}: {outcome:?}");
                    let must_repair = members == 1 && fault != Fault::Unreadable;
                    failures +=
                        usize::from(outcome.is_err() || (must_repair && outcome != Ok(Outcome::Repaired)));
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

//! What a test can do with any group, wherever it runs.
//!
//! A [`Setup`] describes a group and starts it under `quorate-agent local` ([`Group`]), on emulated machines
//! ([`Machines`]) or in pods ([`Resource`]). Each of these is a [`Site`], and adds what only its deployment has.
//!
//! [`Group`]: crate::Group
//! [`Machines`]: crate::machines::Machines
//! [`Resource`]: crate::kubernetes::Resource

mod client;
mod setup;

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use operator_api::verdict::Verdict;
use operator_api::{MemberStatus, ServiceKind};

use crate::clock::{DEADLINE, eventually};
use crate::group::detail;
use crate::process::{outcome, run};
use crate::{Admin, curl};
pub use client::ServiceClient;
pub use setup::Setup;

/// A group under test. Its members are numbered from 1.
///
/// A `line` is a command line of `quorate-agent`, with a space between its words.
pub trait Site {
    /// The group's service.
    fn service(&self) -> ServiceKind;

    /// The number of members, with a witness and without edge caches.
    fn size(&self) -> usize;

    /// A member's admin port.
    fn admin_address(&self, member: usize) -> anyhow::Result<SocketAddr>;

    /// Where clients reach the group, whichever member leads.
    fn client_address(&self) -> anyhow::Result<SocketAddr>;

    /// Where clients reach one member.
    fn member_address(&self, member: usize) -> anyhow::Result<SocketAddr>;

    /// Prepares `quorate-agent WORDS` as an administrator of this group runs it.
    fn admin_command(&self, words: &[&str]) -> anyhow::Result<Command>;

    /// How long a test waits for a state.
    fn deadline(&self) -> Duration {
        DEADLINE
    }

    /// A client of the group.
    fn client(&self) -> anyhow::Result<ServiceClient> {
        ServiceClient::new(self, self.client_address()?)
    }

    /// A client of one member or edge cache.
    fn client_of(&self, member: usize) -> anyhow::Result<ServiceClient> {
        ServiceClient::new(self, self.member_address(member)?)
    }

    /// The status that a member reports.
    fn member_status(&self, member: usize) -> anyhow::Result<MemberStatus> {
        Admin::new()?.status_at(&self.admin_address(member)?.to_string())
    }

    /// The sum of a member's samples whose line starts with `name`, which may end in a label: `name{result="ok"}`.
    fn metric(&self, member: usize, name: &str) -> anyhow::Result<f64> {
        let text = curl(format!("http://{}/metrics", self.admin_address(member)?)).text()?;
        // The labels `service` and `member` precede a metric's own.
        let (prefix, label) = name.trim_end_matches('}').split_once('{').unwrap_or((name, ""));
        let samples = text
            .lines()
            .filter(|line| line.starts_with(prefix) && line.contains(label));
        let values = samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        values
            .reduce(|sum, value| sum + value)
            .with_context(|| format!("member {member} has no metric {name}"))
    }

    /// The verdict as `quorate-agent status` derives it.
    fn verdict(&self) -> Verdict {
        let addresses = (1..=self.size()).filter_map(|member| self.admin_address(member).ok());
        verdict_at(&Vec::from_iter(addresses))
    }

    /// Waits until a member leads, and returns its number.
    fn await_leader(&self) -> anyhow::Result<usize> {
        eventually("a member leads", self.deadline(), || {
            let statuses =
                (1..=self.size()).filter_map(|member| Some((member, self.member_status(member).ok()?)));
            let leaders = statuses.filter(|(_, status)| status.leads());
            let leader = leaders.max_by_key(|(_, status)| status.term);
            Ok(leader.context("no member says so")?.0)
        })
    }

    /// The leader's number, if `members` are ready members of one group with that many voters.
    fn leader_among(&self, members: &[usize], voters: usize) -> anyhow::Result<usize> {
        let (mut leader, mut groups) = (None, Vec::new());
        for &member in members {
            let status = self.member_status(member)?;
            let detail = detail(&status)?;
            let votes = detail.members.iter().filter(|member| member.voter).count();
            ensure!(
                detail.ready && votes == voters,
                "member {member}: ready {}, {votes} voters, {:?}",
                detail.ready,
                detail.alarm
            );
            groups.push(detail.group_id.clone());
            leader = leader.or(status.leads().then_some(member));
        }
        groups.dedup();
        ensure!(groups.len() == 1, "several groups: {groups:?}");
        leader.context("no member leads")
    }

    /// Waits until all members are ready and vote, and returns the leader's number.
    fn await_whole(&self) -> anyhow::Result<usize> {
        let all = Vec::from_iter(1..=self.size());
        eventually("all members are ready", self.deadline(), || {
            self.leader_among(&all, all.len())
        })
    }

    /// Waits until all members have applied what the leader has committed so far.
    fn await_applied(&self) -> anyhow::Result<()> {
        let committed = self.member_status(self.await_leader()?)?.commit_index;
        eventually("all members have caught up", self.deadline(), || {
            for member in 1..=self.size() {
                let applied = self.member_status(member)?.applied_index;
                ensure!(
                    applied >= committed,
                    "member {member} is at {applied} of {committed}"
                );
            }
            Ok(())
        })
    }

    /// Transfers leadership to a member, and waits until it leads.
    fn make_leader(&self, member: usize) -> anyhow::Result<()> {
        eventually(&format!("member {member} leads"), self.deadline(), || {
            let leader = self.await_leader()?;
            if leader != member {
                let id = self.member_status(member)?.node_id.context("no node id")?;
                self.cli(&format!("members --service {} transfer {id}", self.service()))?;
            }
            ensure!(leader == member, "member {leader} leads");
            Ok(())
        })
    }

    /// Waits until a member's alarm contains `part`; with `None`, until it has no alarm.
    fn await_alarm(&self, member: usize, part: Option<&str>) -> anyhow::Result<()> {
        let what = format!("member {member} has the alarm {part:?}");
        eventually(&what, self.deadline(), || {
            ensure_alarm(&self.member_status(member)?, part)
        })
    }

    /// Runs a command. Returns its exit code, and its output followed by its errors.
    fn cli_outcome(&self, line: &str) -> anyhow::Result<(i32, String)> {
        outcome(self.admin_command(&Vec::from_iter(line.split(' ')))?)
    }

    /// Runs a command that must succeed, and returns its output.
    fn cli(&self, line: &str) -> anyhow::Result<String> {
        run(self.admin_command(&Vec::from_iter(line.split(' ')))?, None)
    }

    /// Like [`Self::cli`], with a file that has this content as the last argument.
    fn cli_with_file(&self, line: &str, content: &serde_json::Value) -> anyhow::Result<String> {
        let file = tempfile::Builder::new().suffix(".json").tempfile()?;
        std::fs::write(&file, content.to_string())?;
        self.cli(&format!("{line} {}", file.path().display()))
    }

    /// Runs a command that must exit with `code` and print `part`. Returns what it printed.
    fn cli_says(&self, line: &str, code: i32, part: &str) -> anyhow::Result<String> {
        let (found, said) = self.cli_outcome(line)?;
        ensure!(
            found == code && said.contains(part),
            "`{line}` exits with {found}: {said}"
        );
        Ok(said)
    }

    /// Runs a command that must fail with a message that contains `part`.
    fn cli_refuses(&self, line: &str, part: &str) -> anyhow::Result<()> {
        let (code, said) = self.cli_outcome(line)?;
        ensure!(
            code != 0 && said.contains(part),
            "`{line}` exits with {code}: {said}"
        );
        Ok(())
    }

    /// Repeats a command until it exits with `code` and prints `part`. Returns what it printed.
    fn await_cli(&self, line: &str, code: i32, part: &str) -> anyhow::Result<String> {
        eventually(&format!("`{line}` says `{part}`"), self.deadline(), || {
            self.cli_says(line, code, part)
        })
    }

    /// Stores a file, key or account, and retries until the group acknowledges it.
    fn write(&self, name: &str, value: &str) -> anyhow::Result<()> {
        eventually(&format!("{name} is stored"), self.deadline(), || {
            self.client()?.write(name, value)
        })
    }

    /// Waits until a client of the group finds this file, key or account.
    fn await_value(&self, name: &str, value: &str) -> anyhow::Result<()> {
        eventually(&format!("{name} is served"), self.deadline(), || {
            ensure!(self.client()?.has(name, value)?, "it is missing or differs");
            Ok(())
        })
    }
}

/// Fails unless the alarm in this status contains `part`; with `None`, unless there is no alarm.
pub fn ensure_alarm(status: &MemberStatus, part: Option<&str>) -> anyhow::Result<()> {
    let alarm = detail(status)?.alarm.as_deref();
    let is_met = alarm
        .zip(part)
        .map_or(alarm == part, |(alarm, part)| alarm.contains(part));
    ensure!(is_met, "{alarm:?}");
    Ok(())
}

/// The verdict of the members at these admin ports. They are asked in parallel, so that a paused one delays no other.
#[must_use]
pub fn verdict_at(admins: &[SocketAddr]) -> Verdict {
    let statuses = std::thread::scope(|scope| {
        let ask = |admin: &SocketAddr| Admin::new()?.status_at(&admin.to_string());
        let asked = Vec::from_iter(admins.iter().map(|admin| scope.spawn(move || ask(admin))));
        Vec::from_iter(asked.into_iter().filter_map(|thread| thread.join().ok()?.ok()))
    });
    Verdict::of_statuses(&statuses, "recover")
}

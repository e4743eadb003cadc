//! Faults that tests cause in members: kills, signals, emptied disks.

use std::fs;
use std::process::Command;

use anyhow::{Context, ensure};
use operator_api::MemberStatus;
use rustix::process::Signal;

use super::{Group, member_number, pid};
use crate::Site as _;
use crate::clock::{DEADLINE, eventually};
use crate::process::signal;

impl Group {
    /// Kills the leader with SIGKILL and returns its last status.
    pub fn kill_leader(&self) -> anyhow::Result<MemberStatus> {
        self.signal_leader(Signal::KILL)
    }

    /// Kills a member with SIGKILL, at once.
    pub fn kill(&self, member: &MemberStatus) -> anyhow::Result<()> {
        signal(pid(member)?, Signal::KILL)
    }

    /// Sends the leader a signal and returns its last status.
    pub fn signal_leader(&self, with: Signal) -> anyhow::Result<MemberStatus> {
        let leader = self.leader()?;
        signal(pid(&leader)?, with)?;
        Ok(leader)
    }

    /// Transfers leadership to this member, and waits until it leads and serves clients.
    pub fn let_lead(&self, member: &str) -> anyhow::Result<()> {
        eventually(&format!("{member} leads"), DEADLINE, || {
            self.make_leader(member_number(member)?)?;
            let leader = self.leader()?;
            ensure!(leader.name == member, "{} leads", leader.name);
            Ok(())
        })
    }

    /// Waits until a member has sent `bytes` over one HTTP connection, and kills that member.
    pub fn kill_http_server_after(&self, bytes: u64) -> anyhow::Result<()> {
        let port = format!("sport = :{}", self.client_port);
        let pid = eventually("a member sends a large file over HTTP", DEADLINE, || {
            let output = Command::new("ss").args(["-HtnpiO", &port]).output();
            let connections = String::from_utf8(output.context("running ss")?.stdout)?;
            let number = |line: &str, before: &str| {
                let (_, rest) = line.split_once(before)?;
                let digits = rest.split(|next: char| !next.is_ascii_digit()).next();
                digits?.parse::<u64>().ok()
            };
            let mut lines = connections.lines();
            let line = lines.find(|line| number(line, " bytes_acked:").is_some_and(|sent| sent >= bytes));
            let pid = line.and_then(|line| number(line, ",pid="));
            pid.with_context(|| format!("these are open: {connections}"))
        })?;
        signal(u32::try_from(pid)?, Signal::KILL)
    }

    /// Waits until the supervisor reports that a member exited with a fatal error (`EX_SOFTWARE`).
    pub fn await_failed_member(&self) -> anyhow::Result<()> {
        self.await_output("exit status: 70")
    }

    /// Kills the leader and deletes its data before it is restarted. Returns its last status.
    pub fn kill_leader_and_empty_its_disk(&self) -> anyhow::Result<MemberStatus> {
        let leader = self.leader()?;
        let dir = self.member_dir(&leader.name);
        ensure!(
            dir.is_dir(),
            "{} is not a directory: where does {} keep its data?",
            dir.display(),
            leader.name
        );
        // The paused supervisor cannot start the member before its disk is empty.
        let supervisor = self.supervisor()?;
        supervisor.signal(Signal::STOP)?;
        let emptied = signal(pid(&leader)?, Signal::KILL)
            .and_then(|()| fs::remove_dir_all(&dir).with_context(|| format!("emptying {}", dir.display())));
        supervisor.signal(Signal::CONT)?;
        emptied?;
        Ok(leader)
    }

    /// Pauses the supervisor, and kills all members but the number `index`. They return when the supervisor resumes.
    pub fn leave_alone(&self, index: usize) -> anyhow::Result<()> {
        self.supervisor()?.signal(Signal::STOP)?;
        let mut others = self.statuses();
        others.remove(index);
        for status in others {
            self.kill(&status.context("a member does not respond")?)?;
        }
        Ok(())
    }

    /// Kills every member at once.
    pub fn kill_all_members(&self) -> anyhow::Result<()> {
        for status in self.statuses().iter().flatten() {
            signal(pid(status)?, Signal::KILL)?;
        }
        Ok(())
    }
}

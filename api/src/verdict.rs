//! The group's health as clients experience it: the one verdict that `status`, the status page, metrics, conditions and
//! `doctor` show. Pure.
//!
//! Members fetch each other's [`MemberReport`]s over the peer port. The leader judges the group from them, and the others
//! repeat its verdict. A member that knows no leader judges by itself.
//!
//! Other code only reports [`Finding`]s. The table of [`Reason`]s gives each its effect, and [`Verdict::add`] applies it.

mod continuous;
mod finding;
mod judge;
mod origin;
mod placement;
mod report;
mod statuses;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::admin::MemberStatus;
pub use continuous::ContinuousStatus;
pub use finding::{Finding, Reason};
pub use origin::GroupOrigin;
pub use placement::Placement;
pub use report::{BackupRecord, MemberReport, SeenMember};

/// How well a group serves its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GroupHealth {
    /// Clients are served, and nothing needs the administrator.
    Healthy,
    /// Clients are served, but something needs the administrator.
    Degraded,
    /// No leader serves clients, or it cannot commit changes.
    Down,
}

impl GroupHealth {
    /// All values, from the best to the worst.
    pub const ALL: [Self; 3] = [Self::Healthy, Self::Degraded, Self::Down];

    /// The lowercase name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Down => "down",
        }
    }
}

/// A group's health, with the reasons.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Verdict {
    /// Healthy, degraded or down.
    pub health: GroupHealth,
    /// The name of the leader, if there is one.
    pub leader: Option<String>,
    /// How many more members may fail, whichever they are, before clients are no longer served.
    pub failures_tolerated: usize,
    /// What is wrong, the worst first. A healthy group has only notices, whose [effect](Finding::effect) is healthy.
    pub findings: Vec<Finding>,
}

impl Verdict {
    /// The verdict of the member that wrote `own`, at `now` (seconds since the Unix epoch). `others` are the current
    /// reports of the members that it reaches.
    #[must_use]
    pub fn judge(own: &MemberReport, others: &[MemberReport], now: u64) -> Self {
        judge::judge(own, others, now, false)
    }

    /// Like [`Verdict::judge`], for a leader that knows whether its group still stores changes. Full disks do that for a
    /// while, in the space that their logs have reserved.
    #[must_use]
    pub fn judge_storing(
        own: &MemberReport,
        others: &[MemberReport],
        now: u64,
        stores_changes: bool,
    ) -> Self {
        judge::judge(own, others, now, stores_changes)
    }

    /// Picks a group's verdict from its members' statuses: that of the leader, or else of the member that knows most.
    /// A status without a process ID stands for a member whose admin port did not respond.
    /// `recover` is the command line that recovers the group, for the advice if its quorum is lost.
    #[must_use]
    pub fn of_statuses<'a>(statuses: impl IntoIterator<Item = &'a MemberStatus>, recover: &str) -> Self {
        statuses::judge(statuses.into_iter().collect(), recover)
    }

    /// Records that the leader's writes wait without progress. The group is then down, even if it serves reads.
    pub fn add_stalled_writes(&mut self) {
        self.add(Reason::WritesStalled.finding("no write has been committed for over 4 s"));
    }

    /// Records that the leader's client port does not respond to its own requests. The group is then down.
    pub fn add_failing_reads(&mut self) {
        let problem = "the leader's client port does not respond to the leader's own requests";
        self.add(Reason::ReadsFailing.finding(problem));
    }

    /// Adds a finding, and applies its [effect](Finding::effect) to the group's health.
    pub fn add(&mut self, finding: Finding) {
        self.health = self.health.max(finding.effect());
        if self.health == GroupHealth::Down {
            self.failures_tolerated = 0;
        }
        self.findings.push(finding);
        self.findings.sort_by_key(|finding| Reverse(finding.effect()));
    }

    /// The first finding of this kind.
    #[must_use]
    pub fn find(&self, reason: Reason) -> Option<&Finding> {
        self.findings.iter().find(|finding| finding.is(reason))
    }

    /// Why clients cannot reach the service, although the group has a leader.
    #[must_use]
    pub fn locks_clients_out(&self) -> Option<String> {
        let cause = match self.find(Reason::LeaderNotServing) {
            Some(general) => self.find(Reason::MemberAlarm).unwrap_or(general),
            None => self
                .find(Reason::ClientPortBlocked)
                .or(self.find(Reason::ReadsFailing))?,
        };
        Some(cause.problem.clone())
    }

    /// The health, the leader and the fault tolerance, such as `healthy: a leads, and the group survives 1 failure`.
    #[must_use]
    pub fn summary(&self) -> String {
        let health = self.health.name();
        let only_writes_fail =
            self.find(Reason::WritesStalled).is_some() && self.locks_clients_out().is_none();
        match (&self.leader, self.failures_tolerated) {
            (None, _) => format!("{health}: there is no leader"),
            (Some(leader), _) if only_writes_fail => {
                format!("{health}: {leader} leads and serves reads, but writes fail")
            }
            (Some(leader), _) if self.health == GroupHealth::Down => {
                format!("{health}: {leader} leads, but cannot serve clients")
            }
            (Some(leader), 0) => {
                format!("{health}: {leader} leads, and one more failure or restart stops the group")
            }
            (Some(leader), 1) => format!("{health}: {leader} leads, and the group survives 1 failure"),
            (Some(leader), more) => {
                format!("{health}: {leader} leads, and the group survives {more} failures")
            }
        }
    }

    /// The verdict that follows from these findings.
    fn of(leader: Option<&str>, failures_tolerated: usize, findings: Vec<Finding>) -> Self {
        let mut verdict = Self {
            health: GroupHealth::Healthy,
            leader: leader.map(str::to_owned),
            failures_tolerated,
            findings: Vec::new(),
        };
        findings.into_iter().for_each(|finding| verdict.add(finding));
        verdict
    }
}

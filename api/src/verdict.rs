//! The group's health as clients experience it: the one verdict that `status`, the status page, metrics, conditions and
//! `doctor` show. Pure.
//!
//! Members fetch each other's [`MemberReport`]s over the peer port. The leader judges the group from them, and the others
//! repeat its verdict. A member that knows no leader judges by itself.

mod continuous;
mod judge;
mod origin;
mod placement;
mod report;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::admin::{MemberStatus, Role};
use crate::membership::recovery::{Quorum, quorum};
pub use continuous::ContinuousStatus;
pub use origin::GroupOrigin;
pub use placement::Placement;
pub use report::{BackupRecord, MemberReport, SeenMember};

const READS_FAILING: &str = "ReadsFailing";
const WRITES_STALLED: &str = "WritesStalled";
/// The findings about a change that is under way. They leave the group healthy, so that a rolling procedure continues.
const NOTICES: [&str; 3] = ["FilesDiffer", "ChangeOnTrial", "OlderCache"];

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
    /// What is wrong, the worst first. A healthy group has only [notices](Finding::is_notice).
    pub findings: Vec<Finding>,
}

/// One thing that is wrong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// A stable name for the kind of problem, such as `MemberUnreachable`. Later versions may add others.
    pub reason: String,
    /// The problem, in one sentence without a full stop.
    pub problem: String,
    /// What to do; empty if `problem` says that already.
    pub advice: String,
    /// The name of the member that the leader cannot reach, if that is the problem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreachable: Option<String>,
}

impl Finding {
    /// Builds a finding from its reason, problem and advice.
    pub fn new(reason: &str, problem: impl Into<String>, advice: impl Into<String>) -> Self {
        Self {
            reason: reason.to_owned(),
            problem: problem.into(),
            advice: advice.into(),
            unreachable: None,
        }
    }

    /// Whether this only reports a change that is under way, and leaves the group healthy.
    #[must_use]
    pub fn is_notice(&self) -> bool {
        NOTICES.contains(&self.reason.as_str())
    }

    /// The disk of `member` keeps taking `time` for a write.
    #[must_use]
    pub fn slow_disk(member: &str, time: Duration) -> Self {
        let problem = format!(
            "the disk of {member} takes over {} ms for a write",
            magnitude(time)
        );
        Self::new(
            "SlowDisk",
            problem,
            "writes and failovers that need it are slower: give it a faster disk",
        )
    }

    /// `member` keeps taking `time` to respond to the leader.
    #[must_use]
    pub fn slow_link(member: &str, time: Duration) -> Self {
        let problem = format!(
            "a round trip from the leader to {member} takes over {} ms",
            magnitude(time)
        );
        Self::new(
            "SlowLink",
            problem,
            "check the link and both machines' CPU load; `timing: edge` expects up to 300 ms",
        )
    }
}

/// Milliseconds, rounded down to one significant digit, so that a condition does not change with each measurement.
fn magnitude(time: Duration) -> u128 {
    let unit = 10_u128.pow(time.as_millis().checked_ilog10().unwrap_or(0));
    time.as_millis() / unit * unit
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.advice.as_str() {
            "" => f.write_str(&self.problem),
            advice => write!(f, "{}; {advice}", self.problem),
        }
    }
}

impl Verdict {
    /// The verdict of the member that wrote `own`, at `now` (seconds since the Unix epoch). `others` are the current
    /// reports of the members that it reaches.
    #[must_use]
    pub fn judge(own: &MemberReport, others: &[MemberReport], now: u64) -> Self {
        judge::judge(own, others, now)
    }

    /// Picks a group's verdict from its members' statuses: that of the leader, or else of the member that knows most.
    /// `recover` is the command line that recovers the group, for the advice if its quorum is lost.
    #[must_use]
    pub fn of_statuses<'a>(statuses: impl IntoIterator<Item = &'a MemberStatus>, recover: &str) -> Self {
        let is_member = |status: &&MemberStatus| status.role != Role::Cache && status.detail.is_some();
        let statuses: Vec<_> = statuses.into_iter().filter(is_member).collect();
        let stated = |status: &'a MemberStatus| status.detail.as_ref()?.verdict.as_ref();
        let knows_leader = |status| stated(status).is_some_and(|verdict| verdict.leader.is_some());
        let best = statuses.iter().max_by_key(|status| {
            (
                status.leads() || knows_leader(status),
                status.term,
                status.leads(),
            )
        });
        let Some(best) = best else {
            return Self::down(vec![Finding::new(
                "NoMemberResponds",
                "no member responds",
                "start the members",
            )]);
        };
        let mut verdict = stated(best).cloned().unwrap_or_else(|| {
            // Members of older versions state no verdict.
            let others = statuses.iter().filter(|other| other.node_id != best.node_id);
            let others: Vec<_> = others.map(|status| MemberReport::from(*status)).collect();
            let mut own = MemberReport::from(*best);
            own.is_pod = recover.starts_with("kubectl");
            own.leader_id = own.leader_id.filter(|_| own.leads);
            for member in &mut own.members {
                if !statuses
                    .iter()
                    .any(|status| status.node_id == Some(member.node_id))
                {
                    member
                        .unreachable
                        .get_or_insert_with(|| "it does not respond".to_owned());
                }
            }
            Self::judge(&own, &others, 0)
        });
        let reaches_quorum = verdict
            .findings
            .iter()
            .any(|finding| finding.advice == judge::AWAIT_ELECTION);
        match quorum(statuses.iter().copied()) {
            // A voter whose admin port is silent is alive if another member reaches it.
            Quorum::Missing(outage)
                if reaches_quorum && outage.emptied.is_empty() && !outage.has_majority() => {}
            // All statuses together also show whether the missing members have lost their data.
            Quorum::Missing(outage) if verdict.leader.is_none() => {
                verdict
                    .findings
                    .retain(|finding| finding.reason != judge::NO_LEADER);
                verdict
                    .findings
                    .insert(0, Finding::new(judge::NO_LEADER, outage.advice(recover), ""));
            }
            mixed @ Quorum::Mixed(_) => {
                if let Err(problem) = mixed.recoverable(false) {
                    verdict.add(Finding::new("SeveralGroups", problem, ""));
                }
            }
            _ => {}
        }
        verdict
    }

    /// Records that the leader's writes wait without progress. The group is then down, even if it serves reads.
    pub fn add_stalled_writes(&mut self) {
        let problem = "no write has been committed for over 4 s";
        self.findings.insert(
            0,
            Finding::new(
                WRITES_STALLED,
                problem,
                "check the members' disks, and the MTU between them",
            ),
        );
        (self.health, self.failures_tolerated) = (GroupHealth::Down, 0);
    }

    /// Records that the wall clock of the member `name` is `ahead_ms` milliseconds ahead of the group's.
    pub fn add_wrong_clock(&mut self, name: &str, ahead_ms: i64) {
        let seconds = ahead_ms.unsigned_abs().saturating_add(500) / 1000;
        let side = if ahead_ms < 0 { "behind" } else { "ahead of" };
        let problem = format!("the clock of {name} is {seconds} s {side} the group's");
        self.add(Finding::new(
            "WrongClock",
            problem,
            "synchronize the members' clocks",
        ));
    }

    /// Records that the leader's client port does not respond to its own requests. The group is then down.
    pub fn add_failing_reads(&mut self) {
        let problem = "the leader's client port does not respond to the leader's own requests";
        self.findings.insert(
            0,
            Finding::new(
                READS_FAILING,
                problem,
                "check its firewall, also for loopback, and its load",
            ),
        );
        (self.health, self.failures_tolerated) = (GroupHealth::Down, 0);
    }

    /// Whether the leader answers reads, whether or not it can commit writes.
    fn serves_reads(&self) -> bool {
        self.leader.is_some() && self.locks_clients_out().is_none()
    }

    /// Why clients cannot reach the service, although the group has a leader.
    #[must_use]
    pub fn locks_clients_out(&self) -> Option<String> {
        let find = |reason| self.findings.iter().find(|finding| finding.reason == reason);
        let not_serving = find("LeaderNotServing").map(|general| find("MemberAlarm").unwrap_or(general));
        Some(
            not_serving
                .or_else(|| find("ClientPortBlocked"))
                .or_else(|| find(READS_FAILING))?
                .problem
                .clone(),
        )
    }

    /// Adds a problem that the members cannot see. A healthy group becomes degraded, unless it is a notice.
    pub fn add(&mut self, finding: Finding) {
        if !finding.is_notice() {
            self.health = self.health.max(GroupHealth::Degraded);
        }
        self.findings.push(finding);
        self.findings.sort_by_key(Finding::is_notice);
    }

    /// The health, the leader and the fault tolerance, such as `healthy: a leads, and the group survives 1 failure`.
    #[must_use]
    pub fn summary(&self) -> String {
        let health = self.health.name();
        match (&self.leader, self.failures_tolerated) {
            (None, _) => format!("{health}: there is no leader"),
            (Some(leader), _)
                if self.serves_reads()
                    && self
                        .findings
                        .iter()
                        .any(|finding| finding.reason == WRITES_STALLED) =>
            {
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

    const fn down(findings: Vec<Finding>) -> Self {
        Self {
            health: GroupHealth::Down,
            leader: None,
            failures_tolerated: 0,
            findings,
        }
    }
}

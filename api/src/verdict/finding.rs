//! What can be wrong with a group: the table of reasons, with the effect and the advice of each. Pure.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::GroupHealth::{self, Degraded, Down, Healthy as Notice};
use crate::admin::MemberStatus;

macro_rules! reasons {
    ($($reason:ident: $effect:ident, $advice:literal;)+) => {
        /// The kind of a [`Finding`]. `docs/concepts/health.md` says when each one occurs.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Reason {
            $(#[doc = concat!("Effect: ", stringify!($effect), ".")] $reason,)+
        }

        /// The name, effect and advice of each reason, in the order of the variants.
        const TABLE: &[(&str, GroupHealth, &str)] = &[$((stringify!($reason), $effect, $advice),)+];
    };
}

// A notice reports a change that is under way, or a risk that affects no client. It leaves the group healthy, so
// that a rolling procedure continues.
reasons! {
    NoMemberResponds: Down, "start the members";
    NotJoined: Down, "";
    // The previous release lacks `Finding::reaches_quorum`, and compares this advice instead, so its wording is fixed.
    NoLeader: Down, "if that lasts, check their disks and the network between them";
    ReadOnly: Down, "";
    LeaderNotServing: Down, "";
    DiskFull: Down, "free some space";
    ReadsFailing: Down, "check its firewall, also for loopback, and its load";
    WritesStalled: Down, "check the members' disks, and the MTU between them";
    LeaderNotReporting: Degraded, "if that lasts, check its log and its version";
    MemberUnreachable: Degraded, "check its pod and its node";
    MemberBehind: Degraded, "check its disk, its load and its network";
    MemberNotReady: Degraded, "";
    MemberAlarm: Degraded, "";
    SlowDisk: Degraded, "writes and failovers that need it are slower: give it a faster disk";
    SlowLink: Degraded, "check the link and both machines' CPU load; `timing: edge` expects up to 300 ms";
    WrongClock: Degraded, "synchronize the members' clocks";
    LinkBroken: Degraded, "open the peer port between them, and check the MTU";
    MembersDisconnected: Degraded, "";
    GossipBlocked: Degraded, "open the peer port for UDP too";
    ClientPortBlocked: Degraded, "";
    AdminPortBlocked: Degraded, "";
    TwoVoters: Degraded, "add a third member, or a witness (--role witness)";
    EvenVoters: Degraded, "add or remove one";
    FewCandidates: Degraded, "make a witness a member";
    SeveralGroups: Degraded, "";
    RestartNeeded: Degraded, "restart it";
    RestoreIgnored: Degraded, "remove them, or restore with empty disks on all members at once";
    RevokedToken: Degraded, "remove it from the file, or give it a new token";
    BackupStale: Degraded, "see why the scheduled backup fails, or turn this check off with `quorate-agent backup --max-age 0`";
    BackupLagging: Degraded, "check the archive and the link to it";
    BackupGap: Degraded, "check that all members reach the same archive; `quorate-agent backup --list` shows the recoverable periods";
    CacheAlarm: Degraded, "";
    CacheUnreachable: Degraded, "check their pods and nodes";
    CacheOutdated: Degraded, "they may serve under the former rules";
    SharedNode: Degraded, "add a node that they can run on. If the operator then moves none, run `kubectl quorate replace`";
    SharedZone: Degraded, "move one of them to another zone";
    NoLoadBalancer: Degraded, "see the events of the Service";
    FilesDiffer: Notice, "";
    ChangeOnTrial: Notice, "run `quorate-agent config confirm` to keep it";
    OlderCache: Notice, "upgrade it";
    OpenStore: Notice, "set its option `access` to `closed` once all clients have a credential, or else to `open`";
    NoBackup: Notice, "schedule backups, or turn this notice off with `quorate-agent backup --max-age 0`";
}

impl Reason {
    /// The name of each reason, with the best health that a group with such a finding can have.
    pub fn effects() -> impl Iterator<Item = (&'static str, GroupHealth)> {
        TABLE.iter().map(|(name, effect, _)| (*name, *effect))
    }

    /// A finding of this kind, with the table's advice. `problem` is one sentence without a full stop.
    pub fn finding(self, problem: impl Into<String>) -> Finding {
        Finding::new(self.name(), problem, self.advice())
    }

    const fn name(self) -> &'static str {
        TABLE[self as usize].0
    }

    pub(super) const fn advice(self) -> &'static str {
        TABLE[self as usize].2
    }
}

/// One thing that is wrong.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// The name of a [`Reason`], such as `MemberUnreachable`. Later versions may add others.
    pub reason: String,
    /// The problem, in one sentence without a full stop.
    pub problem: String,
    /// What to do; empty if `problem` says that already.
    pub advice: String,
    /// The name of the member that the leader cannot reach, if that is the problem.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreachable: Option<String>,
    /// For `NoLeader`: whether the member reaches a quorum nevertheless.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reaches_quorum: bool,
}

impl Finding {
    /// Builds a finding from its reason, problem and advice. For a known reason, use [`Reason::finding`].
    pub fn new(reason: &str, problem: impl Into<String>, advice: impl Into<String>) -> Self {
        Self {
            reason: reason.to_owned(),
            problem: problem.into(),
            advice: advice.into(),
            unreachable: None,
            reaches_quorum: false,
        }
    }

    /// Replaces the table's advice, for one that depends on the member or the deployment.
    #[must_use]
    pub fn with_advice(mut self, advice: impl Into<String>) -> Self {
        self.advice = advice.into();
        self
    }

    /// Whether the finding is of this kind.
    #[must_use]
    pub fn is(&self, reason: Reason) -> bool {
        self.reason == reason.name()
    }

    /// The best health that a group with this finding can have. An unknown reason degrades it.
    #[must_use]
    pub fn effect(&self) -> GroupHealth {
        let known = Reason::effects().find(|(name, _)| *name == self.reason);
        known.map_or(Degraded, |(_, effect)| effect)
    }

    /// The alarm in the status of a member or an edge cache, if it has one.
    #[must_use]
    pub fn alarm_of(status: &MemberStatus) -> Option<Self> {
        let alarm = status.detail.as_ref()?.alarm.as_ref()?;
        Some(Reason::MemberAlarm.finding(format!("{} needs help: {alarm}", status.name)))
    }

    /// The disk of `member` keeps taking `time` for a write.
    #[must_use]
    pub fn slow_disk(member: &str, time: Duration) -> Self {
        let ms = magnitude(time);
        Reason::SlowDisk.finding(format!("the disk of {member} takes over {ms} ms for a write"))
    }

    /// `member` keeps taking `time` to respond to the leader.
    #[must_use]
    pub fn slow_link(member: &str, time: Duration) -> Self {
        let ms = magnitude(time);
        let problem = format!("a round trip from the leader to {member} takes over {ms} ms");
        Reason::SlowLink.finding(problem)
    }

    /// The process of `member`, which leads, keeps pausing for this `time`.
    #[must_use]
    pub fn pausing(member: &str, time: Duration) -> Self {
        Reason::SlowLink.finding(format!("{member} keeps pausing for over {} ms", magnitude(time)))
    }

    /// The wall clock of `member` is `ahead_ms` milliseconds ahead of the group's.
    #[must_use]
    pub fn wrong_clock(member: &str, ahead_ms: i64) -> Self {
        let seconds = ahead_ms.unsigned_abs().saturating_add(500) / 1000;
        let side = if ahead_ms < 0 { "behind" } else { "ahead of" };
        Reason::WrongClock.finding(format!("the clock of {member} is {seconds} s {side} the group's"))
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

//! Writes this member's own report.

use std::collections::VecDeque;
use std::time::Duration;

use operator_api::config::Deployment;
use operator_api::verdict::{MemberReport, SeenMember};
use replication::{MemberInfo, NodeStatus};
use tokio::time::Instant;

use super::client_port::FailedProbes;
use super::{Monitor, Peer};

/// A follower that lacks entries which were committed this long ago does not catch up. A member that has been ready may
/// be unready for this long without a finding, as while it fetches a new file.
const GRACE: Duration = Duration::from_secs(3);
/// How long a member's gossip must have been missing, in milliseconds. A restarted member takes a moment to gossip again.
const GOSSIP_GRACE_MS: u64 = 5000;

/// The recent past of this member.
#[derive(Debug, Default)]
pub(super) struct Recent {
    /// Samples of the commit index, oldest first. The first is about [`GRACE`] old.
    commits: VecDeque<(Instant, u64)>,
    /// When the member was last ready.
    ready_at: Option<Instant>,
    /// Why the service was not ready at the last sample.
    lacks: Option<String>,
    is_disk_full: bool,
    /// Since when this member and all that it reaches have reported that they do not lead.
    leaderless_since: Option<Instant>,
    pub(super) failed_probes: FailedProbes,
    pub(super) has_reached_client_port: bool,
    /// See [`Monitor::notice_files`].
    pub(super) notices: Vec<String>,
}

impl Monitor {
    /// Records the values that are judged over time, or that are too costly to read for each status.
    pub(super) fn sample(&self) {
        let observed = &self.0.observed;
        let (status, lacks, now) = (observed.node.status(), (observed.lacks)(), Instant::now());
        let is_disk_full = observed.node.check_disk_full();
        let is_led = status.serving || self.reports().iter().any(|report| report.leads);
        let mut recent = self.0.recent.lock();
        recent.leaderless_since = recent.leaderless_since.or(Some(now)).filter(|_| !is_led);
        recent.commits.push_back((now, status.commit_index));
        while recent.commits.get(1).is_some_and(|(at, _)| now - *at >= GRACE) {
            recent.commits.pop_front();
        }
        if status.ready && lacks.is_none() {
            recent.ready_at = Some(now);
        }
        (recent.lacks, recent.is_disk_full) = (lacks, is_disk_full);
    }

    /// Whether the leader that `own` names keeps denying it. A member that cannot store a vote still names the former one.
    pub(super) fn is_leader_gone(&self, own: &MemberReport, others: &[MemberReport]) -> bool {
        others
            .iter()
            .any(|other| other.node_id == own.leader_id && !other.leads)
            && self
                .0
                .recent
                .lock()
                .leaderless_since
                .is_some_and(|since| since.elapsed() >= GRACE)
    }

    pub(super) fn own_report(&self) -> MemberReport {
        let observed = &self.0.observed;
        let (node, effective) = (&observed.node, observed.config.effective());
        let (status, health, config) = (node.status(), node.health(), &effective.config);
        let neighbours = observed.discovery.shown(&config.name);
        let recent = self.0.recent.lock();
        let settled = recent
            .commits
            .front()
            .filter(|(at, _)| at.elapsed() >= GRACE)
            .map_or(0, |(_, index)| *index);
        let seen = |member: &MemberInfo| SeenMember {
            node_id: member.id,
            name: member.name.clone(),
            voter: member.voter,
            unreachable: self.unreachable(&status, member),
            is_behind: member.matched_index.is_some_and(|matched| matched < settled),
            is_gossip_missing: neighbours.members.iter().any(|seen| {
                seen.name == member.name && seen.is_silent() && seen.silent_ms >= GOSSIP_GRACE_MS
            }),
        };
        let not_ready = recent
            .lacks
            .clone()
            .or_else(|| (!status.ready).then(|| "it has not caught up with a leader".to_owned()));
        let is_listening = node.listening().borrow().is_some();
        MemberReport {
            name: config.name.clone(),
            node_id: status.node_id,
            service: Some(config.service.kind()),
            is_pod: config.deployment() == Deployment::Pod,
            // Raft names this member as the leader for a while after its lease has ended.
            leader_id: status
                .leader
                .filter(|leader| status.serving || Some(*leader) != status.node_id),
            leads: status.serving,
            serves: status.serving
                && is_listening
                && observed.config.lacks().is_none()
                && health.can_serve_as_leader(),
            serves_read_only: *observed.read_only.borrow(),
            is_witness: observed.is_witness,
            is_eligible: node.is_eligible(),
            is_disk_full: recent.is_disk_full,
            not_ready: not_ready.filter(|_| recent.ready_at.is_none_or(|at| at.elapsed() >= GRACE)),
            applied_index: status.applied_index,
            alarms: status
                .alarm
                .iter()
                .cloned()
                .chain(health.reasons())
                .chain(self.0.ports.failures())
                .collect(),
            members: status.members.iter().map(seen).collect(),
            troubles: neighbours.troubles.clone(),
            misses_client_port: recent.failed_probes.is_blocked_in(status.term),
            has_reached_client_port: recent.has_reached_client_port,
            options: observed.config.compared().running.clone(),
            needs_restart: observed.config.status().needs_restart,
            backup: observed.backups.record(),
            verdict: None,
        }
    }

    /// Why this member cannot reach `member`, if it cannot.
    fn unreachable(&self, status: &NodeStatus, member: &MemberInfo) -> Option<String> {
        if Some(member.id) == status.node_id {
            return None;
        }
        let away = member
            .away
            .as_ref()
            .filter(|away| away.lasts >= super::REPORT_INTERVAL);
        away.map(|away| away.why.clone())
            .or_else(|| match self.0.peers.lock().get(&member.id) {
                Some(Peer::Reported(..)) => None,
                Some(Peer::Unreachable(why)) => Some(why.clone()),
                None => Some("it has not been asked yet".to_owned()),
            })
    }
}

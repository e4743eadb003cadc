//! Finds a firewall in front of the leader's client port, which the leader cannot notice itself. Followers probe the port
//! at the virtual IP, and a leader that none of them reaches hands over.

use std::io;
use std::time::Duration;

use futures::future::join_all;
use operator_api::config::Deployment;
use operator_api::verdict::MemberReport;
use tokio::time::Instant;

use super::probe::{self, Port};
use super::{Monitor, Observed};

/// The interval between probes, and the timeout of each.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The port counts as blocked after this many failed probes in a row.
const FAILURES_MAX: u32 = 2;
/// How long a member avoids leading after its port was blocked. Members cannot probe the port while it follows.
const BLOCKED_FOR: Duration = Duration::from_secs(600);

/// The part of the member's health that says that its port was blocked. A reload clears it.
pub const HEALTH_PART: &str = "firewall";

/// The probes that have failed in a row. They count only against the leader of the term in which they were sent.
#[derive(Debug, Default)]
pub(super) struct FailedProbes {
    term: u64,
    count: u32,
}

impl FailedProbes {
    /// Records a probe that has ended in `term`.
    fn record(&mut self, term: u64, has_failed: bool) {
        // A probe during a failover says nothing about the new leader.
        let is_same_leader = std::mem::replace(&mut self.term, term) == term;
        self.count = if has_failed && is_same_leader {
            self.count.saturating_add(1)
        } else {
            0
        };
    }

    /// Whether the client port of the leader of `term` counts as blocked.
    pub(super) const fn is_blocked_in(&self, term: u64) -> bool {
        self.term == term && self.count >= FAILURES_MAX
    }
}

impl Monitor {
    /// Never returns.
    pub(super) async fn probe_client_port(&self) {
        let (mut blocked, mut former) = (None, Vec::new());
        loop {
            let mut ports = client_ports(&self.0.observed);
            let web = web_port(&self.0.observed).map(|port| port.protocol);
            // The HTTP port changes with each member's restart, so the leader's may be another than this member's.
            let served = self.of_peers(|report| report.http_port.filter(|_| report.member.leads));
            ports.retain(|port| {
                Some(port.protocol) != web || served.iter().all(|own| *own == port.address.port())
            });
            if std::mem::replace(&mut former, ports.clone()) != ports {
                let mut recent = self.0.recent.lock();
                (recent.failed_probes.count, recent.has_reached_client_port) = (0, false);
            }
            let can_probe = self.can_probe(blocked.is_some());
            let probes = ports.into_iter().filter(|_| can_probe).map(async |port| {
                match probe::within(&self.0.observed.node, PROBE_INTERVAL, port.reach()).await {
                    // This machine has no route to the clients' network.
                    Err(error) if error.kind() == io::ErrorKind::NetworkUnreachable => None,
                    outcome => Some((port, outcome.is_ok())),
                }
            });
            let (outcomes, ()) = tokio::join!(join_all(probes), base::next_tick(PROBE_INTERVAL));
            let missed = outcomes
                .iter()
                .flatten()
                .find(|(_, is_reached)| !is_reached)
                .map(|(port, _)| *port);
            let status = self.0.observed.node.status();
            {
                let mut recent = self.0.recent.lock();
                recent.failed_probes.record(status.term, missed.is_some());
                recent.has_reached_client_port |=
                    !status.serving && missed.is_none() && outcomes.iter().any(Option::is_some);
                if let Some(port) = missed.filter(|_| recent.failed_probes.count == FAILURES_MAX) {
                    tracing::warn!(%port, "a client port of the leader does not respond");
                }
            }
            self.hand_over_if_blocked(&mut blocked);
        }
    }

    /// Makes this member ineligible if it leads and no follower reaches it. `blocked` holds the time and term of that.
    fn hand_over_if_blocked(&self, blocked: &mut Option<(Instant, u64)>) {
        let (status, health) = (self.0.observed.node.status(), self.0.observed.node.health());
        // If it was elected again, no better member exists.
        if blocked
            .take_if(|(since, term)| since.elapsed() >= BLOCKED_FOR || status.serving && status.term != *term)
            .is_some()
        {
            return health.well(HEALTH_PART);
        }
        let reports = self.reports();
        // A firewall that admits only the clients' networks must not cause failovers.
        let can_tell = |report: &&MemberReport| {
            report.has_reached_client_port && report.is_eligible && report.leader_id == status.node_id
        };
        let mut probing = reports.iter().filter(can_tell).peekable();
        if status.serving && probing.peek().is_some() && probing.all(|report| report.misses_client_port) {
            *blocked = Some((Instant::now(), status.term));
            self.0.recent.lock().has_reached_client_port = false;
            health.ineligible(HEALTH_PART, "the other members could not reach its client port while it led: open the port in the firewall, and reload the member");
        }
    }

    /// Whether this member is in a position to probe. The leader probes itself only if no follower can.
    fn can_probe(&self, is_blocked: bool) -> bool {
        let (node, others) = (&self.0.observed.node, self.reports());
        let is_alone = node.listening().borrow().is_some() && !others.iter().any(|report| report.is_eligible);
        // A member without a carrier is ineligible, and reaches no address.
        // One whose own port is blocked still reaches those of others.
        (node.is_eligible() || is_blocked) && (is_alone || others.iter().any(|report| report.serves))
    }
}

/// The HTTP port that this member serves; 0 if it has none.
pub(super) fn http_port(observed: &Observed) -> u16 {
    web_port(observed).map_or(0, |port| port.address.port())
}

fn web_port(observed: &Observed) -> Option<Port> {
    (observed.probed)(&observed.config.effective().config).web()
}

/// Each client port at each virtual IP. Pods probe none, because network policies may keep them from these ports.
fn client_ports(observed: &Observed) -> Vec<Port> {
    let config = &observed.config.effective().config;
    if config.deployment() == Deployment::Pod {
        return Vec::new();
    }
    let ports = (observed.probed)(config).of_leader.into_iter();
    ports.flat_map(|port| port.at_virtual_ips(config)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_is_not_blamed_for_the_firewall_of_the_former_one() {
        let mut probes = FailedProbes::default();
        probes.record(4, false);
        probes.record(4, true);
        assert!(!probes.is_blocked_in(4));
        probes.record(4, true);
        assert!(probes.is_blocked_in(4));
        assert!(!probes.is_blocked_in(5), "no probe has ended since the failover");
        probes.record(5, true);
        probes.record(5, true);
        assert!(!probes.is_blocked_in(5), "the first of them began before it");
        probes.record(5, true);
        assert!(probes.is_blocked_in(5));
    }
}

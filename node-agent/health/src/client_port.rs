//! Finds a firewall in front of the leader's client port, which the leader cannot notice itself. Followers probe the port
//! at the virtual IP, and a leader that none of them reaches hands over.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use operator_api::config::Deployment;
use operator_api::config::ServiceSettings;
use operator_api::verdict::MemberReport;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, sleep, timeout};

use super::{Monitor, lock};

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
        let mut blocked = None;
        loop {
            let probed = async {
                let (service, address) = self.leaders_port()?;
                match timeout(PROBE_INTERVAL, probe(&service, address)).await {
                    // This machine has no route to the clients' network.
                    Ok(Err(error)) if error.kind() == io::ErrorKind::NetworkUnreachable => None,
                    outcome => Some(matches!(outcome, Ok(Ok(())))),
                }
            };
            let (is_reachable, ()) = tokio::join!(probed, sleep(PROBE_INTERVAL));
            let term = self.0.observed.node.status().term;
            {
                let mut recent = lock(&self.0.recent);
                recent.failed_probes.record(term, is_reachable == Some(false));
                recent.has_reached_client_port |= is_reachable == Some(true);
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
            lock(&self.0.recent).has_reached_client_port = false;
            health.ineligible(HEALTH_PART, "the other members could not reach its client port while it led: open the port in the firewall, and reload the member");
        }
    }

    /// The address to probe; `None` if this member is in no position to.
    fn leaders_port(&self) -> Option<(ServiceSettings, SocketAddr)> {
        let observed = &self.0.observed;
        let config = &observed.config.effective().config;
        // Network policies may keep pods from the client port, and a member without a carrier reaches no address.
        let address = config
            .leader_addresses()
            .next()
            .filter(|_| config.deployment() != Deployment::Pod)?;
        if !observed.node.is_eligible() || !self.reports().iter().any(|report| report.serves) {
            return None;
        }
        let port = match &config.service {
            ServiceSettings::Tftp(tftp) => tftp.listen.port(),
            ServiceSettings::Kv(kv) => kv.listen.port(),
            ServiceSettings::Adc(adc) => adc.listen.port(),
        };
        Some((config.service.clone(), SocketAddr::new(address, port)))
    }
}

async fn probe(service: &ServiceSettings, address: SocketAddr) -> io::Result<()> {
    match service {
        ServiceSettings::Tftp(_) => {
            let any = if address.is_ipv4() {
                Ipv4Addr::UNSPECIFIED.into()
            } else {
                Ipv6Addr::UNSPECIFIED.into()
            };
            let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
            socket.connect(address).await?;
            // A read request (RFC 1350 §5) in the mode that the leader answers without logging it.
            socket
                .send(format!("\0\x01-\0{}\0", tftp_protocol::packet::PROBE_MODE).as_bytes())
                .await?;
            socket.recv(&mut [0; 128]).await.map(drop)
        }
        _ => TcpStream::connect(address).await.map(drop),
    }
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

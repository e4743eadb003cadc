//! Proves that a member or an edge cache serves reads, by requests to its own client ports. No network policy blocks them.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::Lacks;
use super::probe::{self, Port, PortsOf};
use crate::config::LiveConfig;

/// The interval between requests, and the timeout of each.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// A port needs a successful request within this time. A failover or one lost packet takes less.
const PROOF_AGE_MAX: Duration = Duration::from_secs(7);

/// The ports that this process should serve now.
#[derive(Default)]
pub(super) struct OwnPorts(Mutex<BTreeMap<Port, Proof>>);

struct Proof {
    /// When a request last succeeded, or the port became due.
    at: Instant,
    error: Option<io::Error>,
    /// Whether this is the leader's port of the service's main protocol.
    is_main: bool,
}

impl Proof {
    fn failure(&self) -> Option<&io::Error> {
        self.error.as_ref().filter(|_| self.at.elapsed() >= PROOF_AGE_MAX)
    }
}

impl OwnPorts {
    /// An alarm for each port without a recent proof.
    pub(super) fn failures(&self) -> Vec<String> {
        let proofs = self.0.lock();
        proofs
            .iter()
            .filter_map(|(port, proof)| Some(format!("its {port} fails requests: {}", proof.failure()?)))
            .collect()
    }

    /// Whether the main port responds at none of its addresses. One that refuses, as at its connection limit, still serves
    /// other clients.
    pub(super) fn are_reads_failing(&self) -> bool {
        let proofs = self.0.lock();
        let mut main = proofs.values().filter(|proof| proof.is_main).peekable();
        main.peek().is_some()
            && main.all(|proof| {
                proof
                    .failure()
                    .is_some_and(|error| error.kind() != io::ErrorKind::Other)
            })
    }

    /// Returns at once if the sockets are inherited. They may be shared, as under `local`, so any member could respond.
    pub(super) async fn run(&self, config: &LiveConfig, lacks: &Lacks, probed: PortsOf) {
        while !config.inherits_sockets() {
            // A member that is not ready has its own finding.
            let is_ready = config.node().status().ready && lacks().is_none();
            let ports = if is_ready {
                due(config, probed)
            } else {
                BTreeMap::new()
            };
            self.0.lock().retain(|port, _| ports.contains_key(port));
            let probes = ports
                .into_iter()
                .map(|(port, is_main)| self.probe(config, port, is_main));
            tokio::join!(join_all(probes), sleep(PROBE_INTERVAL));
        }
    }

    async fn probe(&self, config: &LiveConfig, port: Port, is_main: bool) {
        let at = Instant::now();
        let error = probe::within(config.node(), PROBE_INTERVAL, port.request())
            .await
            .err();
        let mut proofs = self.0.lock();
        let at = proofs
            .get(&port)
            .filter(|_| error.is_some())
            .map_or(at, |proof| proof.at);
        proofs.insert(port, Proof { at, error, is_main });
    }
}

/// The ports to probe, each with [`Proof::is_main`].
fn due(live: &LiveConfig, probed: PortsOf) -> BTreeMap<Port, bool> {
    let config = &live.effective().config;
    let all = probed(config);
    let mut ports = BTreeMap::from_iter(all.of_every_member.map(|port| (port.local(config), false)));
    if live.node().listening().borrow().is_some() {
        for (place, port) in all.of_leader.into_iter().enumerate() {
            let mut addresses = port.at_virtual_ips(config);
            if addresses.is_empty() {
                addresses.push(port.local(config));
            }
            ports.extend(addresses.into_iter().map(|port| (port, place == 0)));
        }
    }
    // With port 0, the kernel has chosen a port that the configuration does not name.
    ports.retain(|port, _| port.address.port() != 0);
    ports
        .into_iter()
        .map(|(port, is_main)| (port.for_own_machine(&all.proxy_networks), is_main))
        .collect()
}

//! Decides when a TFTP member without a quorum takes the virtual IP, and serves downloads from its own disk.
//!
//! After a power failure, the other machines may need the boot server in order to start. The member first probes for the
//! address (RFC 5227), because a quorum that it cannot reach may be serving. It yields to any leader, and to any other
//! machine that claims the address.

use std::cmp::Reverse;
use std::time::Duration;

use net::address::Addresses;
use replication::Node;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::config::LiveConfig;
use crate::health::Monitor;

/// How long each probe waits for responses.
const PROBE_INTERVAL: Duration = Duration::from_millis(300);
/// Probes in a row that must go unanswered. Together they last longer than a failover among the other members.
const SILENT_PROBES: usize = 4;
/// How long a probe's result permits holding the address. A process that was paused therefore does not announce it.
const PERMIT: Duration = Duration::from_secs(2);
/// How often a member checks whether it has lost its quorum.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The state of a member that may be the last one running.
pub(super) struct LastMember {
    node: Node,
    config: LiveConfig,
    monitor: Monitor,
    read_only: watch::Sender<bool>,
    /// Until when the member may hold the virtual IPs without a lease.
    permitted_until: watch::Sender<Option<Instant>>,
}

impl LastMember {
    pub(super) fn new(
        node: Node,
        config: LiveConfig,
        monitor: Monitor,
        read_only: watch::Sender<bool>,
    ) -> Self {
        Self {
            node,
            config,
            monitor,
            read_only,
            permitted_until: watch::Sender::new(None),
        }
    }

    /// Watches whether the member serves without a quorum.
    pub(super) fn watch(&self) -> watch::Receiver<bool> {
        self.read_only.subscribe()
    }

    /// Returns a function that says whether the member may hold the virtual IPs without a lease right now.
    pub(super) fn is_serving(&self) -> impl Fn() -> bool + Send + use<> {
        let permitted_until = self.permitted_until.subscribe();
        move || {
            permitted_until
                .borrow()
                .is_some_and(|until| Instant::now() < until)
        }
    }

    /// Never returns.
    pub(super) async fn run(&self) {
        loop {
            base::next_tick(CHECK_INTERVAL).await;
            if !self.node.status().cut_off {
                continue;
            }
            let reason = tokio::select! {
                reason = self.serve() => reason,
                () = self.leader_exists() => "the group has a leader",
            };
            self.permitted_until.send_replace(None);
            if self.read_only.send_if_modified(std::mem::take) {
                info!(reason, "this member stops serving without a quorum");
                // Two members that have taken the address together must not do so again.
                sleep(PROBE_INTERVAL * rand::random_range(0..8)).await;
            }
        }
    }

    /// Takes the virtual IPs once no other machine claims them. Returns why it cannot serve, or no longer can.
    async fn serve(&self) -> &'static str {
        let (mut silent, mut newest, mut first_frames) = (0, 0, None);
        loop {
            let Some(addresses) = self.addresses() else {
                return "it is no longer able or configured to";
            };
            // It yields only once to each newer member, which may be unable to take the address.
            let others = self
                .monitor
                .reports()
                .into_iter()
                .filter(|other| other.is_eligible);
            let reached = others.map(|other| other.applied_index).max().unwrap_or_default();
            if *self.read_only.borrow() && reached > newest.max(self.node.status().applied_index) {
                return "another member has newer files and rules";
            }
            newest = newest.max(reached);
            let probe = move || {
                let frames = net::address::received_frames(&addresses)?;
                net::address::is_claimed(&addresses, PROBE_INTERVAL).map(|is_claimed| (is_claimed, frames))
            };
            let frames = match spawn_blocking(probe).await {
                Ok(Ok((false, frames))) => frames,
                Ok(Ok((true, _))) => return "another machine has the virtual IP",
                Ok(Err(_)) | Err(_) => return "it cannot probe for the virtual IP",
            };
            silent += 1;
            // Any frame shows that a link receives. One such link suffices, because a leader would claim its address there.
            let first = first_frames.get_or_insert_with(|| frames.clone());
            let receives = first.iter().zip(&frames).any(|(first, now)| now != first);
            if *self.read_only.borrow() || receives && silent >= SILENT_PROBES * (1 + self.better_members()) {
                self.permitted_until.send_replace(Some(Instant::now() + PERMIT));
                if self
                    .read_only
                    .send_if_modified(|read_only| !std::mem::replace(read_only, true))
                {
                    warn!(
                        "the group has no quorum: this member takes the virtual IP, and serves its own files read-only"
                    );
                }
            }
        }
    }

    /// The virtual IPs, if this member may serve at them without a quorum.
    fn addresses(&self) -> Option<Addresses> {
        let (config, health) = (&self.config.effective().config, self.node.health());
        let is_enabled = config.service.serves_without_quorum();
        let addresses = crate::config::virtual_ips(config).ok()?;
        addresses.filter(|_| is_enabled && !health.is_ineligible() && !health.is_down())
    }

    /// The number of reachable members that get their turn first, because their files are newer.
    fn better_members(&self) -> usize {
        let status = self.node.status();
        let own = (status.applied_index, Reverse(status.node_id));
        let others = self
            .monitor
            .reports()
            .into_iter()
            .filter(|other| other.is_eligible);
        others
            .filter(|other| (other.applied_index, Reverse(other.node_id)) > own)
            .count()
    }

    /// Resolves when another member leads, or this one does and holds its lease.
    async fn leader_exists(&self) {
        let mut changed = self.node.watch();
        loop {
            let status = self.node.status();
            if status.serving || status.leader.is_some() && status.leader != status.node_id {
                return;
            }
            tokio::select! {
                Ok(()) = changed.changed() => {}
                () = base::next_tick(CHECK_INTERVAL) => {}
            }
        }
    }
}

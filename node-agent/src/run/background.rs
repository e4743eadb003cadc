//! A member's background tasks besides its service: discovery, gossip, and routing clients to the leader.

use std::time::Duration;

use address::Addresses;
use anyhow::Context;
use operator_api::AgentConfig;
use prometheus::Registry;
use replication::Node;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::addresses::VirtualIps;
use crate::admin::Lacks;
use crate::discovery::Discovery;
use crate::kubernetes::{Route, Routing};
use crate::machine::Machine;
use crate::memory;
use crate::telemetry::{self, Certificates};

/// Dependencies of [`BackgroundTasks`].
pub(super) struct Start<'a> {
    pub(super) config: &'a AgentConfig,
    pub(super) machine: Option<Machine>,
    /// The token of the admin port.
    pub(super) token: Option<String>,
    /// The member's Raft node, and its service's readiness check.
    pub(super) node: (&'a Node, &'a Lacks),
    pub(super) route: Option<Route>,
    pub(super) addresses: Option<Addresses>,
    pub(super) registry: &'a Registry,
}

pub(super) struct BackgroundTasks {
    discovery: Discovery,
    /// Tasks that are aborted on drop.
    tasks: JoinSet<()>,
    /// Holds the virtual IPs while this member leads; `None` if none are configured.
    holding: Option<VirtualIps>,
    /// Publishes the leader's address in Kubernetes; `None` outside a pod.
    routing: Option<Routing>,
}

impl BackgroundTasks {
    pub(super) async fn start(start: Start<'_>) -> anyhow::Result<Self> {
        let (config, (node, lacks), registry) = (start.config, start.node, start.registry);
        let hooks = start.machine.as_ref().map(Machine::hooks).unwrap_or_default();
        let holding = start
            .addresses
            .map(|addresses| VirtualIps::start(addresses, node, hooks));
        let discovery = Discovery::new(start.machine.is_some());
        let routing = Routing::start(config, start.route, (node, &discovery), registry)
            .context("publishing the leader in Kubernetes")?;
        let mut tasks = JoinSet::new();
        if let Some(machine) = start.machine {
            let node = (node, lacks.clone());
            tasks = machine.start(config, node, &discovery, registry).await?;
        } else if let Some(token) = start.token.filter(|_| config.cache.is_none()) {
            let gossip = discovery.clone();
            tasks.spawn(gossip.follow_members(config.clone(), token, node.clone(), registry.clone()));
        }
        let probing = node.clone();
        tasks.spawn(async move { probing.end_when_replaced().await });
        tasks.spawn(memory::give_back(node.clone()));
        telemetry::watch_disk(config.data_dir.clone(), registry)?;
        if let Some(certificates) = Certificates::new(config, registry)? {
            tasks.spawn(certificates.follow(node.health()));
        }
        Ok(Self {
            discovery,
            tasks,
            holding,
            routing,
        })
    }

    pub(super) fn discovery(&self) -> Discovery {
        self.discovery.clone()
    }

    /// Stops routing clients to this member, and announces by gossip that it is leaving. Returns by `drain_end` at the
    /// latest; the service must keep running until then. `another_leads` says whether clients have a new leader to go
    /// to.
    pub(super) async fn leave(&mut self, another_leads: bool, drain_end: Instant) {
        if let Some(routing) = &self.routing {
            timeout_at(drain_end, unrouted(&routing.route, another_leads))
                .await
                .ok();
        }
        if let Some(holding) = self.holding.take() {
            holding.stop().await;
        }
        self.discovery.leave().await;
        self.tasks.shutdown().await;
    }
}

/// Waits until Kubernetes routes no client to this pod, not even through a Service that selects all members. Until then
/// the service keeps its ports open, so that packets in flight do not hit a closed port.
async fn unrouted(route: &Route, another_leads: bool) {
    if another_leads || route.is_leaving() {
        route.moved_away().await;
    }
    tokio::time::sleep(ROUTE_SETTLES).await;
}

/// How long kube-proxy may need to apply an EndpointSlice change. An idle kube-proxy applies it at once; a busy one
/// waits up to a second (`minSyncPeriod`). A pod that is deleted with no grace period is killed before this time is
/// over.
const ROUTE_SETTLES: Duration = Duration::from_millis(1500);

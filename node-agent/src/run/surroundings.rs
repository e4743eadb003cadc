//! What a member does beside its service: it finds the others, hears how they are, and leads clients to the leader.

use std::time::Duration;

use address::Addresses;
use anyhow::Context;
use operator_api::AgentConfig;
use prometheus::Registry;
use replication::Node;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::addresses::Holding;
use crate::admin::Lacks;
use crate::kubernetes::{Route, Routing};
use crate::machine::Machine;
use crate::memory;
use crate::neighbours::Neighbourhood;
use crate::telemetry::{self, Certificates};

/// What the start of [`Surroundings`] needs.
pub(super) struct Start<'a> {
    pub(super) config: &'a AgentConfig,
    pub(super) machine: Option<Machine>,
    /// The token of the admin port.
    pub(super) token: Option<String>,
    /// The member's node, and what it lacks before it counts as ready.
    pub(super) node: (&'a Node, &'a Lacks),
    pub(super) route: Option<Route>,
    pub(super) addresses: Option<Addresses>,
    pub(super) registry: &'a Registry,
}

pub(super) struct Surroundings {
    neighbourhood: Neighbourhood,
    /// Tasks that end with this.
    tasks: JoinSet<()>,
    /// Gives this machine the group's addresses while this member leads; `None` if the configuration names none.
    holding: Option<Holding>,
    /// Publishes the leader's address in Kubernetes; `None` outside a pod.
    routing: Option<Routing>,
}

impl Surroundings {
    pub(super) async fn start(start: Start<'_>) -> anyhow::Result<Self> {
        let (config, (node, lacks), registry) = (start.config, start.node, start.registry);
        let holding = start.addresses.map(|addresses| Holding::start(addresses, node));
        let neighbourhood = Neighbourhood::new(start.machine.is_some());
        let routing = Routing::start(config, start.route, (node, &neighbourhood), registry)
            .context("following the leader in Kubernetes")?;
        let mut tasks = JoinSet::new();
        if let Some(machine) = start.machine {
            let node = (node, lacks.clone());
            tasks = machine.start(config, node, &neighbourhood, registry).await?;
        } else if let Some(token) = start.token.filter(|_| config.cache.is_none()) {
            let gossip = neighbourhood.clone();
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
            neighbourhood,
            tasks,
            holding,
            routing,
        })
    }

    pub(super) fn neighbourhood(&self) -> Neighbourhood {
        self.neighbourhood.clone()
    }

    /// Leads no more clients here, and tells the others that this member goes. The service must still run, at the latest
    /// until `drain_end`. `another_leads` says whether clients have a member to go to.
    pub(super) async fn leave(&mut self, another_leads: bool, drain_end: Instant) {
        if let Some(routing) = &self.routing {
            timeout_at(drain_end, unrouted(&routing.route, another_leads))
                .await
                .ok();
        }
        if let Some(holding) = self.holding.take() {
            holding.stop().await;
        }
        self.neighbourhood.leave().await;
        self.tasks.shutdown().await;
    }
}

/// Waits until Kubernetes sends no client to this pod any more, not even through a Service that selects all
/// members. Until then the service keeps its ports open: a client whose packet is on its way must not be told
/// that there is no such port.
async fn unrouted(route: &Route, another_leads: bool) {
    if another_leads || route.is_leaving() {
        route.moved_away().await;
    }
    tokio::time::sleep(ROUTE_SETTLES).await;
}

/// How long kube-proxy may need to apply a change: it does so at once when it has been idle, and otherwise
/// after up to a second (its `minSyncPeriod`). A pod that is deleted without grace does not live that long.
const ROUTE_SETTLES: Duration = Duration::from_millis(1500);

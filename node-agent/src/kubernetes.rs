//! In a pod: keeps the leader's Service pointed at the leader.
//!
//! The Service has no selector. The operator creates its EndpointSlices, and the leader writes itself into them. Raft
//! alone decides who leads, and the slices only mirror it. The API server therefore never affects what a member does
//! for clients, and its outage only delays the update.

mod api;
mod https;
mod metrics;
mod publisher;
mod slice;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use operator_api::AgentConfig;
use prometheus::Registry;
use replication::Node;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::discovery::Discovery;
use api::ApiServer;
use metrics::RouteMetrics;
use publisher::Publisher;
use slice::{Pod, PodRouting};

/// Tracks whether the EndpointSlices route clients to this pod. Clones share the state.
#[derive(Clone)]
pub(crate) struct Route {
    /// For each slice: whether clients are sent to this pod, and since when.
    routings: Vec<watch::Sender<(PodRouting, Instant)>>,
    /// How long a former leader stays in the slices after a leadership transfer.
    listed: Duration,
}

impl Route {
    /// Creates a route that has not read the slices yet. `None` outside a pod.
    pub(crate) fn new(config: &AgentConfig) -> Option<Self> {
        let slices = &config.kubernetes.as_ref()?.leader_slices;
        let drain = Duration::from_secs(config.drain_seconds.into());
        let nowhere = || watch::channel((PodRouting::Elsewhere, Instant::now())).0;
        Some(Self {
            routings: slices.iter().map(|_| nowhere()).collect(),
            listed: drain.saturating_sub(NODES_FOLLOW),
        })
    }

    /// Whether this pod has transferred leadership and is still in a slice, draining.
    pub(crate) fn is_leaving(&self) -> bool {
        self.routings
            .iter()
            .any(|routing| routing.borrow().0 == PodRouting::Leaving)
    }

    /// Whether this pod's responses reach the clients that send to it.
    pub(crate) fn leads_back(&self) -> bool {
        self.routings.iter().all(|routing| {
            let (routing, since) = *routing.borrow();
            gets_back(routing, since.elapsed(), self.listed)
        })
    }

    /// Resolves once no slice sends clients to this pod.
    pub(crate) async fn moved_away(&self) {
        for routing in &self.routings {
            let mut routing = routing.subscribe();
            // Waiting cannot fail: `self` holds the sender.
            routing
                .wait_for(|(routing, _)| *routing == PodRouting::Elsewhere)
                .await
                .ok();
        }
    }
}

/// Whether a pod's responses reach its clients, when it has been in the state `routing` for `lasts`. A former leader
/// stays in the slices for `listed`.
///
/// Responses are lost while the nodes delete their conntrack entries for the pod. That period starts [`RESPONSES_LEAVE`]
/// before the pod leaves the slices, and ends [`NODES_FOLLOW`] after. Packets that arrive later were sent to the pod's
/// own address, so responses reach their senders.
fn gets_back(routing: PodRouting, lasts: Duration, listed: Duration) -> bool {
    match routing {
        PodRouting::Here => true,
        PodRouting::Leaving => lasts < listed.saturating_sub(RESPONSES_LEAVE),
        PodRouting::Elsewhere => lasts >= NODES_FOLLOW,
    }
}

/// Publishes this member in every slice while it leads. Dropping this ends it.
pub(crate) struct Routing {
    pub(crate) route: Route,
    _publishers: JoinSet<()>,
}

impl Routing {
    /// Starts publishing `node` whenever it leads, and updating `route` from the slices. `None` outside a pod.
    pub(crate) fn start(
        config: &AgentConfig,
        route: Option<Route>,
        (node, discovery): (&Node, &Discovery),
        metrics: &Registry,
    ) -> anyhow::Result<Option<Self>> {
        let leads_to: Vec<_> = config.service_leads_to().collect();
        let Some((config, route)) = config.kubernetes.as_ref().zip(route) else {
            return Ok(None);
        };
        let api = Arc::new(ApiServer::new(config).context("reaching the API server")?);
        let pod =
            Arc::new(Pod::new(config, leads_to).map_err(|reason| anyhow!("field kubernetes: {reason}"))?);
        let mut publishers = JoinSet::new();
        for (slice, routing) in config.leader_slices.iter().zip(&route.routings) {
            let publisher = Publisher {
                api: api.clone(),
                pod: pod.clone(),
                slice: slice.clone(),
                node: node.clone(),
                silent: discovery.silent(),
                metrics: RouteMetrics::register(metrics, slice).context("registering metrics")?,
                routing: routing.clone(),
                listed: route.listed,
            };
            publishers.spawn(publisher.run());
        }
        Ok(Some(Self {
            route,
            _publishers: publishers,
        }))
    }
}

/// How long the nodes may take to apply a changed slice; most need less than a second. A former leader leaves the
/// slices this long before its `drainSeconds` are over.
const NODES_FOLLOW: Duration = Duration::from_secs(2);
/// How long a leader that leaves the slices may need to respond to the last packets that it received.
const RESPONSES_LEAVE: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_sent_while_the_nodes_forget_the_flows() {
        let rows = [
            (PodRouting::Here, 0, true),
            (PodRouting::Here, 60_000, true),
            (PodRouting::Leaving, 0, true),
            (PodRouting::Leaving, 2_499, true),
            (PodRouting::Leaving, 2_500, false),
            (PodRouting::Leaving, 60_000, false),
            (PodRouting::Elsewhere, 0, false),
            (PodRouting::Elsewhere, 1_999, false),
            (PodRouting::Elsewhere, 2_000, true),
        ];
        for (routing, lasts, expected) in rows {
            let found = gets_back(routing, Duration::from_millis(lasts), Duration::from_secs(3));
            assert_eq!(found, expected, "{routing:?} for {lasts} ms");
        }
        assert!(!gets_back(PodRouting::Leaving, Duration::ZERO, Duration::ZERO));
    }
}

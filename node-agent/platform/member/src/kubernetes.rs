//! In a pod: keeps the group's Kubernetes Service pointed at the Raft leader.
//!
//! The Service has no selector. The operator creates its EndpointSlices ("slices"), and the leader writes its own
//! address into them. Raft alone decides who leads, and the slices only mirror that. So the API server never affects
//! how a member serves clients. An API server outage only delays the update.
//!
//! A slice's epoch never decreases. Members speak to the API server without the `kube` crate.

mod api;
mod https;
mod metrics;
mod publisher;
mod slice;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use operator_api::MemberConfig;
use prometheus::Registry;
use replication::Node;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::health::discovery::Discovery;
use api::ApiServer;
use metrics::RouteMetrics;
use publisher::Publisher;
use slice::{Pod, PodRouting};

/// Tracks whether the EndpointSlices route clients to this pod. Clones share the state.
#[derive(Clone)]
pub struct Route {
    /// For each EndpointSlice: whether it routes clients to this pod, and since when.
    routings: Vec<watch::Sender<(PodRouting, Instant)>>,
    /// How long a former leader stays in the EndpointSlices after a leadership transfer.
    listed: Duration,
}

impl Route {
    /// Creates the routing state, before any EndpointSlice has been read. Returns `None` outside a pod.
    pub fn new(config: &MemberConfig) -> Option<Self> {
        let slices = &config.kubernetes.as_ref()?.leader_slices;
        let drain = Duration::from_secs(config.drain_seconds.into());
        let nowhere = || watch::channel((PodRouting::Elsewhere, Instant::now())).0;
        Some(Self {
            routings: slices.iter().map(|_| nowhere()).collect(),
            listed: drain.saturating_sub(NODES_FOLLOW),
        })
    }

    /// Whether this pod has transferred leadership, but is still listed in an EndpointSlice while it drains.
    pub fn is_leaving(&self) -> bool {
        self.routings
            .iter()
            .any(|routing| routing.borrow().0 == PodRouting::Leaving)
    }

    /// Whether responses from this pod currently reach their clients. They are lost for a short time while Kubernetes
    /// removes the pod from the Service.
    pub fn leads_back(&self) -> bool {
        self.routings.iter().all(|routing| {
            let (routing, since) = *routing.borrow();
            gets_back(routing, since.elapsed(), self.listed)
        })
    }

    /// Resolves once no EndpointSlice routes clients to this pod.
    pub async fn moved_away(&self) {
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

/// Whether a pod's responses reach its clients. The pod has been in the state `routing` for the duration `lasts`.
/// `listed` is how long a former leader stays in the EndpointSlices.
///
/// Responses are lost while the Kubernetes nodes delete their conntrack entries for the pod. That period starts
/// [`RESPONSES_LEAVE`] before the pod leaves the EndpointSlices, and ends [`NODES_FOLLOW`] after. Packets that arrive
/// later were sent to the pod's own address, so responses reach their senders.
fn gets_back(routing: PodRouting, lasts: Duration, listed: Duration) -> bool {
    match routing {
        PodRouting::Here => true,
        PodRouting::Leaving => lasts < listed.saturating_sub(RESPONSES_LEAVE),
        PodRouting::Elsewhere => lasts >= NODES_FOLLOW,
    }
}

/// The tasks that write this member's address into every EndpointSlice while it leads. They stop on drop.
pub struct Routing {
    /// Whether the EndpointSlices route clients to this pod.
    pub route: Route,
    _publishers: JoinSet<()>,
}

impl Routing {
    /// Starts the tasks that write this pod into the EndpointSlices whenever `node` leads, and that keep `route` up to
    /// date. Returns `None` outside a pod.
    pub fn start(
        config: &MemberConfig,
        route: Option<Route>,
        (node, discovery): (&Node, &Discovery),
        metrics: &Registry,
    ) -> anyhow::Result<Option<Self>> {
        let leads_to: Vec<_> = config.service_leads_to().collect();
        let Some((config, route)) = config.kubernetes.as_ref().zip(route) else {
            return Ok(None);
        };
        let api =
            Arc::new(ApiServer::new(config).context("setting up the client for the Kubernetes API server")?);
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

/// How long the Kubernetes nodes may take to apply a changed EndpointSlice; most need less than a second. A former
/// leader leaves the EndpointSlices this long before its `drainSeconds` are over.
const NODES_FOLLOW: Duration = Duration::from_secs(2);
/// How long a former leader may need to respond to the last packets that it receives before it leaves the
/// EndpointSlices.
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

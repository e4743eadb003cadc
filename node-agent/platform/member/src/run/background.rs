//! A member's background tasks besides its service: its configuration, its health, gossip, and routing clients to the leader.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use keys::rotation::{self, Surroundings};
use operator_api::config::Deployment;
use prometheus::Registry;
use replication::Node;
use replication::edge::UpstreamLink;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::addresses::VirtualIps;
use super::config_changes;
use super::continuous_backup::ContinuousTask;
use super::read_only::LastMember;
use crate::config::machine::Machine;
use crate::config::{LiveConfig, Part, Reconfigure, Setup};
use crate::health::discovery::Discovery;
use crate::health::{Backups, Lacks, Monitor, Observed};
use crate::kubernetes::{Route, Routing};
use crate::machine::describe;
use crate::run::memory;
use crate::service::{Started, agent};
use crate::telemetry::Certificates;

/// Dependencies of [`BackgroundTasks`].
pub(super) struct Start<'a> {
    pub(super) setup: &'a Setup,
    pub(super) machine: Option<Machine>,
    pub(super) started: Parts,
    pub(super) route: Option<Route>,
    /// Tells the service whether to serve without a quorum.
    pub(super) read_only: watch::Sender<bool>,
    /// Tells the service whether all members have the same file sources.
    pub(super) are_sources_agreed: watch::Sender<bool>,
    pub(super) origin: crate::health::Origin,
    pub(super) registry: &'a Registry,
}

/// The parts of a started service that background tasks use.
pub(super) struct Parts {
    node: Node,
    live: LiveConfig,
    reconfigure: Reconfigure,
    lacks: Lacks,
    probed: crate::health::PortsOf,
    upstream: Option<(UpstreamLink, crate::health::Stall)>,
    contents: Option<Arc<dyn backup::ContentSource>>,
}

impl Parts {
    pub(super) fn of(started: &Started) -> Self {
        Self {
            node: started.node.clone(),
            live: started.config.clone(),
            reconfigure: started.reconfigure.clone(),
            lacks: started.lacks.clone(),
            probed: started.probed,
            upstream: started.upstream.clone(),
            contents: started.contents.clone(),
        }
    }
}

pub(super) struct BackgroundTasks {
    discovery: Discovery,
    /// `None` on an edge cache.
    monitor: Option<Monitor>,
    /// Tasks that are aborted on drop.
    tasks: JoinSet<()>,
    /// Holds the virtual IPs while this member serves clients; `None` on an edge cache.
    holding: Option<VirtualIps>,
    /// Publishes the leader's address in Kubernetes; `None` outside a pod.
    routing: Option<Routing>,
    /// `None` on a witness or an edge cache.
    continuous: Option<ContinuousTask>,
}

impl BackgroundTasks {
    pub(super) async fn start(start: Start<'_>) -> anyhow::Result<Self> {
        let (node, live, lacks) = (start.started.node, start.started.live, start.started.lacks);
        let (config, part, registry) = (&start.setup.own, start.setup.part, start.registry);
        let discovery = Discovery::new(start.machine.is_some());
        let monitor = (part != Part::Cache).then(|| {
            Monitor::new(Observed {
                node: node.clone(),
                config: live.clone(),
                lacks: lacks.clone(),
                probed: start.started.probed,
                discovery: discovery.clone(),
                is_witness: part == Part::Witness,
                read_only: start.read_only.subscribe(),
                backups: Backups::open(&config.data_dir),
                origin: start.origin.clone(),
            })
        });
        let hooks = start.machine.as_ref().map(Machine::hooks).unwrap_or_default();
        let tracked = super::stale_connections::gauge(registry)?;
        let holding = monitor.clone().map(|monitor| {
            let last = LastMember::new(node.clone(), live.clone(), monitor, start.read_only);
            VirtualIps::start(&node, &live, last, hooks, tracked)
        });
        let routing = Routing::start(config, start.route, (&node, &discovery), registry)
            .context("publishing the leader in Kubernetes")?;
        let rotation = rotation(start.setup, &node, start.machine.as_ref(), monitor.clone());
        let mut tasks = JoinSet::new();
        if start.machine.is_none() {
            describe::without_seeds(&node, config, &mut tasks);
        }
        if let Some(machine) = start.machine {
            tasks =
                crate::machine::start(machine, &live, (&node, lacks.clone()), &discovery, registry).await?;
        } else if let Some(secret) = live.keys().of_gossip().filter(|_| part != Part::Cache) {
            let (discovery, live, node) = (discovery.clone(), live.clone(), node.clone());
            tasks.spawn(discovery.follow_members(live, secret, node, registry.clone()));
        }
        if let Some(monitor) = &monitor {
            node.enable_state_checks(build());
            monitor.register(registry)?;
            tasks.spawn(monitor.clone().run(start.are_sources_agreed));
            tasks.spawn(config_changes::follow(live.clone(), monitor.clone()));
        }
        if let Some((upstream, stall)) = start.started.upstream {
            let (probes, link) = ((lacks, start.started.probed), (upstream.clone(), stall));
            tasks.spawn(crate::health::check_in(live.clone(), probes, link));
            let cache = node.clone();
            tasks.spawn(async move { match cache.copy_config(&upstream).await {} });
        }
        let continuous = monitor.as_ref().filter(|_| part == Part::Member).map(|monitor| {
            let status = monitor.backups().continuous().clone();
            ContinuousTask::start(live.clone(), start.started.contents, status, start.origin)
        });
        tasks.spawn(rotation);
        tasks.spawn(memory::give_back(node.clone()));
        crate::telemetry::watch_disk(config.data_dir.clone(), node.repairs(), registry)?;
        tasks.spawn(Certificates::new(registry)?.follow(live.watch(), node.health()));
        tasks.spawn(live.follow(start.started.reconfigure));
        tasks.spawn(async move { node.end_when_replaced().await });
        Ok(Self {
            discovery,
            monitor,
            tasks,
            holding,
            routing,
            continuous,
        })
    }

    pub(super) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(task);
    }

    pub(super) fn monitor(&self) -> Option<Monitor> {
        self.monitor.clone()
    }

    pub(super) fn discovery(&self) -> Discovery {
        self.discovery.clone()
    }

    /// Archives the last changes. Call it after the service has stopped.
    pub(super) async fn finish_backup(&mut self) {
        if let Some(continuous) = self.continuous.take() {
            continuous.finish().await;
        }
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

fn rotation(
    setup: &Setup,
    node: &Node,
    machine: Option<&Machine>,
    monitor: Option<Monitor>,
) -> impl Future<Output = ()> + use<> {
    let around = Surroundings {
        node: node.clone(),
        peers: Box::new(move || monitor.as_ref().map(Monitor::peer_keys).unwrap_or_default()),
        seeds: machine.map(Machine::seeds).unwrap_or_default(),
        is_cache: setup.part == Part::Cache,
        is_pod: setup.own.deployment() == Deployment::Pod,
    };
    rotation::follow(setup.keys.clone(), around)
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

/// Identifies this build. If its commit is unknown, the size of the binary tells it from others.
fn build() -> String {
    let binary = std::fs::metadata("/proc/self/exe").ok();
    let size = binary
        .filter(|_| agent().commit == "unknown")
        .map_or(0, |binary| binary.len());
    format!("{} {size}", agent().version)
}

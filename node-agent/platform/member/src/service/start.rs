//! What a service is started with, and what it gives back.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, anyhow};
use base::TextInput;
use futures::future::BoxFuture;
use listenfd::ListenFd;
use operator_api::config::{Durability, Timing};
use prometheus::Registry;
use replication::edge::UpstreamLink;
use replication::{Candidacy, Node, NodeOptions, Replica, ServeError, Shutdown, State};
use tokio::sync::{oneshot, watch};

use super::agent;
use crate::admin::{Detail, Handlers, MissingFiles, PageParts};
use crate::config::machine::Cache;
use crate::config::{Effective, LiveConfig, Reconfigure, Setup};
use crate::health::{ClientPorts, Lacks, PortsOf};
use crate::kubernetes::Route;

/// Starts the node and prepares the service that the configuration names.
pub(crate) async fn start(member: Member<'_>) -> anyhow::Result<Started> {
    let (candidacy, until) = (member.candidacy, member.until.clone());
    let kind = member.setup.own.service.kind();
    // A service with files opens its port only as the leader, and must run on a witness too, to store their content.
    let is_idle = candidacy == Some(Candidacy::Witness) && !kind.has_files();
    let mut started = agent().service(kind)?.start(member).await?;
    if let Some(candidacy) = candidacy {
        started.node.set_candidacy(candidacy);
    }
    if is_idle {
        started.serving = Box::pin(async move {
            until.requested().await;
            Ok(())
        });
    } else {
        started.lacks = await_ports(&started);
    }
    Ok(started)
}

/// Keeps the member unready until its ports are open. Raft can catch up before the service has started, and a client that
/// is sent to a ready member must not be refused.
fn await_ports(started: &Started) -> Lacks {
    let (health, lacks, config) = (
        started.node.health(),
        started.lacks.clone(),
        started.config.clone(),
    );
    for port in &started.ports {
        health.expect_part(port);
    }
    Arc::new(move || match health.starting_part() {
        Some(port) => Some(format!("the {port} is not open yet")),
        None => config.lacks().or_else(&*lacks),
    })
}

/// A configuration, and access to the files that it names.
#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    /// The configuration.
    pub effective: &'a Effective,
    /// False while a configuration is checked for another machine, whose files are not here.
    pub reads_files: bool,
}

impl<'a> Inputs<'a> {
    /// With all files, as in a running member.
    pub const fn all(effective: &'a Effective) -> Self {
        Self {
            effective,
            reads_files: true,
        }
    }

    /// Where to read the file of `option`; `None` if the option is unset, or its file is skipped.
    pub fn get(self, option: &str, path: Option<&PathBuf>) -> Option<TextInput> {
        let input = self.effective.input(option, path?);
        (self.reads_files || matches!(input, TextInput::Memory { .. })).then_some(input)
    }
}

/// What a service is started with.
pub struct Member<'a> {
    /// The member's own configuration, which the group's may override.
    pub setup: &'a Setup,
    /// Whether the member serves without a quorum.
    pub read_only: watch::Receiver<bool>,
    /// Whether all members are known to have the same file sources.
    pub are_sources_agreed: watch::Receiver<bool>,
    /// The member's data directory, owned by this process.
    pub data_dir: &'a Path,
    /// Sockets that the parent process passed.
    pub sockets: ListenFd,
    /// Where the service registers its metrics.
    pub registry: &'a Registry,
    /// Whether the EndpointSlices route clients to this pod; `None` outside a pod.
    pub route: Option<Route>,
    /// Asks the service to stop.
    pub until: Shutdown,
    /// Whether the member is willing to lead; `None` for the default.
    pub candidacy: Option<Candidacy>,
    /// The edge cache settings (upstream group and limits); `None` for a regular member.
    pub cache: Option<&'a Cache>,
}

impl Member<'_> {
    /// The TCP socket for clients, if the parent has passed one, and its address; otherwise `listen`.
    pub fn tcp_socket(&mut self, listen: SocketAddr) -> anyhow::Result<(Option<TcpListener>, SocketAddr)> {
        let socket = self.sockets.take_tcp_listener(0);
        let socket = socket.context("taking the client socket passed by the parent")?;
        let passed = socket.as_ref().map(TcpListener::local_addr).transpose();
        let passed = passed.context("reading the address of the passed socket")?;
        Ok((socket, passed.unwrap_or(listen)))
    }
}

/// A service that is ready to run, and what it contributes to the admin port.
pub struct Started {
    /// The member's Raft node; it runs already.
    pub node: Node,
    /// The configuration that the service was started with.
    pub config: LiveConfig,
    /// Puts a changed configuration into force.
    pub reconfigure: Reconfigure,
    /// On an edge cache: the link to its group, and whether copying over it fails.
    pub upstream: Option<(UpstreamLink, crate::health::Stall)>,
    /// Runs the service while it is polled.
    pub serving: BoxFuture<'static, Result<(), ServeError>>,
    /// Where clients reach the leader.
    pub client_address: String,
    /// The ports that `serving` opens whether or not the member leads, by their names in the member's health.
    pub ports: Vec<&'static str>,
    /// What the service adds to the status for anyone: numbers and settings, but nothing that a client has stored or requested.
    pub detail: Detail,
    /// What a token or a login adds to that: further fields, or a list in its place.
    pub content: Detail,
    /// Says what is missing before this member counts as ready; returns `None` when nothing is.
    pub lacks: Lacks,
    /// `None` when the service has no files.
    pub missing_files: Option<MissingFiles>,
    /// What the service adds to the status page of a reader who has logged in, besides its content.
    pub page_parts: Option<PageParts>,
    /// The client ports that members probe.
    pub probed: PortsOf,
    /// `None` when the service has no files.
    pub contents: Option<Arc<dyn backup::ContentSource>>,
    /// The handlers of the service's own admin routes.
    pub handlers: Handlers,
}

impl Started {
    /// A service that adds nothing to the member. Set the further fields on the result.
    pub fn new(
        (node, config): (Node, LiveConfig),
        client_address: SocketAddr,
        serving: BoxFuture<'static, Result<(), ServeError>>,
    ) -> Self {
        Self {
            node,
            config,
            reconfigure: Arc::new(|_| Ok(())),
            upstream: None,
            serving,
            client_address: client_address.to_string(),
            ports: Vec::new(),
            detail: Arc::new(|| serde_json::json!({})),
            content: Arc::new(|| serde_json::json!({})),
            lacks: Arc::new(|| None),
            missing_files: None,
            page_parts: None,
            probed: |_| ClientPorts::default(),
            contents: None,
            handlers: Handlers::default(),
        }
    }
}

/// The error of a start that finds the member's group replaced by disaster recovery. The member has to restart.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Replaced(String);

/// Starts the Raft node, and determines the member's configuration from its log.
pub async fn start_node<S: State>(setup: &Setup) -> anyhow::Result<(Node, Replica<S>, LiveConfig)> {
    let (config, timing) = (&setup.own, crate::config::timing(&setup.own));
    let (node, replica) = Node::start::<S>(node_options(setup, timing))
        .await
        .map_err(|error| anyhow!(error).context(format!("starting member {}", config.name)))?;
    // Check whether disaster recovery has replaced this group before the service runs. Otherwise two old members that
    // restart together could elect a leader of the obsolete group.
    if node.end_if_replaced().await {
        return Err(Replaced(node.failed().await).into());
    }
    let live = LiveConfig::start(setup.clone(), &node, timing);
    Ok((node, replica, live))
}

/// Runs a service on a dedicated thread, so that the thread that receives a packet also answers it. In a shared
/// runtime, each packet would wake a second thread.
pub fn serve(
    service: impl Future<Output = Result<(), ServeError>> + Send + 'static,
) -> BoxFuture<'static, Result<(), ServeError>> {
    Box::pin(async move {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| ServeError(format!("starting the service's runtime: {error}")))?;
        let (tell_end, end) = oneshot::channel();
        std::thread::Builder::new()
            .name("service".to_owned())
            .spawn(move || {
                // Sending fails if the caller has stopped waiting.
                tell_end.send(runtime.block_on(service)).ok();
            })
            .map_err(|error| ServeError(format!("starting the service's thread: {error}")))?;
        end.await
            .unwrap_or_else(|_| Err(ServeError("the service's thread panicked".to_owned())))
    })
}

fn node_options(setup: &Setup, timing: Timing) -> NodeOptions {
    let config = &setup.own;
    NodeOptions {
        name: config.name.clone(),
        data_dir: config.data_dir.clone(),
        peer_listen: config.peer.listen,
        peer_advertise: config.peer.advertise.clone(),
        admin_advertise: config.admin.advertise.clone(),
        timing: match timing {
            Timing::Lan => replication::Timing::Lan,
            Timing::Edge => replication::Timing::Edge,
        },
        durability: match config.durability {
            Durability::Strict => replication::Durability::Strict,
            Durability::Relaxed => replication::Durability::Relaxed,
        },
        tls: config.peer_tls.as_ref().map(|tls| replication::PeerTls {
            ca_file: tls.ca_file.clone(),
            cert_file: tls.cert_file.clone(),
            key_file: tls.key_file.clone(),
            server_name: tls.server_name.clone(),
            optional: tls.optional,
        }),
        restore: setup.restore_file.clone().map(|file| replication::RestoreFrom {
            file,
            is_optional: setup.may_start_empty,
            service: config.service.kind().name().to_owned(),
            read: backup::read,
        }),
    }
}

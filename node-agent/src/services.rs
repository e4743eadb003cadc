//! Adapters between the agent and its services, one for each cargo feature.
//!
//! A service knows nothing of the agent. Its adapter translates the configuration into the service's options, and connects
//! the service to the admin port.

#[cfg(feature = "adc")]
mod adc;
#[cfg(feature = "kv")]
mod kv;
#[cfg(feature = "tftp")]
mod tftp;

use std::path::Path;
use std::sync::Arc;

use anyhow::anyhow;
use futures::future::BoxFuture;
use listenfd::ListenFd;
use operator_api::AgentConfig;
use operator_api::config::{Durability, ServiceConfig, ServiceKind, Timing};
use prometheus::Registry;
use replication::{Candidacy, Node, NodeOptions, Replica, ServeError, Service, Shutdown};
use tokio::sync::oneshot;

use crate::admin::files::FileStore;
use crate::admin::hub::HubControl;
use crate::admin::{Detail, Lacks};
use crate::kubernetes::Route;
use crate::machine::Cache;

/// Starts the node and prepares the service that the configuration names.
pub(crate) async fn start(member: Member<'_>) -> anyhow::Result<Started> {
    let (candidacy, until) = (member.candidacy, member.until.clone());
    // The TFTP service opens its port only as the leader, and must run on a witness too, to store the files' content.
    let is_idle = candidacy == Some(Candidacy::Witness) && member.config.service.kind() != ServiceKind::Tftp;
    let mut started = prepare(member).await?;
    if let Some(candidacy) = candidacy {
        started.node.set_candidacy(candidacy);
    }
    if is_idle {
        started.serving = Box::pin(async move {
            until.requested().await;
            Ok(())
        });
    }
    Ok(started)
}

async fn prepare(member: Member<'_>) -> anyhow::Result<Started> {
    match &member.config.service {
        #[cfg(feature = "tftp")]
        ServiceConfig::Tftp(options) => tftp::start(options, member).await,
        #[cfg(feature = "kv")]
        ServiceConfig::Kv(options) => kv::start(options, member).await,
        #[cfg(feature = "adc")]
        ServiceConfig::Adc(options) => adc::start(options, member).await,
        #[cfg(not(all(feature = "tftp", feature = "kv", feature = "adc")))]
        other => Err(anyhow!(other.kind().missing_feature())),
    }
}

/// What a service is started with.
pub(crate) struct Member<'a> {
    pub config: &'a AgentConfig,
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

/// A service that is ready to run, and what it contributes to the admin port.
pub(crate) struct Started {
    /// The member's Raft node; it runs already.
    pub node: Node,
    /// Runs the service while it is polled.
    pub serving: BoxFuture<'static, Result<(), ServeError>>,
    /// Where clients reach the leader.
    pub client_address: String,
    /// What the service adds to the status.
    pub detail: Detail,
    /// Says what is missing before this member counts as ready; returns `None` when nothing is.
    pub lacks: Lacks,
    /// `None` when the service has no files.
    pub files: Option<Arc<dyn FileStore>>,
    /// `None` when the service is not a hub.
    pub hub: Option<Arc<dyn HubControl>>,
}

/// The error of a start that finds the member's group replaced by disaster recovery. The member has to restart.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Replaced(String);

async fn start_node<S: Service>(config: &AgentConfig) -> anyhow::Result<(Node, Replica<S::State>)> {
    let (node, replica) = Node::start::<S::State>(node_options(config))
        .await
        .map_err(|error| anyhow!(error).context(format!("starting member {}", config.name)))?;
    // Check whether disaster recovery has replaced this group before the service runs. Otherwise two old members that
    // restart together could elect a leader of the obsolete group.
    if node.end_if_replaced().await {
        return Err(Replaced(node.failed().await).into());
    }
    Ok((node, replica))
}

/// Runs a service on a dedicated thread, so that the thread that receives a packet also answers it. In a shared
/// runtime, each packet would wake a second thread.
fn serve<S: Service>(
    options: S::Options,
    replica: Replica<S::State>,
    until: Shutdown,
) -> BoxFuture<'static, Result<(), ServeError>>
where
    S::Options: 'static,
{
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
                tell_end
                    .send(runtime.block_on(S::serve(options, replica, until)))
                    .ok();
            })
            .map_err(|error| ServeError(format!("starting the service's thread: {error}")))?;
        end.await
            .unwrap_or_else(|_| Err(ServeError("the service's thread panicked".to_owned())))
    })
}

fn node_options(config: &AgentConfig) -> NodeOptions {
    NodeOptions {
        name: config.name.clone(),
        data_dir: config.data_dir.clone(),
        peer_listen: config.peer.listen,
        peer_advertise: config.peer.advertise.clone(),
        admin_advertise: config.admin.advertise.clone(),
        timing: match config.timing {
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
        restore: config.restore_from.as_ref().map(|file| replication::RestoreFrom {
            file: file.clone(),
            service: config.service.kind().name().to_owned(),
            read: backup::reader(config),
        }),
    }
}

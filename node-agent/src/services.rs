//! The list of services, with everything that the agent knows of each one.
//!
//! A service knows nothing of the agent. What it contributes to the admin port (its files, its part of the
//! status) and to `quorate-agent local` is adapted in its file here.

mod adc;
mod kv;
mod tftp;

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use futures::future::BoxFuture;
use listenfd::ListenFd;
use operator_api::config::{Durability, ServiceConfig, Timing};
use operator_api::{AgentConfig, ServiceKind};
use prometheus::Registry;
use replication::{Node, NodeOptions, Replica, ServeError, Service, Shutdown};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use tokio::sync::oneshot;

use crate::admin::files::FileStore;
use crate::admin::hub::HubDesk;
use crate::admin::{Detail, Lacks};
use crate::kubernetes::Route;
use crate::machine::Cache;

/// Makes everything that lists the services.
macro_rules! services {
    ($($service:ident in $file:ident;)+) => {
        /// Starts the node and prepares the service that the configuration names.
        pub(crate) async fn start(member: Member<'_>) -> anyhow::Result<Started> {
            match &member.config.service {
                $(ServiceConfig::$service(options) => $file::start(options, member).await,)+
            }
        }

        /// The options of `quorate-agent local` that belong to single services.
        #[derive(Debug, clap::Args)]
        // A group would have the name of the type, which those of the services have, too.
        #[group(skip)]
        pub(crate) struct LocalArgs {
            $(
                #[command(flatten)]
                $file: $file::LocalArgs,
            )+
        }

        impl LocalArgs {
            /// The options of one service.
            pub(crate) fn of(&self, service: ServiceKind) -> &dyn LocalOptions {
                match service {
                    $(ServiceKind::$service => &self.$file,)+
                }
            }
        }

        /// The service's part of the configuration of a member of a local group.
        pub(crate) fn local_config(
            service: ServiceKind,
            member: &LocalMember<'_>,
        ) -> anyhow::Result<ServiceConfig> {
            match service {
                $(ServiceKind::$service => $file::local_config(member),)+
            }
        }

        /// The configuration of a member on a machine of its own: that of a local group, with these options in the
        /// place of its own.
        pub(crate) fn machine_config(
            service: ServiceKind,
            member: &LocalMember<'_>,
            options: Map<String, Value>,
        ) -> anyhow::Result<ServiceConfig> {
            match service {
                $(ServiceKind::$service => $file::machine_config(member, options),)+
            }
        }

        /// What a person can do to see that the service at `address` works. `keyprint` is the fingerprint of the
        /// server's certificate, if clients recognize the server by it.
        pub(crate) fn try_it(service: ServiceKind, address: SocketAddr, keyprint: Option<&str>) -> String {
            match service {
                $(ServiceKind::$service => $file::try_it(address, keyprint),)+
            }
        }
    };
}

services! {
    Tftp in tftp;
    Kv in kv;
    Adc in adc;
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
    /// Whom the leader's EndpointSlices name; `None` outside a pod.
    pub route: Option<Route>,
    /// Asks the service to stop.
    pub until: Shutdown,
    /// What this process follows and holds if it is a cache.
    pub cache: Option<&'a Cache>,
}

/// What `quorate-agent local` asks of a service's options.
pub(crate) trait LocalOptions {
    /// What they choose for the group. The directory of the group remembers it.
    fn choose(&self) -> anyhow::Result<Chosen>;

    /// The option that chooses another port than that of `address`, for error messages.
    fn port_option(&self, address: SocketAddr) -> &'static str;

    /// A directory whose files are brought into the group at this start, if any.
    fn root(&self) -> Option<&Path> {
        None
    }
}

/// What the options of a service choose; `None` stands for the default.
#[derive(Debug, Default)]
pub(crate) struct Chosen {
    /// The address where the leader serves clients.
    pub ip: Option<IpAddr>,
    /// The port where the leader serves clients.
    pub port: Option<u16>,
    /// What only this service can choose, as it is remembered.
    pub own: Map<String, Value>,
}

impl Chosen {
    /// Adds what only this service can choose.
    fn with<T: Serialize>(self, own: &T) -> anyhow::Result<Self> {
        match serde_json::to_value(own)? {
            Value::Object(own) => Ok(Self { own, ..self }),
            other => Err(anyhow!("`{other}` is no object")),
        }
    }
}

/// A member of a local group, for the service's part of its configuration.
#[derive(Debug)]
pub(crate) struct LocalMember<'a> {
    /// Where the leader serves clients.
    pub leader: SocketAddr,
    /// The member's own address for clients. `None` when only the leader serves clients.
    pub own: Option<SocketAddr>,
    /// Where all members answer HTTP clients; `None` if they do not.
    pub web: Option<SocketAddr>,
    /// [`Chosen::own`], of this start or an earlier one.
    pub chosen: &'a Map<String, Value>,
    /// A directory whose files the group has while it runs, if any.
    pub root: Option<&'a Path>,
    /// The file with the key for passwords, the same for all members.
    pub password_key_file: &'a Path,
}

impl LocalMember<'_> {
    /// Reads what [`Chosen::with`] was given.
    fn chosen<T: DeserializeOwned>(&self) -> anyhow::Result<T> {
        serde_json::from_value(Value::Object(self.chosen.clone()))
            .context("in the options that are remembered")
    }
}

/// Puts options in the place of those of `config`.
fn with_options(config: &ServiceConfig, options: Map<String, Value>) -> anyhow::Result<ServiceConfig> {
    let mut config = serde_json::to_value(config)?;
    if let Some(fields) = config.as_object_mut() {
        fields.extend(options);
    }
    Ok(serde_json::from_value(config)?)
}

/// Makes the paths in these fields absolute, because the next start may have another working directory.
fn make_absolute(options: &mut Value, fields: &[&str]) -> std::io::Result<()> {
    for field in fields {
        if let Some(Value::String(path)) = options.pointer_mut(field) {
            *path = std::path::absolute(&*path)?.to_string_lossy().into_owned();
        }
    }
    Ok(())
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
    pub hub: Option<Arc<dyn HubDesk>>,
}

/// The error of a start that finds the member's group replaced by disaster recovery. The member has to restart.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Replaced(String);

async fn start_node<S: Service>(config: &AgentConfig) -> anyhow::Result<(Node, Replica<S::State>)> {
    let (node, replica) = Node::start::<S::State>(node_options(config))
        .await
        .map_err(|error| anyhow!(error).context(format!("starting member {}", config.name)))?;
    // Before the service runs: two members that return together could elect a leader of their replaced group.
    if node.end_if_replaced().await {
        return Err(Replaced(node.failed().await).into());
    }
    Ok((node, replica))
}

/// Runs a service on a thread of its own. So the thread that waited for a packet also answers it; in a shared
/// runtime each packet would wake another thread.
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
                // Sending fails when nobody waits for the end any more.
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
            read: crate::backup::reader(config),
        }),
    }
}

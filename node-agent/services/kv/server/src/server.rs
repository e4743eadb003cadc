//! Starts the service, and serves clients on the member's own port and on the leader's port.

mod authority;
mod http2;
mod layers;
mod listener;
mod monitoring;
#[cfg(simulation)]
pub mod simulated;

use std::net::SocketAddr;
use std::path::PathBuf;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use kv_core::KvState;
use net::front::{ConnectionLimit, Connections, LeaderPort, Listener};
use replication::{Replica, ServeError, Shutdown};
use tokio::sync::watch;
use tokio_util::task::TaskTracker;

use crate::requests::RequestSettings;

pub use crate::cache::{KvCacheLink, KvCacheOptions};
pub use crate::requests::LiveSettings;
pub use crate::requests::access::{AdminTokens, Entry, PROTOCOLS, load_tokens};
pub use crate::requests::metrics::Metrics;
pub use crate::requests::quota::Quota;
pub use crate::requests::status::{StatusHandle, detail, journal_tail};
use layers::Layers;
pub use listener::CA_PATH;
use listener::ClientConnection;
pub use net::front::{ClientCas, MEMBER_PORT};

/// What the server needs beside its replica.
#[derive(Debug)]
pub struct Options {
    /// The TCP address that only the current leader serves.
    pub listen: SocketAddr,
    /// A socket that is already bound to `listen`. A parent process holds it, so that the port stays open during a
    /// failover.
    pub socket: Option<std::net::TcpListener>,
    /// The store's options.
    pub live: watch::Receiver<LiveSettings>,
    /// The file in which this member queues offline writes.
    pub outbox_file: PathBuf,
    /// The registered metrics, which the service updates.
    pub metrics: Metrics,
    /// A handle that the service fills in at startup. The status page and the metrics read the service's state through
    /// it.
    pub shown: StatusHandle,
    /// The link to the upstream group, if this process is an edge cache.
    pub cache: Option<KvCacheLink>,
}

impl Options {
    fn settings(&self, live: LiveSettings) -> RequestSettings {
        RequestSettings {
            live,
            retention: None,
            outbox_file: self.outbox_file.clone(),
            metrics: self.metrics.clone(),
            status: self.shown.clone(),
        }
    }
}

/// Runs the store on this member until shutdown is requested.
pub fn serve(
    options: Options,
    replica: Replica<KvState>,
    until: Shutdown,
) -> BoxFuture<'static, Result<(), ServeError>> {
    // The box keeps the server's code in this crate, instead of compiling it again in the caller's.
    async move {
        let mut live = options.live.clone();
        let tasks = TaskTracker::new();
        // The start reads the disk. A borrow that lasted through a stall would block the sender's thread.
        let first = live.borrow_and_update().clone();
        let (member_listen, metrics_listen) = (first.settings.member_listen, first.settings.metrics_listen);
        let limit = ConnectionLimit::new(first.connections_max(), 0);
        let layers = Layers::start(
            options.settings(first),
            options.cache.clone(),
            &replica,
            until.clone(),
            &tasks,
        )?;
        // Tokens that were sent before the start had filled the status handle must be in force before a port opens.
        if live.has_changed().unwrap_or_default() {
            let newer = live.borrow_and_update();
            limit.set(newer.connections_max(), 0);
            layers.handles.reconfigure(&newer, &tasks);
        }
        let own = Listener::bind(member_listen)
            .map_err(|error| ServeError(format!("binding {member_listen}: {error}")))?;
        let monitoring = monitoring::open(metrics_listen, layers.handles.clone(), until.clone())?;
        replica.health().well(MEMBER_PORT);
        let port = LeaderPort::tcp(options.listen, replica);
        let connections =
            Connections::new(limit.clone(), ClientConnection::new(&layers, until.clone())).on_all_cores();
        let reconfigure = async {
            while live.changed().await.is_ok() {
                let live = live.borrow_and_update();
                limit.set(live.connections_max(), 0);
                layers.handles.reconfigure(&live, &tasks);
            }
            std::future::pending().await
        };
        tokio::select! {
            () = reconfigure => {}
            () = connections.accept(&own) => {}
            () = connections.accept_as_leader(port, options.socket.as_ref()) => {}
            () = monitoring => {}
            () = layers.run() => {}
            () = until.requested() => {}
        }
        drop(own);
        connections
            .ended(listener::IDLE_LINGER + listener::DRAIN_TIMEOUT)
            .await;
        Ok(())
    }
    .boxed()
}

//! Starts the service, and serves clients on the member's own port and on the leader's port.

mod http2;
mod layers;
mod listener;
#[cfg(simulation)]
pub mod simulated;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use front::{ConnectionLimit, Connections, LeaderPort, Listener};
use kv_requests::Settings;
use kv_requests::history::Retention;
use kv_store::{KvState, Policy};
use replication::{Replica, ServeError, Service, Shutdown};
use tokio_util::task::TaskTracker;

pub use crate::compat::server::*;
pub use kv_cache::{Cache, CacheTerms};
pub use kv_requests::access::AccessFiles;
pub use kv_requests::metrics::Metrics;
pub use kv_requests::status::{StatusHandle, alarm_at, detail};
use layers::Layers;
use listener::ClientConnection;

/// Options of the service. All numbers are greater than 0.
#[derive(Debug)]
pub struct Options {
    /// The TCP address at which clients find the leader, whoever that is.
    pub listen: SocketAddr,
    /// A socket bound to it already, held by a parent process so that the port is never closed between two
    /// leaders.
    pub socket: Option<std::net::TcpListener>,
    /// The TCP address that this member serves, whoever leads.
    pub member_listen: SocketAddr,
    /// Largest value that is accepted, in bytes.
    pub value_bytes_max: usize,
    /// Quota for the whole store, in bytes: a change that would grow it beyond is refused.
    pub quota_bytes: u64,
    /// Client connections that are open at a time, on both addresses together.
    pub connections_max: usize,
    /// How long a caller whose request is in doubt waits beyond its timeout, before the answer is `unknown`.
    pub doubt: Duration,
    /// Conflict policies by key prefix; the longest prefix that fits counts. A policy decides what happens to
    /// a remembered write when a quorum wrote the key meanwhile.
    pub policies: Vec<(String, Policy)>,
    /// File of the outbox: the writes that this member accepted without a quorum.
    pub outbox_file: PathBuf,
    /// Files with the clients' tokens, and with the certificate of both addresses.
    pub access: AccessFiles,
    /// The registered metrics, which the service updates.
    pub metrics: Metrics,
    /// Filled when the service starts, for the status page and the metrics.
    pub shown: StatusHandle,
    /// What this process follows if it is a cache.
    pub cache: Option<Cache>,
}

impl Options {
    fn settings(&self) -> Settings {
        Settings {
            value_bytes_max: self.value_bytes_max,
            quota_bytes: self.quota_bytes,
            doubt: self.doubt,
            retention: Retention::of_quota(self.quota_bytes),
            policies: self.policies.clone(),
            outbox_file: self.outbox_file.clone(),
            access: self.access.clone(),
            client_port: self.member_listen.port(),
            metrics: self.metrics.clone(),
            status: self.shown.clone(),
        }
    }
}

/// The key-value service.
pub struct Kv;

impl Service for Kv {
    type Options = Options;
    type State = KvState;

    async fn serve(options: Options, replica: Replica<KvState>, until: Shutdown) -> Result<(), ServeError> {
        let tasks = TaskTracker::new();
        let layers = Layers::start(
            options.settings(),
            options.cache.clone(),
            &replica,
            until.clone(),
            &tasks,
        )?;
        let own = Listener::bind(options.member_listen)
            .map_err(|error| ServeError(format!("binding {}: {error}", options.member_listen)))?;
        let port = LeaderPort::tcp(options.listen, replica);
        let limit = ConnectionLimit::new(options.connections_max, 0);
        let connections = Connections::new(limit, ClientConnection::new(&layers, until.clone()));
        tokio::select! {
            () = connections.accept(&own) => {}
            () = connections.accept_as_leader(port, options.socket.as_ref()) => {}
            () = layers.run() => {}
            () = until.requested() => {}
        }
        drop(own);
        connections
            .ended(listener::IDLE_LINGER + listener::DRAIN_TIMEOUT)
            .await;
        Ok(())
    }
}

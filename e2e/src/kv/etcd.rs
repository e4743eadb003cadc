//! Clients of etcd's API, over real connections, and the checks of what they saw.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use etcd_clients::{Body, Members, Sending, http};
use futures::future::BoxFuture;
use linearizability::revisions::{self, Checked};
use parking_lot::Mutex;
use tonic::codegen::Service as _;
use tonic::transport::{Channel, Endpoint};

/// Number of clients, not counting the one that watches all changes.
const CLIENTS: u64 = 8;
/// The longest pause between two requests of a client.
const PAUSE: Duration = Duration::from_millis(6);
/// How long a member may take to accept a connection.
const CONNECT_WITHIN: Duration = Duration::from_secs(1);

/// The clients of one load.
pub(super) struct EtcdClients {
    sockets: Arc<Sockets>,
    load: Arc<etcd_clients::Load>,
}

struct Sockets {
    addresses: Vec<String>,
    /// A connection to each member. They end with the runtime in which they were opened.
    channels: Mutex<Vec<Channel>>,
    started: Instant,
    stop: Arc<AtomicBool>,
}

impl std::fmt::Debug for EtcdClients {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("EtcdClients")
    }
}

impl EtcdClients {
    /// Creates clients for the members at these `host:port` addresses. They run until the stop flag is set.
    pub(super) fn new(addresses: Vec<String>, seed: u64, started: Instant, stop: Arc<AtomicBool>) -> Self {
        let sockets = Arc::new(Sockets {
            addresses,
            channels: Mutex::default(),
            started,
            stop,
        });
        let load = etcd_clients::Load::new(sockets.clone(), seed, PAUSE);
        Self { sockets, load }
    }

    /// Enables authentication, and returns root's token.
    pub(super) fn enable_authentication(&self) -> anyhow::Result<String> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        runtime.block_on(async {
            self.sockets.connect()?;
            let token = tokio::time::timeout(crate::clock::DEADLINE, self.load.enable_authentication()).await;
            Ok(token
                .ok()
                .flatten()
                .context("authentication cannot be enabled")?
                .to_owned())
        })
    }

    /// Number of permissions that were used and then revoked.
    pub(super) fn revoked(&self) -> u64 {
        self.load.revoked()
    }

    /// The clients, to be run in the present runtime.
    pub(super) fn start(&self) -> anyhow::Result<Vec<BoxFuture<'static, ()>>> {
        self.sockets.connect()?;
        Ok(self.load.clients(CLIENTS))
    }

    /// The smaller of two counts: changes made, and reads of old revisions.
    pub(super) fn progress(&self) -> u64 {
        self.load.progress()
    }

    /// Reads the MVCC history from all members, which must be up, and checks everything that the clients observed.
    pub(super) async fn check(&self) -> anyhow::Result<Checked> {
        self.sockets.connect()?;
        let ended = self.load.end().await;
        // A violation in the clients' history is more informative than a failed final read, so report it first.
        let checked = revisions::check(&self.load.calls());
        let checked = checked.and_then(|checked| ended.map(|()| checked));
        checked.map_err(|how| anyhow!("clients of etcd's API: {how}"))
    }
}

impl Sockets {
    fn connect(&self) -> anyhow::Result<()> {
        let connect = |address: &String| -> anyhow::Result<Channel> {
            let endpoint = Endpoint::from_shared(format!("http://{address}"));
            let endpoint = endpoint.with_context(|| format!("connecting to {address}"))?;
            Ok(endpoint.connect_timeout(CONNECT_WITHIN).connect_lazy())
        };
        *self.channels.lock() = self.addresses.iter().map(connect).collect::<Result<_, _>>()?;
        Ok(())
    }
}

impl Members for Sockets {
    fn count(&self) -> usize {
        self.addresses.len()
    }

    fn send(&self, member: usize, request: http::Request<Body>) -> Sending {
        let mut channel = self.channels.lock()[member].clone();
        Box::pin(async move {
            poll_fn(|context| channel.poll_ready(context)).await?;
            Ok(channel.call(request).await?)
        })
    }

    fn now(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    fn stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

//! The TFTP server. It runs on every member and serves clients on the leader.
//!
//! A follower stores the content and receives each client's position from the leader, so that it can take over at any
//! moment. The leader owns the socket and runs all transfers in one loop in one task, without locks between them.

mod leader;
mod mtu;
mod nat;
mod open;
mod read_only;
mod session;
mod socket;
mod volatile;

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use net::front::{LeaderPort, Turn};
use replication::{Replica, ServeError, Shutdown};
use tftp_core::packet::encode_error;
use tftp_core::refusal::Refusal;
use tftp_core::state::{SessionKey, TftpState};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::content::ContentStore;
use crate::files::Files;
use crate::requests::positions::PositionTable;
use crate::requests::{Backend, Controls, ExplainCacheMiss, LiveSettings, Metrics};
use volatile::VolatileDownloads;

pub use nat::MovingAddress;
pub use socket::bind;

use leader::Leader;
use nat::KeptPort;
use nat::relay::{self, Relayed};
use read_only::ReadOnlyServer;
use socket::{Batch, ServerSocket};

/// Configuration of the TFTP service.
pub struct Options {
    /// The UDP address that the leader serves.
    pub listen: SocketAddr,
    /// A socket that is already bound to `listen`. The parent process keeps it open, so that the port is never closed
    /// during a failover.
    pub socket: Option<std::net::UdpSocket>,
    /// Set when clients reach the leader through NAT, as behind a Kubernetes Service. Transfers are then identified
    /// without the server's address. Followers keep their port open and relay datagrams to the leader, because clients
    /// are still routed to a former leader for a while.
    pub address_moves: Option<MovingAddress>,
    /// Reads and changes the group's files, and fetches their content from other members.
    pub files: Files,
    /// The files' content on this member's disk.
    pub store: ContentStore,
    /// The limits and rules. A change applies to the next request; running transfers continue.
    pub controls: Controls,
    /// Set on an edge cache, to explain cache misses to clients. An edge cache rejects uploads.
    pub absent: Option<ExplainCacheMiss>,
    /// The service's Prometheus metrics.
    pub metrics: Metrics,
}

impl Options {
    /// Source addresses for outgoing packets, used when the address that the client sent to is unknown.
    fn sources(&self) -> Vec<IpAddr> {
        let moving = self.address_moves.as_ref();
        moving.map(|moving| moving.leads_to.clone()).unwrap_or_default()
    }

    /// Allocates the receive buffers for the UDP socket. They hold the blocks of uploads only if `settings` allow any.
    fn batch(&self, settings: &LiveSettings) -> Batch {
        Batch::new(self.address_moves.is_some(), !settings.uploads.rules.is_empty())
    }
}

impl From<&Options> for Backend {
    fn from(options: &Options) -> Self {
        Self {
            files: options.files.clone(),
            absent: options.absent.clone(),
            metrics: options.metrics.clone(),
            controls: options.controls.clone(),
        }
    }
}

/// State shared by the server's tasks.
struct Context {
    options: Options,
    replica: Replica<TftpState>,
    position_table: PositionTable,
    volatile: VolatileDownloads,
}

impl Context {
    /// The limits and rules in force.
    fn settings(&self) -> Arc<LiveSettings> {
        self.options.controls.settings()
    }

    /// Counts and logs a refused request for `file`, and returns the ERROR for it. Administrators rely on that log line to
    /// find out why a device does not boot.
    fn refuse(&self, key: SessionKey, file: &str, refusal: &Refusal) -> Vec<u8> {
        self.options.metrics.request(refusal.result);
        self.options.metrics.request_log().refused(key, file, refusal);
        encode_error(refusal.code, &refusal.message)
    }
}

/// Runs the TFTP server on this member until shutdown is requested.
pub fn serve(
    options: Options,
    replica: Replica<TftpState>,
    until: Shutdown,
) -> BoxFuture<'static, Result<(), ServeError>> {
    // The box keeps the server's code in this crate, instead of compiling it again in the caller's.
    async move {
        let files = options.files.clone();
        let (answerer, mut relayed) = relay::answerer(&files);
        let (answerer, handed_over) = read_only::handover::answerer(answerer);
        let request_log = options.metrics.request_log().clone();
        replica.set_request_handler(request_log.clone().answerer(answerer));
        let position_table = options.metrics.position_table();
        let context = Arc::new(Context {
            volatile: VolatileDownloads::new(replica.clone()),
            options,
            replica,
            position_table,
        });
        let told = context.replica.told();
        // Run background work in separate tasks, so that a packet wakes only the leader's loop.
        let mut beside = JoinSet::new();
        let keeping_until = until.clone();
        beside.spawn(async move { files.run(keeping_until).await });
        beside.spawn(listen(context.clone(), told));
        beside.spawn(maintain(context.clone()));
        beside.spawn(request_log.share(context.replica.clone()));
        let (controls, files) = (context.options.controls.clone(), context.options.files.clone());
        beside.spawn(controls.maintain_naming(files, context.replica.clone()));
        beside.spawn(read_only::continue_downloads(context.clone(), handed_over));
        let port = LeaderPort::udp(context.options.listen, context.replica.clone());
        let kept = KeptPort::new(&context.options, port.port());
        if let Some(kept) = &kept {
            beside.spawn(kept.notice_pauses());
        }
        tokio::select! {
            Some(ended) = beside.join_next() => ended.map_err(|error| ServeError(error.to_string())),
            () = alternate(&context, port, kept, &mut relayed, &until) => Ok(()),
        }
    }
    .boxed()
}

/// Switches between the leader and follower roles as leadership changes, until shutdown is requested.
async fn alternate(
    context: &Arc<Context>,
    mut port: LeaderPort<TftpState>,
    mut kept: Option<KeptPort<'_>>,
    relayed: &mut mpsc::Receiver<Relayed>,
    until: &Shutdown,
) {
    let (options, replica) = (&context.options, &context.replica);
    let mut read_only = ReadOnlyServer::new(context.clone());
    while !until.is_requested() {
        let turn = tokio::select! {
            () = until.requested() => return,
            turn = port.turn(|| open(options, kept.as_mut())) => turn,
        };
        options.metrics.leading(matches!(turn, Turn::Lead { .. }));
        match turn {
            Turn::Lead { term, socket } => {
                let leader = Leader::new(context.clone(), socket, term, read_only);
                read_only = leader.run(port.leadership(), relayed, until).await;
            }
            Turn::Follow { leader } => {
                let following = async {
                    match &mut kept {
                        Some(kept) => kept.follow(replica, leader).await,
                        None => read_only.serve(|| open(options, None)).await,
                    }
                };
                tokio::select! {
                    () = until.requested() => {}
                    () = port.changed() => {}
                    () = following => {}
                }
            }
        }
    }
}

/// Opens the client port for a leader.
fn open(options: &Options, kept: Option<&mut KeptPort<'_>>) -> io::Result<ServerSocket> {
    let socket = match (kept, &options.socket) {
        (Some(kept), _) => kept.socket()?,
        (None, Some(socket)) => socket.try_clone()?,
        (None, None) => bind(options.listen)?,
    };
    ServerSocket::new(socket, options.sources())
}

/// Receives the download positions (last acknowledged blocks) that the leader publishes, and records them for a
/// failover. Also receives the requests that other members have served.
async fn listen(context: Arc<Context>, mut told: Option<mpsc::Receiver<replication::PeerMessage>>) {
    while let Some(messages) = &mut told
        && let Some(told) = messages.recv().await
    {
        context.position_table.update(&told);
        context.options.metrics.request_log().receive(&told);
    }
    std::future::pending().await
}

/// Removes ended sessions from the position table, and keeps the content of the downloads that are not in the log.
async fn maintain(context: Arc<Context>) {
    /// Far below the grace period of unreferenced content.
    const INTERVAL: Duration = Duration::from_secs(5);
    loop {
        tokio::time::sleep(INTERVAL).await;
        let small = volatile::records(&context.replica)
            .inspect(|record| context.options.files.touch(record.fixed.content));
        let small = BTreeSet::from_iter(small.map(|record| record.id));
        context.replica.local(|state| {
            let lives = |id| small.contains(&id) || state.session(id).is_some();
            context
                .position_table
                .forget_unless(state.sessions().len() + small.len(), lives);
        });
    }
}

/// Lists the running downloads for the status page, large ones and the newest first, at most `rows_max`.
pub fn transfers(replica: &Replica<TftpState>, metrics: &Metrics, rows_max: usize) -> serde_json::Value {
    let mut records = replica.local(|state| Vec::from_iter(state.sessions().rev().take(rows_max).cloned()));
    records.extend(volatile::records(replica).rev().take(rows_max - records.len()));
    let rows = records.iter().map(|record| {
        let fixed = &record.fixed;
        let acked = metrics.position(record.id).max(record.acked.unwrap_or(0));
        serde_json::json!({
            "client": fixed.key.peer().to_string(),
            "file": fixed.path.as_str(),
            "bytes": acked.saturating_mul(fixed.block_size.into()).min(fixed.size),
            "size": fixed.size,
            "blockSize": fixed.block_size,
            "windowSize": fixed.window_size,
        })
    });
    rows.collect()
}

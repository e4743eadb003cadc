//! The server of the key-value store: HTTP on every member's own port, and on the port of the leader. Nothing
//! else opens sockets.

mod access;
mod answers;
mod batcher;
mod bodies;
mod budget;
mod bus;
mod cache;
mod changes;
mod deadline;
mod etcd;
mod events;
mod followers;
mod group_tokens;
mod grpc;
mod handed;
mod http;
mod http2;
mod journal;
mod leader;
mod leases;
mod local_writes;
mod logs;
mod metrics;
mod numbers;
mod outbox;
mod outcomes;
mod outgoing;
mod past;
mod perform;
mod quota;
mod range;
mod reads;
mod responses;
mod sessions;
#[cfg(simulation)]
pub mod simulated;
mod watching;
mod writes;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use front::{ConnectionLimit, Connections, LeaderPort, Listener};
use replication::{Replica, ServeError, Service, Shutdown};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, mpsc, watch};
use tokio_util::task::TaskTracker;

use crate::state::{KvState, Policy};
use access::Access;
pub use access::AccessFiles;
use batcher::Proposal;
use budget::Budget;
pub use cache::{Cache, CacheTerms};
use changes::LargeRevisions;
use leader::LeaderClient;
pub use metrics::Metrics;
use numbers::Numbers;
use outbox::{Merger, Outbox};
use past::Retention;
use reads::Reads;

/// The file beside the outbox in which an edge cache keeps the digests of its group's tokens.
const GROUP_TOKENS_FILE: &str = "group-tokens";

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
    pub shown: Shown,
    /// What this process follows if it is a cache.
    pub cache: Option<Cache>,
}

/// What the status page and the metrics read of a running service: its outbox, and whether its access files
/// can be used. Empty until the service runs.
#[derive(Clone, Default)]
pub struct Shown(Arc<OnceLock<(Outbox, Access)>>);

impl std::fmt::Debug for Shown {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Shown")
    }
}

/// The key-value service.
pub struct Kv;

/// What the connections share.
struct Context {
    access: Access,
    metrics: Metrics,
    replica: Replica<KvState>,
    leader: Arc<LeaderClient>,
    /// The queue of the batcher.
    proposals: mpsc::Sender<Proposal>,
    reads: Reads,
    outbox: Outbox,
    numbers: Arc<Numbers>,
    /// Announces the id of this member's session whenever one is opened.
    opened: watch::Sender<u64>,
    /// Notified when the group has forgotten this member's session.
    session_lost: Notify,
    /// The port that this member serves, whoever leads.
    member_port: u16,
    value_bytes_max: usize,
    quota_bytes: u64,
    retention: Retention,
    /// The memory that request bodies share.
    bodies: Budget,
    /// The memory that responses share.
    responses: Budget,
    large_revisions: LargeRevisions,
    doubt: Duration,
    policies: Vec<(String, Policy)>,
    /// What this process follows if it is a cache.
    cache: Option<Cache>,
    /// One permit for each question of a cache that may be answered at a time.
    visits: Arc<Semaphore>,
    /// Lets one hash of the store be computed at a time: each needs memory for a list of all keys.
    hashing: Arc<Semaphore>,
    tasks: TaskTracker,
    /// The runtime of the service.
    runtime: Handle,
}

impl Context {
    async fn open(
        options: &Options,
        replica: Replica<KvState>,
        tasks: &TaskTracker,
    ) -> Result<Self, ServeError> {
        let copy_file = options.outbox_file.with_file_name(GROUP_TOKENS_FILE);
        let cache = options.cache.clone().map(|cache| (cache, copy_file));
        let access = Access::open(&options.access, cache, tasks)?;
        // An edge cache has no quota, and runs on a small machine.
        let sized_for = if options.cache.is_some() {
            0
        } else {
            options.quota_bytes
        };
        let responses = Budget::of_responses(sized_for, options.metrics.responses.clone());
        let leader = Arc::new(LeaderClient::new(replica.clone(), responses.clone()));
        let numbers = Arc::new(Numbers::default());
        let proposals = batcher::start(leader.clone(), numbers.clone(), tasks);
        let merger = match options.cache.as_ref().zip(access.copied()) {
            None => Merger::Leader(proposals.clone()),
            Some((cache, tokens)) => Merger::Followed(cache.clone(), tokens.clone()),
        };
        let outbox = Outbox::open(&options.outbox_file, replica.clone(), merger, tasks)
            .map_err(|error| ServeError(format!("opening {}: {error}", options.outbox_file.display())))?;
        // Fails only if it is set already.
        options.shown.0.set((outbox.clone(), access.clone())).ok();
        Ok(Self {
            access,
            metrics: options.metrics.clone(),
            reads: Reads::start(leader.clone(), tasks),
            leader,
            replica,
            proposals,
            outbox,
            numbers,
            opened: watch::channel(0).0,
            session_lost: Notify::new(),
            member_port: options.member_listen.port(),
            value_bytes_max: options.value_bytes_max,
            quota_bytes: options.quota_bytes,
            retention: Retention::of_quota(options.quota_bytes),
            bodies: Budget::of_bodies(sized_for, options.metrics.bodies.clone()),
            responses,
            large_revisions: LargeRevisions::default(),
            doubt: options.doubt,
            policies: options.policies.clone(),
            cache: options.cache.clone(),
            visits: Arc::new(Semaphore::new(followers::VISITS_MAX)),
            hashing: Arc::new(Semaphore::new(1)),
            tasks: tasks.clone(),
            runtime: Handle::current(),
        })
    }

    /// What a member does besides answering; never returns.
    async fn run(&self) {
        match self.cache.as_ref().zip(self.access.copied()) {
            None => {
                tokio::join!(
                    self.keep_session(),
                    self.end_what_is_due(),
                    self.forget_old_revisions()
                );
            }
            Some((cache, tokens)) => {
                tokio::select! {
                    never = cache.follow(&self.replica, tokens) => match never {},
                    never = tokens.follow(&self.replica) => match never {},
                }
            }
        }
    }
}

impl Service for Kv {
    type Options = Options;
    type State = KvState;

    async fn serve(options: Options, replica: Replica<KvState>, until: Shutdown) -> Result<(), ServeError> {
        let tasks = TaskTracker::new();
        let context = Arc::new(Context::open(&options, replica, &tasks).await?);
        context.answer_peers(until.clone());
        let own = Listener::bind(options.member_listen)
            .map_err(|error| ServeError(format!("binding {}: {error}", options.member_listen)))?;
        let port = LeaderPort::tcp(options.listen, context.replica.clone());
        let limit = ConnectionLimit::new(options.connections_max, 0);
        let protocol = http::ConnectionContext::new(context.clone(), until.clone());
        let connections = Connections::new(limit, protocol);
        tokio::select! {
            () = connections.accept(&own) => {}
            () = connections.accept_as_leader(port, options.socket.as_ref()) => {}
            () = context.run() => {}
            () = until.requested() => {}
        }
        drop(own);
        connections.ended(http::IDLE_LINGER + http::DRAIN_TIMEOUT).await;
        Ok(())
    }
}

/// Bytes in the store from which on the status warns of the quota: nine tenths of it.
#[must_use]
pub const fn alarm_at(quota_bytes: u64) -> u64 {
    quota_bytes - quota_bytes / 10
}

/// What the member holds, for the status page.
pub fn detail(
    replica: &Replica<KvState>,
    member_address: SocketAddr,
    quota_bytes: u64,
    shown: &Shown,
) -> serde_json::Value {
    let shown = shown.0.get();
    let (outbox, outbox_bytes, alarm) = shown.map(|(outbox, _)| outbox.summary()).unwrap_or_default();
    let access = shown.map(|(_, access)| access.describe());
    // The admin port answers more people than those who have a token.
    let is_public = access.as_ref().is_some_and(|access| access["tokens"].is_null());
    replica.local(|state| {
        serde_json::json!({
            "memberAddress": member_address.to_string(),
            "keys": state.keys(),
            "bytes": state.bytes(),
            "quotaBytes": quota_bytes,
            "quotaAlarm": (state.used() >= alarm_at(quota_bytes)).then(|| format!(
                "the store holds {} of {quota_bytes} bytes: remove something, or raise storageBytesMax", state.used()
            )),
            "leases": state.leases(),
            "journals": state.journals(),
            "journalTail": is_public.then(|| journal::tail(state)),
            "revision": state.revision(),
            "sessions": state.sessions(),
            "outbox": outbox,
            "outboxBytes": outbox_bytes,
            "outboxDropped": state.dropped(),
            "outboxAlarm": alarm,
            "access": access,
        })
    })
}

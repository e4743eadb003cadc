//! Creates the components of the request layer (reads, writes, watches, leases and others), and wires them together.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kv_store::{KvState, Policy};
use replication::{Replica, ServeError};
use tokio_util::task::TaskTracker;

use crate::Upstream;
use crate::access::{AccessFiles, Authenticator};
use crate::budget::Budget;
use crate::bus::Bus;
use crate::cluster::{Cluster, PeerServer};
use crate::consensus::batcher::Batcher;
use crate::consensus::leader::LeaderClient;
use crate::consensus::sequence::SequenceTracker;
use crate::consensus::session::MemberSession;
use crate::history::{MvccHistory, Retention};
use crate::leases::Leases;
use crate::leases::expiry::Expiry;
use crate::locks::Locks;
use crate::metrics::Metrics;
use crate::outbox::{Merger, Outbox};
use crate::reads::{ReadBarrier, Reads};
use crate::sessions::Sessions;
use crate::status::StatusHandle;
use crate::watches::Watches;
use crate::writes::Writes;
use crate::writes::offline::OfflineWrites;
use crate::writes::proposer::Proposer;

/// Configuration of the request layer.
#[derive(Debug)]
pub struct RequestSettings {
    /// Maximum size of a value, in bytes.
    pub value_bytes_max: usize,
    /// Storage quota, in bytes.
    pub quota_bytes: u64,
    /// How long past its timeout a client waits for an undecided write; see [`RequestLimits::doubt`].
    pub doubt: Duration,
    /// How much MVCC history the group keeps if no client compacts it.
    pub retention: Retention,
    /// Conflict policies for offline writes, by key prefix. The longest matching prefix applies.
    pub policies: Vec<(String, Policy)>,
    /// File in which offline writes are queued.
    pub outbox_file: PathBuf,
    /// Files with the tokens and the TLS certificate.
    pub access: AccessFiles,
    /// Port on which this member serves clients, whether or not it is the leader.
    pub client_port: u16,
    /// The registered metrics.
    pub metrics: Metrics,
    /// Filled by [`start`], for the status page and the metrics.
    pub status: StatusHandle,
}

/// Limits that the API servers (native and etcd) need while they read requests and write responses.
#[derive(Clone)]
pub struct RequestLimits {
    /// Maximum size of a value, in bytes.
    pub value_bytes_max: usize,
    /// Storage quota, in bytes.
    pub quota_bytes: u64,
    /// How long past its timeout a client waits for an undecided write before the response is `unknown`.
    pub doubt: Duration,
    /// Memory shared by all request bodies.
    pub bodies: Budget,
    /// Memory shared by all responses.
    pub responses: Budget,
}

/// The request layer's components, bundled for the API servers (native and etcd). The bundle has no behaviour of its
/// own, and no component refers to it.
#[expect(missing_docs, reason = "each field's type is documented")]
pub struct Handles {
    pub writes: Arc<Writes>,
    pub reads: Reads,
    pub watches: Watches,
    pub leases: Leases,
    pub locks: Arc<Locks>,
    pub sessions: Sessions,
    pub history: Arc<MvccHistory>,
    pub bus: Bus,
    pub cluster: Cluster,
    pub authenticator: Authenticator,
    pub limits: RequestLimits,
    pub metrics: Metrics,
}

/// What a member does besides serving clients.
pub struct MemberTasks {
    /// Serves the requests of other members.
    pub peers: PeerServer,
    session: Arc<MemberSession>,
    expiry: Expiry,
    history: Arc<MvccHistory>,
}

impl MemberTasks {
    /// Keeps the member's session open and, on the leader, expires leases and compacts the history. Never returns. An
    /// edge cache does not run it.
    pub async fn run(&self) {
        tokio::join!(
            self.session.keep_open(),
            self.expiry.run(),
            self.history.compact_periodically()
        );
    }
}

/// Starts the request layer; its tasks run in `tasks`. Only an edge cache has an `upstream`.
///
/// # Errors
/// When the access files or the outbox cannot be read.
pub fn start(
    settings: RequestSettings,
    replica: &Replica<KvState>,
    upstream: Option<Arc<dyn Upstream>>,
    tasks: &TaskTracker,
) -> Result<(Handles, MemberTasks), ServeError> {
    let is_edge_cache = upstream.is_some();
    let limits = limits(&settings, is_edge_cache);
    let responses = &limits.responses;
    let authenticator = Authenticator::open(&settings.access, upstream.clone(), tasks)?;

    let parts = SharedParts::start(&settings, replica, upstream.clone(), responses, tasks)?;
    let (barrier, proposer, outbox) = (parts.barrier, parts.proposer, parts.outbox);
    let (leader, batcher) = (parts.leader, parts.batcher);
    settings.status.set(outbox.clone(), authenticator.clone());
    let offline = OfflineWrites::new(
        replica.clone(),
        proposer.clone(),
        outbox.clone(),
        upstream,
        settings.policies,
    );
    let writes = Writes::new(barrier.clone(), proposer.clone(), offline, limits.clone());
    let writes = Arc::new(writes);
    let history = Arc::new(MvccHistory::new(
        barrier.clone(),
        batcher.clone(),
        settings.retention,
    ));
    let bus = Bus::new(leader.clone(), responses.clone());

    let locks = Locks::new(
        barrier.clone(),
        writes.clone(),
        authenticator.clone(),
        limits.clone(),
        tasks.clone(),
    );
    let background = MemberTasks {
        peers: PeerServer::new(leader.clone(), bus.local(), authenticator.clone()),
        session: parts.session,
        expiry: Expiry::new(leader, batcher),
        history: history.clone(),
    };
    let handles = Handles {
        reads: Reads::new(barrier.clone(), outbox),
        watches: Watches::new(barrier.clone(), responses.clone(), tasks.clone()),
        leases: Leases::new(barrier.clone()),
        locks: Arc::new(locks),
        sessions: Sessions::new(barrier, proposer, parts.numbers),
        cluster: Cluster::new(
            replica.clone(),
            authenticator.clone(),
            settings.client_port,
            is_edge_cache,
        ),
        writes,
        history,
        bus,
        authenticator,
        limits,
        metrics: settings.metrics,
    };
    Ok((handles, background))
}

/// The internal parts that several components share. Exists only during [`start`].
struct SharedParts {
    leader: Arc<LeaderClient>,
    numbers: Arc<SequenceTracker>,
    batcher: Batcher,
    session: Arc<MemberSession>,
    outbox: Outbox,
    barrier: Arc<ReadBarrier>,
    proposer: Arc<Proposer>,
}

impl SharedParts {
    fn start(
        settings: &RequestSettings,
        replica: &Replica<KvState>,
        upstream: Option<Arc<dyn Upstream>>,
        responses: &Budget,
        tasks: &TaskTracker,
    ) -> Result<Self, ServeError> {
        let leader = Arc::new(LeaderClient::new(replica.clone()));
        let numbers = Arc::new(SequenceTracker::default());
        let batcher = Batcher::start(leader.clone(), numbers.clone(), tasks);
        let session = Arc::new(MemberSession::new(
            replica.clone(),
            batcher.clone(),
            numbers.clone(),
        ));
        let merger = upstream.map_or_else(|| Merger::Leader(batcher.clone()), Merger::Upstream);
        let outbox = Outbox::open(&settings.outbox_file, replica.clone(), merger, tasks)
            .map_err(|error| ServeError(format!("opening {}: {error}", settings.outbox_file.display())))?;
        let barrier = ReadBarrier::start(
            leader.clone(),
            batcher.clone(),
            outbox.clone(),
            responses.clone(),
            tasks,
        );
        let proposer = Arc::new(Proposer::new(
            &leader,
            batcher.clone(),
            session.clone(),
            outbox.clone(),
        ));
        Ok(Self {
            leader,
            numbers,
            batcher,
            session,
            outbox,
            barrier,
            proposer,
        })
    }
}

fn limits(settings: &RequestSettings, is_edge_cache: bool) -> RequestLimits {
    // An edge cache has no quota and runs on a small machine, so it gets the smallest budgets.
    let sized_for = if is_edge_cache { 0 } else { settings.quota_bytes };
    RequestLimits {
        value_bytes_max: settings.value_bytes_max,
        quota_bytes: settings.quota_bytes,
        doubt: settings.doubt,
        bodies: Budget::of_bodies(sized_for, settings.metrics.bodies.clone()),
        responses: Budget::of_responses(sized_for, settings.metrics.responses.clone()),
    }
}

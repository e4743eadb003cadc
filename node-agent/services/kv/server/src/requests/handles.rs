//! Creates the components of the request layer (reads, writes, watches, leases and others), and wires them together.

use std::path::PathBuf;
use std::sync::Arc;

use kv_core::KvState;
use replication::{Replica, ServeError};
use tokio_util::task::TaskTracker;

use crate::requests::Upstream;
use crate::requests::access::Authenticator;
use crate::requests::budget::Budget;
use crate::requests::bus::Bus;
use crate::requests::cluster::{Cluster, PeerServer};
use crate::requests::consensus::batcher::Batcher;
use crate::requests::consensus::leader::LeaderClient;
use crate::requests::consensus::sequence::SequenceTracker;
use crate::requests::consensus::session::MemberSession;
use crate::requests::history::{MvccHistory, Retention};
use crate::requests::leases::Leases;
use crate::requests::leases::expiry::Expiry;
use crate::requests::leases::renewals::Renewals;
use crate::requests::limits::{LiveSettings, RequestLimits};
use crate::requests::locks::Locks;
use crate::requests::metrics::{EtcdMetrics, Metrics};
use crate::requests::outbox::{Merger, Outbox};
use crate::requests::reads::{ReadBarrier, Reads};
use crate::requests::sessions::Sessions;
use crate::requests::status::StatusHandle;
use crate::requests::users::Users;
use crate::requests::watches::Watches;
use crate::requests::writes::Writes;
use crate::requests::writes::offline::OfflineWrites;
use crate::requests::writes::proposer::Proposer;

/// Configuration of the request layer.
#[derive(Debug)]
pub struct RequestSettings {
    /// The options that may change while the member runs.
    pub live: LiveSettings,
    /// How much MVCC history the group keeps if no client compacts it; `None` derives that from the quota.
    pub retention: Option<Retention>,
    /// File in which offline writes are queued.
    pub outbox_file: PathBuf,
    /// The registered metrics.
    pub metrics: Metrics,
    /// Filled by [`start`], for the status page and the metrics.
    pub status: StatusHandle,
}

/// The request layer's components, bundled for the API servers (native and etcd). No component refers to the
/// bundle.
#[expect(missing_docs, reason = "each field's type is documented")]
pub struct Handles {
    pub writes: Arc<Writes>,
    pub reads: Reads,
    pub watches: Watches,
    pub leases: Leases,
    pub locks: Arc<Locks>,
    pub sessions: Sessions,
    pub users: Users,
    pub history: Arc<MvccHistory>,
    pub bus: Bus,
    pub cluster: Cluster,
    pub authenticator: Authenticator,
    pub limits: RequestLimits,
    pub metrics: Metrics,
    pub etcd_metrics: EtcdMetrics,
}

impl Handles {
    /// Puts changed options into force. Streams whose tokens have lost their rights end.
    pub fn reconfigure(&self, live: &LiveSettings, tasks: &TaskTracker) {
        self.limits.set(live);
        self.authenticator.set_tokens(live, tasks);
    }
}

/// What a member does besides serving clients.
pub struct MemberTasks {
    /// Serves the requests of other members.
    pub peers: PeerServer,
    session: Arc<MemberSession>,
    expiry: Expiry,
    writes: Arc<Writes>,
    history: Arc<MvccHistory>,
    etcd_metrics: EtcdMetrics,
    authenticator: Authenticator,
    replica: Replica<KvState>,
}

impl MemberTasks {
    /// Keeps the member's session open and, on the leader, expires leases and compacts the history. Never returns. An
    /// edge cache does not run it.
    pub async fn run(&self) {
        tokio::join!(
            self.session.keep_open(),
            self.expiry.run(),
            self.writes.report_quota(),
            self.authenticator.follow_users(),
            self.history.compact_periodically(),
            self.history.drop_when_full(),
            self.etcd_metrics.count_leader_changes(&self.replica)
        );
    }
}

/// Starts the request layer; its tasks run in `tasks`. Only an edge cache has an `upstream`.
///
/// # Errors
/// When the access files or the outbox cannot be read.
#[expect(clippy::too_many_lines, reason = "one statement for each component")]
pub fn start(
    settings: RequestSettings,
    replica: &Replica<KvState>,
    upstream: Option<Arc<dyn Upstream>>,
    tasks: &TaskTracker,
) -> Result<(Handles, MemberTasks), ServeError> {
    let is_edge_cache = upstream.is_some();
    let limits = RequestLimits::new(&settings.live, is_edge_cache, &settings.metrics);
    let responses = &limits.responses;
    let authenticator = Authenticator::open(replica.clone(), &settings.live, upstream.clone(), tasks)?;

    let parts = SharedParts::start(
        &settings,
        (replica, &authenticator),
        upstream.clone(),
        responses,
        tasks,
    )?;
    let (barrier, proposer, outbox) = (parts.barrier, parts.proposer, parts.outbox);
    let (leader, batcher) = (parts.leader, parts.batcher);
    settings.status.set(outbox.clone(), authenticator.clone());
    let offline = OfflineWrites::new(
        replica.clone(),
        proposer.clone(),
        outbox.clone(),
        upstream.clone(),
        limits.clone(),
    );
    let renewals = Renewals::start(leader.clone(), tasks);
    let writes = Writes::new(
        barrier.clone(),
        proposer.clone(),
        offline,
        renewals.clone(),
        limits.clone(),
    );
    let writes = Arc::new(writes);
    let users = Users::new(
        (leader.clone(), batcher.clone()),
        barrier.clone(),
        writes.clone(),
        authenticator.clone(),
        upstream.clone(),
    );
    let history = Arc::new(MvccHistory::new(
        barrier.clone(),
        batcher.clone(),
        (settings.retention, limits.clone()),
    ));
    let bus = Bus::new(leader.clone(), responses.clone());

    let watches = Watches::new(barrier.clone(), responses.clone(), tasks.clone());
    let locks = Locks::new(
        (barrier.clone(), watches.index.clone()),
        writes.clone(),
        authenticator.clone(),
        limits.clone(),
        tasks.clone(),
    );
    let background = MemberTasks {
        peers: PeerServer::new(
            leader.clone(),
            bus.local(),
            authenticator.clone(),
            users.clone(),
            limits.clone(),
        ),
        session: parts.session,
        writes: writes.clone(),
        expiry: Expiry::new(leader, batcher),
        history: history.clone(),
        etcd_metrics: EtcdMetrics::new(replica).map_err(|error| ServeError(error.to_string()))?,
        authenticator: authenticator.clone(),
        replica: replica.clone(),
    };
    let handles = Handles {
        reads: Reads::new(barrier.clone(), outbox, authenticator.clone()),
        watches,
        leases: Leases::new(barrier.clone(), renewals),
        users,
        locks: Arc::new(locks),
        sessions: Sessions::new(replica.clone(), barrier, proposer, parts.numbers),
        cluster: Cluster::new(
            replica.clone(),
            authenticator.clone(),
            settings.live.settings.member_listen.port(),
            upstream,
        ),
        writes,
        history,
        bus,
        authenticator,
        limits,
        metrics: settings.metrics,
        etcd_metrics: background.etcd_metrics.clone(),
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
        (replica, authenticator): (&Replica<KvState>, &Authenticator),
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
        let merger = upstream.map_or_else(
            || Merger::Leader(batcher.clone(), leader.clone(), authenticator.clone()),
            Merger::Upstream,
        );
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

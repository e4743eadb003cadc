//! One member of a group: its identity, its log, Raft on them, and its connections.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use base::port_refused;
use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::error::Fatal;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::transport::Server;
use tracing::{info, warn};
use uuid::Uuid;
use wal::Wal;

use crate::backup::{BackupSource, Keeper};
use crate::bootstrap::{Bootstrap, BootstrapServer};
use crate::catch_up::CatchUp;
use crate::compaction::Compaction;
use crate::freshness::Freshness;
use crate::guests::Guests;
use crate::identity::{DataDir, Identity, Stored};
use crate::membership;
use crate::platform::{Platform, RaftRuntime, TcpListener};
use crate::quarantine::watch_for_original;
use crate::raft::capabilities::Capabilities;
use crate::raft::elections::{self, Rhythm};
use crate::raft::incoming;
use crate::raft::leadership::{self, Lease};
use crate::raft::log_store::LogStore;
use crate::raft::network::Network;
use crate::raft::peers::{MESSAGE_BYTES_MAX, Peers, STREAM_WINDOW, connection_window};
use crate::raft::promise::Promise;
use crate::raft::proto::{bootstrap_server, peer_server};
use crate::raft::server::PeerServer;
use crate::raft::snapshot::SnapshotFile;
use crate::raft::state_machine::{Machine, StateMachine};
use crate::raft::types::{MemberNode, TypeConfig};
use crate::space::DiskSpace;
use crate::status::Readiness;
use crate::succession::Past;
use crate::timers::{Timers, config, timers};
use crate::tls::Certificates;
use crate::trust::{check_service, start_error};
use crate::unfinished::finish_changes;
use crate::{Answerer, Health, Leadership, NodeId, NodeOptions, StartError, Told};

/// Messages outside the log that wait for this member's service; further ones are dropped.
const TOLD_QUEUE_MAX: usize = 4096;

/// A member that has joined its group.
#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) identity: Identity,
    pub(crate) raft: Raft<TypeConfig, StateMachine>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) capabilities: Arc<Capabilities>,
    pub(crate) wal: Wal,
    /// The last index that was known to be committed when the log was opened.
    pub(crate) committed_at_start: u64,
    catch_up: CatchUp,
    freshness: Arc<Mutex<Freshness>>,
    /// Whether this member has led in this run, or a heartbeat has shown that its log has what it acknowledged.
    pub(crate) is_log_confirmed: watch::Sender<bool>,
    /// When a leader last called this member.
    heard_leader: Arc<Mutex<Instant>>,
    /// How regularly heartbeats come.
    pub(crate) rhythm: Rhythm,
    /// The promise that this member made in its last run and that may still bind it.
    pub(crate) promise: Promise,
    pub(crate) space: DiskSpace,
}

impl Running {
    /// Notes that a leader called this member just now.
    pub(crate) fn hear_leader(&self) {
        *self.heard_leader.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    /// Notes up to where a leader has committed the log, as a heartbeat says it.
    pub(crate) fn hear_committed(&self, heartbeat: &AppendEntriesRequest<TypeConfig>) {
        let (term, applied) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (
                metrics.current_term,
                metrics.last_applied.map_or(0, |id| id.index),
            )
        };
        self.catch_up.hear(heartbeat, || term);
        // A new leader knows the group's commit index only once it has committed an entry of its own.
        if let Some(committed) = heartbeat.leader_commit
            && committed.leader_id == heartbeat.vote.leader_id
            && committed.leader_id.term >= term
        {
            self.freshness().hear(committed.index, applied, Instant::now());
        }
    }

    /// Whether this member, as a follower, has applied what was committed a moment ago.
    pub(crate) fn freshness(&self) -> MutexGuard<'_, Freshness> {
        self.freshness.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets [`Running::is_log_confirmed`]. Returns whether that is new.
    pub(crate) fn confirm_log(&self) -> bool {
        let confirm = |is_confirmed: &mut bool| !std::mem::replace(is_confirmed, true);
        self.is_log_confirmed.send_if_modified(confirm)
    }

    /// For how long no leader has called this member.
    pub(crate) fn leader_silent_for(&self) -> Duration {
        let heard = self.heard_leader.lock().unwrap_or_else(PoisonError::into_inner);
        heard.elapsed()
    }

    /// How many members vote.
    pub(crate) fn voters(&self) -> usize {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().voter_ids().count()
    }

    /// `host:port` of the peer ports of all members, as the effective membership records them.
    pub(crate) fn peer_addresses(&self) -> Vec<String> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let nodes = metrics.membership_config.membership().nodes();
        nodes.map(|(_, node)| node.peer_address.clone()).collect()
    }

    /// The addresses of `id`, as the effective membership records them.
    pub(crate) fn node(&self, id: NodeId) -> Option<MemberNode> {
        self.raft
            .metrics()
            .borrow_watched()
            .membership_config
            .membership()
            .get_node(&id)
            .cloned()
    }
}

/// One member, joined or not.
pub(crate) struct Member {
    pub(crate) options: NodeOptions,
    pub(crate) data: DataDir,
    /// The name of the service; may be empty.
    pub(crate) service: &'static str,
    /// The certificate shown to peers, and the authorities trusted; plain TCP without it.
    pub(crate) certificates: Option<Certificates>,
    pub(crate) applied: Arc<dyn Machine>,
    pub(crate) lease: Lease,
    pub(crate) leadership: watch::Sender<Leadership>,
    /// The Raft term in which the service's listener is open to clients.
    pub(crate) listening: watch::Sender<Option<u64>>,
    /// The leader that last handed leadership to this member, behind the term in which it led.
    pub(crate) handed_over: Mutex<Option<(u64, NodeId)>>,
    pub(crate) past: Mutex<Past>,
    pub(crate) catch_up: CatchUp,
    pub(crate) readiness: Readiness,
    /// Ticks when anything in the status may have changed.
    pub(crate) changed: watch::Sender<()>,
    pub(crate) failure: watch::Sender<Option<String>>,
    pub(crate) alarm: Mutex<Option<String>>,
    /// The alarm of a member that has left quarantine, until it is ready.
    pub(crate) rebuilding: Mutex<Option<String>>,
    /// Faults that the service reported.
    pub(crate) health: Health,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    /// Held by whatever changes the identity or the membership: one step at a time.
    pub(crate) step: Arc<tokio::sync::Mutex<()>>,
    /// Where the member looks for its group; unset if others tell it.
    pub(crate) bootstrap: OnceLock<Bootstrap>,
    /// The caches that ask this member.
    pub(crate) guests: Guests,
    /// Tells this run from every other process, also from one with a copy of its data directory.
    pub(crate) process_id: Uuid,
    running: OnceLock<Running>,
    answerer: OnceLock<Answerer>,
    keeper: OnceLock<Arc<dyn Keeper>>,
    pub(crate) backup_source: OnceLock<Arc<dyn BackupSource>>,
    told: mpsc::Sender<Told>,
    told_receiver: Mutex<Option<mpsc::Receiver<Told>>>,
    runtime: tokio::runtime::Handle,
    pub(crate) platform: Platform,
}

impl Member {
    /// Opens the data directory, serves peers, and starts Raft if the directory holds a usable identity.
    pub(crate) async fn start(
        options: NodeOptions,
        service: &'static str,
        applied: Arc<dyn Machine>,
    ) -> Result<(Arc<Self>, RaftRuntime), StartError> {
        let data = DataDir::open(&options.data_dir).map_err(start_error(&format!(
            "cannot use the data directory {}",
            options.data_dir.display()
        )))?;
        check_service(&data, service)?;
        let runtime = RaftRuntime::start().map_err(start_error("cannot start Raft's threads"))?;
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let mut certificates = None;
        if let Some(files) = &options.tls {
            let (read, follow) = Certificates::open(files)?;
            let follow = stop.clone().run_until_cancelled_owned(follow);
            tasks.spawn_on(follow, &runtime.handle());
            certificates = Some(read);
        }
        let (told, told_receiver) = mpsc::channel(TOLD_QUEUE_MAX);
        let member = Arc::new(Self {
            data,
            service,
            certificates,
            applied,
            lease: Lease::new(),
            leadership: watch::channel(Leadership::Follower { leader: None }).0,
            listening: watch::channel(None).0,
            handed_over: Mutex::new(None),
            past: Mutex::default(),
            catch_up: CatchUp::begin(),
            readiness: Readiness::new(),
            changed: watch::channel(()).0,
            failure: watch::channel(None).0,
            alarm: Mutex::new(None),
            rebuilding: Mutex::new(None),
            health: Health::default(),
            stop,
            tasks,
            step: Arc::default(),
            bootstrap: OnceLock::new(),
            guests: Guests::default(),
            process_id: Uuid::new_v4(),
            running: OnceLock::new(),
            answerer: OnceLock::new(),
            keeper: OnceLock::new(),
            backup_source: OnceLock::new(),
            told,
            told_receiver: Mutex::new(Some(told_receiver)),
            runtime: runtime.handle(),
            platform: Platform::current(),
            options,
        });
        if let Err(error) = member.begin().await {
            // Whoever tries again needs the port.
            membership::stop(&member).await;
            return Err(error);
        }
        Ok((member, runtime))
    }

    async fn begin(self: &Arc<Self>) -> Result<(), StartError> {
        self.serve_peers().await?;
        if let Some(stored) = self.usable_identity().await? {
            self.run(stored).await?;
        }
        Ok(())
    }

    pub(crate) fn running(&self) -> Option<&Running> {
        self.running.get()
    }

    pub(crate) fn answerer(&self) -> Option<&Answerer> {
        self.answerer.get()
    }

    pub(crate) fn set_answerer(&self, answerer: Answerer) {
        if self.answerer.set(answerer).is_err() {
            warn!("a second answerer was installed and is ignored");
        }
    }

    pub(crate) fn keeper(&self) -> Option<Arc<dyn Keeper>> {
        self.keeper.get().cloned()
    }

    pub(crate) fn set_keeper(&self, keeper: Arc<dyn Keeper>) {
        if self.keeper.set(keeper).is_err() {
            warn!("a second keeper was installed and is ignored");
        }
    }

    pub(crate) fn note_handed_over(&self, term: u64, by: NodeId) {
        *self.handed_over.lock().unwrap_or_else(PoisonError::into_inner) = Some((term, by));
    }

    pub(crate) fn past(&self) -> MutexGuard<'_, Past> {
        self.past.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells whoever leads clients here that the service is open to them in `term`, or closed.
    pub(crate) fn set_listening(&self, term: Option<u64>) {
        if let (Some(term), Some(running)) = (term, self.running()) {
            let handed_over = *self.handed_over.lock().unwrap_or_else(PoisonError::into_inner);
            let handed_over = handed_over.is_some_and(|(its_term, _)| its_term.checked_add(1) == Some(term));
            self.past().serves(term, handed_over, running.leader_silent_for());
        }
        self.listening.send_replace(term);
    }

    pub(crate) fn hear(&self, told: Told) {
        // Dropped when the service does not keep up: it is best effort by contract.
        let _ = self.told.try_send(told);
    }

    pub(crate) fn take_told(&self) -> Option<mpsc::Receiver<Told>> {
        self.told_receiver
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }

    pub(crate) fn set_alarm(&self, alarm: String) {
        warn!(alarm, "this member needs help");
        *self.alarm.lock().unwrap_or_else(PoisonError::into_inner) = Some(alarm);
    }

    /// Starts Raft under a stored identity.
    pub(crate) async fn run(self: &Arc<Self>, stored: Stored) -> Result<(), StartError> {
        let Some(wal) = self.open_log(&stored).await? else {
            return Ok(());
        };
        let identity = stored.identity;
        let committed_at_start = wal.committed().map_or(0, |position| position.index);
        let peers = Peers::new(
            identity,
            self.certificates.clone(),
            self.tasks.clone(),
            self.stop.clone(),
        );
        let timers = timers(self.options.timing);
        let capabilities = Arc::new(Capabilities::new(identity.node_id, &timers));
        let network = Network::new(peers.clone(), capabilities.clone(), identity.node_id, wal.clone());
        let log_store = LogStore::new(wal.clone());
        let snapshots = SnapshotFile::new(self.data.path());
        snapshots
            .clear()
            .map_err(start_error("cannot clear the data directory"))?;
        let space = DiskSpace::new(self, wal.clone(), snapshots.clone());
        let state_machine = StateMachine::new(self.applied.clone(), snapshots);
        let config = Arc::new(config(self.options.timing, &identity.group_id)?);
        let promise = Promise::of_former_run();
        let start = Raft::new(identity.node_id, config, network, log_store, state_machine);
        let raft = self
            .runtime
            .spawn(start)
            .await
            .map_err(|error| StartError(format!("Raft did not start: {error}")))?
            .map_err(|error| self.unreadable(&error))?;
        self.note_service();
        let promise = promise
            .to_others(&raft)
            .await
            .map_err(|error| StartError(format!("Raft did not start: {error}")))?;
        self.refuse_copy(identity, &raft).await?;
        let rhythm = Rhythm::new(&timers);
        let running = Running {
            identity,
            raft,
            peers,
            capabilities,
            wal,
            committed_at_start,
            catch_up: self.catch_up.clone(),
            freshness: Arc::default(),
            is_log_confirmed: watch::Sender::new(false),
            heard_leader: Arc::new(Mutex::new(Instant::now())),
            rhythm,
            promise,
            space,
        };
        self.spawn_elections(&running, timers);
        if stored.founding {
            self.found(&running).await?;
        }
        info!(node = identity.node_id, group = %identity.group_id, "joined");
        self.spawn_watchers(&running);
        self.announce(&running);
        self.running
            .set(running)
            .map_err(|_| StartError("the member runs already".to_owned()))?;
        self.changed.send_replace(());
        Ok(())
    }

    /// Stops Raft before it stands for election or responds to a peer, if the data directory is a copy.
    async fn refuse_copy(
        &self,
        identity: Identity,
        raft: &Raft<TypeConfig, StateMachine>,
    ) -> Result<(), StartError> {
        let recorded = raft.with_raft_state(move |state| {
            let own = state.membership_state.effective().get_node(&identity.node_id);
            own.map(|node| node.peer_address.clone())
        });
        if let Ok(Some(recorded)) = recorded.await
            && let Some(reason) = self.yield_to_original(identity, &recorded).await
        {
            raft.shutdown().await.ok();
            return Err(StartError(reason));
        }
        Ok(())
    }

    fn spawn_elections(&self, running: &Running, timers: Timers) {
        let (raft, rhythm) = (running.raft.clone(), running.rhythm.clone());
        let stand = elections::stand(raft.clone(), running.promise, rhythm.clone(), timers);
        self.keep(stand);
        self.keep(elections::lead(
            raft,
            rhythm,
            timers,
            running.capabilities.clone(),
        ));
    }

    /// Runs a part of Raft until the member stops. Raft's own end is told by its metrics.
    fn keep(&self, part: impl Future<Output = Result<(), Fatal<TypeConfig>>> + Send + 'static) {
        let part = self.stop.clone().run_until_cancelled_owned(part);
        self.tasks.spawn_on(part, &self.runtime);
    }

    /// Writes the first entry of a new group, of which this member is the only voter.
    async fn found(&self, running: &Running) -> Result<(), StartError> {
        let fail = |error: String| StartError(format!("founding the group: {error}"));
        if !running
            .raft
            .is_initialized()
            .await
            .map_err(|error| fail(error.to_string()))?
        {
            let members = std::collections::BTreeMap::from([(running.identity.node_id, self.own_node())]);
            running
                .raft
                .initialize(members)
                .await
                .map_err(|error| fail(error.to_string()))?;
        }
        let stored = Stored {
            identity: running.identity,
            founding: false,
        };
        self.data
            .set_identity(&stored)
            .map_err(start_error("cannot store the member's identity"))
    }

    pub(crate) fn own_node(&self) -> MemberNode {
        MemberNode {
            name: self.options.name.clone(),
            peer_address: self.options.peer_advertise.clone(),
            admin_address: self.options.admin_advertise.clone(),
        }
    }

    fn spawn_watchers(self: &Arc<Self>, running: &Running) {
        let follow = leadership::follow(
            running.raft.metrics(),
            running.capabilities.clone(),
            self.lease.clone(),
            self.leadership.clone(),
            self.stop.clone(),
        );
        self.tasks.spawn_on(follow, &self.runtime);
        let original = watch_for_original(self.clone(), running.clone());
        let original = self.stop.clone().run_until_cancelled_owned(original);
        self.tasks.spawn_on(original, &self.runtime);
        let finish = finish_changes(self.clone(), running.clone());
        let finish = self.stop.clone().run_until_cancelled_owned(finish);
        self.tasks.spawn_on(finish, &self.runtime);
        let (member, mut metrics) = (self.clone(), running.raft.metrics());
        let (running, snapshot) = (running.clone(), SnapshotFile::new(self.data.path()));
        let watch_metrics = async move {
            let mut membership = None;
            let mut compaction = None;
            loop {
                let seen = {
                    let metrics = metrics.borrow_and_update();
                    if let Err(error) = &metrics.running_state
                        && !member.stop.is_cancelled()
                    {
                        member.failure.send_replace(Some(error.to_string()));
                    }
                    if membership != Some(*metrics.membership_config.log_id()) {
                        membership = Some(*metrics.membership_config.log_id());
                        let nodes = metrics.membership_config.membership().nodes();
                        let members: BTreeSet<NodeId> = nodes.map(|(id, _)| *id).collect();
                        running.peers.retain(|id| members.contains(&id));
                        running.capabilities.retain(|id| members.contains(&id));
                    }
                    if let Some(leader) = metrics.current_leader.filter(|leader| *leader != metrics.id) {
                        member.past().led_by(leader);
                    }
                    running.seen(&metrics)
                };
                let compaction = compaction.get_or_insert_with(|| {
                    let found = running.wal.bytes_after(seen.snapshot);
                    Compaction::new(seen.snapshot, snapshot.bytes(), found)
                        .with_limits(member.platform.log_limits())
                });
                if let Some(step) = compaction.step(seen, || snapshot.bytes()) {
                    running.compact(step).await;
                }
                member.changed.send_replace(());
                tokio::select! {
                    () = member.stop.cancelled() => return,
                    changed = metrics.changed() => if changed.is_err() { return },
                }
            }
        };
        self.tasks.spawn_on(watch_metrics, &self.runtime);
    }

    /// Calls all peers in the background, so that they learn this member's address: its name may still lead
    /// them to its former one.
    fn announce(&self, running: &Running) {
        let metrics = running.raft.metrics();
        let metrics = metrics.borrow_watched();
        for (id, node) in metrics.membership_config.membership().nodes() {
            if *id == running.identity.node_id {
                continue;
            }
            let (id, address, peers) = (*id, node.peer_address.clone(), running.peers.clone());
            let announce = async move { peers.announce(id, &address).await };
            self.tasks.spawn_on(announce, &self.runtime);
        }
    }

    /// Binds the peer port and serves it in the background.
    async fn serve_peers(self: &Arc<Self>) -> Result<(), StartError> {
        let listen: SocketAddr = self.options.peer_listen;
        let refused = |error| StartError(format!("peers: {}", port_refused("TCP", listen, &error)));
        // A listener belongs to the runtime in which it was bound.
        let bound = self.runtime.spawn(TcpListener::bind(listen)).await;
        let bound = bound.map_err(|error| StartError(format!("peer port: {error}")))?;
        let listener = bound.map_err(refused)?;
        let service = peer_server::PeerServer::new(PeerServer::new(self.clone()))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let router = Server::builder()
            .tcp_nodelay(true)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(connection_window(STREAM_WINDOW))
            .http2_keepalive_interval(Some(incoming::PING_EVERY))
            .add_service(service)
            .add_service(bootstrap_server::BootstrapServer::new(BootstrapServer::new(
                self.clone(),
            )));
        let (stop, certificates) = (self.stop.clone(), self.certificates.clone());
        let serve = async move {
            let serving = router.serve_with_incoming_shutdown(
                incoming::accept(listener, certificates),
                stop.clone().cancelled_owned(),
            );
            // A peer that is stopping as well, or paused, may never close its connection.
            let drained = async {
                stop.cancelled().await;
                tokio::time::sleep(PEERS_DRAIN).await;
            };
            tokio::select! {
                served = serving => if let Err(error) = served {
                    warn!(%error, "the peer port closed");
                },
                () = drained => {}
            }
        };
        self.tasks.spawn_on(serve, &self.runtime);
        Ok(())
    }
}

/// How long a stopping member goes on sending answers to peers. Raft has ended by then.
const PEERS_DRAIN: Duration = Duration::from_millis(100);

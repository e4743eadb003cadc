//! Layer 7: the state that all tasks of one member share, and the checks and reports that are based on it.

pub(crate) mod caught_up;
pub(crate) mod clocks;
pub(crate) mod clones;
pub(crate) mod commit;
pub(crate) mod discovery;
pub(crate) mod disk_checks;
pub(crate) mod facts;
pub(crate) mod options;
pub(crate) mod quarantine;
pub(crate) mod readiness;
pub(crate) mod recent;
pub(crate) mod remains;
pub(crate) mod requests;
pub(crate) mod rules;
pub(crate) mod scrub;
pub(crate) mod state_check;
pub(crate) mod status;
pub(crate) mod succession;
pub(crate) mod take_backup;

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;
use uuid::Uuid;

use crate::contract::config::{ConfigVersion, ExportConfig, ExportTo, ReadLabel, RestoreConfig};
use crate::contract::eligibility::Eligibility;
use crate::contract::group::{Leadership, NodeId};
use crate::contract::health::Health;
use crate::contract::messages::{PeerMessage, RequestHandler};
use crate::contract::observer::ObserverSlot;
use crate::contract::repairs::Repairs;
use crate::contract::rules::RulesState;
use crate::edge::registry::EdgeCacheRegistry;
use crate::member::discovery::SeedDiscovery;
use crate::member::options::NodeOptions;
use crate::member::readiness::Readiness;
use crate::member::remains::Disk;
use crate::member::succession::LeaderHistory;
use crate::platform::Platform;
use crate::raft::catch_up::CatchUp;
use crate::raft::leadership::Lease;
use crate::raft::running::Running;
use crate::raft::state_machine::Machine;
use crate::raft::volatile;
use crate::storage::backup::{BackupHook, DiscardBackup};
use crate::storage::compaction::CompactionStep;
use crate::storage::data_dir::DataDir;
use crate::storage::progress::Progress;
use crate::storage::types::MemberNode;
use crate::transport::proto::Message;
use crate::transport::tls::Certificates;

/// Maximum number of peer messages queued for this member's service; further ones are dropped.
const INBOX_MAX: usize = 4096;
/// Maximum number of peer messages queued for this member's agent; the oldest are dropped.
const AGENT_INBOX_MAX: usize = 128;
/// How long a leadership transfer waits for the service to notify its clients.
const TRANSFER_NOTICE_TIMEOUT: Duration = Duration::from_millis(500);

/// The shared state of one member, before and after it has joined a group.
pub(crate) struct Member {
    pub(crate) options: NodeOptions,
    pub(crate) data: DataDir,
    /// The name of the service; may be empty.
    pub(crate) service: &'static str,
    /// This member's certificate and trusted CAs. Without them, peers use plain TCP.
    pub(crate) certificates: Option<Certificates>,
    pub(crate) applied: Arc<dyn Machine>,
    pub(crate) catch_up: CatchUp,
    pub(crate) readiness: Readiness,
    /// Notified whenever the status may have changed.
    pub(crate) changed: watch::Sender<()>,
    /// Notified when the role, the term, the leader or the membership changes.
    pub(crate) roles_changed: watch::Sender<()>,
    /// Locked while `member.json` is written.
    pub(crate) recording: Arc<tokio::sync::Mutex<()>>,
    /// Faults that the service reported.
    pub(crate) health: Health,
    pub(crate) eligibility: Eligibility,
    pub(crate) stop: CancellationToken,
    pub(crate) tasks: TaskTracker,
    /// Locked during each change of the identity or the membership, so that they run one at a time.
    pub(crate) step: Arc<tokio::sync::Mutex<()>>,
    /// Set if the member finds its group through seeds; unset if the admin API tells it which group to join.
    pub(crate) bootstrap: OnceLock<SeedDiscovery>,
    /// The edge caches that send requests to this member.
    pub(crate) edge_caches: EdgeCacheRegistry,
    /// Distinguishes this process from all others, including one that runs on a clone of its data directory.
    pub(crate) process_id: Uuid,
    /// How many members must have the state that this one has restored, before it proposes a command. 0 once they have it.
    pub(crate) awaited_copies: AtomicUsize,
    pub(crate) running: OnceLock<Running>,
    pub(crate) runtime: Handle,
    pub(crate) platform: Platform,
    pub(crate) leader: LeaderState,
    pub(crate) faults: Faults,
    pub(crate) hooks: Hooks,
    pub(crate) messages: Messages,
    pub(crate) volatile: Arc<volatile::Shared>,
}

/// Who leads, and who has led, as this member knows it.
pub(crate) struct LeaderState {
    pub(crate) lease: Lease,
    pub(crate) leadership: watch::Sender<Leadership>,
    /// Like `leadership`, but independent of the lease.
    pub(crate) office: watch::Sender<Leadership>,
    /// The Raft term in which the service's listener is open to clients.
    pub(crate) listening: watch::Sender<Option<u64>>,
    /// The last leadership transfer to this member: the old leader's term and node id.
    pub(crate) handed_over: Mutex<Option<(u64, NodeId)>>,
    pub(crate) history: Mutex<LeaderHistory>,
}

/// What has gone wrong in this member.
pub(crate) struct Faults {
    pub(crate) failure: watch::Sender<Option<String>>,
    pub(crate) alarm: Mutex<Option<String>>,
    /// The alarm that explains why this member is being rebuilt under a new node id. It is set when the member leaves
    /// quarantine, and cleared when the member is ready.
    pub(crate) rebuilding: Mutex<Option<String>>,
    /// What the member has found on its disk. It matters until Raft runs.
    pub(crate) disk: Mutex<Disk>,
    pub(crate) repairs: Repairs,
    pub(crate) progress: Arc<Progress>,
}

type HearCheckIn = Box<dyn Fn(&[u8]) + Send + Sync>;
type IsOlderCache = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// What the service and the agent install once. They need the running node for that, so it starts without them.
#[derive(Default)]
pub(crate) struct Hooks {
    /// The build of the program, once it takes part in comparisons of the state.
    pub(crate) build: OnceLock<String>,
    pub(crate) observer: ObserverSlot,
    request_handler: OnceLock<RequestHandler>,
    backup_hook: OnceLock<Arc<dyn BackupHook>>,
    pub(crate) discard_backup: OnceLock<DiscardBackup>,
    /// The first log index that continuous backup still needs; 0 if it is off.
    pub(crate) first_unarchived: AtomicU64,
    pub(crate) restore_config: OnceLock<RestoreConfig>,
    pub(crate) note_restore: OnceLock<crate::storage::backup::NoteRestore>,
    pub(crate) check_in: OnceLock<HearCheckIn>,
    /// The newest format that all edge caches read: 0 while that is unknown.
    pub(crate) caches_format: watch::Sender<u32>,
    pub(crate) is_older_cache: OnceLock<IsOlderCache>,
    pub(crate) export_config: OnceLock<ExportConfig>,
    pub(crate) read_label: OnceLock<ReadLabel>,
    /// `None` in a program that gives its service fixed options, and uses no configuration in the log.
    pub(crate) rules: watch::Sender<Option<RulesState>>,
    /// See [`crate::NoRules::Stuck`].
    pub(crate) is_stuck: watch::Sender<bool>,
    /// Whether this is a new edge cache whose group may have a configuration.
    pub(crate) expects_config: watch::Sender<bool>,
    /// Whether this edge cache has received a version of the configuration that is not on its disk yet.
    pub(crate) is_storing_config: std::sync::atomic::AtomicBool,
    /// Where the service expects to be notified before a leadership transfer.
    pub(crate) transfer_notices: OnceLock<mpsc::Sender<oneshot::Sender<()>>>,
}

/// What members exchange outside the Raft log.
pub(crate) struct Messages {
    /// The health report that other members fetch; empty until the first is published.
    pub(crate) report: watch::Sender<Bytes>,
    inbox: mpsc::Sender<PeerMessage>,
    inbox_receiver: Mutex<Option<mpsc::Receiver<PeerMessage>>>,
    pub(crate) agent_inbox: broadcast::Sender<Bytes>,
}

impl Member {
    /// A version of the configuration as an edge cache or a backup gets it; `None` if this member cannot decrypt it.
    pub(crate) fn exported(&self, version: &ConfigVersion, to: ExportTo) -> Option<ConfigVersion> {
        let bytes = match self.hooks.export_config.get() {
            _ if version.version == 0 => version.bytes.clone(),
            Some(export) => export(&version.bytes, to)?,
            None => self
                .applied
                .config()
                .borrow()
                .keys()
                .is_empty()
                .then(|| version.bytes.clone())?,
        };
        Some(match bytes.is_empty() {
            true => ConfigVersion::default(),
            false => ConfigVersion { bytes, ..*version },
        })
    }

    /// Creates a member that has not joined a group. `runtime` is the one on which Raft runs.
    pub(crate) fn new(
        options: NodeOptions,
        data: DataDir,
        service: &'static str,
        applied: Arc<dyn Machine>,
        runtime: Handle,
        certificates: Option<Certificates>,
    ) -> Self {
        let (inbox, inbox_receiver) = mpsc::channel(INBOX_MAX);
        let health = Health::default();
        Self {
            messages: Messages {
                report: watch::Sender::default(),
                inbox,
                inbox_receiver: Mutex::new(Some(inbox_receiver)),
                agent_inbox: broadcast::Sender::new(AGENT_INBOX_MAX),
            },
            hooks: Hooks::default(),
            volatile: Arc::default(),
            faults: Faults {
                progress: Arc::default(),
                failure: watch::channel(None).0,
                alarm: Mutex::new(None),
                rebuilding: Mutex::new(None),
                disk: Mutex::new(Disk::Unchecked),
                repairs: Repairs::new(health.clone(), &options.data_dir),
            },
            leader: LeaderState {
                lease: Lease::new(),
                leadership: watch::channel(Leadership::Follower { leader: None }).0,
                office: watch::channel(Leadership::Follower { leader: None }).0,
                listening: watch::channel(None).0,
                handed_over: Mutex::new(None),
                history: Mutex::default(),
            },
            data,
            service,
            certificates,
            applied,
            catch_up: CatchUp::begin(),
            readiness: Readiness::new(),
            roles_changed: watch::Sender::default(),
            changed: watch::channel(()).0,
            recording: Arc::default(),
            eligibility: Eligibility::new(health.clone()),
            health,
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
            step: Arc::default(),
            bootstrap: OnceLock::new(),
            edge_caches: EdgeCacheRegistry::default(),
            process_id: Uuid::new_v4(),
            awaited_copies: AtomicUsize::new(0),
            running: OnceLock::new(),
            runtime,
            platform: Platform::current(),
            options,
        }
    }

    pub(crate) fn running(&self) -> Option<&Running> {
        self.running.get()
    }

    /// Makes a purge spare the entries that continuous backup has not archived yet.
    pub(crate) fn spare_unarchived(&self, step: CompactionStep, wal: &wal::Wal) -> CompactionStep {
        match (step, self.hooks.first_unarchived.load(Ordering::Relaxed)) {
            (CompactionStep::Purge { upto, .. }, first @ 1..) if wal.space() == wal::Space::Ok => {
                // In this order, an entry that is appended between the two reads only makes the purge keep more.
                let later = wal.bytes_after(upto);
                let unarchived = wal.bytes_after(first - 1).saturating_sub(later);
                step.sparing(unarchived, self.platform.free_bytes(&self.options.data_dir))
            }
            _ => step,
        }
    }

    pub(crate) fn request_handler(&self) -> Option<&RequestHandler> {
        self.hooks.request_handler.get()
    }

    pub(crate) fn set_request_handler(&self, request_handler: RequestHandler) {
        if self.hooks.request_handler.set(request_handler).is_err() {
            warn!("internal error: a second request handler was installed and is ignored");
        }
    }

    pub(crate) fn backup_hook(&self) -> Option<Arc<dyn BackupHook>> {
        self.hooks.backup_hook.get().cloned()
    }

    pub(crate) fn set_backup_hook(&self, backup_hook: Arc<dyn BackupHook>) {
        if self.hooks.backup_hook.set(backup_hook).is_err() {
            warn!("internal error: a second backup hook was installed and is ignored");
        }
    }

    pub(crate) fn note_handed_over(&self, term: u64, by: NodeId) {
        *self.leader.handed_over.lock() = Some((term, by));
    }

    pub(crate) fn leader_history(&self) -> MutexGuard<'_, LeaderHistory> {
        self.leader.history.lock()
    }

    /// Publishes the Raft term in which the service accepts clients, or `None` if it accepts none. Clients are routed
    /// to a new leader only after it has published its term.
    pub(crate) fn set_listening(&self, term: Option<u64>) {
        if let (Some(term), Some(running)) = (term, self.running()) {
            let handed_over = *self.leader.handed_over.lock();
            let handed_over = handed_over.is_some_and(|(its_term, _)| its_term.checked_add(1) == Some(term));
            self.leader_history()
                .serves(term, handed_over, running.since_leader_contact());
        }
        self.leader.listening.send_replace(term);
    }

    pub(crate) fn hear(&self, message: PeerMessage) {
        // Delivery is best effort: the message is dropped if the service does not keep up.
        let _ = self.messages.inbox.try_send(message);
    }

    /// Sends a best-effort message to all other members, with this member's Raft term.
    pub(crate) fn tell(&self, message: &Message) {
        let Some(running) = self.running() else {
            return;
        };
        let (term, addresses) = {
            let metrics = running.raft.metrics();
            let metrics = metrics.borrow_watched();
            let nodes = metrics.membership_config.membership().nodes();
            let others = nodes.filter(|(id, _)| **id != running.identity.node_id);
            (
                metrics.current_term,
                others
                    .map(|(id, node)| (*id, node.peer_address.clone()))
                    .collect::<Vec<_>>(),
            )
        };
        for (id, address) in addresses {
            running.peers.tell(
                id,
                &address,
                Message {
                    term,
                    ..message.clone()
                },
            );
        }
    }

    /// Notifies the service that this member is about to give up leadership, and waits until it is ready.
    pub(crate) async fn notify_of_transfer(&self) {
        let (done, is_done) = oneshot::channel();
        if self
            .hooks
            .transfer_notices
            .get()
            .is_some_and(|notices| notices.try_send(done).is_ok())
        {
            tokio::time::timeout(TRANSFER_NOTICE_TIMEOUT, is_done).await.ok();
        }
    }

    pub(crate) fn take_inbox(&self) -> Option<mpsc::Receiver<PeerMessage>> {
        self.messages.inbox_receiver.lock().take()
    }

    pub(crate) fn set_alarm(&self, alarm: String) {
        warn!(alarm, "this member has raised an alarm");
        *self.faults.alarm.lock() = Some(alarm);
    }

    /// Whether this member serves as the leader, or has applied everything that its leader had committed three seconds
    /// ago.
    pub(crate) fn is_caught_up(&self) -> bool {
        let follows = |running: &Running| {
            let slack = running.delays.stretch(Duration::ZERO);
            running.freshness().is_current(tokio::time::Instant::now(), slack)
        };
        self.leader.lease.is_valid() || self.running().is_some_and(follows)
    }

    /// See [`Replica::stretch`](crate::Replica::stretch).
    pub(crate) fn stretch(&self, timeout: Duration) -> Duration {
        self.running()
            .map_or(timeout, |running| running.delays.stretch(timeout))
    }

    pub(crate) fn own_node(&self) -> MemberNode {
        MemberNode {
            name: self.options.name.clone(),
            peer_address: self.options.peer_advertise.clone(),
            admin_address: self.options.admin_advertise.clone(),
        }
    }
}

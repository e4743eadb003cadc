//! One member: its machine, which outlives its process, and the channel
//! through which clients reach it while it runs.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::LocalBoxFuture;
use kv_api::{ApiResponse, Refusal};
use kv_core::KvState;
use kv_server::server::simulated::{Front, Retention};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use replication::simulation::Platform;
use replication::{Durability, Node, NodeOptions, Replica, Seeds, Timing};
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::TaskTracker;
use wal::simulation::Disk;

use crate::world::{Plan, TICK, clock_ns, event};

/// Where members listen for each other.
const PEER_PORT: u16 = 7000;
/// So many members are seeds, and the others join them.
const SEEDS: usize = 3;
/// The pause between two requests for promotion, as in the agent.
const VOTE_PAUSE: Duration = Duration::from_millis(500);

/// Interval at which a stalled member checks whether it may resume.
const STALL_STEP: Duration = Duration::from_millis(1);

/// How long each request of a throttled client waits before it is sent.
const THROTTLE: Duration = Duration::from_millis(700);
/// A damaged disk is intact again after this many polls in a row found the group whole. One poll may be outdated, or
/// show a promotion that is not committed.
const WHOLE_POLLS: u32 = 3;

/// A request to a member: a future that runs inside of it.
pub(crate) type Job = Box<dyn FnOnce(MemberHandles) -> LocalBoxFuture<'static, ()> + Send>;

/// What a request can use inside of a running member.
#[derive(Clone)]
pub(crate) struct MemberHandles {
    pub(crate) front: Front,
    pub(crate) node: Node,
    pub(crate) replica: Replica<KvState>,
}

/// A member's machine.
pub(crate) struct Machine {
    pub(crate) name: String,
    pub(crate) directory: PathBuf,
    pub(crate) disk: Disk,
    pub(crate) skew_ms: Arc<AtomicI64>,
    seeds: Option<Seeds>,
    snapshot_every: u64,
    retention: Option<Retention>,
    jumped: Mutex<Duration>,
    /// While this is set, the requests of clients wait.
    stalled: AtomicBool,
    door: Mutex<Option<mpsc::UnboundedSender<Job>>>,
    jumps: Mutex<Option<mpsc::UnboundedSender<Duration>>>,
    /// Whether it may serve clients as the leader, as of its last tick.
    serves: AtomicBool,
    pub(crate) is_throttled: AtomicBool,
    /// How many of the [`WHOLE_POLLS`] are missing.
    polls_until_intact: Mutex<u32>,
    /// Number of starts.
    pub(crate) lives: AtomicI64,
}

/// Why a request got no response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NoAnswer {
    /// The member is not running, so it never received the request.
    Closed,
    /// The member stopped before it responded.
    Lost,
    /// The member did not respond in time.
    Late,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Machine {
    pub(crate) fn new(number: usize, root: &std::path::Path, plan: Plan, snapshot_every: u64) -> Arc<Self> {
        let mut rng = StdRng::seed_from_u64(plan.seed ^ (number as u64 + 1));
        // Time of a disk access in nanoseconds: mostly short, sometimes long.
        let latency = Box::new(move || match rng.random_range(0..20) {
            0 => rng.random_range(5_000_000..30_000_000),
            _ => rng.random_range(200_000..4_000_000),
        });
        let seeds = (0..SEEDS)
            .map(|seed| format!("member-{seed}:{PEER_PORT}"))
            .collect();
        Arc::new(Self {
            seeds: plan
                .has_seeds
                .then(|| Seeds::try_new(seeds).expect("the seeds differ")),
            name: format!("member-{number}"),
            directory: root.join(number.to_string()),
            disk: Disk::new(Arc::new(clock_ns), latency),
            skew_ms: Arc::default(),
            snapshot_every,
            retention: plan.retention,
            jumped: Mutex::default(),
            stalled: AtomicBool::new(false),
            door: Mutex::new(None),
            jumps: Mutex::new(None),
            serves: AtomicBool::new(false),
            is_throttled: AtomicBool::new(false),
            polls_until_intact: Mutex::default(),
            lives: AtomicI64::new(0),
        })
    }

    fn options(&self) -> NodeOptions {
        NodeOptions {
            name: self.name.clone(),
            data_dir: self.directory.clone(),
            peer_listen: SocketAddr::from(([0, 0, 0, 0], PEER_PORT)),
            peer_advertise: format!("{}:{PEER_PORT}", self.name),
            admin_advertise: format!("{}:1", self.name),
            timing: Timing::Lan,
            durability: Durability::Strict,
            tls: None,
            restore: None,
        }
    }

    /// Runs the member until it fails or is killed.
    pub(crate) async fn live(self: Arc<Self>) -> turmoil::Result {
        self.lives.fetch_add(1, Ordering::Relaxed);
        let platform = Platform {
            disk: self.disk.clone(),
            skew_ms: self.skew_ms.clone(),
            snapshot_every: self.snapshot_every,
        };
        let (node, replica) = match platform.run(Node::start::<KvState>(self.options())).await {
            Ok(started) => started,
            // A real process would exit and be restarted, and so is this member.
            Err(error) => {
                tracing::warn!(name = self.name, %error, "did not start");
                return Ok(());
            }
        };
        node.enable_state_checks(String::new());
        if let Some(seeds) = self.seeds.clone() {
            tokio::task::spawn_local(find_group(node.clone(), seeds));
        }
        let tasks = TaskTracker::new();
        let opened = Front::open(
            self.directory.join("outbox"),
            replica.clone(),
            self.retention,
            &tasks,
        );
        let front = match opened.await {
            Ok(front) => front,
            Err(error) => {
                tracing::warn!(name = self.name, %error, "did not open its front");
                return Ok(());
            }
        };
        let (door, mut jobs) = mpsc::unbounded_channel::<Job>();
        *lock(&self.door) = Some(door);
        let (sender, mut jumps) = mpsc::unbounded_channel();
        *lock(&self.jumps) = Some(sender);
        tokio::task::spawn_local(async move {
            while let Some(by) = jumps.recv().await {
                tokio::time::advance(by).await;
            }
        });
        let (machine, lease) = (self.clone(), replica.lease());
        tokio::task::spawn_local(async move {
            loop {
                machine.serves.store(lease.is_valid(), Ordering::Relaxed);
                tokio::time::sleep(TICK).await;
            }
        });
        let inside = MemberHandles {
            front: front.clone(),
            node: node.clone(),
            replica,
        };
        let serve = async {
            while let Some(job) = jobs.recv().await {
                while self.stalled.load(Ordering::Relaxed) {
                    tokio::time::sleep(STALL_STEP).await;
                }
                tokio::task::spawn_local(job(inside.clone()));
            }
        };
        tokio::select! {
            () = serve => {}
            () = front.run() => {}
            why = node.failed() => self.check_failure(&why),
        }
        self.close();
        Ok(())
    }

    /// Ends the simulation if a member has quarantined itself without a cause.
    fn check_failure(&self, why: &str) {
        tracing::warn!(name = self.name, why, "failed");
        if why.contains("it is rebuilt") {
            event(format!("{}: {why}", self.name));
            let has_cause = why.contains("was removed") || why.contains("rolled back");
            assert!(has_cause && !self.is_intact(), "no fault explains that {why}");
        }
    }

    /// Notes that the member has ended. Nothing reaches it until it starts again.
    pub(crate) fn close(&self) {
        *lock(&self.door) = None;
        *lock(&self.jumps) = None;
        self.serves.store(false, Ordering::Relaxed);
        self.stall(false);
    }

    /// Whether the member may serve clients as the leader.
    pub(crate) fn serves(&self) -> bool {
        self.serves.load(Ordering::Relaxed)
    }

    /// Makes the member compare the members' states, if it leads. A difference ends the simulation.
    pub(crate) fn check_states(&self) {
        self.spawn(|inside| {
            Box::pin(async move {
                inside.node.check_states().await;
                let alarm = inside.node.health().alarm().unwrap_or_default();
                assert!(!alarm.contains("states differ"), "{alarm}");
            })
        });
    }

    /// Runs something inside of the member, if that is running.
    pub(crate) fn spawn(
        &self,
        job: impl FnOnce(MemberHandles) -> LocalBoxFuture<'static, ()> + Send + 'static,
    ) {
        if let Some(door) = &*lock(&self.door) {
            door.send(Box::new(job)).ok();
        }
    }

    /// Makes each flush take this much longer.
    pub(crate) fn slow_disk(&self, by: Duration) {
        self.disk
            .set_slower(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Notes that the disk was damaged or emptied.
    pub(crate) fn note_damage(&self) {
        *lock(&self.polls_until_intact) = WHOLE_POLLS;
    }

    /// Notes whether a poll found the group whole.
    pub(crate) fn note_poll(&self, is_whole: bool) {
        let mut missing = lock(&self.polls_until_intact);
        if *missing > 0 {
            *missing = if is_whole { *missing - 1 } else { WHOLE_POLLS };
        }
    }

    /// Whether the disk holds all that a voter has promised.
    pub(crate) fn is_intact(&self) -> bool {
        *lock(&self.polls_until_intact) == 0
    }

    /// Blocks or unblocks client requests.
    pub(crate) fn stall(&self, stalled: bool) {
        self.stalled.store(stalled, Ordering::Relaxed);
    }

    /// Advances the member's own clock by `by` at once, so that all timers in that span fire now.
    pub(crate) fn jump(&self, by: Duration) {
        // Jumps have a channel of their own, because requests wait while the member is stalled.
        if let Some(jumps) = &*lock(&self.jumps) {
            jumps.send(by).ok();
            *lock(&self.jumped) += by;
        }
    }

    /// The sum of all jumps of its clock.
    pub(crate) fn jumped(&self) -> Duration {
        *lock(&self.jumped)
    }

    /// Like [`Machine::call`], for the clients that may be throttled.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        within: Duration,
        run: impl FnOnce(MemberHandles) -> LocalBoxFuture<'static, T> + Send + 'static,
    ) -> Result<T, NoAnswer> {
        if self.is_throttled.load(Ordering::Relaxed) {
            tokio::time::sleep(THROTTLE).await;
        }
        self.call(within, run).await
    }

    /// Runs something inside of the member and waits for its result. If that takes too long the future is
    /// dropped, as an HTTP server drops a request when its client goes away.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        within: Duration,
        run: impl FnOnce(MemberHandles) -> LocalBoxFuture<'static, T> + Send + 'static,
    ) -> Result<T, NoAnswer> {
        let door = lock(&self.door).clone().ok_or(NoAnswer::Closed)?;
        let (sender, answer) = oneshot::channel();
        let job: Job = Box::new(move |inside| {
            Box::pin(async move {
                let mut sender = sender;
                tokio::select! {
                    biased;
                    () = sender.closed() => {}
                    said = run(inside) => drop(sender.send(said)),
                }
            })
        });
        door.send(job).map_err(|_| NoAnswer::Closed)?;
        match tokio::time::timeout(within, answer).await {
            Ok(Ok(said)) => Ok(said),
            Ok(Err(_)) => Err(NoAnswer::Lost),
            Err(_) => Err(NoAnswer::Late),
        }
    }
}

/// Does what the agent does on a machine: finds the group, asks for a vote, and notices a removal.
async fn find_group(node: Node, seeds: Seeds) {
    node.find_group(seeds).await;
    let vote = async {
        loop {
            let status = node.status();
            if status
                .members
                .iter()
                .any(|member| member.voter && Some(member.id) == status.node_id)
            {
                return;
            }
            if status.ready {
                node.request_promotion().await.ok();
            }
            tokio::time::sleep(VOTE_PAUSE).await;
        }
    };
    tokio::join!(vote, node.end_when_removed());
}

/// Result of a request.
#[derive(Debug, Clone)]
pub(crate) enum Reply {
    Answer(ApiResponse),
    /// The request was rejected and has not taken effect.
    Refused(u16, String),
    NoAnswer(NoAnswer),
}

impl From<Result<Result<ApiResponse, Refusal>, NoAnswer>> for Reply {
    fn from(said: Result<Result<ApiResponse, Refusal>, NoAnswer>) -> Self {
        match said {
            Ok(Ok(answer)) => Self::Answer(answer),
            Ok(Err(refusal)) => Self::Refused(refusal.status.as_u16(), refusal.sentence),
            Err(no) => Self::NoAnswer(no),
        }
    }
}

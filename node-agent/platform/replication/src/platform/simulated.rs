//! The platform of a simulated machine: an in-memory disk and network, virtual clocks, and seeded randomness. With
//! `--cfg simulation` it replaces `real.rs`. It also has the hooks that higher layers call only in a simulation.
//!
//! The disk is our own, because turmoil's file system cannot lose power between a write and its fsync. openraft's own
//! simulated runtime can replace `AsyncRuntime` once it is released.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Notify;
use tonic::transport::Endpoint;
pub(crate) use turmoil::net::{TcpListener, TcpStream};
use wal::Wal;
use wal::planted::is_planted;
use wal::simulation::{Completion, Disk};

use crate::platform::limits::CompactionLimits;

/// The async runtime for openraft in a simulation. Its random numbers come from the simulation's seed.
pub(crate) type AsyncRuntime =
    openraft_rt::deterministic_rng::DeterministicRng<openraft::impls::TokioRuntime>;

/// The simulated machine of one member.
#[derive(Clone)]
pub struct Platform {
    /// The disk that holds the member's log.
    pub disk: Disk,
    /// How far the member's clock is ahead of the simulation's, in milliseconds.
    pub skew_ms: Arc<AtomicI64>,
    /// The member takes a snapshot after this many log entries.
    pub snapshot_every: u64,
}

tokio::task_local! {
    static CURRENT: Platform;
}

/// A changed commit index is written on its own after the WAL has been idle for this long.
const COMMIT_IDLE: Duration = Duration::from_millis(200);
/// Segments are small, so that a simulation rotates through many.
const SEGMENT_BYTES: u64 = 64 << 10;
/// Bytes of log kept after a snapshot. Very few, because simulated logs are short.
const KEEP_BYTES: u64 = 4 << 10;

impl Platform {
    /// Runs `start`, in which [`Node::start`](crate::Node::start) starts a member on this machine.
    pub async fn run<T>(self, start: impl Future<Output = T>) -> T {
        CURRENT.scope(self, start).await
    }

    pub(crate) fn current() -> Self {
        CURRENT.get()
    }

    pub(crate) fn unix_ms(&self) -> u64 {
        unix_ms(self.skew_ms.load(Ordering::Relaxed))
    }

    /// Differs for each moment, and is the same in each run of a seed.
    pub(crate) fn new_uuid(&self) -> uuid::Uuid {
        let mixed = u128::from(self.unix_ms()).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
        uuid::Builder::from_random_bytes(mixed.to_be_bytes()).into_uuid()
    }

    pub(crate) async fn open_log(
        &self,
        path: PathBuf,
        options: wal::Options,
    ) -> Result<(Wal, wal::Recovered), wal::OpenError> {
        self.disk.import(&path).map_err(|source| wal::OpenError::Io {
            doing: "read the directory".to_owned(),
            source,
        })?;
        let options = wal::Options {
            segment_bytes: SEGMENT_BYTES,
            ..options
        };
        let work = Arc::new(Notify::new());
        let wake = work.clone();
        let opened = Wal::open_simulated(&self.disk, options, Box::new(move || wake.notify_one()))?;
        let wal = opened.0.clone();
        let disk = self.disk.clone();
        tokio::spawn(async move {
            loop {
                let idle = tokio::time::timeout(COMMIT_IDLE, work.notified()).await.is_err();
                // Like the real writer, wait for the fsync. All that is queued meanwhile shares the next one.
                for Completion { at, done } in wal.step(idle) {
                    // Use the disk's clock, because the member's own may jump.
                    while let Some(left) = at.checked_sub(disk.now()).filter(|left| *left > 0) {
                        tokio::time::sleep(Duration::from_nanos(left)).await;
                    }
                    done();
                }
            }
        });
        Ok(opened)
    }

    pub(crate) fn expose_log(&self, path: &Path, options: wal::Options) -> wal::Options {
        self.disk
            .export(path)
            .expect("files of a simulation can be written");
        wal::Options {
            segment_bytes: SEGMENT_BYTES,
            ..options
        }
    }

    /// A rebuilt log fits into one segment, so that its layout does not depend on real threads.
    pub(crate) fn log_options(&self) -> wal::Options {
        wal::Options {
            segment_bytes: 16 * SEGMENT_BYTES,
            ..wal::Options::default()
        }
    }

    pub(crate) fn free_bytes(&self, _: &Path) -> u64 {
        if self.disk.is_full() { 0 } else { u64::MAX }
    }

    pub(crate) fn log_limits(&self) -> CompactionLimits {
        CompactionLimits {
            entries_max: self.snapshot_every,
            keep_bytes: KEEP_BYTES,
        }
    }
}

pub(crate) fn uptime() -> Duration {
    Duration::from_millis(unix_ms(0))
}

/// Stands in for Raft's runtime: a simulation runs everything on one thread.
pub(crate) struct RaftRuntime;

impl RaftRuntime {
    pub(crate) fn start() -> io::Result<Self> {
        Ok(Self)
    }

    pub(crate) fn handle(&self) -> Handle {
        Handle::current()
    }
}

/// The simulation's clock plus `skew_ms`, in milliseconds since the Unix epoch.
#[must_use]
pub fn unix_ms(skew_ms: i64) -> u64 {
    let since = turmoil::since_epoch().unwrap_or_default();
    u64::try_from(since.as_millis())
        .unwrap_or(u64::MAX)
        .saturating_add_signed(skew_ms)
}

/// Calls `run` with openraft's random number generator seeded by `seed`.
pub fn with_seed<T>(seed: u64, run: impl FnOnce() -> T) -> T {
    futures::executor::block_on(AsyncRuntime::scope(seed, async { run() }))
}

/// Adapts the connections to peers to the simulated network.
pub(crate) fn adapted(endpoint: Endpoint) -> Endpoint {
    // The simulated network does not retransmit lost packets, so connections break more often. Only pings notice that.
    endpoint
        .http2_keep_alive_interval(Duration::from_secs(1))
        .keep_alive_timeout(Duration::from_secs(2))
}

/// The simulated network has no acknowledgements.
pub(crate) const fn watch_acknowledgements(_: &TcpStream, _: Duration) -> io::Result<()> {
    Ok(())
}

/// The simulated network has no packets.
pub(crate) const fn segment_bytes(_: &TcpStream) -> Option<u32> {
    None
}

/// Counts the vote and pre-vote requests and responses in this process.
static VOTING: AtomicU64 = AtomicU64::new(0);

pub(crate) fn count_voting() {
    VOTING.fetch_add(1, Ordering::Relaxed);
}

/// The number of election messages sent in this process. Each vote or pre-vote request and each response counts as one.
#[must_use]
pub fn voting_messages() -> u64 {
    VOTING.load(Ordering::Relaxed)
}

/// How long a restarted voter withholds its vote: `promise`, unless the bug `promise-forgotten` is planted.
pub(crate) fn remembered(promise: Duration) -> Duration {
    if is_planted("promise-forgotten") {
        Duration::ZERO
    } else {
        promise
    }
}

/// The vote that openraft starts with. It renews the promise only for a committed vote, which `promise-forgotten` hides.
pub(crate) fn remembered_vote(mut vote: wal::Vote) -> wal::Vote {
    vote.committed &= !is_planted("promise-forgotten");
    vote
}

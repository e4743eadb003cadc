//! The platform of a real machine: clocks, threads, the WAL on a disk, free space, and TCP.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::blocking;
pub(crate) use openraft::impls::TokioRuntime as AsyncRuntime;
pub(crate) use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Handle, Runtime};
use wal::Wal;

use crate::platform::limits::CompactionLimits;

/// Access to the machine on which a member runs.
#[derive(Clone)]
pub(crate) struct Platform;

impl Platform {
    /// A random UUID for a new group.
    pub(crate) fn new_uuid(&self) -> uuid::Uuid {
        uuid::Uuid::new_v4()
    }

    /// The machine on which this code runs.
    pub(crate) const fn current() -> Self {
        Self
    }

    /// The wall clock, in milliseconds since the Unix epoch.
    #[expect(
        clippy::disallowed_methods,
        reason = "time enters the log here and nowhere else"
    )]
    pub(crate) fn unix_ms(&self) -> u64 {
        let since = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }

    /// Opens the log in the directory `path`.
    pub(crate) async fn open_log(
        &self,
        path: PathBuf,
        options: wal::Options,
    ) -> Result<(Wal, wal::Recovered), wal::OpenError> {
        let opened = blocking(move || Wal::open(&path, options)).await;
        opened.unwrap_or_else(|source| {
            let doing = "open the log".to_owned();
            Err(wal::OpenError::Io { doing, source })
        })
    }

    /// Makes the closed log readable as files in the directory, and returns the options to read it with. Only a
    /// simulation has anything to do.
    pub(crate) fn expose_log(&self, _: &Path, options: wal::Options) -> wal::Options {
        options
    }

    /// The options of a log that is written without [`Platform::open_log`].
    pub(crate) fn log_options(&self) -> wal::Options {
        wal::Options::default()
    }

    /// Bytes available to unprivileged processes on the file system that contains `path`; `u64::MAX` if unknown. Without a
    /// free inode there are none.
    pub(crate) fn free_bytes(&self, path: &Path) -> u64 {
        rustix::fs::statvfs(path)
            .map(|stat| match (stat.f_files, stat.f_favail) {
                (1.., 0) => 0,
                _ => stat.f_bavail.saturating_mul(stat.f_frsize),
            })
            .unwrap_or(u64::MAX)
    }

    /// The thresholds of log compaction.
    pub(crate) fn log_limits(&self) -> CompactionLimits {
        CompactionLimits::default()
    }
}

/// Time since this machine was booted, including the time that it was suspended.
pub(crate) fn uptime() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    Duration::try_from(time).unwrap_or_default()
}

/// Makes the kernel close a connection whose bytes stay unacknowledged for `limit`, and buffer few unsent ones, so that
/// writes follow the link's pace.
pub(crate) fn watch_acknowledgements(stream: &TcpStream, limit: Duration) -> io::Result<()> {
    let socket = socket2::SockRef::from(stream);
    socket.set_tcp_user_timeout(Some(limit))?;
    socket.set_tcp_notsent_lowat(UNSENT_BYTES_MAX)
}

/// The connection's maximum segment size (MSS).
pub(crate) fn segment_bytes(stream: &TcpStream) -> Option<u32> {
    socket2::SockRef::from(stream).tcp_mss().ok()
}

/// A link of 100 kbit/s takes under 3 s for this many bytes.
const UNSENT_BYTES_MAX: u32 = 32 << 10;

/// Raft runs on one thread, because its tasks mostly wait for each other. With more threads, each step wakes another
/// thread, and those wake-ups take a sixth of a commit's CPU time and latency. Slow work runs on other threads
/// ([`blocking`]).
const RAFT_THREADS: usize = 1;

/// A dedicated runtime for Raft, so that a busy service cannot delay heartbeats. Dropping it inside another runtime
/// does not block.
pub(crate) struct RaftRuntime(Option<Runtime>, Handle);

impl RaftRuntime {
    pub(crate) fn start() -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(RAFT_THREADS)
            .thread_name("raft")
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        Ok(Self(Some(runtime), handle))
    }

    /// A handle for spawning tasks on this runtime.
    pub(crate) fn handle(&self) -> Handle {
        self.1.clone()
    }
}

impl Drop for RaftRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

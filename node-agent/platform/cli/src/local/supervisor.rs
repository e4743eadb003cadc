//! Supervises one member process: starts it, restarts it when it dies, and stops it on request.
//!
//! Each member has its own process group, so that Ctrl-C reaches only `local`, which then stops the members in order.
//! `local` also holds the write end of each member's standard input, so the members exit however `local` dies.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use command_fds::{CommandFdExt, FdMapping};
use futures::FutureExt as _;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::agent::copies;

/// A callback that writes a member's files before each start, because its directory may have been deleted meanwhile.
pub(crate) type Prepare = Box<dyn Fn() -> anyhow::Result<()> + Send + Sync>;

/// The command line, log file and sockets of a member process.
pub(crate) struct ProcessSpec {
    pub name: String,
    pub file: PathBuf,
    pub arguments: Vec<OsString>,
    /// The file for standard output and standard error.
    pub log: PathBuf,
    /// The client sockets, which the process inherits.
    pub sockets: Vec<OwnedFd>,
    pub prepare: Prepare,
}

/// A lifecycle event of a member process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Event {
    /// The member's process was started.
    Started {
        /// The member's name.
        name: String,
        /// The id of its process.
        pid: u32,
    },
    /// The member died or could not be started. It is restarted after `restart_after`.
    Died {
        /// The member's name.
        name: String,
        /// The cause, for the user.
        how: String,
        restart_after: Duration,
    },
    /// The member was stopped, as ordered.
    Stopped {
        /// The member's name.
        name: String,
    },
}

/// The desired state of a member process. It only ever advances to a later variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Order {
    Run,
    /// Shut down gracefully, within [`STOP_TIMEOUT`].
    Stop,
    /// Kill the process at once.
    Kill,
}

/// A member process under supervision. Dropping this kills it.
#[derive(Debug)]
pub(crate) struct Supervised {
    orders: watch::Sender<Order>,
    /// Notifies the supervising task that the process is hung and must be restarted.
    hangs: Arc<Notify>,
    /// The number of consecutive status polls that the member missed. `None` until the process has responded once.
    missed_polls: Option<u32>,
    task: JoinSet<()>,
}

impl Supervised {
    /// Starts the program, and restarts it whenever it ends.
    pub(crate) fn start(program: ProcessSpec, events: mpsc::UnboundedSender<Event>) -> Self {
        let (orders, receiver) = watch::channel(Order::Run);
        let hangs = Arc::new(Notify::new());
        let mut task = JoinSet::new();
        task.spawn(supervise(program, receiver, Arc::clone(&hangs), events));
        Self {
            orders,
            hangs,
            missed_polls: None,
            task,
        }
    }

    /// Records that a new process has started. It may miss polls while it reads its data.
    pub(crate) fn on_start(&mut self) {
        self.missed_polls = None;
    }

    /// Records the result of a status poll. A member that has responded before and then misses more than
    /// [`MISSED_POLLS_MAX`] polls in a row is killed and restarted.
    pub(crate) fn record_poll(&mut self, has_responded: bool) {
        self.missed_polls = match self.missed_polls {
            _ if has_responded => Some(0),
            Some(MISSED_POLLS_MAX) => {
                self.hangs.notify_one();
                None
            }
            missed => missed.map(|missed| missed + 1),
        };
    }

    /// The sender of orders to this member.
    pub(crate) fn orders(&self) -> watch::Sender<Order> {
        self.orders.clone()
    }

    /// Stops the member; its process is gone when this returns.
    pub(crate) async fn stop(mut self) {
        self.orders
            .send_modify(|order| *order = (*order).max(Order::Stop));
        self.task.join_next().await;
    }
}

async fn supervise(
    program: ProcessSpec,
    mut orders: watch::Receiver<Order>,
    hangs: Arc<Notify>,
    events: mpsc::UnboundedSender<Event>,
) {
    let name = || program.name.clone();
    // The receiver is gone while `local` exits, but the member must still be stopped.
    let notify = |event| drop(events.send(event));
    let mut backoff = Backoff::default();
    loop {
        let started_at = Instant::now();
        // Discard a pending notification about the previous process.
        hangs.notified().now_or_never();
        let how = match spawn(&program) {
            Ok(mut child) => {
                // Keep standard input open: `Child::wait` would close it, and the member exits when it closes.
                let stdin = child.stdin.take();
                notify(Event::Started {
                    name: name(),
                    pid: child.id().unwrap_or_default(),
                });
                let ended = tokio::select! {
                    status = child.wait() => Some(describe(status, &program.log)),
                    () = hangs.notified() => {
                        child.kill().await.ok();
                        Some(format!("stopped responding and was killed; its log is {}", program.log.display()))
                    }
                    () = ordered(&mut orders, Order::Stop) => None,
                };
                let Some(how) = ended else {
                    stop(&mut child, &mut orders).await;
                    drop(stdin);
                    notify(Event::Stopped { name: name() });
                    return;
                };
                how
            }
            Err(error) => format!("could not be started: {error:#}"),
        };
        let restart_after = backoff.after_life_of(started_at.elapsed());
        notify(Event::Died {
            name: name(),
            how,
            restart_after,
        });
        tokio::select! {
            () = tokio::time::sleep(restart_after) => {}
            () = ordered(&mut orders, Order::Stop) => {
                notify(Event::Stopped { name: name() });
                return;
            }
        }
    }
}

/// Resolves when the requested state has reached at least `least`, or when all senders are gone.
pub(crate) async fn ordered(orders: &mut watch::Receiver<Order>, least: Order) {
    orders.wait_for(|order| *order >= least).await.ok();
}

fn spawn(program: &ProcessSpec) -> anyhow::Result<Child> {
    (program.prepare)()?;
    let opening = || format!("opening {}", program.log.display());
    let log = OpenOptions::new()
        .create(true)
        .append(true)
        .open(&program.log)
        .with_context(opening)?;
    let mappings = (FIRST_PASSED_FD..).zip(copies(&program.sockets)?);
    let mappings = mappings.map(|(child_fd, parent_fd)| FdMapping { parent_fd, child_fd });
    let mut command = std::process::Command::new(&program.file);
    command
        .args(&program.arguments)
        // Pass the sockets as in sd_listen_fds(3), but without `LISTEN_PID`, which is not known before the fork. The
        // member accepts the sockets when that variable is unset.
        .env("LISTEN_FDS", program.sockets.len().to_string())
        .env_remove("LISTEN_PID")
        .env_remove("LISTEN_FDS_FIRST_FD")
        .stdin(Stdio::piped())
        .stdout(log.try_clone().with_context(opening)?)
        .stderr(log)
        .process_group(0)
        .fd_mappings(mappings.collect())?;
    Command::from(command)
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("running {}", program.file.display()))
}

/// Sends SIGTERM. Sends SIGKILL after [`STOP_TIMEOUT`], or as soon as that is ordered.
async fn stop(child: &mut Child, orders: &mut watch::Receiver<Order>) {
    // The child has not been reaped yet, so its process ID cannot have been reused.
    let pid = child
        .id()
        .and_then(|id| i32::try_from(id).ok())
        .and_then(Pid::from_raw);
    if let Some(pid) = pid {
        // The process may have just exited; `wait` reports that.
        kill_process(pid, Signal::TERM).ok();
        // A process paused by SIGSTOP handles no signal until it is resumed.
        kill_process(pid, Signal::CONT).ok();
    }
    tokio::select! {
        _ = child.wait() => return,
        () = ordered(orders, Order::Kill) => {}
        () = tokio::time::sleep(STOP_TIMEOUT) => {}
    }
    child.kill().await.ok();
}

/// Describes how a process exited, with the last line of its log if that is plain text.
fn describe(status: std::io::Result<ExitStatus>, log: &Path) -> String {
    let status = match status {
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    match last_log_line(log) {
        Some(words) => format!("ended ({status}): {words}"),
        None => format!("ended ({status}); its log is {}", log.display()),
    }
}

/// The last line of the log, unless it is a JSON record.
fn last_log_line(log: &Path) -> Option<String> {
    use std::io::{Read, Seek, SeekFrom};
    let mut file = std::fs::File::open(log).ok()?;
    let length = file.metadata().ok()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES_MAX)))
        .ok()?;
    let mut bytes = Vec::new();
    file.take(LOG_TAIL_BYTES_MAX).read_to_end(&mut bytes).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let line = text.lines().next_back()?.trim();
    (!line.is_empty() && !line.starts_with('{')).then(|| line.escape_debug().to_string())
}

/// Exponential backoff for restarting a member.
#[derive(Debug, Default)]
struct Backoff {
    /// The number of consecutive exits soon after a start.
    quick_deaths: u32,
}

impl Backoff {
    fn after_life_of(&mut self, life: Duration) -> Duration {
        if life >= QUICK_DEATH {
            self.quick_deaths = 0;
        }
        let pause = base::backoff(RESTART_PAUSE, RESTART_PAUSE_MAX, self.quick_deaths);
        self.quick_deaths = self.quick_deaths.saturating_add(1);
        pause
    }
}

/// The first inherited descriptor: `SD_LISTEN_FDS_START` of sd_listen_fds(3).
const FIRST_PASSED_FD: i32 = 3;

/// The first restart delay. It doubles with each quick exit, so that a crash loop does not keep the machine busy.
const RESTART_PAUSE: Duration = Duration::from_millis(500);

/// The longest restart delay: short enough to recover soon after the cause is fixed.
const RESTART_PAUSE_MAX: Duration = Duration::from_secs(8);

/// A member that ran for this long started successfully, which resets the backoff.
const QUICK_DEATH: Duration = Duration::from_secs(5);

/// How long a member may take to stop before it is killed: enough for the leadership transfer, draining (1 s), and a
/// final fsync.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of consecutive missed status polls after which a member counts as hung. That is about a minute: each poll
/// times out after 0.5 s, and the next one starts 0.25 s later.
const MISSED_POLLS_MAX: u32 = 80;

/// How much of the log's end is read to find its last line. This is enough for two long lines.
const LOG_TAIL_BYTES_MAX: u64 = 600;

#[cfg(test)]
mod tests;

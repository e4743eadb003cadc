//! `kv lock` and `kv elect`: hold a lock or a leadership while a command runs, or until a signal arrives.

use std::ffi::OsString;
use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use anyhow::Context;
use kv_client::{CallOptions, Client, HeldLock, KeptLease};
use rustix::process::{Pid, Signal, getpgrp, kill_process};
use rustix::termios::tcgetpgrp;
use tokio::process::{Child, Command};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{sleep, timeout};

use super::descendants::Descendants;
use super::{EXIT_TIMEOUT, given};

/// The lock was lost, and the command was terminated. timeout(1) uses the same status.
const EXIT_LOST: u8 = 124;
/// The statuses that shells use when a command cannot be run, or is not found.
const EXIT_NOT_RUN: u8 = 126;
const EXIT_NOT_FOUND: u8 = 127;
/// Shells add this to the number of the signal that killed a command.
const EXIT_SIGNAL: i32 = 128;
/// The grace period between SIGTERM and SIGKILL for a command and its descendants.
const KILL_AFTER: Duration = Duration::from_secs(5);
/// The environment variables that pass the lock's key and revision to the command.
const KEY_VARIABLE: &str = "QUORATE_LOCK_KEY";
const REVISION_VARIABLE: &str = "QUORATE_LOCK_REVISION";

/// The options for acquiring a lock or a leadership.
#[derive(Debug, Clone, Copy)]
pub(super) struct AcquireOptions {
    /// The lease's TTL: how long the lock stays held if this process dies.
    pub ttl: Duration,
    /// How long to wait for the lock; `None` waits indefinitely.
    pub wait_max: Option<Duration>,
    /// The options of the first request, which grants the lease. By default it fails quickly if the store is
    /// unreachable.
    pub terms: CallOptions,
}

/// Holds a lock while a command runs; without a command, until SIGINT or SIGTERM.
pub(super) async fn lock(
    client: &Client,
    name: &str,
    command: &[OsString],
    waiting: AcquireOptions,
) -> anyhow::Result<ExitCode> {
    let mut stops = StopSignals::catch()?;
    let lease = client.keep_lease(waiting.ttl, waiting.terms).await?;
    let held = async {
        let mut lock = match acquire(lease.lock(name), waiting, &mut stops).await? {
            Ok(lock) => lock,
            Err(code) => return Ok(code),
        };
        match command.split_first() {
            Some((program, arguments)) => run_holding(&mut lock, program, arguments, &mut stops).await,
            None => {
                print(lock.key().as_bytes())?;
                hold(&mut lock, &mut stops).await
            }
        }
    };
    let outcome = held.await;
    end(lease).await?;
    outcome
}

/// Campaigns in an election, and leads until SIGINT or SIGTERM.
pub(super) async fn elect(
    client: &Client,
    name: &str,
    value: &str,
    waiting: AcquireOptions,
) -> anyhow::Result<ExitCode> {
    let value = given(Some(value))?;
    let mut stops = StopSignals::catch()?;
    let lease = client.keep_lease(waiting.ttl, waiting.terms).await?;
    let led = async {
        let mut place = match acquire(lease.campaign(name, &value), waiting, &mut stops).await? {
            Ok(place) => place,
            Err(code) => return Ok(code),
        };
        print(&[place.key().as_bytes(), b"\t", &value].concat())?;
        hold(&mut place, &mut stops).await
    };
    let outcome = led.await;
    end(lease).await?;
    outcome
}

/// Prints the leader of an election at each change, or an empty line when there is none.
pub(super) async fn listen(client: &Client, name: &str, json: bool) -> anyhow::Result<ExitCode> {
    let mut leaders = client.leaders(name).await?;
    loop {
        let leader = leaders.next().await?;
        if json {
            print(&serde_json::to_vec(&leader)?)?;
            continue;
        }
        let line = leader.map(|row| {
            let key = row.key.as_deref().unwrap_or_default();
            [
                base::printable(key).as_bytes(),
                b"\t",
                &cli::table::last_column(&row.bytes()),
            ]
            .concat()
        });
        print(&line.unwrap_or_default())?;
    }
}

/// Waits until the lock or leadership is acquired. Returns an exit status instead if a signal or the timeout comes
/// first.
async fn acquire<'a>(
    place: impl Future<Output = Result<HeldLock<'a>, kv_client::Error>>,
    waiting: AcquireOptions,
    stops: &mut StopSignals,
) -> anyhow::Result<Result<HeldLock<'a>, ExitCode>> {
    let wait_max = async {
        match waiting.wait_max {
            Some(wait_max) => sleep(wait_max).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        place = place => Ok(Ok(place?)),
        signal = stops.next() => Ok(Err(code(EXIT_SIGNAL + signal.as_raw()))),
        () = wait_max => {
            say("timed out: another client holds the lock or leads the election")?;
            Ok(Err(ExitCode::from(EXIT_TIMEOUT)))
        }
    }
}

/// Holds a lock or a leadership until SIGINT or SIGTERM, or until it is lost.
async fn hold(place: &mut HeldLock<'_>, stops: &mut StopSignals) -> anyhow::Result<ExitCode> {
    tokio::select! {
        _ = stops.next() => Ok(ExitCode::SUCCESS),
        why = place.lost() => {
            say(&format!("the lock or leadership was lost: {why}"))?;
            Ok(ExitCode::from(EXIT_LOST))
        }
    }
}

/// Runs a command until it exits, or terminates it when the lock is lost.
async fn run_holding(
    lock: &mut HeldLock<'_>,
    program: &OsString,
    arguments: &[OsString],
    stops: &mut StopSignals,
) -> anyhow::Result<ExitCode> {
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env(KEY_VARIABLE, lock.key())
        .env(REVISION_VARIABLE, lock.revision().to_string());
    let mut child = match command.spawn() {
        Ok(child) => child,
        Err(error) => {
            say(&format!("{}: {error}", program.display()))?;
            return Ok(ExitCode::from(match error.kind() {
                ErrorKind::NotFound => EXIT_NOT_FOUND,
                _ => EXIT_NOT_RUN,
            }));
        }
    };
    let mut descendants = Descendants::default();
    let exit = loop {
        tokio::select! {
            status = child.wait() => break code(number(status.context("waiting for the command")?)),
            signal = stops.next() => {
                if !is_from_terminal(signal) {
                    send(&child, signal, &mut descendants);
                }
            }
            why = lock.lost() => {
                send(&child, Signal::TERM, &mut descendants);
                // A failure to write this message must not keep the command alive.
                say(&format!("the lock is lost, so the command is terminated: {why}")).ok();
                break ExitCode::from(EXIT_LOST);
            }
        }
    };
    // Wait for the command before its descendants, since the command may stop them itself.
    let ended = async {
        child.wait().await.ok();
        descendants.send(Signal::TERM);
        descendants.ended().await;
    };
    if timeout(KILL_AFTER, ended).await.is_err() {
        send(&child, Signal::KILL, &mut descendants);
        descendants.send(Signal::KILL);
        child.wait().await.context("killing the command")?;
    }
    Ok(exit)
}

/// Revokes the lease, which releases its lock or leadership.
async fn end(lease: KeptLease) -> anyhow::Result<()> {
    let ttl = lease.ttl();
    if let Err(error) = lease.end().await {
        say(&format!(
            "the lease could not be revoked, and expires within {} s: {error}",
            ttl.as_secs()
        ))?;
    }
    Ok(())
}

/// Whether the command has already received the signal: a terminal sends Ctrl-C to its whole foreground process group.
fn is_from_terminal(signal: Signal) -> bool {
    let foreground = || tcgetpgrp(File::open("/dev/tty").ok()?).ok();
    signal == Signal::INT && foreground() == Some(getpgrp())
}

/// Records the command's descendants, which may outlive it, and then sends it a signal.
fn send(child: &Child, signal: Signal, descendants: &mut Descendants) {
    let id = child.id().and_then(|id| id.try_into().ok());
    if let Some(process) = id.and_then(Pid::from_raw) {
        descendants.add(process);
        // This fails only if the command has exited.
        kill_process(process, signal).ok();
    }
}

/// Converts an exit status into the number that a shell would report.
fn number(status: ExitStatus) -> i32 {
    let signal = status.signal().map(|signal| EXIT_SIGNAL + signal);
    status.code().or(signal).unwrap_or(EXIT_SIGNAL)
}

fn code(number: i32) -> ExitCode {
    ExitCode::from(u8::try_from(number).unwrap_or(u8::MAX))
}

fn print(line: &[u8]) -> std::io::Result<()> {
    let mut out = std::io::stdout();
    out.write_all(&[line, b"\n"].concat())?;
    out.flush()
}

fn say(words: &str) -> std::io::Result<()> {
    writeln!(std::io::stderr(), "quorate-agent: {words}")
}

/// Listens for SIGINT and SIGTERM.
struct StopSignals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
}

impl StopSignals {
    /// Catches the signals from now on.
    fn catch() -> anyhow::Result<Self> {
        let catch = |kind| unix::signal(kind).context("installing signal handlers");
        Ok(Self {
            interrupt: catch(SignalKind::interrupt())?,
            terminate: catch(SignalKind::terminate())?,
        })
    }

    async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.terminate.recv() => Signal::TERM,
        }
    }
}

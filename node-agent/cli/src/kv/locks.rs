//! `kv lock` and `kv elect`: they hold a place while a command runs, or until somebody ends them.

use std::ffi::OsString;
use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use anyhow::Context;
use kv_client::{Client, KeptLease, Place, Terms};
use rustix::process::{Pid, Signal, getpgrp, kill_process};
use rustix::termios::tcgetpgrp;
use tokio::process::{Child, Command};
use tokio::signal::unix::{self, SignalKind};
use tokio::time::{sleep, timeout};

use super::descendants::Descendants;
use super::{EXIT_TIMEOUT, given};

/// The lock was lost, and the command was ended. `timeout` ends so, too, when it has ended a command.
const EXIT_LOST: u8 = 124;
/// The command could not be run, or was not found: what shells say.
const EXIT_NOT_RUN: u8 = 126;
const EXIT_NOT_FOUND: u8 = 127;
/// What shells add to the number of the signal that ended a command.
const EXIT_SIGNAL: i32 = 128;
/// How long a command and its children may take to end when the lock is lost, until they are killed.
const KILL_AFTER: Duration = Duration::from_secs(5);
/// The command finds its key and the key's revision in these variables.
const KEY_VARIABLE: &str = "QUORATE_LOCK_KEY";
const REVISION_VARIABLE: &str = "QUORATE_LOCK_REVISION";

/// How `kv lock` and `kv elect` wait.
#[derive(Debug, Clone, Copy)]
pub(super) struct Waiting {
    /// How long the place stays when this process dies.
    pub ttl: Duration,
    /// How long to wait for the turn; without it, as long as it takes.
    pub patience: Option<Duration>,
    /// Those of the first request. It fails soon where there is no store.
    pub terms: Terms,
}

/// Holds a lock while a command runs; without a command, until this process is told to stop.
pub(super) async fn lock(
    client: &Client,
    name: &str,
    command: &[OsString],
    waiting: Waiting,
) -> anyhow::Result<ExitCode> {
    let mut stops = Stops::catch()?;
    let lease = client.keep_lease(waiting.ttl, waiting.terms).await?;
    let held = async {
        let mut lock = match turn(lease.lock(name), waiting, &mut stops).await? {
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

/// Leads in an election until this process is told to stop.
pub(super) async fn elect(
    client: &Client,
    name: &str,
    value: &str,
    waiting: Waiting,
) -> anyhow::Result<ExitCode> {
    let value = given(Some(value))?;
    let mut stops = Stops::catch()?;
    let lease = client.keep_lease(waiting.ttl, waiting.terms).await?;
    let led = async {
        let mut place = match turn(lease.campaign(name, &value), waiting, &mut stops).await? {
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

/// Prints who leads in an election, and each change; an empty line when nobody leads any more.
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
                &crate::table::last_column(&row.bytes()),
            ]
            .concat()
        });
        print(&line.unwrap_or_default())?;
    }
}

/// Waits for a place. An exit status says that this ended before.
async fn turn<'a>(
    place: impl Future<Output = Result<Place<'a>, kv_client::Error>>,
    waiting: Waiting,
    stops: &mut Stops,
) -> anyhow::Result<Result<Place<'a>, ExitCode>> {
    let patience = async {
        match waiting.patience {
            Some(patience) => sleep(patience).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        place = place => Ok(Ok(place?)),
        signal = stops.next() => Ok(Err(code(EXIT_SIGNAL + signal.as_raw()))),
        () = patience => {
            say("somebody else had it all the time")?;
            Ok(Err(ExitCode::from(EXIT_TIMEOUT)))
        }
    }
}

/// Holds a place until this process is told to stop.
async fn hold(place: &mut Place<'_>, stops: &mut Stops) -> anyhow::Result<ExitCode> {
    tokio::select! {
        _ = stops.next() => Ok(ExitCode::SUCCESS),
        why = place.lost() => {
            say(&format!("it is lost: {why}"))?;
            Ok(ExitCode::from(EXIT_LOST))
        }
    }
}

/// Runs a command to its end, or ends it when the lock is lost.
async fn run_holding(
    lock: &mut Place<'_>,
    program: &OsString,
    arguments: &[OsString],
    stops: &mut Stops,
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
                // A log that cannot be written must not keep the command alive.
                say(&format!("the lock is lost, so the command is ended: {why}")).ok();
                break ExitCode::from(EXIT_LOST);
            }
        }
    };
    // The command goes first, since it may want to end its children by itself.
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

/// Gives everything up that the lease holds.
async fn end(lease: KeptLease) -> anyhow::Result<()> {
    let ttl = lease.ttl();
    if let Err(error) = lease.end().await {
        say(&format!(
            "it could not be given up, and ends by itself within {} s: {error}",
            ttl.as_secs()
        ))?;
    }
    Ok(())
}

/// Whether the command has the signal already: a terminal sends Ctrl-C to all processes in its foreground.
fn is_from_terminal(signal: Signal) -> bool {
    let foreground = || tcgetpgrp(File::open("/dev/tty").ok()?).ok();
    signal == Signal::INT && foreground() == Some(getpgrp())
}

/// Sends the command a signal, and notes what it may leave behind when it ends.
fn send(child: &Child, signal: Signal, descendants: &mut Descendants) {
    let id = child.id().and_then(|id| id.try_into().ok());
    if let Some(process) = id.and_then(Pid::from_raw) {
        descendants.add(process);
        // It fails only if the command has ended.
        kill_process(process, signal).ok();
    }
}

/// The number by which shells tell how a command ended.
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

/// The signals by which this process is told to stop.
struct Stops {
    interrupt: unix::Signal,
    terminate: unix::Signal,
}

impl Stops {
    /// Catches the signals from now on.
    fn catch() -> anyhow::Result<Self> {
        let catch = |kind| unix::signal(kind).context("listening to signals");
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

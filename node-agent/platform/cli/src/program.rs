//! The start and the end of the process: parses the command line, runs one command, and reports its error.

use std::ffi::OsString;
use std::io::Write;
use std::num::NonZero;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use member::service::{Agent, Commands, Invocation, Job, agent};

use crate::command::Command;
use crate::{help, verbs};

const ABOUT: &str =
    "Quorate runs a highly available TFTP/HTTP boot server, etcd-compatible store and ADC chat hub";

/// Runs this process as `agent`, with a command line that starts with the binary's name.
pub fn main(agent: Agent, words: Vec<OsString>) -> ExitCode {
    agent.install();
    let invocation = parse(words).unwrap_or_else(|error| error.exit());
    raise_open_file_limit();
    match run(invocation.job()) {
        Ok(code) => code,
        Err(error) if is_closed_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            // When standard error is closed, there is nowhere left to report the error.
            writeln!(std::io::stderr(), "quorate-agent: {error:#}").ok();
            ExitCode::FAILURE
        }
    }
}

/// The commands of the platform, and those of the installed agent's services.
pub fn command_line() -> clap::Command {
    let top = all_commands().fold(clap::Command::new("quorate-agent"), |top, commands| {
        (commands.add_to)(top)
    });
    // Each enum of commands has set its own doc comment as the description.
    let top = top.about(ABOUT).long_about(None).version(agent().version);
    let top = verbs::with_synonyms(top.subcommand_required(true).arg_required_else_help(true));
    help::with_groups(top, &Vec::from_iter(of_services()))
}

/// Parses a command line, which starts with the binary's name.
pub fn parse(words: Vec<OsString>) -> Result<Box<dyn Invocation>, clap::Error> {
    let matches = command_line().try_get_matches_from(verbs::backup_verb_as_flag(words))?;
    let name = matches.subcommand_name().unwrap_or_default();
    let commands = all_commands().find(|commands| (commands.has)(name));
    (commands
        .ok_or_else(|| clap::Error::new(clap::error::ErrorKind::MissingSubcommand))?
        .parse)(&matches)
}

fn all_commands() -> impl Iterator<Item = Commands> {
    std::iter::once(Commands::of::<Command>("Commands")).chain(of_services())
}

fn of_services() -> impl Iterator<Item = Commands> {
    agent().services.iter().filter_map(|service| service.commands())
}

fn run(job: Job) -> anyhow::Result<ExitCode> {
    let work = match job {
        Job::Async(work) => work,
        Job::Blocking(work) => return work().map(|()| ExitCode::SUCCESS),
    };
    let cpus = std::thread::available_parallelism().map_or(RUNTIME_THREADS_MIN, NonZero::get);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(cpus.max(RUNTIME_THREADS_MIN))
        .enable_all()
        .build()
        .context("starting the runtime")?;
    let outcome = runtime.block_on(work);
    // A thread that still reads a file must not delay the exit.
    runtime.shutdown_timeout(RUNTIME_STOP_TIMEOUT);
    outcome
}

/// Each connection and upload needs a descriptor, and shells set a soft limit of 1,024 only for the sake of select(2).
fn raise_open_file_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let maximum = getrlimit(Resource::Nofile).maximum;
    // If this fails, the former limit stays, and `process_max_fds` shows it.
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    )
    .ok();
}

/// Whether a command that streams has ended because its reader closed the pipe. The other commands use [`crate::output`].
fn is_closed_pipe(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<std::io::Error>()
        .is_some_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe)
}

/// Minimum number of runtime threads. With only one, a CPU-bound task would delay Raft heartbeats.
const RUNTIME_THREADS_MIN: usize = 2;

/// How long blocking file operations may still run when the process exits.
const RUNTIME_STOP_TIMEOUT: Duration = Duration::from_secs(1);

//! The commands that a service adds to `quorate-agent`.

use std::fmt::Debug;
use std::process::ExitCode;

use clap::{ArgMatches, Command, Subcommand};
use futures::future::LocalBoxFuture;

/// A parsed command with its arguments.
pub trait Invocation: Debug {
    /// What the process has to do for it.
    fn job(self: Box<Self>) -> Job;
}

/// The work of one command.
pub enum Job {
    /// Runs on a runtime with a thread for each CPU.
    Async(LocalBoxFuture<'static, anyhow::Result<ExitCode>>),
    /// Runs without a runtime, and so without the memory of its threads.
    Blocking(fn() -> anyhow::Result<()>),
}

impl Job {
    /// A command that has exit codes of its own.
    pub fn with_code(work: impl Future<Output = anyhow::Result<ExitCode>> + 'static) -> Self {
        Self::Async(Box::pin(work))
    }

    /// A command that succeeds or fails.
    pub fn of(work: impl Future<Output = anyhow::Result<()>> + 'static) -> Self {
        Self::Async(Box::pin(futures::TryFutureExt::map_ok(work, |()| {
            ExitCode::SUCCESS
        })))
    }
}

/// A set of top-level commands.
#[derive(Clone, Copy)]
pub struct Commands {
    /// Their heading in `--help`. It must start with `Commands`, by which the Debian package's scripts find them.
    pub heading: &'static str,
    /// Adds them to the command line.
    pub add_to: fn(Command) -> Command,
    /// Whether one of them has this name.
    pub has: fn(&str) -> bool,
    /// Reads the one that was given.
    pub parse: fn(&ArgMatches) -> Result<Box<dyn Invocation>, clap::Error>,
}

impl Commands {
    /// The variants of the enum `C`.
    #[must_use]
    pub fn of<C: Subcommand + Invocation + 'static>(heading: &'static str) -> Self {
        Self {
            heading,
            add_to: C::augment_subcommands,
            has: C::has_subcommand,
            parse: |matches| Ok(Box::new(C::from_arg_matches(matches)?)),
        }
    }
}

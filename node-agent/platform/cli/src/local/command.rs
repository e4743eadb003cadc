//! The commands that run groups on this machine.

use std::process::ExitCode;

use futures::future::LocalBoxFuture;

/// A command of `quorate-agent`, with its arguments.
#[derive(Debug, clap::Subcommand)]
#[non_exhaustive]
#[allow(clippy::large_enum_variant, reason = "a process has one command")]
pub enum Command {
    /// Run complete groups on this machine, until Ctrl-C.
    Local(crate::local::Args),
    /// Boot machines over the network: store a profile and assign it to them. Without a group, also run a boot server.
    #[cfg(feature = "tftp")]
    Boot(tftp::commands::standalone::Args),
    /// Restore a backup or an etcd snapshot as a new group on this machine, or verify it.
    Restore(crate::local::restore::command::Args),
}

impl Command {
    /// Runs the command. The future is boxed so that its code is compiled in this crate, and not in the binary's.
    pub fn run(self) -> LocalBoxFuture<'static, anyhow::Result<ExitCode>> {
        Box::pin(async move {
            match self {
                Self::Local(args) => crate::local::run(args).await.map(|()| ExitCode::SUCCESS),
                #[cfg(feature = "tftp")]
                Self::Boot(args) => tftp::commands::standalone::run(args).await.map(|()| ExitCode::SUCCESS),
                Self::Restore(args) => crate::local::restore::command::run(args)
                    .await
                    .map(|()| ExitCode::SUCCESS),
            }
        })
    }
}

//! The commands that are clients of a running group.

use std::process::ExitCode;

use futures::future::LocalBoxFuture;
use member::config::ServiceCheck;

use crate::progress;

/// A command of `quorate-agent`, with its arguments.
#[derive(Debug, clap::Subcommand)]
#[non_exhaustive]
pub enum Command {
    /// Show the status of all members of a group: a local one, those with a member on this machine, or a remote one.
    ///
    /// Exit status: 1 when no member responds; 3, without --json, when a group is down; 4, with --check, when one is
    /// degraded.
    Status(crate::status::Args),
    /// Show, compare, change or roll back the group's configuration, or check a configuration file.
    Config(crate::config::Args),
    /// Store, read, list and remove the files of a TFTP group.
    #[cfg(feature = "tftp")]
    Files(tftp::commands::files::Args),
    /// List, show, import, assign and remove the boot profiles of a TFTP group.
    #[cfg(feature = "tftp")]
    Profiles(tftp::commands::profiles::Args),
    /// Show which device requested which file from a TFTP group; list, show, import and change its boot devices.
    #[cfg(feature = "tftp")]
    Devices(tftp::commands::devices::Args),
    /// List a chat hub's users and bans, and moderate it.
    #[cfg(feature = "adc")]
    Adc(adc::commands::Args),
    /// List, remove or replace members, or transfer leadership.
    Members(crate::members::Args),
    /// Read and change the key-value store.
    ///
    /// Exit status: 0 done, found or queued; 1 nothing changed or not found; 2 usage error; 3 timed out, and the
    /// request never takes effect; 4 outcome not known yet; 5 refused, or no member reached.
    #[cfg(feature = "kv")]
    Kv(kv::commands::Args),
    /// Back up a running group of any service to a file or an archive; list or remove backups.
    Backup(crate::backup::Args),
    /// List the changes in an archive with continuous backup, to find the moment before a mistake. Shows no values.
    Changes(backup::ChangesArgs),
    /// Confirm a changed secret or admin token that the group does not put into force by itself, when an alarm asks for it.
    AcceptSecret(crate::accept_secret::Args),
    /// Create, list or revoke admin tokens that permit only reading, backups, files or a hub's bot.
    Tokens(crate::tokens::Args),
    /// Disaster recovery: create a new group from a surviving member of a group that has lost its quorum.
    Recover(crate::recover::Args),
}

impl Command {
    /// Runs the command. The future is boxed so that its code is compiled in this crate, and not in the binary's.
    pub fn run(self, check: ServiceCheck) -> LocalBoxFuture<'static, anyhow::Result<ExitCode>> {
        Box::pin(async move {
            match self {
                Self::Status(args) => crate::status::run(args).await,
                Self::Config(args) => crate::config::run(args, check).await,
                #[cfg(feature = "tftp")]
                Self::Files(args) => progress::shown(tftp::commands::files::run(args))
                    .await
                    .map(|()| ExitCode::SUCCESS),
                #[cfg(feature = "tftp")]
                Self::Profiles(args) => tftp::commands::profiles::run(args).await.map(|()| ExitCode::SUCCESS),
                #[cfg(feature = "tftp")]
                Self::Devices(args) => tftp::commands::devices::run(args).await.map(|()| ExitCode::SUCCESS),
                #[cfg(feature = "adc")]
                Self::Adc(args) => adc::commands::run(args).await.map(|()| ExitCode::SUCCESS),
                Self::Members(args) => crate::members::run(args).await.map(|()| ExitCode::SUCCESS),
                #[cfg(feature = "kv")]
                Self::Kv(args) => kv::commands::run(args).await,
                Self::Backup(args) => progress::shown(crate::backup::run(args))
                    .await
                    .map(|()| ExitCode::SUCCESS),
                Self::Changes(args) => args
                    .print(crate::backup::scratch()?.path(), &mut std::io::stdout())
                    .await
                    .map(|()| ExitCode::SUCCESS),
                Self::AcceptSecret(args) => crate::accept_secret::run(args).await.map(|()| ExitCode::SUCCESS),
                Self::Tokens(args) => crate::tokens::run(args).await.map(|()| ExitCode::SUCCESS),
                Self::Recover(args) => crate::recover::run(args).await.map(|()| ExitCode::SUCCESS),
            }
        })
    }
}

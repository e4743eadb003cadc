//! The commands that work for any service.

use member::service::{Invocation, Job};

use crate::progress;

/// A command of `quorate-agent`, with its arguments.
#[derive(Debug, clap::Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process has one command")]
pub(crate) enum Command {
    /// Run one member, on a dedicated machine with seed addresses, or from a configuration file as in a pod.
    Run(member::run::Args),
    /// Run complete groups on this machine, until Ctrl-C.
    Local(crate::local::Args),
    /// Restore a backup or an etcd snapshot as a new group on this machine, or verify it.
    Restore(crate::local::restore::RestoreArgs),
    /// Show the status of all members of a group: a local one, those with a member on this machine, or a remote one.
    ///
    /// Exit status: 1 when no member responds; 3, without --json, when a group is down; 4, with --check, when one is
    /// degraded.
    Status(crate::status::Args),
    /// Print a link that logs a browser in to the status page. It is valid for 5 minutes, and the login for 12 hours.
    Login(crate::login::Args),
    /// Show, compare, change or roll back the group's configuration, or check a configuration file.
    Config(crate::config::Args),
    /// List, remove or replace members, or transfer leadership.
    Members(crate::members::Args),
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

impl Invocation for Command {
    fn job(self: Box<Self>) -> Job {
        match *self {
            Self::Run(args) => Job::with_code(member::run::run(args)),
            Self::Local(args) => Job::of(crate::local::run(args)),
            Self::Restore(args) => Job::with_code(crate::local::restore::run(args)),
            Self::Status(args) => Job::with_code(crate::status::run(args)),
            Self::Login(args) => Job::of(crate::login::run(args)),
            Self::Config(args) => Job::with_code(crate::config::run(args, member::service::check)),
            Self::Members(args) => Job::with_code(crate::members::run(args)),
            Self::Backup(args) => Job::with_code(progress::shown(crate::backup::run(args))),
            Self::Changes(args) => Job::of(async move {
                let keys = crate::backup::reading_keys(None).await;
                args.print(keys, crate::backup::scratch()?.path(), &mut std::io::stdout())
                    .await
            }),
            Self::AcceptSecret(args) => Job::of(crate::accept_secret::run(args)),
            Self::Tokens(args) => Job::with_code(crate::tokens::run(args)),
            Self::Recover(args) => Job::with_code(crate::recover::run(args)),
        }
    }
}

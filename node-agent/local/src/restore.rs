//! `quorate-agent restore`: verifies a backup, restores it on trial, or starts a local group from it.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use backup::{ArchiveArgs, Purpose};
use operator_api::config::ArchivedBackup;
use replication::Backup;

use crate::directory::Directory;
use crate::trial;

/// What `quorate-agent restore` takes.
#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    /// A file that `quorate-agent backup` wrote, or a snapshot of etcd (`etcdctl snapshot save`).
    #[arg(
        value_name = "FILE",
        required_unless_present = "archive",
        conflicts_with = "archive"
    )]
    file: Option<PathBuf>,
    #[command(flatten)]
    archive: ArchiveArgs,
    /// The backup of this name; by default the newest one of the archive.
    #[arg(long, value_name = "NAME", requires = "archive")]
    backup: Option<String>,
    /// The newest backup that was taken at this time or before: `2026-12-21T09:36:15Z`.
    #[arg(long, value_name = "TIME", requires = "archive")]
    before: Option<String>,
    /// Only read and verify the whole backup, with all files of a TFTP group, and say what it holds.
    #[arg(long)]
    check: bool,
    /// Bootstrap a group from the backup beside all others, wait until it serves, and remove it.
    #[arg(long, conflicts_with = "check")]
    trial: bool,
    /// Accept a snapshot of an etcd with authentication enabled. Its users are lost: every client may read and write every key.
    #[arg(long, conflicts_with = "archive")]
    drop_users: bool,
    #[command(flatten)]
    local: crate::Args,
}

/// Starts a group on this machine that begins with the backup.
pub async fn run(args: RestoreArgs) -> anyhow::Result<()> {
    if let (Some(file), false) = (args.file.clone(), args.drop_users) {
        let backup = backup::load(&file)?;
        backup::verify_contents_beside(&backup, &file).await?;
        return begin_with(args, backup, file).await;
    }
    // The files of a TFTP group may be large: where the group is to be, there is room.
    let directory = Directory::open(args.local.dir.as_ref().map(|dir| dir.join("restored")).as_deref())?;
    let file = directory.path().join("backup");
    let outcome = async {
        match &args.file {
            Some(snapshot) => backup::convert_etcd_snapshot(snapshot, &file)?,
            None => fetch(&args, &file).await?,
        }
        begin_with(args, backup::load(&file)?, file).await
    };
    let outcome = outcome.await;
    directory.remove().and(outcome)
}

async fn fetch(args: &RestoreArgs, file: &Path) -> anyhow::Result<()> {
    let from = ArchivedBackup {
        archive: args.archive.config().context("name a file, or an --archive")?,
        name: args.backup.clone(),
        before: args.before.clone(),
        optional: false,
    };
    let purpose = match (args.check, args.trial) {
        (true, _) => Purpose::Check,
        (_, true) => Purpose::Trial,
        _ => Purpose::Restore,
    };
    if let Some(name) = backup::fetch(&from, file, purpose).await? {
        writeln!(std::io::stderr(), "quorate-agent: read the backup {name}").ok();
    }
    Ok(())
}

async fn begin_with(mut args: RestoreArgs, backup: Backup, file: PathBuf) -> anyhow::Result<()> {
    let service = backup::service_of(&backup.header)?;
    cli::services::require(service)?;
    if args.check {
        backup::verify_state(service, &backup).context("the backup's state")?;
    }
    writeln!(std::io::stdout(), "{}", backup::describe(&backup.header))?;
    // An etcd's snapshot is in memory, and the group may run for days.
    drop(backup);
    if args.check {
        return Ok(());
    }
    if args.trial {
        trial::trial(&file, service).await?;
        writeln!(std::io::stdout(), "a group began with it, served, and is removed")?;
        return Ok(());
    }
    if args.local.restore.is_some() {
        bail!("name the backup once: leave --restore out");
    }
    if args.local.services.iter().any(|named| *named != service) {
        bail!("the backup is one of a {service} group: name no other service");
    }
    (args.local.services, args.local.restore) = (vec![service], Some(file));
    crate::run(args.local).await
}

//! `quorate-agent restore`: checks a backup, tries it, or starts a local group that begins with it.

use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use jiff::Timestamp;
use operator_api::config::{AgentConfig, ArchivedBackup, ServiceConfig, ServiceKind};
use replication::{Backup, BackupError, BackupHeader, ReadBackup, State, TakenBackup};

use super::archive::{self, CONTENT};
use super::contents::{contents, verify_file};
use super::etcd::{self, Users};
use super::withdraw::{Purpose, withdraw};
use super::{describe, note, trial};
use crate::local;
use crate::local::directory::Directory;

/// What `quorate-agent restore` takes.
#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArgs {
    /// A file that `quorate-agent backup` wrote, or a snapshot of etcd (`etcdctl snapshot save`).
    #[arg(
        value_name = "FILE",
        required_unless_present = "archive",
        conflicts_with = "archive"
    )]
    file: Option<PathBuf>,
    #[command(flatten)]
    archive: archive::Options,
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
    local: local::Args,
}

/// Starts a group on this machine that begins with the backup.
pub(crate) async fn restore(args: RestoreArgs) -> anyhow::Result<()> {
    if let (Some(file), false) = (args.file.clone(), args.drop_users) {
        let backup = checked(&file, read)?;
        verify_contents_beside(&backup, &file).await?;
        return begin_with(args, backup, file).await;
    }
    // The files of a TFTP group may be large: where the group is to be, there is room.
    let directory = Directory::open(args.local.dir.as_ref().map(|dir| dir.join("restored")).as_deref())?;
    let file = directory.path().join("backup");
    let outcome = async {
        match &args.file {
            Some(snapshot) => convert(snapshot, &file)?,
            None => fetch(&args, &file).await?,
        }
        begin_with(args, checked(&file, read)?, file).await
    };
    let outcome = outcome.await;
    directory.remove().and(outcome)
}

/// Reads the whole file and makes sure that it is as it was written.
pub(crate) fn check(file: &Path) -> anyhow::Result<BackupHeader> {
    Ok(checked(file, read)?.header)
}

/// How the member with this configuration reads the file that its group begins with. A store that asks for tokens stays
/// closed without etcd's users.
pub(crate) fn reader(config: &AgentConfig) -> ReadBackup {
    match &config.service {
        ServiceConfig::Kv(kv) if kv.tokens_file.is_some() => read_dropping_users,
        _ => read,
    }
}

/// Reads a file that a new group can begin with: a backup, or a snapshot of etcd without authentication, whose leases begin at
/// `now_ms` (milliseconds since the Unix epoch).
pub(crate) fn read(file: &Path, now_ms: u64) -> Result<Backup, BackupError> {
    read_with(file, now_ms, Users::Refuse)
}

/// The service that the backup is of.
pub(crate) fn service_of(header: &BackupHeader) -> anyhow::Result<ServiceKind> {
    let known = ServiceKind::ALL
        .into_iter()
        .find(|kind| kind.name() == header.service);
    known.with_context(|| format!("this program knows no {} service", header.service))
}

fn read_dropping_users(file: &Path, now_ms: u64) -> Result<Backup, BackupError> {
    read_with(file, now_ms, Users::Drop)
}

fn read_with(file: &Path, now_ms: u64, users: Users) -> Result<Backup, BackupError> {
    let unreadable = |reason: String| BackupError::Unreadable {
        file: file.display().to_string(),
        reason,
    };
    let mut mark = Vec::new();
    File::open(file)
        .and_then(|file| file.take(Backup::MARK.len() as u64).read_to_end(&mut mark))
        .map_err(|error| unreadable(error.to_string()))?;
    if mark == super::seal::MAGIC {
        let advice = "it is encrypted: name its folder as the archive, and the archive's key";
        return Err(unreadable(advice.to_owned()));
    }
    match mark == Backup::MARK {
        true => Backup::read(file),
        false => etcd::read(file, now_ms, users).map_err(|error| unreadable(format!("{error:#}"))),
    }
}

fn checked(file: &Path, read: ReadBackup) -> anyhow::Result<Backup> {
    let now_ms = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default();
    read(file, now_ms).with_context(|| format!("{} is not used", file.display()))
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
    if let Some(name) = withdraw(&from, file, purpose).await? {
        note(format_args!("read the backup {name}"));
    }
    Ok(())
}

/// Writes the keys of an etcd's snapshot as a backup, which members read although they ask for no tokens.
fn convert(snapshot: &Path, file: &Path) -> anyhow::Result<()> {
    let Backup { header, state } = checked(snapshot, read_dropping_users)?;
    anyhow::ensure!(
        service_of(&header)? == ServiceKind::Kv,
        "--drop-users is for a snapshot of etcd, and this is a backup of a {} group",
        header.service
    );
    let state = Box::new(move |to: &mut dyn Write| std::io::copy(&mut state.open(), to).map(drop));
    let written = TakenBackup::new(&header, state).and_then(|taken| taken.write(&mut File::create(file)?));
    written.with_context(|| format!("writing {}", file.display()))?;
    note(format_args!(
        "etcd's users and roles are dropped: a store without tokens is open to every client"
    ));
    Ok(())
}

/// Verifies the content of a TFTP group's files, which members look for beside the backup.
async fn verify_contents_beside(backup: &Backup, file: &Path) -> anyhow::Result<()> {
    for (hash, content) in contents(backup)? {
        let stored = file.with_file_name(CONTENT).join(hash.to_string());
        verify_file(hash, &stored).await.with_context(|| {
            format!(
                "the backup's file {} must be beside it, in {}",
                content.path,
                stored.display()
            )
        })?;
    }
    Ok(())
}

async fn begin_with(mut args: RestoreArgs, backup: Backup, file: PathBuf) -> anyhow::Result<()> {
    let service = service_of(&backup.header)?;
    if args.check {
        decode(service, &backup).context("the backup's state")?;
    }
    writeln!(std::io::stdout(), "{}", describe(&backup.header))?;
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
    local::run(args.local).await
}

/// Reads the state as a member would. The checksum does not tell whether this version understands it.
fn decode(service: ServiceKind, backup: &Backup) -> Result<(), replication::RestoreError> {
    let from = &mut *backup.state.open();
    match service {
        ServiceKind::Tftp => tftp::state::TftpState::read(from).map(drop),
        ServiceKind::Kv => kv::state::KvState::read(from).map(drop),
        ServiceKind::Adc => adc::state::AdcState::read(from).map(drop),
    }
}

//! `quorate-agent backup` and `restore`: a group's whole state into a file or an archive, and a new group from it.

mod archive;
mod bucket;
mod deposit;
mod etcd;
mod givers;
mod names;
mod pieces;
mod seal;
mod trial;
mod withdraw;

use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use jiff::Timestamp;
use operator_api::config::{ArchivedBackup, ServiceKind};
use replication::{Backup, BackupError, BackupHeader};

use crate::local;
use crate::local::directory::Directory;
use crate::target::Target;
use archive::Archive;
pub(crate) use archive::CONTENT;
use givers::Givers;
use names::Keep;
pub(crate) use withdraw::withdraw;

/// What `quorate-agent backup` takes.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// The service of the group: `tftp`, `kv` or `adc`.
    #[arg(long, value_name = "SERVICE", default_value = "kv", value_parser = crate::members::service)]
    service: ServiceKind,
    /// The file to write. It appears when it is complete and checked. A TFTP group needs an --archive instead.
    #[arg(
        value_name = "FILE",
        required_unless_present = "archive",
        conflicts_with = "archive"
    )]
    file: Option<PathBuf>,
    #[command(flatten)]
    archive: archive::Options,
    /// Give the backup a name. It then stays until somebody removes it.
    #[arg(long, value_name = "NAME", requires = "archive", value_parser = names::checked)]
    name: Option<String>,
    #[command(flatten)]
    keep: Keep,
    /// List the backups of the archive, and take none.
    #[arg(long, requires = "archive")]
    list: bool,
    /// Remove this backup from the archive, and take none.
    #[arg(long, value_name = "NAME", requires = "archive", conflicts_with = "list")]
    remove: Option<String>,
    /// Also write what was done into this file, as JSON.
    #[arg(long, value_name = "FILE", requires = "archive")]
    report: Option<PathBuf>,
}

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
    /// Only check the file, and say what it holds.
    #[arg(long)]
    check: bool,
    /// Found a group from the backup beside all others, wait until it serves, and remove it.
    #[arg(long, conflicts_with = "check")]
    trial: bool,
    #[command(flatten)]
    local: local::Args,
}

/// Writes a backup that holds everything that was acknowledged before.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    if let Some(config) = args.archive.config() {
        return in_archive(args, &Archive::open(&config)?).await;
    }
    let file = args.file.context("name a file, or an --archive")?;
    ensure!(
        args.service.state_is_everything(),
        "a {} group has files besides its state, which one backup file does not hold: name an --archive for them",
        args.service
    );
    let givers = Givers::of(&args.target.leader(args.service)?).await?;
    let written = givers.state(async |pieces, seen| {
        archive::write_file(&file, pieces)
            .await
            .with_context(|| format!("writing {}", file.display()))?;
        seen.whole()
    });
    let (header, size) = written.await?;
    writeln!(std::io::stdout(), "{}, {size} bytes", describe(&header))?;
    Ok(())
}

async fn in_archive(args: Args, archive: &Archive) -> anyhow::Result<()> {
    let mut out = std::io::stdout();
    if args.list {
        for name in archive.backups().await? {
            writeln!(out, "{name}")?;
        }
        return Ok(());
    }
    if let Some(name) = &args.remove {
        let name = archive.find(Some(name), None).await?;
        archive.remove_backup(&name).await?;
        deposit::remove_unused(archive, &archive.backups().await?).await?;
        writeln!(out, "{name} is removed")?;
        return Ok(());
    }
    let givers = Givers::of(&args.target.leader(args.service)?).await?;
    let done = deposit::deposit(archive, &givers, args.service, args.name, args.keep).await?;
    if let Some(file) = &args.report {
        std::fs::write(file, serde_json::to_vec(&done)?)
            .with_context(|| format!("writing {}", file.display()))?;
    }
    writeln!(
        out,
        "{}: log index {}, {} bytes",
        done.name, done.index, done.bytes
    )?;
    for name in &done.removed {
        writeln!(out, "{name} is removed")?;
    }
    Ok(())
}

/// Starts a group on this machine that begins with the backup.
pub(crate) async fn restore(args: RestoreArgs) -> anyhow::Result<()> {
    let Some(archive) = args.archive.config() else {
        let file = args.file.clone().context("name a file, or an --archive")?;
        return begin_with(args, file).await;
    };
    let from = ArchivedBackup {
        archive,
        name: args.backup.clone(),
        before: args.before.clone(),
        optional: false,
    };
    // The files of a TFTP group may be large: where the group is to be, there is room.
    let directory = Directory::open(args.local.dir.as_ref().map(|dir| dir.join("restored")).as_deref())?;
    let file = directory.path().join("backup");
    let outcome = match withdraw(&from, &file).await {
        Ok(_) => begin_with(args, file).await,
        Err(error) => Err(error),
    };
    directory.remove().and(outcome)
}

async fn begin_with(args: RestoreArgs, file: PathBuf) -> anyhow::Result<()> {
    let header = check(&file)?;
    writeln!(std::io::stdout(), "{}", describe(&header))?;
    if args.check {
        return Ok(());
    }
    if args.trial {
        trial::trial(&file, service_of(&header)?).await?;
        writeln!(std::io::stdout(), "a group began with it, served, and is removed")?;
        return Ok(());
    }
    local::run(args.local.restoring(file)?).await
}

/// Reads the whole file and makes sure that it is as it was written.
pub(crate) fn check(file: &Path) -> anyhow::Result<BackupHeader> {
    let now_ms = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default();
    Ok(read(file, now_ms)
        .with_context(|| format!("{} is not used", file.display()))?
        .header)
}

/// Reads a file that a new group can begin with: a backup, or a snapshot of etcd, whose leases begin at `now_ms`
/// (milliseconds since the Unix epoch).
pub(crate) fn read(file: &Path, now_ms: u64) -> Result<Backup, BackupError> {
    let unreadable = |reason: String| BackupError::Unreadable {
        file: file.display().to_string(),
        reason,
    };
    let mut mark = Vec::new();
    File::open(file)
        .and_then(|file| file.take(Backup::MARK.len() as u64).read_to_end(&mut mark))
        .map_err(|error| unreadable(error.to_string()))?;
    match mark == Backup::MARK {
        true => Backup::read(file),
        false => etcd::read(file, now_ms).map_err(|error| unreadable(format!("{error:#}"))),
    }
}

/// The service that the backup is of.
pub(crate) fn service_of(header: &BackupHeader) -> anyhow::Result<ServiceKind> {
    let known = ServiceKind::ALL
        .into_iter()
        .find(|kind| kind.name() == header.service);
    known.with_context(|| format!("this program knows no {} service", header.service))
}

fn describe(header: &BackupHeader) -> String {
    let BackupHeader {
        service,
        group_id,
        member,
        index,
        ..
    } = header;
    if member == etcd::MEMBER && group_id.is_nil() {
        return format!("the keys of an etcd at revision {index}");
    }
    format!("{service} group {group_id} as {member} held it at log index {index}")
}

impl local::Args {
    /// Adds a backup that the group begins with to these arguments, and chooses its service.
    fn restoring(mut self, file: PathBuf) -> anyhow::Result<Self> {
        if self.restore.is_some() {
            bail!("name the backup once: leave --restore out");
        }
        let service = service_of(&check(&file)?)?;
        if self.services.iter().any(|named| *named != service) {
            bail!("the backup is one of a {service} group: name no other service");
        }
        self.services = vec![service];
        self.restore = Some(file);
        Ok(self)
    }
}

//! `quorate-agent backup` and `restore`: a group's whole state into a file or an archive, and a new group from it.
//!
//! `deposit.rs` writes to an archive and `withdraw.rs` reads from it. `history.rs` makes their decisions.

mod archive;
mod at_bootstrap;
mod bucket;
mod catalog;
mod contents;
mod deposit;
mod disk;
mod etcd;
mod givers;
mod history;
mod listing;
mod lock;
mod names;
mod pieces;
mod prune;
mod restore;
mod seal;
mod storage;
mod trial;
mod withdraw;

use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use operator_api::config::ServiceKind;
use replication::BackupHeader;

use crate::target::Target;
use archive::Archive;
pub(crate) use archive::CONTENT;
pub(crate) use at_bootstrap::AtBootstrap;
use catalog::Catalog;
use givers::Givers;
use lock::Lock;
pub(crate) use restore::{RestoreArgs, check, reader, restore, service_of};
pub(crate) use withdraw::{Purpose, discard, withdraw};

#[cfg(test)]
pub(crate) use restore::read;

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
    #[command(flatten)]
    deposit: deposit::Deposit,
    /// List the backups of the archive under the groups that wrote them, oldest first, and take none.
    #[arg(long, requires = "archive")]
    list: bool,
    /// With --list: print one line of JSON for each backup.
    #[arg(long, requires = "list")]
    json: bool,
    /// Remove this backup from the archive, and take none.
    #[arg(long, value_name = "NAME", requires = "archive", conflicts_with = "list")]
    remove: Option<String>,
    /// Also write what was done into this file, as JSON of less than 4,096 bytes.
    #[arg(long, value_name = "FILE", requires = "archive")]
    report: Option<PathBuf>,
}

/// Writes a backup that holds everything that was acknowledged before.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    if let Some(config) = args.archive.config() {
        return in_archive(args, &Archive::open(&config)?).await;
    }
    let file = args.file.context("name a file, or an --archive")?;
    expect_no_files(args.service)?;
    expect_ordinary_file(&file)?;
    let givers = Givers::of(&args.target.leader(args.service)?).await?;
    // --admin may lead to a group of another service.
    expect_no_files(givers.service)?;
    disk::remove_partials_of(&file);
    let written = givers.state(async |pieces, seen| {
        disk::write_file(&file, pieces)
            .await
            .with_context(|| format!("writing {}", file.display()))?;
        seen.whole()
    });
    let (header, size) = written.await?;
    writeln!(std::io::stdout(), "{}, {size} bytes", describe(&header))?;
    Ok(())
}

fn expect_no_files(service: ServiceKind) -> anyhow::Result<()> {
    ensure!(
        service.state_is_everything(),
        "a {service} group has files besides its state, which one backup file does not hold: name an --archive for them"
    );
    Ok(())
}

/// The backup is renamed to `file`. That would replace a device, a pipe or `/dev/stdout`, and their reader would get nothing.
fn expect_ordinary_file(file: &Path) -> anyhow::Result<()> {
    let Ok(there) = std::fs::metadata(file) else {
        return Ok(());
    };
    let output = std::fs::metadata("/proc/self/fd/1");
    let is_output = output.is_ok_and(|output| (output.dev(), output.ino()) == (there.dev(), there.ino()));
    ensure!(
        there.is_file() && !is_output,
        "{} is a directory, a device, a pipe or this command's output: name an ordinary file",
        file.display()
    );
    Ok(())
}

async fn in_archive(args: Args, archive: &Archive) -> anyhow::Result<()> {
    if args.list {
        let history = Catalog::read(archive).await?.history();
        return match args.json {
            true => listing::print_json(&history),
            false => Ok(listing::print(&history)?),
        };
    }
    if let Some(name) = &args.remove {
        return remove(archive, name).await;
    }
    let givers = Givers::of(&args.target.leader(args.service)?).await?;
    let done = args.deposit.run(archive, &givers).await?;
    if let Some(file) = &args.report {
        std::fs::write(file, serde_json::to_vec(&done)?)
            .with_context(|| format!("writing {}", file.display()))?;
    }
    let mut out = std::io::stdout();
    writeln!(
        out,
        "{}: log index {}, {} bytes",
        done.name, done.index, done.bytes
    )?;
    for name in &done.removed {
        writeln!(out, "{name} is removed")?;
    }
    if let more @ 1.. = done.removed_count - done.removed.len() {
        writeln!(out, "{more} more are removed")?;
    }
    Ok(())
}

async fn remove(archive: &Archive, name: &str) -> anyhow::Result<()> {
    let mut catalog = Catalog::read(archive).await?;
    let matching = catalog.history().matching(Some(name), None, archive.place())?;
    let name = matching.newest()?;
    let remove = async |lock: &Lock| {
        catalog.refresh(archive).await?;
        prune::remove(archive, lock, &mut catalog, std::slice::from_ref(name)).await
    };
    archive.locked(remove).await?;
    writeln!(std::io::stdout(), "{name} is removed")?;
    Ok(())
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

/// Tells the user something that does not stop the command.
fn note(words: std::fmt::Arguments<'_>) {
    writeln!(std::io::stderr(), "quorate-agent: {words}").ok();
}

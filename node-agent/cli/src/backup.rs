//! `quorate-agent backup`: takes, lists and removes backups.

use std::io::Write;
use std::path::PathBuf;

use anyhow::Context;
use backup::{Archive, ArchiveArgs, CreateArgs};
use operator_api::ServiceKind;

use crate::services;
use crate::target::Target;

/// The arguments of `quorate-agent backup`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Target,
    /// The service of the group: `tftp`, `kv` or `adc`.
    #[arg(long, value_name = "SERVICE", default_value = "kv", value_parser = services::parse)]
    service: ServiceKind,
    /// The file to write. It appears once it is complete and verified. A TFTP group needs an --archive instead.
    #[arg(
        value_name = "FILE",
        required_unless_present = "archive",
        conflicts_with = "archive"
    )]
    file: Option<PathBuf>,
    #[command(flatten)]
    archive: ArchiveArgs,
    #[command(flatten)]
    create: CreateArgs,
    /// List the archive's backups by group, oldest first, instead of taking a backup.
    #[arg(long, requires = "archive")]
    list: bool,
    /// With --list: print one line of JSON for each backup.
    #[arg(long, requires = "list")]
    json: bool,
    /// Remove this backup from the archive instead of taking a backup.
    #[arg(long, value_name = "NAME", requires = "archive", conflicts_with = "list")]
    remove: Option<String>,
    /// Also write a JSON report of less than 4,096 bytes to this file.
    #[arg(long, value_name = "FILE", requires = "archive")]
    report: Option<PathBuf>,
}

/// Runs the command.
pub async fn run(args: Args) -> anyhow::Result<()> {
    if let Some(config) = args.archive.config() {
        return in_archive(args, &Archive::open(&config)?).await;
    }
    let file = args.file.context("name a file, or an --archive")?;
    backup::check_file_target(args.service, &file)?;
    let (header, size) = backup::save_to_file(&args.target.leader(args.service)?, &file).await?;
    writeln!(std::io::stdout(), "{}, {size} bytes", backup::describe(&header))?;
    Ok(())
}

async fn in_archive(args: Args, archive: &Archive) -> anyhow::Result<()> {
    let mut out = std::io::stdout();
    if args.list {
        return backup::print_list(archive, args.json).await;
    }
    if let Some(name) = &args.remove {
        let name = backup::remove(archive, name).await?;
        writeln!(out, "{name} is removed")?;
        return Ok(());
    }
    let done = backup::save_to_archive(&args.target.leader(args.service)?, archive, &args.create).await?;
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
    if let more @ 1.. = done.removed_count - done.removed.len() {
        writeln!(out, "{more} more backups were removed")?;
    }
    Ok(())
}

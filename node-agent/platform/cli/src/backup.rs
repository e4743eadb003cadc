//! `quorate-agent backup`: takes, lists and removes backups.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use backup::{Archive, ArchiveArgs, CreateArgs};
use operator_api::ServiceKind;
use operator_api::admin::RecordBackup;
use operator_api::config::GroupKeys;

use crate::change::Changes;
use crate::output;
use crate::target::Target;

/// The arguments of `quorate-agent backup`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Target,
    /// The file to write. It appears once it is complete and verified. A TFTP group needs an --archive instead.
    #[arg(
        value_name = "FILE",
        required_unless_present_any = ["archive", "max_age"],
        // clap drops `requires = "archive"` beside a file, which would then be written without that key.
        conflicts_with_all = ["archive", "archive_key", "list", "remove"]
    )]
    file: Option<PathBuf>,
    /// Write FILE in plain text, for example to restore it on Kubernetes. By default, a group on machines encrypts it with a key
    /// from its secret.
    #[arg(long, requires = "file", conflicts_with = "archive")]
    no_encryption: bool,
    #[command(flatten)]
    archive: ArchiveArgs,
    #[command(flatten)]
    create: CreateArgs,
    /// List the archive's backups by group, oldest first, instead of taking a backup. Also `backup ls`.
    #[arg(long, requires = "archive", group = "instead")]
    list: bool,
    /// With --list: print one line of JSON for each backup. With --remove: print `changed` and `changes`.
    #[arg(long, requires = "instead")]
    json: bool,
    /// With --remove: change nothing. Exit status: 3 if the backup exists, and otherwise 0.
    #[arg(long, requires = "remove")]
    check: bool,
    /// Remove this backup from the archive instead of taking a backup. Also `backup rm NAME`.
    #[arg(long, value_name = "NAME", requires = "archive", group = "instead")]
    remove: Option<String>,
    /// Also write a JSON report of less than 4,096 bytes to this file.
    #[arg(long, value_name = "FILE", requires = "archive")]
    report: Option<PathBuf>,
    /// From now on, report the group as degraded when its last backup is older than this, such as `26h`. `0` turns that
    /// off. Without a FILE or an --archive, the command only sets this limit.
    #[arg(long, value_name = "DURATION", value_parser = base::parse::duration, conflicts_with_all = ["list", "remove"])]
    max_age: Option<Duration>,
}

impl Args {
    async fn service(&self) -> anyhow::Result<ServiceKind> {
        let service = self.target.service_or(ServiceKind::USUAL_FOR_BACKUP).await?;
        // A scheduled job would put a restored drill into the original's archive, as its successor.
        if self.target.admin().is_none() && self.target.dir().is_none() {
            member::group::expect_no_local_rival(service)?;
        }
        Ok(service)
    }
}

/// Runs the command.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let changes = Changes::new(args.check, args.json && !args.list);
    carry_out(&args, &changes).await?;
    changes.finish()
}

async fn carry_out(args: &Args, changes: &Changes) -> anyhow::Result<()> {
    // Set the limit first, so that the group also notices backups that never succeed.
    let limit_set = match args.max_age {
        Some(_) => record(args, false).await.context("setting --max-age"),
        None => Ok(()),
    };
    if args.file.is_none() && args.archive.config().is_none() {
        return limit_set;
    }
    execute(args, changes).await?;
    if args.list || args.remove.is_some() {
        return Ok(());
    }
    // The backup is good without the record, which matters only to a caller that monitors its age.
    let recorded = record(args, true)
        .await
        .context("the backup is complete, but the group has not recorded that");
    if args.max_age.is_some() { recorded } else { Ok(()) }
}

/// The keys with which a command tries to read backups: those of `target`, if it has such a group, and of this machine's groups.
pub async fn reading_keys(target: Option<(&Target, ServiceKind)>) -> GroupKeys {
    let mut keys = GroupKeys(member::group::backup_keys());
    if let Some((target, service)) = target {
        keys.0
            .extend(target.own_token(service).map(|token| keys::backup_key_of(&token)));
        if let Some(Ok(leader)) = target.admin().map(|_| target.leader(service)) {
            keys.0
                .extend(backup::keys_of(&leader).await.unwrap_or_default().0);
        }
    }
    keys
}

/// A private directory for what is downloaded from an archive.
pub fn scratch() -> anyhow::Result<tempfile::TempDir> {
    tempfile::tempdir()
        .or_else(|error| tempfile::tempdir_in(member::group::POD_VOLUME).map_err(|_| error))
        .context("creating a temporary directory; TMPDIR says where")
}

/// Tells the first member that responds. The others copy its record.
async fn record(args: &Args, is_complete: bool) -> anyhow::Result<()> {
    let body = RecordBackup {
        is_complete,
        max_age_seconds: args.max_age.map(|age| age.as_secs()),
    };
    let clients = args.target.leader(args.service().await?)?.clients();
    anyhow::ensure!(!clients.is_empty(), "the group has no members");
    futures::future::select_ok(clients.iter().map(|client| Box::pin(client.record_backup(&body)))).await?;
    Ok(())
}

async fn execute(args: &Args, changes: &Changes) -> anyhow::Result<()> {
    if let Some(mut config) = args.archive.config() {
        if args.list
            && let Err(why) = backup::expect_directory(&config.place)
        {
            writeln!(output::stderr(), "quorate-agent: warning: {why}")?;
        }
        config.group_keys = match args.list || args.remove.is_some() {
            true => reading_keys(args.service().await.ok().map(|service| (&args.target, service))).await,
            false => backup::keys_of(&args.target.leader(args.service().await?)?).await?,
        };
        return in_archive(args, &Archive::open(&config).await?, changes).await;
    }
    let file = args.file.as_ref().context("name a file, or an --archive")?;
    // Scripts may name any file.
    anyhow::ensure!(
        !(std::io::stdin().is_terminal() && ["ls", "list"].iter().any(|verb| file.as_os_str() == *verb)),
        "this would write a backup to the file {0}: list backups with --archive PLACE --list, or name ./{0}",
        file.display()
    );
    let service = args.service().await?;
    backup::check_file_target(service, file)?;
    let leader = args.target.leader(service)?;
    let keys = match args.no_encryption {
        true => GroupKeys::default(),
        false => backup::keys_of(&leader).await?,
    };
    let (header, size) = backup::save_to_file(&leader, file, &keys).await?;
    if !keys.0.is_empty() {
        writeln!(output::stderr(), "quorate-agent: {}", backup::KEEP_THE_SECRET)?;
    }
    writeln!(output::stdout(), "{}, {size} bytes", backup::describe(&header))?;
    writeln!(
        output::stderr(),
        "quorate-agent: wrote {}",
        std::path::absolute(file)?.display()
    )?;
    Ok(())
}

async fn in_archive(args: &Args, archive: &Archive, changes: &Changes) -> anyhow::Result<()> {
    let mut out = output::stdout();
    if args.list {
        return backup::print_list(archive, args.json).await;
    }
    if let Some(name) = &args.remove {
        let found = backup::full_name(archive, name).await?;
        let name = found.as_ref().unwrap_or(name);
        if changes.is_removal_due(&format!("backup {name}"), found.is_some())? {
            backup::remove(archive, name).await?;
            changes.say(format!("{name} is removed"))?;
        }
        return Ok(());
    }
    let done =
        backup::save_to_archive(&args.target.leader(args.service().await?)?, archive, &args.create).await?;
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

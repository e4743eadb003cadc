//! `quorate-agent restore`: puts a backup into a data directory, verifies it, restores it on trial, or starts a local group
//! from it.

mod into;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, anyhow, bail};
use backup::{BackupSelection, Exceptions, Purpose, Selection};
use keys::secret::Secret;
use operator_api::config::GroupKeys;
use replication::Backup;

use crate::local::directory::Directory;
use crate::local::trial;
use crate::output;

/// The arguments of `quorate-agent restore`.
#[derive(Debug, clap::Args)]
// The options of `local` include --restore, which this command refuses.
#[command(mut_arg("restore", |restore| restore.hide(true)))]
pub struct RestoreArgs {
    /// A file from `quorate-agent backup`, or an etcd snapshot from `etcdctl snapshot save`.
    #[arg(
        value_name = "FILE",
        required_unless_present = "archive",
        conflicts_with_all = ["archive", "backup", "before", "to", "credentials_of_moment", "skip_files"]
    )]
    file: Option<PathBuf>,
    #[command(flatten, next_help_heading = "Restore a group on machines")]
    into: into::Args,
    #[command(flatten, next_help_heading = "Restore from an archive")]
    archived: BackupSelection,
    #[command(flatten)]
    exceptions: Exceptions,
    /// Only verify the whole backup, including all files of a TFTP group, and describe it. With --into, exit with 3 if
    /// the data directory would change.
    #[arg(long, help_heading = VERIFY_HEADING)]
    check: bool,
    /// Test the restore: bootstrap a temporary group from the backup, wait until it serves, and remove it.
    #[arg(long, conflicts_with = "check", help_heading = VERIFY_HEADING)]
    trial: bool,
    /// Leave out the users and roles of an etcd snapshot. Without a tokens file, every client may then read and write every
    /// key.
    #[arg(long, conflicts_with = "archive", help_heading = None)]
    drop_users: bool,
    #[command(flatten, next_help_heading = "Restore a local group")]
    local: crate::local::Args,
    /// The secret of the backup's group, which decrypts the backup. With --into, --check or --trial, it also prints the group's options.
    #[arg(long, value_name = "FILE", help_heading = VERIFY_HEADING)]
    secret_file: Option<PathBuf>,
}

const VERIFY_HEADING: &str = "Verify instead of restoring";

const UNVERIFIED: &str = "quorate-agent: the group's configuration in this backup was not verified. A restore on machines needs the \
                          secret of the backup's time, or the newest one after a replay: verify it with --secret-file";

/// Runs the command. Without `--into`, `--check` or `--trial`, the restored group runs until Ctrl-C.
pub async fn run(args: RestoreArgs) -> anyhow::Result<ExitCode> {
    let secret = args.secret_file.as_deref().map(Secret::read).transpose()?;
    let (secret, mut keys) = (secret.as_ref(), crate::backup::reading_keys(None).await);
    keys.0.extend(secret.map(Secret::backup_key));
    if let Some(data_dir) = &args.into.data_dir {
        return into::run(&args, data_dir, keys, secret).await;
    }
    if let Some(file) = args.plain_file().map(PathBuf::from) {
        restore_from(args, load_plain(&file).await?, file, secret).await?;
        return Ok(ExitCode::SUCCESS);
    }
    // Download below --dir: a TFTP group's files may be large, and that disk must have room for them anyway.
    // The folder is removed afterwards, so its name must be a new one.
    let name = format!("restored-{}", uuid::Uuid::new_v4().simple());
    let directory = Directory::open(args.local.dir.as_ref().map(|dir| dir.join(name)).as_deref())?;
    let file = directory.path().join("backup");
    let outcome = async {
        args.obtain(args.selection(&keys), &keys, &file).await?;
        restore_from(args, backup::load(&file)?, file, secret).await
    };
    let outcome = outcome.await;
    directory.remove().and(outcome).map(|()| ExitCode::SUCCESS)
}

/// Reads a file that needs no conversion, and verifies the content beside it.
async fn load_plain(file: &Path) -> anyhow::Result<Backup> {
    let backup = backup::load(file)?;
    backup::verify_contents_beside(&backup, file).await?;
    writeln!(output::stderr(), "quorate-agent: {}", backup::CREDENTIALS_OF_FILE)?;
    Ok(backup)
}

impl RestoreArgs {
    /// FILE, if a member can read it as it is.
    fn plain_file(&self) -> Option<&Path> {
        self.file
            .as_deref()
            .filter(|file| !self.drop_users && !backup::is_encrypted(file))
    }

    fn selection(&self, keys: &GroupKeys) -> Option<Selection> {
        let mut selection = self.archived.selection(keys.clone())?;
        selection.exceptions = self.exceptions.clone();
        Some(selection)
    }

    /// Writes a backup that a member can read to `to`. Returns what it has read from an archive, in words.
    async fn obtain(
        &self,
        selection: Option<Selection>,
        keys: &GroupKeys,
        to: &Path,
    ) -> anyhow::Result<Option<String>> {
        match &self.file {
            Some(sealed) if backup::is_encrypted(sealed) => {
                backup::decrypt(
                    sealed,
                    self.archived.key_file(),
                    keys,
                    &std::fs::File::create(to)?,
                )
                .with_context(|| format!("{} cannot be restored", sealed.display()))?;
                writeln!(output::stderr(), "quorate-agent: {}", backup::CREDENTIALS_OF_FILE)?;
            }
            Some(snapshot) if self.drop_users => backup::convert_etcd_snapshot(snapshot, to)?,
            Some(plain) => {
                backup::copy_contents_beside(&load_plain(plain).await?, plain, to)?;
                std::fs::copy(plain, to).with_context(|| format!("writing {}", to.display()))?;
            }
            None => {
                return self
                    .fetch(&selection.context("name a file, or an --archive")?, to)
                    .await;
            }
        }
        Ok(None)
    }

    async fn fetch(&self, selection: &Selection, to: &Path) -> anyhow::Result<Option<String>> {
        backup::expect_directory(&selection.from.archive.place)?;
        let purpose = match (self.check, self.trial) {
            (true, _) => Purpose::Check,
            (_, true) => Purpose::Trial,
            _ => Purpose::Restore,
        };
        let name = crate::progress::shown(selection.fetch(to, purpose)).await?;
        if let Some(name) = &name {
            writeln!(output::stderr(), "quorate-agent: read the backup {name}").ok();
        }
        Ok(name)
    }
}

/// Prints the group's options in a backup, which proves that the `secret` decrypts them.
fn verify_config(backup: &Backup, secret: Option<&Secret>) -> anyhow::Result<()> {
    let newest = backup.state.config().newest();
    let said = match (newest.filter(|newest| keys::has_config(&newest.bytes)), secret) {
        (None, _) => None,
        (Some(_), None) => Some(UNVERIFIED.to_owned()),
        (Some(newest), Some(secret)) => member::config::options_in_backup(secret, &newest.bytes)
            .map_err(|why| anyhow!("the backup holds the group's configuration, but {why}"))?
            .map(|options| format!("the group's options in this backup:\n{options:#}")),
    };
    Ok(said.map_or(Ok(()), |said| writeln!(output::stderr(), "{said}"))?)
}

async fn restore_from(
    mut args: RestoreArgs,
    backup: Backup,
    file: PathBuf,
    secret: Option<&Secret>,
) -> anyhow::Result<()> {
    let service = backup::service_of(&backup.header)?;
    let built = member::service::agent().service(service)?;
    let summary = args.check.then(|| built.verify(&backup)).transpose();
    let summary = summary.context("decoding the backup's state")?.flatten();
    if args.check || args.trial {
        verify_config(&backup, secret)?;
    }
    writeln!(output::stdout(), "{}", backup::describe(&backup.header))?;
    if let Some(summary) = summary {
        writeln!(output::stdout(), "{summary}")?;
    }
    // Free the memory of a converted etcd snapshot: the group may run for days.
    drop(backup);
    if args.check {
        return Ok(());
    }
    if args.trial {
        trial::trial(&file, service).await?;
        writeln!(
            output::stdout(),
            "the test restore succeeded: a temporary group was restored from it, served, and was removed"
        )?;
        return Ok(());
    }
    if args.local.restore.is_some() {
        bail!("`restore` already takes the backup as FILE or --archive: remove --restore");
    }
    if args.local.services.iter().any(|named| *named != service) {
        bail!("the backup belongs to a {service} group: remove the other services from the command line");
    }
    (args.local.services, args.local.restore) = (vec![service], Some(file));
    crate::local::run(args.local).await
}

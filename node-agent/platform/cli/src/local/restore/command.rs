//! `quorate-agent restore`, with the check that needs the secret.

use std::io::Write;
use std::path::PathBuf;

use anyhow::anyhow;
use keys::secret::Secret;
use replication::{Backup, ConfigVersion};

use crate::output;

/// The arguments of `quorate-agent restore`.
#[derive(Debug, clap::Args)]
#[group(skip)]
// The options of `local` include --restore, which this command refuses.
#[command(mut_arg("restore", |restore| restore.hide(true)))]
pub struct Args {
    #[command(flatten)]
    restore: super::RestoreArgs,
    /// The secret of the backup's group, which decrypts the backup. With --into, --check or --trial, it also prints the group's options.
    #[arg(long, value_name = "FILE", help_heading = super::VERIFY_HEADING)]
    secret_file: Option<PathBuf>,
}

/// Restores the backup, or only verifies it.
pub async fn run(args: Args) -> anyhow::Result<std::process::ExitCode> {
    let secret = args.secret_file.as_deref().map(Secret::read).transpose()?;
    let is_whole = |newest: &&ConfigVersion| keys::has_config(&newest.bytes);
    let verify = |backup: &Backup| match (backup.state.config().newest().filter(is_whole), &secret) {
        (None, _) => Ok(()),
        (Some(_), None) => Ok(writeln!(
            output::stderr(),
            "quorate-agent: the group's configuration in this backup was not verified. A restore on machines needs the secret \
             of the backup's time, or the newest one after a replay: verify it with --secret-file"
        )?),
        (Some(newest), Some(secret)) => {
            let options = member::config::options_in_backup(secret, &newest.bytes)
                .map_err(|why| anyhow!("the backup holds the group's configuration, but {why}"))?;
            options.map_or(Ok(()), |options| {
                Ok(writeln!(
                    output::stderr(),
                    "the group's options in this backup:\n{options:#}"
                )?)
            })
        }
    };
    super::run_with(args.restore, secret.as_ref().map(Secret::backup_key), &verify).await
}

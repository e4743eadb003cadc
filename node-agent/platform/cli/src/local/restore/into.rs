//! `quorate-agent restore --into`: prepares the data directory from which a group on machines is restored.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use member::config::machine::{self, Machine};
use member::staging::{Staged, Staging, backup_file};
use operator_api::config::GroupKeys;

use super::{RestoreArgs, Verify};
use crate::output;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct Args {
    /// Put the backup into this empty data directory of one seed, such as /var/lib/quorate/kv. Then start all members as usual.
    #[arg(long = "into", value_name = "DATA_DIR", conflicts_with_all = ["check", "trial", "dir"])]
    pub(super) data_dir: Option<PathBuf>,
    /// That member's configuration file. It supplies the secret, and the command verifies that the member can restore the backup.
    #[arg(long, value_name = "FILE", requires = "data_dir")]
    config: Option<PathBuf>,
    /// Restore only the data, and not the group's configuration in the backup. The members then run from their files.
    #[arg(long, requires = "data_dir")]
    restore_without_config: bool,
}

pub(super) async fn run(
    args: &RestoreArgs,
    data_dir: &Path,
    mut keys: GroupKeys,
    verify: Verify<'_>,
) -> anyhow::Result<()> {
    let read = |file: &PathBuf| machine::read(None, Some(file), &machine::Options::default());
    let (own, machine) = args.into.config.as_ref().map(read).transpose()?.unzip();
    let secret = machine.flatten().as_ref().map(Machine::secret);
    keys.0
        .extend(secret.as_ref().map(keys::secret::Secret::backup_key));
    if let Some(own) = &own {
        ensure!(
            std::path::absolute(&own.data_dir)? == std::path::absolute(data_dir)?,
            "that member's data directory is {}",
            own.data_dir.display()
        );
    }
    let mut selection = args.selection(&keys);
    if let Some(selection) = &mut selection {
        selection.replaces_group = true;
        selection.own_archive = own
            .as_ref()
            .and_then(|own| Some(own.continuous_backup.clone()?.archive));
        selection.set_group_keys(&keys);
    }
    let (staging, file) = (Staging::begin(data_dir)?, backup_file(data_dir));
    let staged = Staged {
        archive: selection
            .as_ref()
            .map(|selection| backup::archive_id(&selection.from.archive)),
        source: args.obtain(selection, &keys, &file).await?,
        without_config: args.into.restore_without_config,
    };
    let backup = backup::load(&file)?;
    let service = backup::service_of(&backup.header)?;
    let built = member::service::agent().service(service)?;
    built.verify(&backup).context("decoding the backup's state")?;
    match &own {
        Some(own) => {
            ensure!(
                own.service.kind() == service,
                "the backup belongs to a {service} group"
            );
            member::config::check_restore(backup.state.config(), own, secret, !staged.without_config)?;
        }
        None if staged.without_config => {}
        None => verify(&backup)?,
    }
    staging.finish(&staged)?;
    writeln!(output::stdout(), "{}", backup::describe(&backup.header))?;
    Ok(writeln!(
        output::stdout(),
        "start all members now, the others with empty data directories"
    )?)
}

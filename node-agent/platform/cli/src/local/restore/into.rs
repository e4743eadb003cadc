//! `quorate-agent restore --into`: prepares the data directory from which a group on machines is restored.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use backup::RestoreOnce;
use keys::secret::Secret;
use member::config::machine::{self, MACHINE_DIR, Machine};
use member::staging::{Staged, Staging, backup_file};
use operator_api::admin::Difference;
use operator_api::config::{GroupKeys, MemberConfig, RESTORE_VARIABLE, ServiceKind};

use super::{RestoreArgs, verify_config};
use crate::change::Changes;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct Args {
    /// Put the backup into this empty data directory of one seed, such as /var/lib/quorate/kv. Then start all members as usual.
    /// With --json, it prints `changed` and `changes`.
    #[arg(long = "into", value_name = "DATA_DIR", conflicts_with_all = ["trial", "dir"])]
    pub(super) data_dir: Option<PathBuf>,
    /// That member's configuration file. It supplies the secret, and the command verifies that the member can restore the backup.
    #[arg(long, value_name = "FILE", requires = "data_dir")]
    config: Option<PathBuf>,
    /// Restore only the data, and not the group's configuration in the backup. The members then run from their files.
    #[arg(long, requires = "data_dir")]
    restore_without_config: bool,
    /// The `QuorateRestore` that this command runs for.
    #[arg(long, value_name = "NAME/UID", env = RESTORE_VARIABLE, hide = true)]
    restore_object: Option<String>,
}

pub(super) async fn run(
    args: &RestoreArgs,
    data_dir: &Path,
    mut keys: GroupKeys,
    named_secret: Option<&Secret>,
) -> anyhow::Result<ExitCode> {
    let config = args.into.config.as_deref();
    let read = |options| {
        config
            .map(|file| machine::read(None, Some(file), &options))
            .transpose()
    };
    let (mut own, machine) = read(machine::Options::default())?.unzip();
    let secret = machine.flatten().as_ref().map(Machine::secret);
    keys.0.extend(secret.as_ref().map(Secret::backup_key));
    expect_data_dir(data_dir, own.as_ref(), None)?;
    let mut selection = args.selection(&keys);
    if let Some(selection) = &mut selection {
        selection.replaces_group = true;
        selection.own_archive = own
            .as_ref()
            .and_then(|own| Some(own.continuous_backup.clone()?.archive));
        selection.set_group_keys(&keys);
    }
    let once = match (&selection, &args.into.restore_object) {
        (Some(selection), Some(object)) => Some(RestoreOnce::begin(&selection.from.archive, object).await?),
        _ => None,
    };
    let before = Staging::inspect(data_dir)?;
    let (staging, scratch) = match args.check {
        true => (None, Some(crate::backup::scratch()?)),
        false => (Some(Staging::begin(data_dir)?), None),
    };
    let mut file = backup_file(data_dir);
    if let Some(scratch) = &scratch {
        file = scratch.path().join("backup");
        // The keys that the secret gives are written into the data directory, which a check must leave alone.
        if secret.is_some() {
            own = read(machine::Options::in_dir(scratch.path()))?.unzip().0;
        }
    }
    let mut staged = Staged {
        backup: String::new(),
        archive: selection
            .as_ref()
            .map(|selection| backup::archive_id(&selection.from.archive)),
        source: args.obtain(selection, &keys, &file).await?,
        without_config: args.into.restore_without_config,
    };
    let backup = backup::load(&file)?;
    let service = backup::service_of(&backup.header)?;
    if own.is_none() {
        expect_data_dir(data_dir, None, Some(service))?;
    }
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
        None => verify_config(&backup, named_secret)?,
    }
    staged.backup = backup::describe(&backup.header);
    if let Some(staging) = staging {
        if let Some(once) = once {
            once.finish().await?;
        }
        staging.finish(&staged)?;
    }
    report(args, data_dir, before, staged)
}

/// Says what has changed in `data_dir`, or would change.
fn report(
    args: &RestoreArgs,
    data_dir: &Path,
    before: Option<Staged>,
    staged: Staged,
) -> anyhow::Result<ExitCode> {
    let changes = Changes::new(args.check, args.local.json);
    if before.as_ref() != Some(&staged) {
        let (of, from) = (data_dir.display().to_string(), before.map(|before| before.backup));
        changes.note([Difference::new(&of, "backup", from, Some(staged.backup.clone()))]);
    }
    changes.say(staged.backup)?;
    changes.say("start all members now, the others with empty data directories")?;
    changes.finish()
}

/// Fails if no member would find a backup of `service` in `data_dir`, because the group would then start empty. Without the
/// member's `own` file, only the usual directories are known.
fn expect_data_dir(
    data_dir: &Path,
    own: Option<&MemberConfig>,
    service: Option<ServiceKind>,
) -> anyhow::Result<()> {
    let absolute = std::path::absolute(data_dir)?;
    if let Some(own) = own {
        ensure!(
            std::path::absolute(&own.data_dir)? == absolute,
            "that member's data directory is {}",
            own.data_dir.display()
        );
        return Ok(());
    }
    let is_at = |name: &str| absolute == Path::new(MACHINE_DIR).join(name);
    ensure!(
        !is_at(""),
        "a member's data directory is below {MACHINE_DIR}: add the service's name, or pass --config"
    );
    if let Some(service) = service {
        ensure!(
            ServiceKind::known().all(|other| other == service || !is_at(other.name())),
            "the backup belongs to a {service} group: remove {}/restore, and restore into {MACHINE_DIR}/{service}",
            data_dir.display()
        );
    }
    Ok(())
}

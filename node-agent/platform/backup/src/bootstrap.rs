//! The options of `quorate-agent run` that restore a new group from a backup.

use std::path::PathBuf;

use anyhow::anyhow;
use operator_api::config::{Deployment, MemberConfig, OWN_ARCHIVE_VARIABLE};

use super::archive::BackupSelection;
use super::selection::{Exceptions, Selection};

/// The backup to restore if this member bootstraps the group. A member that is already in a group ignores these
/// options.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Restore from a backup")]
pub struct BootstrapArgs {
    /// Restore a new group from this backup or etcd snapshot, or else from an --archive. Only the first seed reads it.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["archive", "to", "credentials_of_moment", "skip_files"])]
    restore: Option<PathBuf>,
    #[command(flatten)]
    archived: BackupSelection,
    #[command(flatten)]
    exceptions: Exceptions,
    /// Bootstrap an empty group if the archive has no backup. An archive that cannot be read still stops the bootstrap.
    #[arg(long, requires = "archive")]
    restore_optional: bool,
    /// Restore only the data, and not the group's configuration in the backup. The members then run from their files.
    #[arg(long)]
    pub restore_without_config: bool,
    /// The operator sets it; see [`Selection::own_place`].
    #[arg(long, env = OWN_ARCHIVE_VARIABLE, hide = true)]
    own_archive: Option<String>,
}

impl BootstrapArgs {
    /// What a member restores if it bootstraps its group; `None` if its `config` names no archive. Fails if `restoreTo` is
    /// no moment.
    pub fn selection(&self, config: &MemberConfig) -> anyhow::Result<Option<Selection>> {
        let to = config.restore_to.as_deref().map(str::parse).transpose();
        let to = to.map_err(|why| anyhow!("field restoreTo: {why}"))?;
        Ok(config.restore_archived.clone().map(|from| Selection {
            from,
            to,
            exceptions: Exceptions {
                credentials_of_moment: config.restore_credentials_of_moment,
                skip_files: config.restore_skip_files.clone(),
            },
            is_stored: self.archived.config(self.restore_optional).is_none(),
            own_place: self.own_archive.clone(),
            own_archive: config
                .continuous_backup
                .as_ref()
                .filter(|_| config.deployment() == Deployment::Machine)
                .map(|own| own.archive.clone()),
        }))
    }

    /// The backup or moment that these options or else `config` select, as the administrator wrote it; `None` for the latest.
    pub fn selector(&self, config: &MemberConfig) -> Option<String> {
        let (from, [before, to]) = (config.restore_archived.as_ref()?, self.archived.typed());
        let to = to.or(config.restore_to.as_deref()).filter(|to| *to != "latest");
        let parts = [from.name.as_deref(), before.or(from.before.as_deref()), to];
        parts
            .iter()
            .any(Option::is_some)
            .then(|| parts.map(Option::unwrap_or_default).join(" "))
    }

    /// The file of `--archive-key`, which also decrypts the file of `--restore`.
    pub fn key_file(&self) -> Option<PathBuf> {
        self.archived.key_file().map(PathBuf::from)
    }

    /// Whether the options rule out that the group begins empty.
    pub fn expects_backup(&self, config: &MemberConfig) -> bool {
        config.restore_from.is_some()
            && !matches!(self.selection(config), Ok(Some(from)) if from.may_be_empty())
    }

    /// Overrides the configuration's fields for a restore with these options, if any is given.
    pub fn apply_to(&self, config: &mut MemberConfig) {
        config.restore_without_config |= self.restore_without_config;
        if let Some(file) = &self.restore {
            (config.restore_from, config.restore_archived) = (Some(file.clone()), None);
        } else if let Some(archived) = self.archived.config(self.restore_optional) {
            config.restore_from = Some(config.data_dir.join(FETCHED));
            config.restore_archived = Some(archived);
        } else {
            return;
        }
        config.restore_to = self.archived.target().map(|to| to.to_string());
        config.restore_credentials_of_moment = self.exceptions.credentials_of_moment;
        config.restore_skip_files.clone_from(&self.exceptions.skip_files);
        // Disable backup uploads: an upload to the admin port would overwrite the user's restore file, which would then
        // be deleted after the restore.
        config.accepts_backup = false;
    }
}

/// Where the backup is kept in the data directory until the group exists.
const FETCHED: &str = "restored/backup";

//! The options of `quorate-agent run` that restore a new group from a backup.

use std::path::PathBuf;

use operator_api::config::MemberConfig;

use super::archive::BackupSelection;

/// The backup to restore if this member bootstraps the group. A member that is already in a group ignores these
/// options.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Restore from a backup")]
pub struct BootstrapArgs {
    /// Restore a new group from this backup or etcd snapshot, or else from an --archive. Only the first seed reads it.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["archive", "to"])]
    restore: Option<PathBuf>,
    #[command(flatten)]
    archived: BackupSelection,
    /// Bootstrap an empty group if the archive has no backup. An archive that cannot be read still stops the bootstrap.
    #[arg(long, requires = "archive")]
    restore_optional: bool,
    /// Restore only the data, and not the group's configuration in the backup. The members then run from their files.
    #[arg(long)]
    pub restore_without_config: bool,
}

impl BootstrapArgs {
    /// Overrides `restoreFrom` and `restoreArchived` of the configuration with these options, if any is given.
    pub fn apply_to(&self, config: &mut MemberConfig) {
        if let Some(file) = &self.restore {
            (config.restore_from, config.restore_archived) = (Some(file.clone()), None);
        } else if let Some(archived) = self.archived.config(self.restore_optional) {
            config.restore_from = Some(config.data_dir.join(FETCHED));
            config.restore_archived = Some(archived);
        } else {
            return;
        }
        config.restore_to = self.archived.target().map(|to| to.to_string());
        // Disable backup uploads: an upload to the admin port would overwrite the user's restore file, which would then
        // be deleted after the restore.
        config.accepts_backup = false;
    }
}

/// Where the backup is kept in the data directory until the group exists.
const FETCHED: &str = "restored/backup";

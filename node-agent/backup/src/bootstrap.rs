//! The options of `quorate-agent run` that restore a new group from a backup.

use std::path::PathBuf;

use operator_api::config::{ArchivedBackup, MemberConfig};

use super::archive::ArchiveAccess;
use super::fetch::time;

/// The backup to restore if this member bootstraps the group. A member that is already in a group ignores these
/// options.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Restore from a backup")]
pub struct BootstrapArgs {
    /// Restore a new group from this backup or etcd snapshot. Only the first seed reads it.
    #[arg(long, value_name = "FILE", conflicts_with = "restore_archive")]
    restore: Option<PathBuf>,
    /// Restore a new group from the newest backup in this archive: a directory, or `s3://BUCKET/PREFIX`. Only the first
    /// seed reads it.
    #[arg(long, value_name = "PLACE")]
    restore_archive: Option<String>,
    /// Restore the backup with this name instead of the newest one.
    #[arg(long, value_name = "NAME", requires = "restore_archive")]
    restore_backup: Option<String>,
    /// Restore the newest backup that was taken at or before this time, such as `2026-12-21T09:36:15Z`.
    #[arg(long, value_name = "TIME", requires = "restore_archive", value_parser = time)]
    restore_before: Option<jiff::Timestamp>,
    /// Bootstrap an empty group if the archive has no backup. An archive that cannot be read still stops the bootstrap.
    #[arg(long, requires = "restore_archive")]
    restore_optional: bool,
    /// Restore only the data, and not the group's configuration in the backup. The members then run from their files.
    #[arg(long)]
    pub restore_without_config: bool,
    #[command(flatten)]
    access: ArchiveAccess,
}

impl BootstrapArgs {
    /// Overrides `restoreFrom` and `restoreArchived` of the configuration with these options, if any is given.
    pub fn apply_to(&self, config: &mut MemberConfig) {
        if let Some(file) = &self.restore {
            (config.restore_from, config.restore_archived) = (Some(file.clone()), None);
        } else if let Some(place) = &self.restore_archive {
            config.restore_from = Some(config.data_dir.join(FETCHED));
            config.restore_archived = Some(ArchivedBackup {
                archive: self.access.config(place.clone()),
                name: self.restore_backup.clone(),
                before: self.restore_before.map(|before| before.to_string()),
                optional: self.restore_optional,
            });
        } else {
            return;
        }
        // Disable backup uploads: an upload to the admin port would overwrite the user's restore file, which would then
        // be deleted after the restore.
        config.accepts_backup = false;
    }
}

/// Where the backup is kept in the data directory until the group exists.
const FETCHED: &str = "restored/backup";

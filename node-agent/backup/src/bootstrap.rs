//! The options of `quorate-agent run` that make a new group begin with a backup.

use std::path::PathBuf;

use operator_api::config::{AgentConfig, ArchivedBackup};

use super::archive::Access;
use super::fetch::time;

/// What the group begins with if this member bootstraps it. A member that is in a group ignores these options.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Begin with a backup")]
pub struct BootstrapArgs {
    /// A backup, or a snapshot of etcd, with which a new group begins. Only the first seed reads it.
    #[arg(long, value_name = "FILE", conflicts_with = "restore_archive")]
    restore: Option<PathBuf>,
    /// An archive with whose newest backup a new group begins: a directory, or `s3://BUCKET/PREFIX`. Only the first seed
    /// reads it.
    #[arg(long, value_name = "PLACE")]
    restore_archive: Option<String>,
    /// The backup of this name, and not the newest one.
    #[arg(long, value_name = "NAME", requires = "restore_archive")]
    restore_backup: Option<String>,
    /// The newest backup that was taken at this time or before: `2026-12-21T09:36:15Z`.
    #[arg(long, value_name = "TIME", requires = "restore_archive", value_parser = time)]
    restore_before: Option<jiff::Timestamp>,
    /// Bootstrap an empty group if the archive has no backup. An archive that cannot be read still stops the bootstrap.
    #[arg(long, requires = "restore_archive")]
    restore_optional: bool,
    #[command(flatten)]
    access: Access,
}

impl BootstrapArgs {
    /// Puts these options in the place of the configuration's `restoreFrom` and `restoreArchived`.
    pub fn apply(&self, config: &mut AgentConfig) {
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
        // A backup that was sent to the admin port would replace the file, and be removed with it.
        config.accepts_backup = false;
    }
}

/// Where the backup is kept in the data directory until the group exists.
const FETCHED: &str = "restored/backup";

//! What an administrator asks a restore for. No I/O.

use anyhow::anyhow;
use jiff::Timestamp;
use operator_api::config::{ArchiveConfig, ArchivedBackup};

use super::continuous::timeline::RecoveryTarget;

/// A state in an archive. Without a backup's name, a time and a moment, it is the latest one.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Selection {
    /// The archive, and the full backup if one is selected.
    pub from: ArchivedBackup,
    /// The moment up to which the log is replayed. The name in `from` then only selects the timeline.
    pub to: Option<RecoveryTarget>,
    /// How the restore departs from its rules.
    pub exceptions: Exceptions,
    /// The place of the group's own archive, if `from` is another one with the same settings. It wins once it has backups
    /// of the source's lineage.
    pub own_place: Option<String>,
    /// The archive that a machine's file names for continuous backup. It stops the restore if the source's lineage has
    /// continued there. It cannot win, because the restore may be a drill with the original's file.
    pub own_archive: Option<ArchiveConfig>,
    /// Whether the restored group takes the original's place. Its manifest or script may be left over from an earlier restore.
    pub replaces_group: bool,
}

/// The command-line options that change what a whole group is restored with.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Exceptions {
    /// Take the tokens, users, passwords, bans and configuration of the restored moment, not the latest ones in the archive.
    ///
    /// Use it if their deletion was the mistake. Whatever was revoked since is valid again.
    #[arg(long, requires = "archive")]
    pub credentials_of_moment: bool,
    /// Leave out this file of a boot server, because the archive has lost its content. May be repeated.
    #[arg(long = "skip-file", value_name = "PATH", requires = "archive")]
    pub skip_files: Vec<String>,
}

impl From<ArchivedBackup> for Selection {
    fn from(from: ArchivedBackup) -> Self {
        Self {
            from,
            ..Self::default()
        }
    }
}

impl Selection {
    /// Lets the restore read what the group with these keys has encrypted.
    pub fn set_group_keys(&mut self, keys: &operator_api::config::GroupKeys) {
        for archive in self.own_archive.iter_mut().chain([&mut self.from.archive]) {
            archive.group_keys.clone_from(keys);
        }
    }

    pub(super) fn name(&self) -> Option<&str> {
        self.from.name.as_deref()
    }

    pub(super) fn before(&self) -> anyhow::Result<Option<Timestamp>> {
        let before = self
            .from
            .before
            .as_deref()
            .map(|text| base::parse::time(text, None));
        before.transpose().map_err(|why| anyhow!(why))
    }

    /// The moment to which the log is replayed; `None` if a full backup alone is selected.
    pub(super) fn target(&self) -> Option<RecoveryTarget> {
        let is_backup = self.from.name.is_some() || self.from.before.is_some();
        self.to.or((!is_backup).then_some(RecoveryTarget::Latest))
    }

    /// Whether the group may begin empty: only if the restore is optional, and names no source, backup or moment.
    pub fn may_be_empty(&self) -> bool {
        self.from.optional && self.own_place.is_none() && self.is_latest()
    }

    /// Whether this is the latest state of the archive's current timeline.
    pub(super) fn is_latest(&self) -> bool {
        self.target() == Some(RecoveryTarget::Latest) && self.name().is_none()
    }
}

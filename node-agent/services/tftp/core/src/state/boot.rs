//! Connects the inventory of devices and profiles to the files, so that one log entry changes both. Pure.

use std::collections::BTreeSet;

use replication::LogTime;

use super::{Outcome, TftpState};
use crate::inventory::{At, Change, Choice, Identity, Inventory, StoredFiles};
use crate::path::FilePath;

impl TftpState {
    /// The devices and profiles of network boot.
    #[must_use]
    pub const fn inventory(&self) -> &Inventory {
        &self.inventory
    }

    /// What this machine's own assignment says. The default is not considered.
    #[must_use]
    pub fn boot_choice(&self, identity: &Identity) -> Choice {
        self.inventory.choice(identity, self)
    }

    /// Whether only members that read log format 11 can hold this state.
    pub(crate) const fn has_inventory(&self) -> bool {
        self.inventory.changed() > 0
    }

    pub(super) fn change_boot(&mut self, at: LogTime, change: Change) -> Outcome {
        let mut inventory = std::mem::take(&mut self.inventory);
        let (index, unix_ms) = (at.index, self.wall_ms(at.unix_ms));
        let applied = inventory.apply(At { index, unix_ms }, change, self);
        (self.inventory, self.is_extended) = (inventory, true);
        self.remove_obsolete(at, applied.iter().flat_map(|applied| &applied.obsolete));
        Outcome::Boot(applied.map(|applied| applied.edited))
    }

    /// Brings back the profiles to which these undeleted files belong.
    pub(super) fn undelete_profiles(&mut self, at: LogTime, undeleted: &BTreeSet<String>) {
        let mut inventory = std::mem::take(&mut self.inventory);
        let obsolete = inventory.undelete(at.index, undeleted, self);
        self.inventory = inventory;
        self.remove_obsolete(at, obsolete.iter());
    }

    fn remove_obsolete<'a>(&mut self, at: LogTime, paths: impl Iterator<Item = &'a String>) {
        for path in paths.filter_map(|path| FilePath::try_new(path).ok()) {
            self.remove(at, &path);
        }
    }

    /// Makes pending one-time boots wait, and later orders without a deadline. The backup may be older than any of them.
    pub(super) fn note_restore(&mut self, index: u64) {
        self.inventory.note_restore(index);
        self.is_extended = true;
    }
}

impl StoredFiles for TftpState {
    fn version(&self, path: &str) -> Option<u64> {
        self.files.get(path).map(|file| file.version)
    }

    fn is_sourced(&self, path: &str) -> bool {
        self.origins.contains_key(path)
    }

    fn below(&self, prefix: &str) -> Vec<String> {
        self.files_with(prefix)
            .map(|(path, _)| path.as_str().to_owned())
            .collect()
    }
}

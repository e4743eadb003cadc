//! Connects the inventory of devices and profiles to the files, so that one log entry changes both. Pure.

use replication::LogTime;
use tftp_inventory::{At, Change, Choice, Identity, Inventory, StoredFiles};

use super::{Outcome, TftpState};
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
        let obsolete = applied.iter().flat_map(|applied| &applied.obsolete);
        for path in obsolete.filter_map(|path| FilePath::try_new(path).ok()) {
            self.remove(at, &path);
        }
        Outcome::Boot(applied.map(|applied| applied.edited))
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
        self.origins.0.contains_key(path)
    }

    fn below(&self, prefix: &str) -> Vec<String> {
        self.files_with(prefix)
            .map(|(path, _)| path.as_str().to_owned())
            .collect()
    }
}

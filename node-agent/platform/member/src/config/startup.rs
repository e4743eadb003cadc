//! `config-hints.json` in the data directory: what a member must know about its group's configuration before it can
//! read its log.

use std::io;
use std::path::Path;

use base::StateFile;
use base::atomic::Fsync;
use operator_api::MemberConfig;
use operator_api::config::Timing;
use serde::{Deserialize, Serialize};

const FILE: &str = "config-hints.json";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Hints {
    /// The group's `timing`; `None` if the member's own file decides.
    pub(super) timing: Option<Timing>,
    /// The version for which the member has restarted by itself. It does so only once.
    pub(super) restarted_for: u64,
}

impl Hints {
    /// Reads the file. If it is missing or damaged, the member starts with its own timing, and restarts if the group's
    /// differs.
    pub(super) fn read(data_dir: &Path) -> Self {
        match StateFile::<Self>::new(data_dir, FILE).read() {
            Ok(hints) => hints.unwrap_or_default(),
            Err(error) => {
                tracing::warn!(%error, "the group's timing is unknown until this member has read its log");
                Self::default()
            }
        }
    }

    /// Writes the file, if it is damaged or these hints differ from it.
    pub(super) fn write(self, data_dir: &Path) -> io::Result<()> {
        let file = StateFile::<Self>::new(data_dir, FILE);
        if file.read().is_ok_and(|stored| stored.unwrap_or_default() == self) {
            return Ok(());
        }
        file.write(&self, Fsync::Yes)
    }
}

/// The timing with which to start Raft.
pub fn timing(own: &MemberConfig) -> Timing {
    Hints::read(&own.data_dir).timing.unwrap_or(own.timing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_hints_replace_a_damaged_file_but_create_none() {
        let dir = tempfile::tempdir().unwrap();
        let file = StateFile::<Hints>::new(dir.path(), FILE);
        Hints::default().write(dir.path()).unwrap();
        assert_eq!(file.read().unwrap(), None);
        std::fs::write(file.path(), "{").unwrap();
        Hints::read(dir.path()).write(dir.path()).unwrap();
        assert_eq!(file.read().unwrap(), Some(Hints::default()));
    }
}

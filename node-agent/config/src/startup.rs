//! `config-hints.json` in the data directory: what a member must know about its group's configuration before it can
//! read its log.

use std::io;
use std::path::Path;

use base::atomic::Fsync;
use base::small_file;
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
    /// Reads the file. Without it, the member starts with its own timing, and restarts if the group's differs.
    pub(super) fn read(data_dir: &Path) -> Self {
        let bytes = std::fs::read(data_dir.join(FILE)).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    /// Writes the file, if these hints differ from it.
    pub(super) fn write(self, data_dir: &Path) -> io::Result<()> {
        if self == Self::read(data_dir) {
            return Ok(());
        }
        small_file::replace(&data_dir.join(FILE), &serde_json::to_vec(&self)?, Fsync::Yes)
    }
}

/// The timing with which to start Raft.
pub fn timing(own: &MemberConfig) -> Timing {
    Hints::read(&own.data_dir).timing.unwrap_or(own.timing)
}

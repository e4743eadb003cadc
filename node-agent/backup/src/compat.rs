//! Former names of public items, kept so that existing programs compile.

use operator_api::AgentConfig;
use replication::ReadBackup;

use crate::read;

/// Use [`read`].
#[doc(hidden)]
pub fn reader(_: &AgentConfig) -> ReadBackup {
    read
}

//! Former names of public items, kept so that existing programs compile.

use operator_api::AgentConfig;
use replication::ReadBackup;

use crate::read;

/// Use [`read`].
#[doc(hidden)]
pub fn reader(_: &AgentConfig) -> ReadBackup {
    read
}

impl crate::BootstrapArgs {
    /// Use [`Self::apply_to`].
    #[doc(hidden)]
    pub fn apply(&self, config: &mut AgentConfig) {
        let mut current = config.clone().into();
        self.apply_to(&mut current);
        *config = current.into();
    }
}

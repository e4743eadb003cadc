//! Former names of public items, kept so that existing programs compile.

use std::path::Path;

use operator_api::AgentConfig;
use operator_api::config::ArchivedBackup;
use replication::ReadBackup;

use crate::{Purpose, RecoveryTarget, Selection, read};

/// Use [`Selection::fetch`].
#[doc(hidden)]
pub async fn fetch(from: &ArchivedBackup, file: &Path, purpose: Purpose) -> anyhow::Result<Option<String>> {
    fetch_moment(from, None, file, purpose).await
}

/// Use [`Selection::fetch`].
#[doc(hidden)]
pub async fn fetch_moment(
    from: &ArchivedBackup,
    to: Option<RecoveryTarget>,
    file: &Path,
    purpose: Purpose,
) -> anyhow::Result<Option<String>> {
    let mut selection = Selection::from(from.clone());
    selection.to = to;
    selection.fetch(file, purpose).await
}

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

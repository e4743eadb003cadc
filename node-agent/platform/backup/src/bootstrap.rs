//! What the file of a pod, or of another member without seeds, asks to restore.

use anyhow::anyhow;
use operator_api::config::MemberConfig;

use super::selection::{Exceptions, Selection};

impl Selection {
    /// What a member restores if it bootstraps its group; `None` if its `config` names no archive. Fails if `restoreTo` is
    /// no moment.
    pub fn of_member(config: &MemberConfig) -> anyhow::Result<Option<Self>> {
        let to = config.restore_to.as_deref().map(str::parse).transpose();
        let to = to.map_err(|why| anyhow!("field restoreTo: {why}"))?;
        Ok(config.restore_archived.clone().map(|from| Self {
            to,
            exceptions: Exceptions {
                credentials_of_moment: config.restore_credentials_of_moment,
                skip_files: config.restore_skip_files.clone(),
            },
            replaces_group: true,
            ..from.into()
        }))
    }
}

/// The backup or moment that `config` selects, as the administrator wrote it; `None` for the latest.
pub fn selector(config: &MemberConfig) -> Option<String> {
    let from = config.restore_archived.as_ref()?;
    let to = config.restore_to.as_deref().filter(|to| *to != "latest");
    let parts = [from.name.as_deref(), from.before.as_deref(), to];
    parts
        .iter()
        .any(Option::is_some)
        .then(|| parts.map(Option::unwrap_or_default).join(" "))
}

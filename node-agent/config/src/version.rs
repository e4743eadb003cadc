//! One version of the group's configuration. It holds tokens, passwords and private keys, so its JSON is encrypted.

use keys::{DataKeys, Unreadable};
use operator_api::config::group::GroupConfig;
use serde::{Deserialize, Serialize};

/// The content of one version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Version {
    /// `None` makes members run from their own files.
    pub(super) config: Option<GroupConfig>,
    pub(super) comment: String,
    /// The options that differ from the version before.
    pub(super) changed: Vec<String>,
}

impl Version {
    pub(super) fn seal(&self, keys: &DataKeys) -> Vec<u8> {
        keys.seal(serde_json::to_vec(self).expect("a configuration is JSON"))
    }

    pub(super) fn open(keys: &DataKeys, bytes: &[u8]) -> Result<Self, Unreadable> {
        serde_json::from_slice(&keys.open(bytes)?).map_err(|_| Unreadable::Newer)
    }
}

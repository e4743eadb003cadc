//! One version of the group's configuration. It holds tokens, passwords and private keys, so its JSON is encrypted.
//!
//! No `apply` reads this content, so a member without the key still follows the log.

use std::collections::BTreeSet;

use keys::{Authority, DataKeys, Unreadable};
use operator_api::admin::tokens::AdminToken;
use operator_api::config::group::GroupConfig;
use operator_api::config::read_rules::ReadRules;
use serde::{Deserialize, Serialize};

use crate::config::effects::{READ_RULES, restricts_access};
use crate::config::owners::Owners;
use crate::config::revocations::Revoked;

/// The content of one version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Version {
    /// `None` makes members run from their own files.
    pub(super) config: Option<GroupConfig>,
    pub(super) comment: String,
    /// The options that differ from the version before.
    pub(super) changed: Vec<String>,
    /// Since log format 9, like the following fields.
    #[serde(default, rename = "writers")]
    pub(super) owners: Owners,
    #[serde(default)]
    pub(super) rollback: Rollback,
    #[serde(default)]
    pub(super) tokens: Tokens,
    /// Since log format 14; see `former_rules.rs`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) former_rules: Vec<ReadRules>,
    /// Only log format 15 adds to these: the options that every machine needs in its own file; see `client_cas.rs`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) required: BTreeSet<String>,
    /// Since log format 16, like the following fields; see `closing.rs`.
    #[serde(default = "of_earlier_release", skip_serializing_if = "Clone::clone")]
    pub(super) keeps_open: bool,
    /// The CA of a store that is closed, or has been.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) authority: Option<Authority>,
    #[serde(default, skip_serializing_if = "Revoked::is_empty")]
    pub(super) revoked: Revoked,
}

const fn of_earlier_release() -> bool {
    true
}

/// When the group returns to the version `to`. Times are milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(super) enum Rollback {
    #[default]
    No,
    IfProbesFail {
        to: u64,
        until_ms: u64,
    },
    UnlessConfirmed {
        to: u64,
        at_ms: u64,
    },
    Confirmed,
    /// This version is such a rollback, and its comment says why.
    Done {
        at_ms: u64,
    },
}

/// The admin tokens with a scope.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tokens {
    /// They are valid only in this group, because a restore or a recovery may have lost a revocation.
    pub(super) group: Option<String>,
    pub(super) listed: Vec<AdminToken>,
}

impl Version {
    /// Whether all backups and edge caches get this version. They can do without one that only repeats the members' files and
    /// protects nothing, so that they need neither the group's secret nor its options.
    pub(super) fn is_exported(&self) -> bool {
        !self.owners.are_all_files() || self.restricts_access() || self.authority.is_some()
    }

    /// Whether it decides which file a name gives. An edge cache must then give the same.
    pub(super) fn has_read_rules(&self) -> bool {
        let mut options = self.config.iter().flat_map(|config| config.options.keys());
        options.any(|option| READ_RULES.contains(&option.as_str()))
    }

    pub(super) fn restricts_access(&self) -> bool {
        self.config.as_ref().is_some_and(restricts_access) || !self.former_rules.is_empty()
    }

    pub(super) fn seal(&self, keys: &DataKeys) -> Vec<u8> {
        keys.seal(serde_json::to_vec(self).expect("a configuration is JSON"))
    }

    pub(super) fn open(keys: &DataKeys, bytes: &[u8]) -> Result<Self, Unreadable> {
        serde_json::from_slice(&keys.open(bytes)?).map_err(|_| Unreadable::Newer)
    }
}

//! Bodies of `/v1/tokens`: admin tokens that permit only a part of the admin API.

use serde::{Deserialize, Serialize};

/// What a token permits, besides reading the status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum TokenScope {
    /// Read all files, and list devices, the trash and a hub's users.
    Read,
    /// Take backups.
    Backup,
    /// Read, store, remove and undelete files.
    Files,
    /// Follow a hub's events, and moderate it. Accounts are excluded.
    Bot,
}

/// A token as `GET /v1/tokens` lists it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct AdminToken {
    /// 1 to 63 letters, digits, `-`, `_` or `.`.
    pub name: String,
    /// What it permits.
    pub scope: TokenScope,
    /// The SHA-256 digest of the token in lowercase hexadecimal. `POST /v1/tokens` needs it, and listings omit it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub sha256: String,
}

impl AdminToken {
    /// The request that creates a token. The client draws the token, so that a retry creates no second one.
    #[must_use]
    pub const fn new(name: String, scope: TokenScope, sha256: String) -> Self {
        Self { name, scope, sha256 }
    }
}

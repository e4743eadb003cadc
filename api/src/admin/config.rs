//! Bodies of `/v1/config` and `/v1/keys`. All of their routes need the group's token.

use serde::{Deserialize, Serialize};

use crate::config::group::GroupConfig;

/// The part of a member's status about the group's configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfigStatus {
    /// The version in force on this member; 0 if the group has never had one.
    pub version: u64,
    /// The changed options that take effect only when this member restarts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs_restart: Vec<String>,
}

/// The response to `GET /v1/config`, and to `GET /v1/config?version=N`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfigShown {
    /// The version; 0 if the group has never had one.
    pub version: u64,
    /// Whether members run from their own files at this version. `config` is then that of the responding member.
    pub is_from_files: bool,
    /// The options, and the content of their files.
    pub config: GroupConfig,
}

/// `POST /v1/config`, to the leader: validates and commits a new version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ApplyConfig {
    /// The new configuration; `None` makes members run from their own files again. A file option that is `@stored`
    /// but has no content here keeps its current content.
    pub config: Option<GroupConfig>,
    /// Refuse the change unless this is the current version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_version: Option<u64>,
    /// A note for the history, at most [`ApplyConfig::COMMENT_BYTES_MAX`] bytes.
    #[serde(default)]
    pub comment: String,
}

impl ApplyConfig {
    /// Maximum length of [`ApplyConfig::comment`].
    pub const COMMENT_BYTES_MAX: usize = 200;
}

/// The response to [`ApplyConfig`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfigApplied {
    /// The group's version afterwards.
    pub version: u64,
    /// Whether that is a new version. A request that changes nothing makes none.
    pub is_new: bool,
    /// The options that have changed.
    pub changed: Vec<String>,
}

/// One entry of `GET /v1/config/history`, which lists the newest versions, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ConfigRevision {
    /// Counts from 1.
    pub version: u64,
    /// When the version was committed, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// The comment of its [`ApplyConfig`].
    pub comment: String,
    /// The options that it changed.
    pub changed: Vec<String>,
}

/// The response to `GET /v1/keys`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeysStatus {
    /// Whether the member's newest secret or admin token is not in force yet, or the previous one still is.
    pub is_rotating: bool,
}

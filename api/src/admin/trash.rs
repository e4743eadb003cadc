//! Bodies of `/v1/trash`. All of its routes need the group's token, and go to the leader.

use serde::{Deserialize, Serialize};

/// Maximum number of versions in a page of the trash, and in a request.
pub const VERSIONS_MAX: usize = 2000;

/// The query of `GET /v1/trash`, which returns a page of [`TrashedFile`], oldest first. The page is empty at the end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TrashQuery {
    /// Lists only the versions whose IDs are greater.
    pub after: u64,
    /// Lists only the files whose names have this prefix.
    pub prefix: String,
}

/// A version of a file that was removed or overwritten.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TrashedFile {
    /// Identifies this version in the trash. Later versions have greater IDs.
    pub id: u64,
    /// The file's name.
    pub path: String,
    /// Its length in bytes.
    pub size: u64,
    /// The SHA-256 of its content, in hexadecimal.
    pub sha256: String,
    /// When it was removed or overwritten, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// Whether another version took its place.
    pub is_overwritten: bool,
    /// What removed or overwrote it, such as `the source boot`.
    pub by: String,
}

/// The body of `POST /v1/trash/undelete` and `POST /v1/trash/purge`. Both are safe to retry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TrashSelection {
    /// At most [`VERSIONS_MAX`] IDs.
    pub ids: Vec<u64>,
}

/// The response to `POST /v1/trash/undelete`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undeleted {
    /// The IDs that were left out, because they are not in the trash, or no reachable member has their content.
    pub lost: Vec<u64>,
}

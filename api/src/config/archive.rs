//! Where a group's backups are kept.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// A group's archive: a directory, or a part of a bucket, that holds its backups. Each group has one of its own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ArchiveConfig {
    /// A directory, or `s3://BUCKET/PREFIX`.
    pub place: String,
    /// The address of the server of a bucket, such as `https://minio.example:9000`. Default: Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// The region of the bucket. Default: `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// A directory with the credentials for the bucket, in files that have the names of Amazon's environment variables:
    /// `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and, if there is one, `AWS_SESSION_TOKEN`. The file `ca.crt` there, if
    /// any, holds the authorities of the server's certificate. Default: these variables themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_dir: Option<PathBuf>,
    /// A file with the key that encrypts the backups. Without it they are not encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
}

/// One of the backups in an archive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ArchivedBackup {
    /// Where it is.
    pub archive: ArchiveConfig,
    /// Its name, or the one that somebody gave it. Default: the newest one counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Only backups that were taken at this time or before count (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// Lets the group bootstrap empty if the archive has no backup at all. An archive that cannot be read, or whose backups
    /// do not match `name` and `before`, never does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

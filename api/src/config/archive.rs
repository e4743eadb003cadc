//! Where a group's backups are kept.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The environment variable with the place of a pod's own archive, if the pod restores from another group's. It is no field,
/// because an older member would refuse that.
pub const OWN_ARCHIVE_VARIABLE: &str = "QUORATE_OWN_ARCHIVE";

/// The environment variable that tells a backup Job which `--keep-last` a resource has if it states none. It is no flag, because
/// an older agent would refuse that.
pub const DEFAULT_KEEP_VARIABLE: &str = "QUORATE_DEFAULT_KEEP_LAST";

/// The environment variable with a backup's `--schedule`. A backup Job gets no flag, because an older agent would refuse that.
pub const SCHEDULE_VARIABLE: &str = "QUORATE_BACKUP_SCHEDULE";

/// A group's backup archive: a directory or an S3 prefix. Each group has its own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ArchiveConfig {
    /// A directory, or `s3://BUCKET/PREFIX`.
    pub place: String,
    /// URL of the S3 server, such as `https://minio.example:9000`. Default: Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// The region of the bucket. Default: `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// Directory with the S3 credentials, in files named after the AWS environment variables: `AWS_ACCESS_KEY_ID`,
    /// `AWS_SECRET_ACCESS_KEY` and optionally `AWS_SESSION_TOKEN`. An optional `ca.crt` there is the CA bundle for the
    /// server's certificate. Default: the environment variables themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_dir: Option<PathBuf>,
    /// A file with the key that encrypts the backups. Default: on machines, a key from the group's secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    /// No option: the process that opens the archive adds them.
    #[serde(skip)]
    pub group_keys: GroupKeys,
}

/// The keys that a group on machines derives for its backups, that of the secret in force first. They encrypt unless a key
/// file is named.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupKeys(pub Vec<String>);

impl std::fmt::Debug for GroupKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("GroupKeys")
    }
}

/// One of the backups in an archive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ArchivedBackup {
    /// The archive that holds the backup.
    pub archive: ArchiveConfig,
    /// The backup's generated or user-given name. Default: the newest backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Consider only backups taken at or before this time (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
    /// Bootstrap an empty group if the archive has no backups at all. The restore still fails if the archive cannot be
    /// read, or if it has backups but none matches `name` and `before`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

/// Continuous backup: the leader streams the log to an archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct ContinuousBackup {
    /// The archive. Every member must reach the same one.
    pub archive: ArchiveConfig,
    /// How many seconds of changes a disaster may lose (the RPO), 1 to 3600. Default: 5.
    #[serde(default = "loss_seconds_max")]
    pub loss_seconds_max: u32,
    /// For how many days every moment stays restorable, 1 to 35. Default: 7.
    #[serde(default = "keep_days")]
    pub keep_days: u32,
    /// Write even if the archive holds backups of another group. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopt_archive: bool,
}

impl ContinuousBackup {
    /// Continuous backup to this archive, with the default options.
    #[must_use]
    pub const fn new(archive: ArchiveConfig) -> Self {
        Self {
            archive,
            loss_seconds_max: loss_seconds_max(),
            keep_days: keep_days(),
            adopt_archive: false,
        }
    }

    /// Checks the options.
    ///
    /// # Errors
    /// When one is out of range. The message starts with its name.
    pub fn validate(&self) -> Result<(), String> {
        for (name, value, max) in [
            ("lossSecondsMax", self.loss_seconds_max, 3600),
            ("keepDays", self.keep_days, 35),
        ] {
            if !(1..=max).contains(&value) {
                return Err(format!("{name} is {value}: it must be 1 to {max}"));
            }
        }
        match self.archive.place.starts_with('/') || self.archive.place.starts_with("s3://") {
            true => Ok(()),
            false => Err("archive.place must be an absolute path, or s3://BUCKET/PREFIX".to_owned()),
        }
    }
}

pub(crate) const fn loss_seconds_max() -> u32 {
    5
}

pub(crate) const fn keep_days() -> u32 {
    7
}

//! Backups that the operator takes: where they are kept, when they are taken, and single ones.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::core::Rule;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{LocalName, Resources};

/// Where the group's backups are kept, and when they are taken.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupSpec {
    /// When backups are taken, as `cron` writes it, in UTC: minute, hour, day of the month, month, day of the week. The
    /// first one is taken when the group is bootstrapped. Default: only when a `QuorateBackup` asks for one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 9, max = 100), regex(pattern = r"^\s*(\S+\s+){4}\S+\s*$"))]
    pub schedule: Option<String>,
    /// Which of the backups that were taken by `schedule` stay. Those of a `QuorateBackup` of yours always do.
    #[serde(default)]
    pub keep: BackupKeep,
    /// Where they are kept. Groups may share one place: each has a folder of its own there.
    pub archive: BackupArchive,
    /// Days between two test restores of a scheduled backup, 0 to 365. 0 turns them off. Default: 7.
    #[serde(default = "trial_interval_days")]
    #[schemars(range(min = 0, max = 365))]
    pub trial_interval_days: i32,
    /// Whether backups are written although the group's folder in the archive holds those of another group, which are never
    /// removed. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopt_archive: bool,
    /// What the backup pod requests and may use. Default: the same as a member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,
}

/// Which backups stay. The newest one always does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupKeep {
    /// Number of backups that stay, 1 to 10000. Default: 30.
    #[serde(default = "kept")]
    #[schemars(range(min = 1, max = 10000))]
    pub last: i32,
    /// Number of days for which a backup stays at most, 1 to 36500. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 36500))]
    pub days: Option<i32>,
}

/// Where backups are kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("(self.type == 'S3') == has(self.s3)")
        .message("`s3` must be set with type 'S3', and may not be set otherwise"),
    validation = Rule::new("(self.type == 'PersistentVolumeClaim') == has(self.persistentVolumeClaim)")
        .message("`persistentVolumeClaim` must be set with type 'PersistentVolumeClaim', and may not be set otherwise")
)]
pub struct BackupArchive {
    /// `S3`: a bucket of Amazon S3, or of a server that speaks its protocol. `PersistentVolumeClaim`: a volume.
    #[serde(rename = "type")]
    pub type_: ArchiveType,
    /// With type `S3`: the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Archive>,
    /// With type `PersistentVolumeClaim`: the volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistent_volume_claim: Option<VolumeArchive>,
    /// A Secret whose entry `key` encrypts the backups: at least 32 characters, such as `openssl rand -hex 32` prints.
    /// Without this very key nobody reads them again. Default: they are not encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption_secret_ref: Option<LocalName>,
}

/// Where backups are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ArchiveType {
    /// A bucket of Amazon S3, or of a server that speaks its protocol.
    S3,
    /// A volume of the same namespace.
    PersistentVolumeClaim,
}

/// A part of a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct S3Archive {
    /// The bucket's name.
    #[schemars(length(min = 1, max = 255), regex(pattern = r"^[A-Za-z0-9][-._A-Za-z0-9]*$"))]
    pub bucket: String,
    /// What the keys of all objects begin with, such as `backups/site-1`. Default: nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 500),
        regex(pattern = r"^[-._A-Za-z0-9]+(/[-._A-Za-z0-9]+)*$")
    )]
    pub prefix: Option<String>,
    /// The server's address, such as `https://minio.example:9000`. Default: Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 8, max = 500), regex(pattern = r"^https?://[!-~]+$"))]
    pub endpoint: Option<String>,
    /// The bucket's region. Default: us-east-1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[-A-Za-z0-9]+$"))]
    pub region: Option<String>,
    /// A Secret with the entries `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. It may also have `AWS_SESSION_TOKEN`, and
    /// `ca.crt` with the authority of the server's certificate.
    pub secret_ref: LocalName,
}

/// A folder of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeArchive {
    /// Name of the PersistentVolumeClaim. One pod at a time writes there.
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
    /// Path of a folder on the volume, without a leading slash. Default: the volume's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 500),
        regex(pattern = r"^[-_A-Za-z0-9][-._A-Za-z0-9]*(/[-_A-Za-z0-9][-._A-Za-z0-9]*)*$")
    )]
    pub path: Option<String>,
}

/// One backup, taken now: a `TftpCluster`, `KvCluster` or `AdcHub` of the same namespace must say in `backup.archive` where
/// it goes. The file stays when this object is deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "quorate.dev",
    version = "v1alpha1",
    kind = "QuorateBackup",
    plural = "quoratebackups",
    shortname = "qbackup",
    category = "quorate",
    namespaced,
    status = "BackupStatus",
    derive = "PartialEq",
    doc = "One backup of a group.",
    // Only new objects are checked: the operator has to write the status of older ones.
    validation = Rule::new("self.metadata.name.size() <= 63 || oldSelf.hasValue()")
        .optional_old_self(true)
        .message("the name may have at most 63 characters: it names a Job"),
    printcolumn = r#"{"name":"Of","type":"string","jsonPath":".spec.of.name"}"#,
    printcolumn = r#"{"name":"State","type":"string","jsonPath":".status.state"}"#,
    printcolumn = r#"{"name":"Backup","type":"string","jsonPath":".status.backup"}"#,
    printcolumn = r#"{"name":"Bytes","type":"integer","jsonPath":".status.bytes"}"#,
    printcolumn = r#"{"name":"Message","type":"string","jsonPath":".status.message","priority":1}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
#[x_kube(validation = Rule::new("self == oldSelf").message("a QuorateBackup cannot be changed: make another one"))]
pub struct QuorateBackupSpec {
    /// The group of which it is taken.
    pub of: BackupOf,
    /// Whether the backup is tried: a group of one member is founded from it in a pod of its own, which nobody else reaches,
    /// serves with all that is in it, and ends. Default: false.
    #[serde(default)]
    pub trial: bool,
}

/// A group of the same namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupOf {
    /// The kind of its resource.
    pub kind: GroupKind,
    /// The name of its resource.
    #[schemars(length(min = 1, max = 40))]
    pub name: String,
}

/// The kinds of groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum GroupKind {
    /// A TFTP server.
    TftpCluster,
    /// A key-value store.
    KvCluster,
    /// A chat hub.
    AdcHub,
}

/// What became of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// `Waiting`: another backup of the group is taken first. `Running`. `Done`. `Failed`: `message` says why.
    #[serde(default)]
    pub state: BackupState,
    /// Its name in the archive: a new group can begin with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 300))]
    pub backup: Option<String>,
    /// The last index of the group's log whose effects it holds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_index: Option<i64>,
    /// Bytes of the state and of all files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// When it was done, or had failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<Time>,
    /// Why it is delayed or has failed, in one word: `BackupStuck`, `BackupRefused`, `BackupFailed`, `ForeignArchive` or
    /// `TrialFailed`. None while nothing is wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub reason: Option<String>,
    /// What went wrong or is waited for, in a sentence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub message: Option<String>,
}

/// The test restore of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupTrial {
    /// The backup's name in the archive.
    #[schemars(length(max = 300))]
    pub backup: String,
    /// When the test ended.
    pub time: Time,
    /// Whether a group was restored from the backup, and served.
    pub passed: bool,
}

/// How far a backup is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum BackupState {
    /// Another one of the same group is taken first, or something is missing.
    #[default]
    Waiting,
    /// A pod takes it.
    Running,
    /// It is in the archive; if it was to be tried, a group began with it.
    Done,
    /// There is none, or no group can begin with it.
    Failed,
}

impl BackupState {
    /// Whether nothing more will happen.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Done | Self::Failed)
    }
}

impl Default for BackupKeep {
    fn default() -> Self {
        Self {
            last: kept(),
            days: None,
        }
    }
}

const fn kept() -> i32 {
    30
}

const fn trial_interval_days() -> i32 {
    7
}

/// The rule of all kinds whose groups can begin with a backup of an archive.
pub(crate) fn archive_is_named() -> Rule {
    Rule::new("!has(self.restoreFrom) || self.restoreFrom.type != 'Archive' || has(self.backup)")
        .message("`backup.archive` must say where the backup is, with type 'Archive' of `restoreFrom`")
}

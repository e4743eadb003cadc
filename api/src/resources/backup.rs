//! Backups taken by the operator: the archive, the schedule, and on-demand backups.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::core::Rule;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{LocalName, Resources, SecretKeyRef};

/// The group's backup archive and schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct BackupOptions {
    /// Backup schedule in UTC: `@hourly`, `@daily`, `@weekly`, `@monthly`, `@yearly`, or cron's minute, hour, day of the
    /// month, month and day of the week. The first backup is taken when the group is bootstrapped. Default: only on
    /// demand, by a `QuorateBackup`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 6, max = 100),
        regex(pattern = r"^\s*((\S+\s+){4}\S+|@(hourly|daily|midnight|weekly|monthly|yearly|annually))\s*$")
    )]
    #[x_kube(validation = schedule_is_in_range())]
    pub schedule: Option<String>,
    /// Retention of scheduled backups. Backups from a `QuorateBackup` that you created are never removed.
    #[serde(default)]
    pub keep: BackupKeep,
    /// Where backups are stored. Groups may share a bucket or volume: each gets its own folder.
    pub archive: ArchiveSpec,
    /// Days between test restores of a scheduled backup, 0 to 365. 0 disables them. Default: 7.
    #[serde(default = "trial_interval_days")]
    #[schemars(range(min = 0, max = 365))]
    pub trial_interval_days: i32,
    /// Write backups even if the group's folder in the archive holds backups of another group. The other group's
    /// backups are never removed. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopt_archive: bool,
    /// Resource requests and limits of the backup pod. Default: the same as a member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,
    /// Streams every change to the archive, for point-in-time recovery. `{}` turns it on. An archive on a volume must be
    /// `ReadWriteMany`. Default: off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continuous: Option<ContinuousSpec>,
}

/// The options of continuous backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct ContinuousSpec {
    /// How many seconds of changes a disaster may lose (the RPO), 1 to 3600. Default: 5.
    #[serde(default = "loss_seconds_max")]
    #[schemars(range(min = 1, max = 3600))]
    pub loss_seconds_max: i32,
    /// For how many days every moment stays restorable, 1 to 35. Default: 7.
    #[serde(default = "keep_days")]
    #[schemars(range(min = 1, max = 35))]
    pub keep_days: i32,
}

/// The progress of continuous backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct RecoverablePeriod {
    /// The first moment since which the archive has no gap, in RFC 3339. Unset until the first base backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 40))]
    pub from: Option<String>,
    /// The last moment that can be restored, in RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 40))]
    pub until: Option<String>,
    /// The age of the oldest change that is not archived. Unset while no leader reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<i64>,
}

/// Retention of scheduled backups. The newest backup is always kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupKeep {
    /// Number of backups to keep, 1 to 10000. Default: 30.
    #[serde(default = "kept")]
    #[schemars(range(min = 1, max = 10000))]
    pub last: i32,
    /// Maximum age of a backup in days, 1 to 36500. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 36500))]
    pub days: Option<i32>,
}

/// Where backups are stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("(self.type == 'S3') == has(self.s3)")
        .message("`s3` must be set with type 'S3', and may not be set otherwise"),
    validation = Rule::new("(self.type == 'PersistentVolumeClaim') == has(self.persistentVolumeClaim)")
        .message("`persistentVolumeClaim` must be set with type 'PersistentVolumeClaim', and may not be set otherwise"),
    validation = Rule::new("!has(self.encryption) || !has(self.encryptionSecretRef)")
        .message("`encryption: None` contradicts `encryptionSecretRef`")
)]
#[non_exhaustive]
pub struct ArchiveSpec {
    /// `S3`: a bucket of Amazon S3 or an S3-compatible server. `PersistentVolumeClaim`: a volume.
    #[serde(rename = "type")]
    pub type_: ArchiveType,
    /// With type `S3`: the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Archive>,
    /// With type `PersistentVolumeClaim`: the volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistent_volume_claim: Option<VolumeArchive>,
    /// A Secret whose entry `key` encrypts the backups: at least 32 characters, for example from
    /// `openssl rand -hex 32`. The backups cannot be restored without this key. Required, unless `encryption` is `None`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption_secret_ref: Option<SecretKeyRef>,
    /// `None` stores the backups in plain text, with all values, files and password hashes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<ArchiveEncryption>,
}

/// States that an archive has no key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ArchiveEncryption {
    /// The backups are not encrypted.
    None,
}

/// The type of storage for backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ArchiveType {
    /// A bucket of Amazon S3 or an S3-compatible server.
    S3,
    /// A volume of the same namespace.
    PersistentVolumeClaim,
}

/// A prefix in an S3 bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct S3Archive {
    /// The bucket's name.
    #[schemars(length(min = 1, max = 255), regex(pattern = r"^[A-Za-z0-9][-._A-Za-z0-9]*$"))]
    pub bucket: String,
    /// Key prefix of all objects, such as `backups/site-1`. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 500),
        regex(pattern = r"^[-._A-Za-z0-9]+(/[-._A-Za-z0-9]+)*$")
    )]
    pub prefix: Option<String>,
    /// URL of the S3 server, such as `https://minio.example:9000`. Default: Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 8, max = 500), regex(pattern = r"^https?://[!-~]+$"))]
    pub endpoint: Option<String>,
    /// The bucket's region. Default: us-east-1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64), regex(pattern = r"^[-A-Za-z0-9]+$"))]
    pub region: Option<String>,
    /// A Secret with the entries `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`. Optional entries:
    /// `AWS_SESSION_TOKEN`, and `ca.crt` with the CA of the server's certificate. Omit the Secret, or only its keys, to
    /// use `webIdentity` or an identity that the cloud provider injects into the pod.
    #[serde(default, skip_serializing_if = "LocalName::is_unset")]
    pub secret_ref: LocalName,
    /// Assume an IAM role with a token of the group's ServiceAccount, instead of using stored keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub web_identity: Option<WebIdentity>,
}

/// An IAM role that pods assume with `AssumeRoleWithWebIdentity`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WebIdentity {
    /// The role's ARN, such as `arn:aws:iam::123456789012:role/backups`. The role must trust the subject
    /// `system:serviceaccount:NAMESPACE:NAME`, where NAME is the resource's name.
    #[schemars(length(min = 1, max = 2048), regex(pattern = r"^[!-#%-~]+$"))]
    pub role_arn: String,
    /// The audience of the token. Default: `sts.amazonaws.com`.
    #[serde(default = "sts_audience")]
    #[schemars(length(min = 1, max = 253))]
    pub audience: String,
    /// URL of the Security Token Service (STS), for servers such as MinIO or Ceph. Default: Amazon's STS in the bucket's
    /// region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 8, max = 500), regex(pattern = r"^https?://[!-#%-~]+$"))]
    pub sts_endpoint: Option<String>,
}

/// A folder of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeArchive {
    /// Name of the PersistentVolumeClaim.
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
    /// Path of a folder on the volume, without a leading slash. Default: the volume's root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 500),
        regex(pattern = r"^[-_A-Za-z0-9][-._A-Za-z0-9]*(/[-_A-Za-z0-9][-._A-Za-z0-9]*)*$")
    )]
    pub path: Option<String>,
}

/// An on-demand backup of a `TftpCluster`, `KvCluster` or `AdcHub` in the same namespace, which must set
/// `backup.archive`. Deleting this object does not delete the backup.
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
    // Validate the name only on creation, so that the operator can still write the status of existing objects with
    // longer names.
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
#[x_kube(validation = Rule::new("self == oldSelf").message("a QuorateBackup is immutable: create a new one"))]
pub struct QuorateBackupSpec {
    /// The group to back up.
    pub of: BackupOf,
    /// Verify the backup with a test restore: an isolated pod restores a one-member group from it, checks that the
    /// group serves all its data, and exits. Default: false.
    #[serde(default)]
    pub trial: bool,
}

/// A group of the same namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupOf {
    /// Kind of the group's resource.
    pub kind: GroupKind,
    /// Name of the group's resource.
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

/// Progress and result of a backup.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// Generation of the spec that this status describes; -1 until the operator has seen the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// `state` as the kstatus conditions `Ready`, `Reconciling` and `Stalled`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// `Waiting`: queued behind another backup of the group. `Running`. `Done`. `Failed`: `message` says why.
    #[serde(default)]
    pub state: BackupState,
    /// The backup's name in the archive, for use in `restoreFrom`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 300))]
    pub backup: Option<String>,
    /// Last Raft log index included in the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_index: Option<i64>,
    /// Size of the state and all files, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<i64>,
    /// When the backup completed or failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<Time>,
    /// Machine-readable cause of a delay or failure: `BackupStuck`, `BackupRefused`, `BackupFailed`, `ForeignArchive`
    /// or `TrialFailed`. Unset while nothing is wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub reason: Option<String>,
    /// What went wrong, or what the backup is waiting for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub message: Option<String>,
}

// `Condition` holds no floating-point number, but does not derive `Eq`.
impl Eq for BackupStatus {}

/// The test restore of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupTrial {
    /// The backup's name in the archive.
    #[schemars(length(max = 300))]
    pub backup: String,
    /// When the test ended.
    pub time: Time,
    /// Whether the test passed: a temporary group was restored from the backup and served its data.
    pub passed: bool,
}

/// The phase of a backup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum BackupState {
    /// Queued behind another backup of the same group, or a prerequisite is missing.
    #[default]
    Waiting,
    /// A Job is taking the backup.
    Running,
    /// The backup is in the archive, and passed its test restore if one was requested.
    Done,
    /// The backup could not be taken, or failed its test restore.
    Failed,
}

impl BackupState {
    /// Whether this state is terminal.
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

const fn loss_seconds_max() -> i32 {
    crate::config::archive::loss_seconds_max().cast_signed()
}

const fn keep_days() -> i32 {
    crate::config::archive::keep_days().cast_signed()
}

const fn kept() -> i32 {
    30
}

fn sts_audience() -> String {
    "sts.amazonaws.com".to_owned()
}

const fn trial_interval_days() -> i32 {
    7
}

/// Validation rule for all kinds: restoring from an archive requires `backup.archive`.
pub(crate) fn archive_is_named() -> Rule {
    Rule::new("!has(self.restoreFrom) || self.restoreFrom.type != 'Archive' || has(self.backup)")
        .message("`backup.archive` must be set if `restoreFrom.type` is 'Archive'")
}

/// Validation rule for a schedule: no number is too large for its field. The operator checks the rest of the syntax.
fn schedule_is_in_range() -> Rule {
    let too_large = [
        "[6-9][0-9]",
        "2[4-9]|[3-9][0-9]",
        "3[2-9]|[4-9][0-9]",
        "1[3-9]|[2-9][0-9]",
        "[89]|[1-9][0-9]",
    ];
    let fields = too_large.iter().enumerate().map(|(before, number)| {
        format!("!self.matches('^ *([^ ]+ +){{{before}}}([^ ]*[,-])?({number}|[1-9][0-9][0-9])')")
    });
    Rule::new(Vec::from_iter(fields).join(" && "))
        .message("`backup.schedule` has a number that is too large: the fields are minute, hour, day, month and weekday")
}

//! Restoring a new group from a backup.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use kube::core::Rule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The pattern of a moment in a continuous backup.
const MOMENT: &str = r"^(latest|(index|revision):[0-9]{1,19}|[0-9]{4}(-[0-9]{2}){2}T[0-9]{2}(:[0-9]{2}){2}(\.[0-9]{1,9})?(Z|[-+][0-9]{2}:[0-9]{2}))$";

/// Validates a moment. The error for a schema's pattern would show only that pattern.
pub(super) fn moment_rule() -> Rule {
    Rule::new(format!("self.matches(r'{MOMENT}')"))
        .message("`to` must be a time such as 2026-12-21T09:36:15Z, or index:N, revision:N or latest")
}

/// The backup to restore the group from, as written by `kubectl quorate backup` or `quorate-agent backup`. It is used
/// once, at bootstrap, and may be removed afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("(self.type == 'Secret') == has(self.secret)")
        .message("`secret` must be set with type 'Secret', and may not be set otherwise"),
    validation = Rule::new("(self.type == 'PersistentVolumeClaim') == has(self.persistentVolumeClaim)")
        .message("`persistentVolumeClaim` must be set with type 'PersistentVolumeClaim', and may not be set otherwise"),
    validation = Rule::new("self.type == 'Archive' || !has(self.archive)")
        .message("`archive` may be set with type 'Archive' only"),
    validation = Rule::new("self.type == 'Archive' || !has(self.optional) || !self.optional")
        .message("`optional` may be true with type 'Archive' only"),
    validation = Rule::new("!has(self.to) || self.type == 'Archive' && !(has(self.archive) && has(self.archive.before))")
        .message("`to` may be set with type 'Archive' only, and not with `archive.before`")
)]
#[non_exhaustive]
pub struct RestoreSpec {
    /// Where the backup is. `Secret` or `PersistentVolumeClaim`: in such an object of this namespace.
    /// `Upload`: the group waits until `kubectl quorate restore NAME FILE` sends it. `Archive`: in the archive that
    /// `backup.archive` names.
    #[serde(rename = "type")]
    pub type_: RestoreType,
    /// With type `Secret`: the Secret that holds the backup. A Secret is limited to 1 MiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<BackupSecret>,
    /// With type `PersistentVolumeClaim`: the backup's file on a volume that every member can mount. It is
    /// mounted read-only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub persistent_volume_claim: Option<BackupVolume>,
    /// With type `Archive`: selects the backup. Default: the newest backup of a group with the same kind, name and
    /// namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<FromArchive>,
    /// With type `Archive`: bootstrap an empty group if the archive has no backup, so that one manifest serves both the
    /// first deployment and disaster recovery. An unreadable archive never counts as empty. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
    /// With type `Archive` and continuous backup: the moment to restore. It is a time such as `2026-12-21T09:36:15Z`,
    /// `index:N`, or a store's `revision:N`. Default: the last archived change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 40))]
    #[x_kube(validation = moment_rule())]
    pub to: Option<String>,
    /// With type `Archive`: take the users, passwords and bans of the restored moment. Default: false, which takes the
    /// latest ones in the archive.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub credentials_of_moment: bool,
    /// With type `Archive`: the paths of a boot server's files to leave out, because the archive has lost them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100), inner(length(min = 1, max = 512)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub skip_files: Vec<String>,
}

/// Selects a backup in an archive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FromArchive {
    /// Name of the resource that was backed up. Default: this resource's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 40), regex(pattern = r"^[a-z]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: Option<String>,
    /// Namespace of the resource that was backed up. Default: this resource's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 63),
        regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$")
    )]
    pub namespace: Option<String>,
    /// The backup's name in the archive, or the name of a `QuorateBackup` that you created. Default: the newest backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 300), regex(pattern = r"^[-._A-Za-z0-9]+$"))]
    pub backup: Option<String>,
    /// Selects the newest backup taken at or before this time, such as `2026-12-21T09:36:15Z`. Default: now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Time>,
}

/// Validation rule for all kinds: `restoreFrom` may be removed, but not added or changed unless it is optional.
pub(crate) fn restore_from_stays() -> Rule {
    Rule::new(
        "!has(self.restoreFrom) || (has(self.restoreFrom.optional) && self.restoreFrom.optional) || \
         (has(oldSelf.restoreFrom) && self.restoreFrom == oldSelf.restoreFrom)",
    )
    .message("`restoreFrom` may be removed, but not added or changed unless it is `optional`: it applies only at bootstrap")
}

/// Where a backup is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RestoreType {
    /// A Secret of the same namespace.
    Secret,
    /// A PersistentVolumeClaim of the same namespace, mounted read-only.
    PersistentVolumeClaim,
    /// The group waits until `kubectl quorate restore NAME FILE` uploads the backup.
    Upload,
    /// The archive that `backup.archive` names.
    Archive,
}

/// A backup in a Secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupSecret {
    /// The Secret's name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The key of the Secret under which the backup is stored. Default: `backup`.
    #[serde(default = "backup_key")]
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[-._a-zA-Z0-9]+$"))]
    pub key: String,
}

/// A backup as a file on a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupVolume {
    /// Name of the PersistentVolumeClaim.
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
    /// Path of the file on the volume, without a leading slash.
    #[schemars(
        length(min = 1, max = 1000),
        regex(pattern = r"^[^/\s.][^/\s]*(/[^/\s.][^/\s]*)*$")
    )]
    pub path: String,
}

fn backup_key() -> String {
    "backup".to_owned()
}

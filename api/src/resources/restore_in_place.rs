//! Restoring a running group in place.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::BackupOf;
use super::restore::moment_rule;

/// Takes a `TftpCluster`, `KvCluster` or `AdcHub` of the same namespace back to a moment or a backup in its archive. It runs
/// once. Deleting this object deletes the group's former volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, CustomResource, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "quorate.dev",
    version = "v1alpha1",
    kind = "QuorateRestore",
    plural = "quoraterestores",
    shortname = "qrestore",
    category = "quorate",
    namespaced,
    status = "RestoreStatus",
    derive = "PartialEq",
    doc = "One restore of a running group.",
    printcolumn = r#"{"name":"Of","type":"string","jsonPath":".spec.of.name"}"#,
    printcolumn = r#"{"name":"Phase","type":"string","jsonPath":".status.phase"}"#,
    printcolumn = r#"{"name":"Message","type":"string","jsonPath":".status.message"}"#,
    printcolumn = r#"{"name":"Age","type":"date","jsonPath":".metadata.creationTimestamp"}"#
)]
#[x_kube(
    validation = Rule::new("self == oldSelf").message("a QuorateRestore is immutable: create a new one"),
    validation = Rule::new("has(self.to) || has(self.backup)").message("a QuorateRestore needs `to` or `backup`")
)]
pub struct QuorateRestoreSpec {
    /// The group to restore. It needs `backup.archive` and persistent volumes.
    pub of: BackupOf,
    /// With continuous backup: the moment to restore. It is a time such as `2026-12-21T09:36:15Z`, `index:N`, a store's
    /// `revision:N`, or `latest`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 40))]
    #[x_kube(validation = moment_rule())]
    pub to: Option<String>,
    /// The backup's name in the archive, or the name of a `QuorateBackup`. Beside `to`, it selects the timeline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 300), regex(pattern = r"^[-._A-Za-z0-9]+$"))]
    pub backup: Option<String>,
    /// Take the users, passwords and bans of the restored moment. Default: false, which takes the latest ones in the archive.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub credentials_of_moment: bool,
    /// The paths of a boot server's files to leave out, because the archive has lost them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100), inner(length(min = 1, max = 512)))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub skip_files: Vec<String>,
}

/// Progress and result of a restore.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct RestoreStatus {
    /// Generation of the spec that this status describes; -1 until the operator has seen the restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// `phase` as the kstatus conditions `Ready`, `Reconciling` and `Stalled`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
    /// `Waiting`. `Restoring`: a Job fills a new volume, while the group serves. `Switching`: the members restart on the new
    /// volumes. `Done`. `Failed`: the group runs on its former volumes.
    #[serde(default)]
    pub phase: RestorePhase,
    /// The progress within the phase, or why the restore has failed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 1024))]
    pub message: String,
    /// When the restore completed or failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<Time>,
}

/// The phase of a restore.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RestorePhase {
    /// Another restore of the group runs, or a prerequisite is missing.
    #[default]
    Waiting,
    /// A Job reads and verifies the backup.
    Restoring,
    /// The members restart on the new volumes.
    Switching,
    /// The restored group serves.
    Done,
    /// The group keeps its data.
    Failed,
}

impl RestorePhase {
    /// Whether this phase is terminal.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Done | Self::Failed)
    }
}

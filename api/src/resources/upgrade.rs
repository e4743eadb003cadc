//! Rolling updates of the image or configuration.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Rolling updates of the image or configuration: one member at a time, followers first, the leader last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeSpec {
    /// Who replaces outdated pods. `RollingUpdate`: the operator replaces them. `OnDelete`: you replace them by
    /// deleting them. Default: `RollingUpdate`.
    #[serde(default, rename = "type")]
    pub type_: UpgradeType,
    /// Seconds for which a restarted member must be ready and caught up before the next one is replaced, from 0 to
    /// 3600. Default: 0.
    #[serde(default)]
    #[schemars(range(min = 0, max = 3600))]
    pub min_ready_seconds: i32,
    /// Seconds without any progress after which the resource is reported as `Degraded`, 10 to 86400.
    /// Default: 600.
    #[serde(default = "default_progress_deadline_seconds")]
    #[schemars(range(min = 10, max = 86400))]
    pub progress_deadline_seconds: i32,
}

impl Default for UpgradeSpec {
    fn default() -> Self {
        Self {
            type_: UpgradeType::default(),
            min_ready_seconds: 0,
            progress_deadline_seconds: default_progress_deadline_seconds(),
        }
    }
}

/// Who replaces the pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum UpgradeType {
    /// The operator replaces the pods.
    #[default]
    RollingUpdate,
    /// The administrator replaces the pods by deleting them.
    OnDelete,
}

const fn default_progress_deadline_seconds() -> i32 {
    600
}

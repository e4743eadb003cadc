//! The conditions of a `BootProfile`, `BootDevice` or `KvUser`. Pure.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use operator_api::resources::RecordStatus;

use super::ConditionValue;

/// Whether the group has what a resource describes. Each variant has the message, and some also the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Standing {
    InForce(String),
    /// Not yet, but it may come by itself.
    Pending(&'static str, String),
    /// An administrator must act.
    Stalled(&'static str, String),
    /// The group was not observed.
    Unknown(String),
}

/// Brings a status up to date. Conditions that did not change keep their transition time.
pub(crate) fn update(status: &mut RecordStatus, standing: Standing, generation: Option<i64>, now: &Time) {
    let values = match standing {
        Standing::InForce(message) => vec![ConditionValue::new("Ready", true, "InForce", message)],
        Standing::Pending(reason, why) => vec![ConditionValue::new("Ready", false, reason, why)],
        Standing::Stalled(reason, why) => vec![
            ConditionValue::new("Ready", false, reason, why.clone()),
            ConditionValue::new("Stalled", true, reason, why),
        ],
        Standing::Unknown(why) => vec![ConditionValue::unknown("Ready", "GroupUnavailable", why)],
    };
    status.conditions = values
        .into_iter()
        .map(|value| value.condition(&status.conditions, generation, now))
        .collect();
    status.observed_generation = generation;
}

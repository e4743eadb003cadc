//! The ConfigMap with the members' configuration. All members share it; each agent fills in pod-specific values from
//! its environment.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;

use super::metadata;
use crate::names::CONFIG_KEY;
use crate::validate::Validated;

pub(super) fn config_map(group: &Validated) -> ConfigMap {
    ConfigMap {
        metadata: metadata(group, group.names.config_map(&group.config_hash)),
        data: Some(BTreeMap::from([(
            CONFIG_KEY.to_owned(),
            group.config_text.clone(),
        )])),
        // The ConfigMap never changes: its name includes a hash of the configuration, so pods that need a new
        // configuration get a new ConfigMap.
        immutable: Some(true),
        ..ConfigMap::default()
    }
}

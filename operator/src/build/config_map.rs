//! A group's ConfigMaps.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ConfigMap;

use super::metadata;
use crate::names::{CONFIG_KEY, NO_TOKENS, TOKENS_KEY, accepted_config_map, no_tokens_config_map};
use crate::validate::Validated;

/// Key of the last valid spec, as JSON.
pub(crate) const SPEC_KEY: &str = "spec.json";
/// Key of that spec's generation.
pub(crate) const GENERATION_KEY: &str = "generation";

/// The members' configuration. All members share it; each agent fills in pod-specific values from its environment.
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

pub(super) fn no_tokens(group: &Validated) -> ConfigMap {
    ConfigMap {
        metadata: metadata(group, no_tokens_config_map(&group.names.resource)),
        data: Some(BTreeMap::from([(TOKENS_KEY.to_owned(), NO_TOKENS.to_owned())])),
        immutable: Some(true),
        ..ConfigMap::default()
    }
}

pub(super) fn accepted(group: &Validated, spec: &serde_json::Value) -> ConfigMap {
    ConfigMap {
        metadata: metadata(group, accepted_config_map(&group.names.resource)),
        data: Some(BTreeMap::from([
            (SPEC_KEY.to_owned(), spec.to_string()),
            (
                GENERATION_KEY.to_owned(),
                group.generation.unwrap_or_default().to_string(),
            ),
        ])),
        ..ConfigMap::default()
    }
}

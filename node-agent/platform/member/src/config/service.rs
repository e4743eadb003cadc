//! The configuration of a service outside Kubernetes: its defaults, overridden by the user's options.

use anyhow::{Context as _, anyhow, ensure};
use operator_api::config::{Listeners, ServiceKind, ServiceSettings};
use serde_json::{Map, Value};

/// Builds the configuration of a service.
///
/// # Errors
/// When an option is unknown or has the wrong type.
pub fn configure(
    kind: ServiceKind,
    member: &Listeners<'_>,
    options: Map<String, Value>,
) -> anyhow::Result<ServiceSettings> {
    let mut config = with_options(&ServiceSettings::at(kind, member), options)?;
    config.complete(member).map_err(|reason| anyhow!(reason))?;
    Ok(config)
}

/// Overrides the top-level fields of `config` with those `options` that are not null.
pub fn with_options(
    config: &ServiceSettings,
    options: Map<String, Value>,
) -> anyhow::Result<ServiceSettings> {
    ensure!(
        options.len() <= crate::config::lines::FIELDS_MAX,
        "it has {} fields, which is more than there are options",
        options.len()
    );
    let mut config = serde_json::to_value(config)?;
    if let Some(fields) = config.as_object_mut() {
        // One by one, because serde's errors name no field of a tagged union.
        for (name, value) in options.into_iter().filter(|(_, value)| !value.is_null()) {
            fields.insert(name.clone(), value);
            serde_json::from_value::<ServiceSettings>(fields.clone().into())
                .with_context(|| format!("option {}", name.escape_debug()))?;
        }
    }
    Ok(serde_json::from_value(config)?)
}

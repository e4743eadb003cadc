//! `quorate-operator install-crds`, which the chart runs before an installation or an upgrade. Does I/O.
//!
//! The API server drops each field that a CRD lacks from the stored resources. So the CRDs only move forward, and are no
//! part of the Helm release, which a rollback would take back.

use std::io::Write as _;
use std::time::Duration;

use anyhow::Context as _;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Patch, PatchParams};
use kube::runtime::wait::{await_condition, conditions};
use kube::{Api, Client};
use serde_json::{Value, json};

use crate::names::MANAGER;

/// How long the API server may take to serve a new kind.
const ESTABLISHED_WITHIN: Duration = Duration::from_secs(60);

/// Applies each CRD, and waits until the API server serves it.
pub(crate) async fn install() -> anyhow::Result<()> {
    let client = Client::try_default()
        .await
        .context("reading the credentials for the API server")?;
    let api = Api::<CustomResourceDefinition>::all(client);
    for text in super::files()?.into_values() {
        let mut own: Value = serde_yaml::from_str(&text)?;
        let name = own["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let mut found = json!(
            api.get_opt(&name)
                .await
                .with_context(|| format!("reading the CRD {name}"))?
        );
        let schemas = super::schema(&mut found).zip(super::schema(&mut own));
        if let Some(field) = schemas.and_then(|(found, own)| lacking_field(found, own)) {
            writeln!(
                std::io::stdout(),
                "{name} stays: it is of a later version, which has `{field}`"
            )?;
            continue;
        }
        let params = PatchParams::apply(MANAGER).force();
        api.patch(&name, &params, &Patch::Apply(&own))
            .await
            .with_context(|| format!("applying the CRD {name}"))?;
        let established = await_condition(api.clone(), &name, conditions::is_crd_established());
        let established = tokio::time::timeout(ESTABLISHED_WITHIN, established).await;
        established.with_context(|| format!("waiting until the API server serves {name}"))??;
        writeln!(std::io::stdout(), "{name} is installed")?;
    }
    Ok(())
}

/// The path of a field that the schema `found` has, and that `own` would drop.
fn lacking_field(found: &Value, own: &Value) -> Option<String> {
    let mut fields = found["properties"].as_object().into_iter().flatten();
    let field = fields.find_map(|(name, below)| match own["properties"].get(name) {
        Some(own) => Some(format!("{name}.{}", lacking_field(below, own)?)),
        None => (own["x-kubernetes-preserve-unknown-fields"] != true).then(|| name.clone()),
    });
    let mut nested = ["items", "additionalProperties"].into_iter();
    field.or_else(|| nested.find_map(|key| lacking_field(found.get(key)?, &own[key])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schema_that_would_drop_a_field_names_it() {
        let with = |fields: Value| json!({"properties": {"caches": {"items": {"properties": fields}}}});
        let (earlier, later) = (with(json!({"name": {}})), with(json!({"name": {}, "rate": {}})));
        assert_eq!(lacking_field(&later, &earlier).as_deref(), Some("caches.rate"));
        assert_eq!(
            [lacking_field(&earlier, &later), lacking_field(&later, &later)],
            [None, None]
        );
    }
}

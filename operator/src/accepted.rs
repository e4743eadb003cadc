//! Finds the spec that a group runs by: the resource's own, or else the last valid one. So an invalid spec holds back
//! only that change, while observation, backups, revocation and repair continue. Does I/O.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, Client, Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use crate::build::{GENERATION_KEY, SPEC_KEY};
use crate::decoded::Decoded;
use crate::kinds::Group;
use crate::names::accepted_config_map;
use crate::ownership::is_of_group;
use crate::validate::{Settings, Validated, admit, validate};

/// The spec that is in force.
pub(crate) struct InForce<K> {
    /// The resource, with that spec and its generation.
    pub resource: K,
    pub group: Validated,
    /// Why the resource's own spec is not in force; `None` if it is.
    pub held_back: Option<String>,
}

/// The spec in force, or why the resource has none. `refusal` is set if the API server refuses an object of the
/// resource's own spec. `copy` keeps the record of the last valid spec while that is in force, in case it is deleted.
pub(crate) async fn in_force<K: Group>(
    client: &Client,
    settings: &Settings,
    watched: &Decoded<K>,
    refusal: Option<String>,
    copy: &mut Option<ConfigMap>,
) -> kube::Result<Result<InForce<K>, String>> {
    let own = match watched {
        Decoded::Whole(resource) => admit(resource, settings)
            .map_err(|why| why.to_string())
            .map(|group| InForce {
                resource: resource.clone(),
                group,
                held_back: None,
            }),
        Decoded::Partly(object) => Err(object.why.clone()),
    };
    let Some(why) = own.as_ref().err().cloned().or(refusal) else {
        *copy = None;
        return Ok(own);
    };
    let api: Api<ConfigMap> = Api::namespaced(client.clone(), &watched.namespace().unwrap_or_default());
    let record = api.get_opt(&accepted_config_map(&watched.name_any())).await?;
    *copy = record.or_else(|| copy.take());
    if let Some(last) = copy
        .as_ref()
        .and_then(|record| last_valid(watched, record, settings, &why))
    {
        return Ok(Ok(last));
    }
    let has_run = watched
        .reported()
        .is_some_and(|status| status.group.selector.is_some());
    Ok(own.map_err(|why| match has_run {
        true => format!("{why}. No last valid spec is recorded, so backups, revocations and repairs wait for the correction"),
        false => why,
    }))
}

fn last_valid<K: Group>(
    watched: &Decoded<K>,
    record: &ConfigMap,
    settings: &Settings,
    why: &str,
) -> Option<InForce<K>> {
    let data = record.data.as_ref()?;
    let spec: Value = serde_json::from_str(data.get(SPEC_KEY)?).ok()?;
    let generation: i64 = data.get(GENERATION_KEY)?.parse().ok()?;
    let object = json!({"metadata": watched.meta(), "spec": spec, "status": watched.reported()});
    let mut resource: K = serde_json::from_value(object).ok()?;
    resource.meta_mut().generation = Some(generation);
    let group = validate(&resource, settings).ok()?;
    is_of_group(record, &group).then(|| InForce {
        resource,
        group,
        held_back: Some(format!(
            "{why}. The group keeps running by its last valid spec, of generation {generation}"
        )),
    })
}

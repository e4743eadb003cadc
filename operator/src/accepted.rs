//! Finds the spec that a group runs by: the resource's own, or else the last valid one. So a spec that is invalid, or
//! would open access by a slip, holds back only that change, while
//! observation, backups, revocation and repair continue. Does I/O.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ApiResource, DynamicObject};
use kube::core::ObjectMeta;
use kube::{Api, Client, Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use crate::build::{GENERATION_KEY, SPEC_KEY};
use crate::decoded::Decoded;
use crate::kinds::Group;
use crate::lapses::{Lost, without_braces};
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
    /// What a new spec turns off.
    pub losses: Vec<String>,
}

/// The spec in force, or why the resource has none. `refusal` is set if the API server refuses an object of the
/// resource's own spec. `copy` keeps the record of the last valid spec, in case it is deleted.
pub(crate) async fn in_force<K: Group>(
    client: &Client,
    settings: &Settings,
    watched: &Decoded<K>,
    refusal: Option<String>,
    copy: &mut Option<ConfigMap>,
) -> kube::Result<Result<InForce<K>, String>> {
    let mut own = match watched {
        Decoded::Whole(resource) => admit(resource, settings)
            .map_err(|why| why.to_string())
            .map(|group| InForce {
                resource: with_defaults(resource.clone(), false),
                group,
                held_back: None,
                losses: Vec::new(),
            }),
        Decoded::Partly(object) => Err(object.why.clone()),
    };
    let mut why = own.as_ref().err().cloned().or(refusal);
    let is_recorded = |copy: &Option<ConfigMap>| {
        copy.as_ref()
            .is_some_and(|record| generation_of(record) == watched.meta().generation)
    };
    let lacks_statement = |copy: &Option<ConfigMap>| match watched {
        Decoded::Whole(resource) => resource.lacks_statement(&spec_of(copy.as_ref()?)?),
        Decoded::Partly(_) => None,
    };
    if why.is_none() && is_recorded(copy) && lacks_statement(copy).is_none() {
        return Ok(own);
    }
    let api: Api<ConfigMap> = Api::namespaced(client.clone(), &watched.namespace().unwrap_or_default());
    let record = api.get_opt(&accepted_config_map(&watched.name_any())).await?;
    *copy = record.or_else(|| copy.take());
    let last = copy
        .as_ref()
        .and_then(|record| last_valid(watched, record, settings));
    why = why.or_else(|| lacks_statement(copy));
    if let (Ok(own), None, false) = (&mut own, &why, is_recorded(copy)) {
        let stored = stored::<K>(client, watched.meta()).await?;
        let spec = |of: &InForce<K>| json!(of.resource)["spec"].take();
        let lost = last
            .iter()
            .flat_map(|last| Lost::between((&spec(last), &last.group), (&spec(own), &own.group)));
        let lost = Vec::from_iter(lost);
        why = lost.iter().find_map(|lost| lost.why_held(&stored));
        own.losses = lost
            .iter()
            .filter_map(|lost| lost.warning(&stored))
            .chain(without_braces(&stored))
            .collect();
    }
    if let Some((why, mut last)) = why.zip(last) {
        let generation = last.resource.meta().generation.unwrap_or_default();
        last.held_back = Some(format!(
            "{why}. The group keeps running by its last valid spec, of generation {generation}"
        ));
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

/// This generation of a resource as the API server has it, where an absent field differs from its default; null if
/// there is a newer one.
pub(crate) async fn stored<K: Group>(client: &Client, meta: &ObjectMeta) -> kube::Result<Value> {
    let [namespace, name] = [&meta.namespace, &meta.name].map(|part| part.as_deref().unwrap_or_default());
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), namespace, &ApiResource::erase::<K>(&()));
    Ok(json!(
        api.get_opt(name)
            .await?
            .filter(|found| found.metadata.generation == meta.generation)
    ))
}

fn with_defaults<K: Group>(mut resource: K, is_recorded: bool) -> K {
    resource.state_defaults(is_recorded);
    resource
}

fn spec_of(record: &ConfigMap) -> Option<Value> {
    serde_json::from_str(record.data.as_ref()?.get(SPEC_KEY)?).ok()
}

fn generation_of(record: &ConfigMap) -> Option<i64> {
    record.data.as_ref()?.get(GENERATION_KEY)?.parse().ok()
}

fn last_valid<K: Group>(watched: &Decoded<K>, record: &ConfigMap, settings: &Settings) -> Option<InForce<K>> {
    let (spec, generation) = spec_of(record).zip(generation_of(record))?;
    let object = json!({"metadata": watched.meta(), "spec": spec, "status": watched.reported()});
    let mut resource: K = with_defaults(serde_json::from_value(object).ok()?, true);
    resource.meta_mut().generation = Some(generation);
    let group = validate(&resource, settings).ok()?;
    is_of_group(record, &group).then(|| InForce {
        resource,
        group,
        held_back: None,
        losses: Vec::new(),
    })
}

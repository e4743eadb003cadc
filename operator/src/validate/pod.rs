//! Validates the resource's pod settings. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Affinity, EnvVar, LocalObjectReference, PodSecurityContext, ResourceRequirements, SeccompProfile,
    Toleration, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use operator_api::Bytes;
use operator_api::config::{POD_USER, VARIABLES};
use operator_api::resources::{self as api, CommonSpec, Spread, SpreadConstraint};

use super::{Settings, pod_fragment};
use crate::kinds::Invalid;

/// Validated settings of the members' pods.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PodShape {
    pub image: String,
    pub image_pull_policy: Option<&'static str>,
    pub image_pull_secrets: Vec<LocalObjectReference>,
    pub resources: ResourceRequirements,
    pub node_selector: BTreeMap<String, String>,
    pub tolerations: Vec<Toleration>,
    pub priority_class_name: Option<String>,
    pub scheduler_name: Option<String>,
    pub spread_is_required: bool,
    pub host_network: bool,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub security_context: PodSecurityContext,
    /// Environment variables besides those of the operator.
    pub env: Vec<EnvVar>,
    /// Volumes besides those of the operator, and where they are mounted.
    pub volumes: Vec<Volume>,
    pub volume_mounts: Vec<VolumeMount>,
    pub affinity: Option<Affinity>,
    pub topology_spread: Vec<SpreadConstraint>,
}

pub(super) fn pod_shape(spec: &CommonSpec, settings: &Settings) -> Result<PodShape, Invalid> {
    let image = spec
        .image
        .clone()
        .or_else(|| settings.agent_image.clone())
        .ok_or(Invalid::NoImage)?;
    Ok(PodShape {
        image,
        image_pull_policy: spec.image_pull_policy.map(|policy| match policy {
            api::ImagePullPolicy::Always => "Always",
            api::ImagePullPolicy::IfNotPresent => "IfNotPresent",
            api::ImagePullPolicy::Never => "Never",
        }),
        image_pull_secrets: spec
            .image_pull_secrets
            .iter()
            .map(|secret| LocalObjectReference {
                name: secret.name.clone(),
            })
            .collect(),
        resources: resources(&spec.resources),
        node_selector: spec.scheduling.node_selector.clone(),
        tolerations: spec.scheduling.tolerations.iter().map(toleration).collect(),
        priority_class_name: spec.scheduling.priority_class_name.clone(),
        scheduler_name: spec.scheduling.scheduler_name.clone(),
        spread_is_required: spec.scheduling.spread == Spread::Required,
        host_network: spec.service.host_network,
        labels: spec.pod.labels.clone(),
        annotations: spec.pod.annotations.clone(),
        security_context: security_context(spec.pod.security_context.as_ref()),
        env: spec.pod.env.iter().map(variable).collect::<Result<_, _>>()?,
        volumes: spec.pod.volumes.iter().map(volume).collect::<Result<_, _>>()?,
        volume_mounts: spec.pod.volume_mounts.iter().map(volume_mount).collect(),
        affinity: match &spec.scheduling.affinity {
            Some(given) => Some(pod_fragment::read("scheduling.affinity", given)?),
            None => None,
        },
        topology_spread: spec.scheduling.topology_spread_constraints.clone(),
    })
}

/// Converts resource requests and limits to their Kubernetes type.
pub(crate) fn resources(given: &api::Resources) -> ResourceRequirements {
    let amounts = |amounts: &BTreeMap<String, api::Quantity>| {
        let amounts: BTreeMap<_, _> = amounts
            .iter()
            .map(|(name, amount)| (name.clone(), Quantity(amount.0.clone())))
            .collect();
        (!amounts.is_empty()).then_some(amounts)
    };
    ResourceRequirements {
        requests: amounts(&with_usual_requests(given)),
        limits: amounts(&given.limits),
        ..ResourceRequirements::default()
    }
}

/// Adds default requests where the resource has none, because a ResourceQuota may reject pods without requests. A limit
/// without a request is left alone: Kubernetes then requests as much as the limit.
fn with_usual_requests(given: &api::Resources) -> BTreeMap<String, api::Quantity> {
    let mut requests = given.requests.clone();
    for (name, amount) in USUAL_REQUESTS {
        if !given.limits.contains_key(name) {
            requests
                .entry(name.to_owned())
                .or_insert_with(|| api::Quantity(amount.to_owned()));
        }
    }
    requests
}

/// Requests the memory that the data usually needs, unless the resource states any. The limit has room for the `most` that it can
/// need, and for many clients. It is stated because a namespace's default limit may be below the request, and the API server
/// would then refuse the pods.
pub(super) fn with_memory(given: &api::Resources, (usual, most): (Bytes, Bytes)) -> api::Resources {
    let mut all = given.clone();
    if !given.requests.contains_key("memory") && !given.limits.contains_key("memory") {
        for (amounts, bytes) in [(&mut all.requests, usual.0), (&mut all.limits, 2 * most.0)] {
            amounts.insert(
                "memory".to_owned(),
                api::Quantity(format!("{}Mi", bytes.div_ceil(Bytes::mebi(1).0))),
            );
        }
    }
    all
}

fn security_context(given: Option<&api::PodSecurityOptions>) -> PodSecurityContext {
    let given = given.cloned().unwrap_or_default();
    let user = given.run_as_user.map_or(i64::from(POD_USER), i64::from);
    let profile = given.seccomp_profile.as_ref();
    let profile_type = match profile.map(|profile| profile.type_) {
        None | Some(api::SeccompProfileType::RuntimeDefault) => "RuntimeDefault",
        Some(api::SeccompProfileType::Localhost) => "Localhost",
        Some(api::SeccompProfileType::Unconfined) => "Unconfined",
    };
    let groups = given.supplemental_groups.into_iter().map(i64::from);
    let groups: Vec<_> = groups.collect();
    PodSecurityContext {
        run_as_non_root: Some(true),
        run_as_user: Some(user),
        run_as_group: Some(given.run_as_group.map_or(user, i64::from)),
        // By default `fsGroup` equals the UID. When the UID changes, the volume's root directory no longer matches `fsGroup`, so
        // the kubelet updates the ownership of the files.
        fs_group: Some(given.fs_group.map_or(user, i64::from)),
        fs_group_change_policy: Some("OnRootMismatch".to_owned()),
        supplemental_groups: (!groups.is_empty()).then_some(groups),
        seccomp_profile: Some(SeccompProfile {
            type_: profile_type.to_owned(),
            localhost_profile: profile.and_then(|profile| profile.localhost_profile.clone()),
        }),
        ..PodSecurityContext::default()
    }
}

/// Converts an environment variable. The operator's own names are rejected, because the members' configuration refers
/// to them.
fn variable(given: &api::EnvVar) -> Result<EnvVar, Invalid> {
    let field = format!("pod.env[{}]", given.name);
    if VARIABLES.iter().any(|(name, _)| *name == given.name) {
        return Err(Invalid::Service(format!(
            "`{field}` is reserved by the operator: choose another name"
        )));
    }
    let value_from = given.value_from.as_ref();
    Ok(EnvVar {
        name: given.name.clone(),
        value: given.value.clone(),
        value_from: value_from
            .map(|from| pod_fragment::read(&format!("{field}.valueFrom"), from))
            .transpose()?,
    })
}

fn volume(given: &api::Volume) -> Result<Volume, Invalid> {
    let volume: Volume = pod_fragment::read("pod.volumes", &given.0)?;
    Ok(Volume {
        name: volume_name(&volume.name),
        ..volume
    })
}

fn volume_mount(given: &api::VolumeMountSpec) -> VolumeMount {
    VolumeMount {
        name: volume_name(&given.name),
        mount_path: given.mount_path.clone(),
        sub_path: given.sub_path.clone(),
        read_only: Some(true),
        ..VolumeMount::default()
    }
}

/// The pod-level name of a user's volume. Its prefix keeps it from colliding with any volume of the operator, now or
/// later.
fn volume_name(given: &str) -> String {
    format!("mnt-{given}")
}

fn toleration(given: &api::Toleration) -> Toleration {
    Toleration {
        key: given.key.clone(),
        operator: Some(
            match given.operator {
                api::TolerationOperator::Equal => "Equal",
                api::TolerationOperator::Exists => "Exists",
            }
            .to_owned(),
        ),
        value: given.value.clone(),
        effect: given.effect.map(|effect| {
            match effect {
                api::TolerationEffect::NoSchedule => "NoSchedule",
                api::TolerationEffect::PreferNoSchedule => "PreferNoSchedule",
                api::TolerationEffect::NoExecute => "NoExecute",
            }
            .to_owned()
        }),
        toleration_seconds: given.toleration_seconds.map(i64::from),
    }
}

/// Default resource requests of a member. An idle member uses 14 MiB, and one with 10,000 keys 50 MiB.
const USUAL_REQUESTS: [(&str, &str); 2] = [("cpu", "50m"), ("memory", "64Mi")];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shape(spec: serde_json::Value) -> Result<PodShape, Invalid> {
        let settings = Settings {
            agent_image: Some("agent:1".to_owned()),
            ..Settings::default()
        };
        pod_shape(&serde_json::from_value(spec).unwrap(), &settings)
    }

    #[test]
    fn members_ask_for_resources_where_the_resource_says_nothing() {
        let requests = |spec| {
            let shape = shape(spec).unwrap();
            let requests = shape.resources.requests.unwrap_or_default();
            let requests = requests
                .into_iter()
                .map(|(name, amount)| format!("{name}={}", amount.0));
            requests.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(requests(json!({})), "cpu=50m memory=64Mi");
        let own = json!({"resources": {"requests": {"memory": "1Gi"}}});
        assert_eq!(requests(own), "cpu=50m memory=1Gi");
        // Kubernetes asks for as much as the limit.
        let limits = json!({"resources": {"limits": {"memory": "32Mi", "cpu": "10m"}}});
        assert_eq!(requests(limits), "");
    }

    #[test]
    fn memory_of_a_store_follows_its_quota_unless_it_is_stated() {
        let needed = (Bytes::mebi(240), Bytes::mebi(816));
        let fitted = |given| json!(with_memory(&serde_json::from_value(given).unwrap(), needed));
        assert_eq!(
            fitted(json!({})),
            json!({"requests": {"memory": "240Mi"}, "limits": {"memory": "1632Mi"}})
        );
        for stated in [
            json!({"requests": {"memory": "1Gi"}}),
            json!({"limits": {"memory": "128Mi"}}),
        ] {
            assert_eq!(fitted(stated.clone()), stated);
        }
    }

    #[test]
    fn variables_of_the_operator_are_refused() {
        let with = |name: &str| shape(json!({"pod": {"env": [{"name": name, "value": "a"}]}}));
        assert_eq!(with("SSL_CERT_FILE").unwrap().env.len(), 1);
        let refused = with("POD_NAME").unwrap_err().to_string();
        assert!(
            refused.starts_with("`pod.env[POD_NAME]` is reserved by the operator"),
            "{refused}"
        );
    }

    #[test]
    fn mistyped_affinity_is_refused_by_name() {
        let term = json!({"topologyKey": "rack", "labelSelector": {"matchLabels": {"app": "a"}}});
        let with =
            |field: &str| shape(json!({"scheduling": {"affinity": {"podAntiAffinity": {field: [term]}}}}));
        assert!(
            with("requiredDuringSchedulingIgnoredDuringExecution")
                .unwrap()
                .affinity
                .is_some()
        );
        let refused = with("requiredDuringScheduling").unwrap_err().to_string();
        assert!(
            refused.contains("`requiredDuringScheduling` is not a field"),
            "{refused}"
        );
    }
}

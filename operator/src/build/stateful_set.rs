//! The StatefulSet of a group's members, or of its edge caches at one site.
//!
//! Members use the update strategy `OnDelete`: the operator chooses the order (`plan.rs`), because Kubernetes does not
//! know the leader. Caches use an ordinary rolling update. Pod management is `Parallel`, because members need each
//! other to become ready.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{
    StatefulSet, StatefulSetPersistentVolumeClaimRetentionPolicy, StatefulSetSpec, StatefulSetUpdateStrategy,
};
use k8s_openapi::api::core::v1::{
    Capabilities, ConfigMapProjection, ConfigMapVolumeSource, Container, ContainerPort,
    DownwardAPIProjection, DownwardAPIVolumeFile, EmptyDirVolumeSource, EnvVar, EnvVarSource, HTTPGetAction,
    KeyToPath, ObjectFieldSelector, PersistentVolumeClaim, PersistentVolumeClaimSpec, PodSpec,
    PodTemplateSpec, Probe, ProjectedVolumeSource, SecretVolumeSource, SecurityContext,
    ServiceAccountTokenProjection, TopologySpreadConstraint, Volume, VolumeMount, VolumeProjection,
    VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use operator_api::config::VARIABLES;
use operator_api::resources::WhenUnsatisfiable;

use super::{BuildInputs, add, metadata};
use crate::names::{
    AGENT_CONTAINER, CERTIFICATES_ANNOTATION, CONFIG_ANNOTATION, CONFIG_DIR, CONFIG_KEY, DATA_DIR,
    FLEET_ANNOTATION, GENERATION_ANNOTATION, LIVE_CONFIG_ANNOTATION, PEER_TLS_DIR, PEER_TLS_VOLUME,
    PODS_CERTIFICATES_ANNOTATION, SECRET_MODE, SERVICE_ACCOUNT_DIR, SURPLUS_LABEL, TEMPLATES_ANNOTATION,
    TOKEN_DIR,
};
use crate::validate::{Storage, Validated, hash};

pub(super) fn stateful_set(group: &Validated, inputs: &BuildInputs) -> StatefulSet {
    let (claims, retention) = claims(group, inputs);
    let generation = group.generation.map(|generation| generation.to_string());
    let is_cache = group.names.cache.is_some();
    StatefulSet {
        metadata: ObjectMeta {
            annotations: annotations([
                (GENERATION_ANNOTATION, generation),
                (CONFIG_ANNOTATION, Some(group.config_hash.clone())),
                (
                    LIVE_CONFIG_ANNOTATION,
                    Some(format!("{} {}", restart_hash(group), hash(&group.config_text))),
                ),
                (TEMPLATES_ANNOTATION, inputs.fleet.templates.clone()),
                (
                    FLEET_ANNOTATION,
                    inputs.fleet.slot.map(|slot| slot.name().to_owned()),
                ),
                (PODS_CERTIFICATES_ANNOTATION, inputs.pods_certificates.clone()),
            ]),
            ..metadata(group, group.names.stateful_set())
        },
        spec: Some(StatefulSetSpec {
            replicas: Some(inputs.pods),
            service_name: Some(group.names.pods_service()),
            selector: LabelSelector {
                match_labels: Some(group.names.selector()),
                ..LabelSelector::default()
            },
            pod_management_policy: Some("Parallel".to_owned()),
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some(if is_cache { "RollingUpdate" } else { "OnDelete" }.to_owned()),
                ..StatefulSetUpdateStrategy::default()
            }),
            min_ready_seconds: Some(group.upgrade.min_ready_seconds),
            volume_claim_templates: claims,
            persistent_volume_claim_retention_policy: retention,
            // The running revision and the one before it: all that a roll-back needs.
            revision_history_limit: Some(2),
            template: template(group, inputs.pods_certificates.clone()),
            ..StatefulSetSpec::default()
        }),
        ..StatefulSet::default()
    }
}

/// A hash of the pod templates of a group's members and edge caches.
pub(crate) fn templates_hash(group: &Validated) -> String {
    let templates: Vec<_> = group.sets().map(|set| template(set, None)).collect();
    hash(&serde_json::to_string(&templates).expect("Kubernetes objects are JSON"))
}

/// A hash of everything about one set of pods whose change replaces them.
pub(crate) fn restart_hash(pods: &Validated) -> String {
    let fixed = Validated {
        config_hash: hash(&pods.fixed_config_text()),
        caches: Vec::new(),
        ..pods.clone()
    };
    templates_hash(&fixed)
}

fn template(group: &Validated, certificates: Option<String>) -> PodTemplateSpec {
    PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(pod_labels(group)),
            annotations: Some(pod_annotations(group, certificates)),
            ..ObjectMeta::default()
        }),
        spec: Some(pod(group)),
    }
}

/// The pods' labels: those from the resource's spec, plus the operator's own, which selectors depend on.
fn pod_labels(group: &Validated) -> BTreeMap<String, String> {
    let mut all = group.pod.labels.clone();
    all.extend(group.names.pod_labels());
    all
}

fn pod_annotations(group: &Validated, certificates: Option<String>) -> BTreeMap<String, String> {
    let mut all = group.pod.annotations.clone();
    // Otherwise `kubectl exec` and `kubectl logs` would take a sidecar that is injected first.
    all.entry("kubectl.kubernetes.io/default-container".to_owned())
        .or_insert_with(|| AGENT_CONTAINER.to_owned());
    all.extend(annotations([(CERTIFICATES_ANNOTATION, certificates)]).unwrap_or_default());
    all
}

/// Builds an annotation map from the entries that have a value; `None` if no entry has one.
fn annotations<const N: usize>(all: [(&str, Option<String>); N]) -> Option<BTreeMap<String, String>> {
    let there = all.into_iter();
    let there: BTreeMap<_, _> = there
        .filter_map(|(name, value)| Some((name.to_owned(), value?)))
        .collect();
    (!there.is_empty()).then_some(there)
}

/// The volume claim template and its retention policy. The policy keeps all claims when the StatefulSet is scaled or
/// deleted, because the operator decides when to delete them (`plan/claims.rs`).
pub(super) fn claims(
    group: &Validated,
    inputs: &BuildInputs,
) -> (
    Option<Vec<PersistentVolumeClaim>>,
    Option<StatefulSetPersistentVolumeClaimRetentionPolicy>,
) {
    let Storage::Persistent { size, class, .. } = &group.storage else {
        return (None, None);
    };
    let (size, class) = inputs
        .volume_size
        .as_ref()
        .map_or((size, class), |size| (size, &inputs.volume_class));
    let given = inputs.claim_metadata.as_ref().unwrap_or(&group.claim_metadata);
    let mut labels = group.names.selector();
    add(&mut labels, &given.labels);
    let claim = PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some(group.names.claim_template.clone()),
            labels: Some(labels),
            annotations: (!given.annotations.is_empty()).then(|| given.annotations.clone()),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            storage_class_name: class.clone(),
            resources: Some(VolumeResourceRequirements {
                requests: Some(BTreeMap::from([("storage".to_owned(), size.clone())])),
                ..VolumeResourceRequirements::default()
            }),
            ..PersistentVolumeClaimSpec::default()
        }),
        ..PersistentVolumeClaim::default()
    };
    let retention = StatefulSetPersistentVolumeClaimRetentionPolicy {
        when_deleted: Some("Retain".to_owned()),
        when_scaled: Some("Retain".to_owned()),
    };
    (Some(vec![claim]), Some(retention))
}

fn pod(group: &Validated) -> PodSpec {
    let shape = &group.pod;
    PodSpec {
        service_account_name: Some(group.names.resource.clone()),
        // `kubernetes_volume` mounts a short-lived token instead.
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        host_network: shape.host_network.then_some(true),
        dns_policy: shape.host_network.then(|| "ClusterFirstWithHostNet".to_owned()),
        image_pull_secrets: non_empty(&shape.image_pull_secrets),
        node_selector: (!shape.node_selector.is_empty()).then(|| shape.node_selector.clone()),
        tolerations: non_empty(&shape.tolerations),
        priority_class_name: shape.priority_class_name.clone(),
        scheduler_name: shape.scheduler_name.clone(),
        affinity: shape.affinity.clone(),
        topology_spread_constraints: Some(spread(group)),
        termination_grace_period_seconds: Some(group.agent.drain_seconds.saturating_add(STOP_SECONDS).into()),
        security_context: Some(shape.security_context.clone()),
        containers: vec![container(group)],
        volumes: Some(volumes(group)),
        ..PodSpec::default()
    }
}

/// Spreads members over nodes and zones, so that losing one node or zone does not break the quorum. A constraint in the
/// resource replaces the default constraint for the same node label.
fn spread(group: &Validated) -> Vec<TopologySpreadConstraint> {
    let given = &group.pod.topology_spread;
    let over = |key: &str, max_skew: i32, is_required: bool| TopologySpreadConstraint {
        label_selector: Some(LabelSelector {
            match_labels: Some(group.names.selector()),
            // Otherwise a replaced member could avoid its successor's node, which would end up without a member.
            match_expressions: Some(vec![LabelSelectorRequirement {
                key: SURPLUS_LABEL.to_owned(),
                operator: "DoesNotExist".to_owned(),
                values: None,
            }]),
        }),
        max_skew,
        // By default, a node that the pods cannot run on, such as a control-plane node, counts as an empty domain. No
        // other node could then take more than `max_skew` pods.
        node_taints_policy: Some("Honor".to_owned()),
        topology_key: key.to_owned(),
        when_unsatisfiable: if is_required {
            "DoNotSchedule"
        } else {
            "ScheduleAnyway"
        }
        .to_owned(),
        ..TopologySpreadConstraint::default()
    };
    let usual = [
        ("kubernetes.io/hostname", group.pod.spread_is_required),
        ("topology.kubernetes.io/zone", false),
    ];
    let usual = usual.into_iter();
    usual
        .filter(|(key, _)| given.iter().all(|given| given.topology_key != *key))
        .map(|(key, is_required)| over(key, 1, is_required))
        .chain(given.iter().map(|given| {
            let is_required = given.when_unsatisfiable == WhenUnsatisfiable::DoNotSchedule;
            TopologySpreadConstraint {
                min_domains: given.min_domains,
                ..over(&given.topology_key, given.max_skew, is_required)
            }
        }))
        .collect()
}

fn container(group: &Validated) -> Container {
    let shape = &group.pod;
    let port = |name: &str, number: u16, protocol: &str| ContainerPort {
        name: Some(name.to_owned()),
        container_port: number.into(),
        protocol: Some(protocol.to_owned()),
        ..ContainerPort::default()
    };
    let clients = group.ports.iter().flat_map(|client| {
        client.pod_ports().map(|number| {
            let name = if number == client.pod_port {
                client.name.to_owned()
            } else {
                format!("{}-member", client.name)
            };
            port(&name, number, client.protocol)
        })
    });
    Container {
        name: AGENT_CONTAINER.to_owned(),
        image: Some(shape.image.clone()),
        image_pull_policy: shape.image_pull_policy.map(str::to_owned),
        args: Some(vec![
            "run".to_owned(),
            "--config".to_owned(),
            format!("{CONFIG_DIR}/{CONFIG_KEY}"),
        ]),
        env: Some(environment(group)),
        ports: Some(
            clients
                .chain([
                    port("peer", group.names.peer_port(), "TCP"),
                    port("admin", group.names.admin_port(), "TCP"),
                ])
                .collect(),
        ),
        resources: Some(shape.resources.clone()),
        security_context: Some(security_context(!group.agent.addresses.is_empty())),
        // `/healthz` checks only the process itself. It ignores the Raft role and the other members, because a restart
        // would not fix a problem with those.
        startup_probe: Some(probe("/healthz", 1, 60)),
        liveness_probe: Some(probe("/healthz", 10, 6)),
        readiness_probe: Some(probe("/readyz", 2, 2)),
        volume_mounts: Some(mounts(group)),
        ..Container::default()
    }
}

/// Members drop all capabilities, unless they manage virtual IPs. Kubernetes grants capabilities only to a process that
/// starts as root, so the agent then starts as root and switches to the usual user.
fn security_context(holds_addresses: bool) -> SecurityContext {
    let added = ADDRESS_CAPABILITIES.map(str::to_owned).to_vec();
    SecurityContext {
        allow_privilege_escalation: Some(false),
        read_only_root_filesystem: Some(true),
        run_as_non_root: holds_addresses.then_some(false),
        run_as_user: holds_addresses.then_some(0),
        capabilities: Some(Capabilities {
            add: holds_addresses.then_some(added),
            drop: Some(vec!["ALL".to_owned()]),
        }),
        ..SecurityContext::default()
    }
}

/// The container's environment. The operator's variables come first, so that the variables from the resource can refer
/// to them.
pub(super) fn environment(group: &Validated) -> Vec<EnvVar> {
    let operators_own = VARIABLES.map(|(name, field)| from_field(name, field));
    [operators_own.as_slice(), &group.pod.env].concat()
}

fn from_field(name: &str, field: &str) -> EnvVar {
    EnvVar {
        name: name.to_owned(),
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector {
                field_path: field.to_owned(),
                ..ObjectFieldSelector::default()
            }),
            ..EnvVarSource::default()
        }),
        ..EnvVar::default()
    }
}

fn probe(path: &str, period: i32, failures: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String("admin".to_owned()),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period),
        failure_threshold: Some(failures),
        timeout_seconds: Some(5),
        ..Probe::default()
    }
}

fn mounts(group: &Validated) -> Vec<VolumeMount> {
    let mount = |name: &str, path: &str, is_written: bool| VolumeMount {
        name: name.to_owned(),
        mount_path: path.to_owned(),
        read_only: (!is_written).then_some(true),
        ..VolumeMount::default()
    };
    let mut mounts = vec![
        mount(&group.names.claim_template, DATA_DIR, true),
        mount("config", CONFIG_DIR, false),
        mount("token", TOKEN_DIR, false),
    ];
    if group.agent.kubernetes.is_some() {
        mounts.push(mount("kubernetes", SERVICE_ACCOUNT_DIR, false));
    }
    if group.tls_secret.is_some() {
        mounts.push(mount(PEER_TLS_VOLUME, PEER_TLS_DIR, false));
    }
    let others = group.mounts.iter();
    let is_written =
        |path: &str| path == crate::kinds::archive::VOLUME_DIR && group.agent.continuous_backup.is_some();
    mounts.extend(others.map(|other| mount(&other.volume.name, &other.path, is_written(&other.path))));
    mounts.extend(group.pod.volume_mounts.iter().cloned());
    mounts
}

fn volumes(group: &Validated) -> Vec<Volume> {
    let secret = |volume: &str, name: String| Volume {
        name: volume.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(name),
            default_mode: Some(SECRET_MODE),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    };
    let mut volumes = vec![
        Volume {
            name: "config".to_owned(),
            config_map: Some(ConfigMapVolumeSource {
                name: group.names.config_map(&group.config_hash),
                ..ConfigMapVolumeSource::default()
            }),
            ..Volume::default()
        },
        secret("token", group.names.token_secret()),
    ];
    // Edge caches do not use the API server.
    if group.agent.kubernetes.is_some() {
        volumes.push(kubernetes_volume());
    }
    if let Some(name) = &group.tls_secret {
        volumes.push(secret(PEER_TLS_VOLUME, name.clone()));
    }
    volumes.extend(group.mounts.iter().map(|other| other.volume.clone()));
    volumes.extend(group.pod.volumes.iter().cloned());
    if let Storage::Ephemeral { size } = &group.storage {
        volumes.push(Volume {
            name: group.names.claim_template.clone(),
            empty_dir: Some(EmptyDirVolumeSource {
                size_limit: Some(size.clone()),
                ..EmptyDirVolumeSource::default()
            }),
            ..Volume::default()
        });
    }
    volumes
}

/// The same content as the default service account volume: a rotating token bound to the pod, the API server's CA, and
/// the namespace.
fn kubernetes_volume() -> Volume {
    Volume {
        name: "kubernetes".to_owned(),
        projected: Some(ProjectedVolumeSource {
            default_mode: Some(SECRET_MODE),
            sources: Some(vec![
                VolumeProjection {
                    service_account_token: Some(ServiceAccountTokenProjection {
                        expiration_seconds: Some(TOKEN_SECONDS),
                        path: "token".to_owned(),
                        ..ServiceAccountTokenProjection::default()
                    }),
                    ..VolumeProjection::default()
                },
                VolumeProjection {
                    config_map: Some(ConfigMapProjection {
                        name: "kube-root-ca.crt".to_owned(),
                        items: Some(vec![KeyToPath {
                            key: "ca.crt".to_owned(),
                            path: "ca.crt".to_owned(),
                            ..KeyToPath::default()
                        }]),
                        ..ConfigMapProjection::default()
                    }),
                    ..VolumeProjection::default()
                },
                VolumeProjection {
                    downward_api: Some(DownwardAPIProjection {
                        items: Some(vec![DownwardAPIVolumeFile {
                            path: "namespace".to_owned(),
                            field_ref: Some(ObjectFieldSelector {
                                field_path: "metadata.namespace".to_owned(),
                                ..ObjectFieldSelector::default()
                            }),
                            ..DownwardAPIVolumeFile::default()
                        }]),
                    }),
                    ..VolumeProjection::default()
                },
            ]),
        }),
        ..Volume::default()
    }
}

fn non_empty<T: Clone>(list: &[T]) -> Option<Vec<T>> {
    (!list.is_empty()).then(|| list.to_vec())
}

/// Capabilities needed to assign virtual IPs, announce them, bind a client port below 1024, and switch from root to
/// another user.
const ADDRESS_CAPABILITIES: [&str; 4] = ["NET_ADMIN", "NET_RAW", "NET_BIND_SERVICE", "SETUID"];

/// Validity of the token: an hour plus a little slack, the same as the Kubernetes default.
const TOKEN_SECONDS: i64 = 3607;

/// Seconds of termination grace period in addition to `drainSeconds`. A stopping member uses them to transfer
/// leadership, and to sync and close its log.
const STOP_SECONDS: u32 = 25;

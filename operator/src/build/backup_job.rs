//! The backup Job: it runs `quorate-agent backup`, which reads from the members and writes to the archive.

use k8s_openapi::api::batch::v1::{
    Job, JobSpec, PodFailurePolicy, PodFailurePolicyOnExitCodesRequirement,
    PodFailurePolicyOnPodConditionsPattern, PodFailurePolicyRule,
};
use k8s_openapi::api::core::v1::{
    Capabilities, Container, EmptyDirVolumeSource, EnvVar, PodSpec, PodTemplateSpec, SecretVolumeSource,
    SecurityContext, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use k8s_openapi::jiff::Timestamp;
use kube::{Resource, ResourceExt};
use operator_api::config::{ArchiveConfig, DEFAULT_KEEP_VARIABLE, SCHEDULE_VARIABLE};
use operator_api::resources::{BackupKeep, BackupOptions, QuorateBackup, QuorateBackupSpec};

use super::add;
use super::stateful_set::environment;
use crate::kinds::archive;
use crate::names::{
    ARCHIVE_ANNOTATION, BACKUP_CONTAINER, CONFIG_ANNOTATION, GENERATION_ANNOTATION, SCHEDULED_LABEL,
    SECRET_MODE, TOKEN_DIR, TRIAL_CONTAINER,
};
use crate::plan::backups::{archive_hash, is_scheduled};
use crate::validate::{Validated, hash, resources};

/// Builds the `QuorateBackup` object for a scheduled backup. The object is deleted with the group's resource, but the
/// backup stays in the archive.
pub(crate) fn scheduled_backup(group: &Validated, spec: QuorateBackupSpec, now: Timestamp) -> QuorateBackup {
    let name = format!("{}-{}", spec.of.name, now.strftime("%Y%m%d%H%M"));
    let mut backup = QuorateBackup::new(&name, spec);
    backup
        .labels_mut()
        .insert(SCHEDULED_LABEL.to_owned(), "true".to_owned());
    let generation = group.generation.unwrap_or_default().to_string();
    backup.annotations_mut().extend([
        (GENERATION_ANNOTATION.to_owned(), generation),
        (ARCHIVE_ANNOTATION.to_owned(), archive_hash(group)),
    ]);
    backup.owner_references_mut().push(OwnerReference {
        controller: None,
        block_owner_deletion: None,
        ..group.owner.clone()
    });
    inherit(group, &mut backup.metadata);
    backup
}

/// The Job for a `QuorateBackup`, with the same name. It applies retention only if `prunes` is set.
pub(crate) fn backup_job(
    group: &Validated,
    spec: &BackupOptions,
    backup: &QuorateBackup,
    prunes: bool,
) -> Job {
    let job = JobSpec {
        backoff_limit: Some(RETRIES_MAX),
        active_deadline_seconds: Some(SECONDS_MAX),
        ttl_seconds_after_finished: Some(FAILED_TTL_SECONDS),
        pod_failure_policy: backup.spec.trial.then(trial_is_not_retried),
        template: PodTemplateSpec {
            metadata: Some(pod_metadata(group)),
            spec: Some(pod(group, spec, backup, prunes)),
        },
        ..JobSpec::default()
    };
    let text = serde_json::to_string(&job).expect("Kubernetes objects are JSON");
    let mut metadata = ObjectMeta {
        name: Some(backup.name_any()),
        namespace: Some(group.names.namespace.clone()),
        labels: Some(group.names.backup_labels()),
        annotations: Some([(CONFIG_ANNOTATION.to_owned(), hash(&text))].into()),
        owner_references: Some(backup.controller_owner_ref(&()).into_iter().collect()),
        ..ObjectMeta::default()
    };
    inherit(group, &mut metadata);
    Job {
        metadata,
        spec: Some(job),
        ..Job::default()
    }
}

pub(super) fn pod_metadata(group: &Validated) -> ObjectMeta {
    let mut metadata = ObjectMeta {
        labels: Some(group.names.backup_labels()),
        annotations: Some(group.pod.annotations.clone()),
        ..ObjectMeta::default()
    };
    add(metadata.labels.get_or_insert_default(), &group.pod.labels);
    inherit(group, &mut metadata);
    metadata
}

pub(super) fn inherit(group: &Validated, metadata: &mut ObjectMeta) {
    add(metadata.labels.get_or_insert_default(), &group.metadata.labels);
    add(
        metadata.annotations.get_or_insert_default(),
        &group.metadata.annotations,
    );
}

/// A pod failure policy that fails the Job at once if the test restore fails. Each retry would add another unusable
/// backup, and retention would remove an older, usable one to make room. An evicted pod is still retried, because an
/// eviction does not mean that the backup is bad.
fn trial_is_not_retried() -> PodFailurePolicy {
    let evicted = PodFailurePolicyRule {
        action: "Count".to_owned(),
        on_pod_conditions: Some(vec![PodFailurePolicyOnPodConditionsPattern {
            type_: "DisruptionTarget".to_owned(),
            status: "True".to_owned(),
        }]),
        on_exit_codes: None,
    };
    let failed = PodFailurePolicyRule {
        action: "FailJob".to_owned(),
        on_exit_codes: Some(PodFailurePolicyOnExitCodesRequirement {
            container_name: Some(TRIAL_CONTAINER.to_owned()),
            operator: "NotIn".to_owned(),
            values: vec![0],
        }),
        on_pod_conditions: None,
    };
    PodFailurePolicy {
        rules: vec![evicted, failed],
    }
}

fn pod(group: &Validated, spec: &BackupOptions, backup: &QuorateBackup, prunes: bool) -> PodSpec {
    let place = archive::config(&spec.archive, &group.names);
    let mut arguments = backup_arguments(group, spec, backup, &place);
    if prunes {
        arguments.push(format!("--keep-last={}", spec.keep.last));
        arguments.extend(spec.keep.days.map(|days| format!("--keep-days={days}")));
    }
    let mut takes = container(group, spec, BACKUP_CONTAINER, arguments);
    // A backup that must not prune still belongs to the schedule, so that a later one removes it.
    let default = prunes.then(|| (DEFAULT_KEEP_VARIABLE, BackupKeep::default().last.to_string()));
    let variables = default
        .into_iter()
        .chain([(SCHEDULE_VARIABLE, "operator".to_owned())]);
    let variables = variables.map(|(name, value)| EnvVar {
        name: name.to_owned(),
        value: Some(value),
        value_from: None,
    });
    takes.env.get_or_insert_default().splice(..0, variables);
    let (before, last) = if backup.spec.trial {
        let trial = ["restore".to_owned(), "--trial".to_owned()].into_iter();
        let trial = container(
            group,
            spec,
            TRIAL_CONTAINER,
            trial.chain(archive_options(&place)).collect(),
        );
        (Some(vec![takes]), trial)
    } else {
        (None, takes)
    };
    PodSpec {
        init_containers: before,
        ..job_pod(group, spec, last)
    }
}

/// The pod of a Job that reaches the group's archive.
pub(super) fn job_pod(group: &Validated, spec: &BackupOptions, container: Container) -> PodSpec {
    let shape = &group.pod;
    PodSpec {
        restart_policy: Some("Never".to_owned()),
        // Use the group's service account, which admission rules and cloud workload identities may require. The pod
        // gets no token for the API server.
        service_account_name: Some(group.names.resource.clone()),
        automount_service_account_token: Some(false),
        enable_service_links: Some(false),
        image_pull_secrets: Some(shape.image_pull_secrets.clone()),
        node_selector: Some(shape.node_selector.clone()),
        tolerations: Some(shape.tolerations.clone()),
        priority_class_name: shape.priority_class_name.clone(),
        scheduler_name: shape.scheduler_name.clone(),
        security_context: Some(shape.security_context.clone()),
        containers: vec![container],
        volumes: Some(volumes(group, spec)),
        ..PodSpec::default()
    }
}

/// The entries of `pod.volumes` that hold configuration, such as CA certificates. Disks and shares are left out: the
/// backup pod needs none, and could not start if one is attached to another node.
fn configuration(group: &Validated) -> impl Iterator<Item = &Volume> {
    group.pod.volumes.iter().filter(|volume| {
        volume.config_map.is_some()
            || volume.secret.is_some()
            || volume.projected.is_some()
            || volume.downward_api.is_some()
            || volume.csi.is_some()
    })
}

/// Command-line arguments for taking the backup.
fn backup_arguments(
    group: &Validated,
    spec: &BackupOptions,
    backup: &QuorateBackup,
    place: &ArchiveConfig,
) -> Vec<String> {
    let mut arguments = vec![
        "backup".to_owned(),
        format!("--service={}", group.names.kind),
        format!(
            "--admin={}:{}",
            group.names.server_name(),
            group.names.admin_port()
        ),
        format!("--token-file={TOKEN_DIR}/token"),
        "--report=/dev/termination-log".to_owned(),
    ];
    arguments.extend(archive_options(place));
    if !is_scheduled(backup) {
        arguments.push(format!("--name={}", backup.name_any()));
    }
    if spec.adopt_archive {
        arguments.push("--adopt-archive".to_owned());
    }
    arguments
}

/// Command-line options that select the archive.
pub(super) fn archive_options(place: &ArchiveConfig) -> impl Iterator<Item = String> {
    let path = |option: &str, path: &Option<std::path::PathBuf>| {
        let path = path.as_ref();
        path.map(|path| format!("--{option}={}", path.display()))
    };
    let text = |option: &str, text: &Option<String>| {
        let text = text.as_ref();
        text.map(|text| format!("--{option}={text}"))
    };
    let options = [
        Some(format!("--archive={}", place.place)),
        text("s3-endpoint", &place.endpoint),
        text("s3-region", &place.region),
        path("s3-credentials", &place.credentials_dir),
        path("archive-key", &place.key_file),
    ];
    options.into_iter().flatten()
}

pub(super) fn container(
    group: &Validated,
    spec: &BackupOptions,
    name: &str,
    arguments: Vec<String>,
) -> Container {
    let mount = |volume: &str, path: &str, is_read_only: bool| VolumeMount {
        name: volume.to_owned(),
        mount_path: path.to_owned(),
        read_only: is_read_only.then_some(true),
        ..VolumeMount::default()
    };
    let mut env = environment(group);
    archive::add_identity(&spec.archive, &mut env);
    let archive = archive::mounts(&spec.archive, archive::Access::BackupJob);
    let archive = archive
        .iter()
        .map(|other| mount(&other.volume.name, &other.path, false));
    let own = [mount("token", TOKEN_DIR, true), mount("tmp", "/tmp", false)];
    let given = group.pod.volume_mounts.iter();
    let given = given.filter(|mount| configuration(group).any(|volume| volume.name == mount.name));
    let own_resources = spec.resources.as_ref().map(resources);
    Container {
        name: name.to_owned(),
        image: Some(group.pod.image.clone()),
        image_pull_policy: group.pod.image_pull_policy.map(str::to_owned),
        args: Some(arguments),
        env: Some(env),
        resources: own_resources.or_else(|| Some(group.pod.resources.clone())),
        security_context: Some(SecurityContext {
            allow_privilege_escalation: Some(false),
            read_only_root_filesystem: Some(true),
            capabilities: Some(Capabilities {
                drop: Some(vec!["ALL".to_owned()]),
                ..Capabilities::default()
            }),
            ..SecurityContext::default()
        }),
        // On failure, the last log lines become the termination message.
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        volume_mounts: Some(own.into_iter().chain(archive).chain(given.cloned()).collect()),
        ..Container::default()
    }
}

fn volumes(group: &Validated, spec: &BackupOptions) -> Vec<Volume> {
    let token = Volume {
        name: "token".to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(group.names.token_secret()),
            default_mode: Some(SECRET_MODE),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    };
    // Scratch space for the test restore.
    let tmp = Volume {
        name: "tmp".to_owned(),
        empty_dir: Some(EmptyDirVolumeSource::default()),
        ..Volume::default()
    };
    let archive = archive::mounts(&spec.archive, archive::Access::BackupJob).into_iter();
    [token, tmp]
        .into_iter()
        .chain(archive.map(|mount| mount.volume))
        .chain(configuration(group).cloned())
        .collect()
}

/// Maximum retries of a failed pod. Kubernetes backs off for 10 s, then for 20 s.
const RETRIES_MAX: i32 = 2;

/// Deadline of a backup, in seconds. The first backup of a large TFTP group copies every file.
pub(super) const SECONDS_MAX: i64 = 6 * 3600;

/// TTL of a failed Job, which is kept for its logs. The operator deletes successful Jobs once it has read their report.
const FAILED_TTL_SECONDS: i32 = 24 * 3600;

#[cfg(test)]
mod tests {
    use operator_api::resources::KvCluster;
    use serde_json::{Value, json};

    use super::*;
    use crate::validate::{Settings, validate};

    /// The Job of a scheduled backup with a trial, for a resource with these fields in `spec` and in `spec.backup`.
    fn job(mut spec: Value, mut backup: Value, prunes: bool) -> Value {
        backup["archive"] =
            json!({"type": "PersistentVolumeClaim", "persistentVolumeClaim": {"claimName": "c"}});
        (spec["image"], spec["backup"]) = ("agent".into(), backup);
        let resource: KvCluster = serde_json::from_value(json!({
            "apiVersion": "quorate.dev/v1alpha1", "kind": "KvCluster",
            "metadata": {"name": "settings", "namespace": "lab"}, "spec": spec,
        }))
        .unwrap();
        let group = validate(&resource, &Settings::default()).unwrap();
        let asked = json!({"of": {"kind": "KvCluster", "name": "settings"}, "trial": true});
        let asked = scheduled_backup(
            &group,
            serde_json::from_value(asked).unwrap(),
            Timestamp::UNIX_EPOCH,
        );
        json!(backup_job(&group, group.backup.as_ref().unwrap(), &asked, prunes))
    }

    #[test]
    fn pod_takes_what_the_resource_gives_members_but_is_not_mistaken_for_one() {
        let spec = json!({
            "resources": {"requests": {"memory": "5Gi"}},
            "inheritedMetadata": {"labels": {"cost": "7"}},
            "pod": {
                "labels": {"team": "racks"}, "annotations": {"mesh": "off"},
                "env": [{"name": "HTTPS_PROXY", "value": "proxy"}],
                "volumes": [{"name": "roots", "configMap": {"name": "r"}}, {"name": "disk", "persistentVolumeClaim": {"claimName": "d"}}],
                "volumeMounts": [{"name": "roots", "mountPath": "/mnt/roots"}, {"name": "disk", "mountPath": "/mnt/disk"}],
            },
        });
        let job = job(spec, json!({"resources": {"requests": {"memory": "1Gi"}}}), true);
        assert_eq!(job["metadata"]["labels"]["cost"], "7");
        let (metadata, pod) = (
            &job["spec"]["template"]["metadata"],
            &job["spec"]["template"]["spec"],
        );
        let labels = json!({
            "app.kubernetes.io/name": "quorate", "app.kubernetes.io/managed-by": "quorate-operator",
            "app.kubernetes.io/component": "kv-backup", "app.kubernetes.io/instance": "settings-backup",
            "cost": "7", "team": "racks",
        });
        assert_eq!(
            *metadata,
            json!({"labels": labels, "annotations": {"mesh": "off"}})
        );
        assert_eq!(pod["serviceAccountName"], "settings");
        let last = |list: &Value| list.as_array().unwrap().last().unwrap()["name"].clone();
        assert_eq!(last(&pod["volumes"]), "mnt-roots");
        for container in [&pod["initContainers"][0], &pod["containers"][0]] {
            assert_eq!(last(&container["env"]), "HTTPS_PROXY");
            assert_eq!(last(&container["volumeMounts"]), "mnt-roots");
            assert_eq!(container["resources"]["requests"]["memory"], "1Gi");
        }
    }

    #[test]
    fn job_prunes_and_adopts_only_when_told_and_its_hash_shows_the_change() {
        let usual = job(json!({}), json!({}), true);
        let other = job(json!({}), json!({"adoptArchive": true}), false);
        let last_argument = |job: &Value| {
            let arguments = job["spec"]["template"]["spec"]["initContainers"][0]["args"].as_array();
            arguments.unwrap().last().unwrap().clone()
        };
        assert_eq!(last_argument(&usual), "--keep-last=30");
        let default = json!({"name": DEFAULT_KEEP_VARIABLE, "value": "30"});
        assert!(usual.to_string().contains(&default.to_string()));
        assert!(!usual.to_string().contains("--adopt-archive"));
        assert_eq!(last_argument(&other), "--adopt-archive");
        assert_ne!(usual["metadata"]["annotations"], other["metadata"]["annotations"]);
    }
}

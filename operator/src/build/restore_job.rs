//! The first new volume of a `QuorateRestore`, and the Job that puts the verified backup there. Both belong to the restore.

use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{
    Affinity, EnvVar, PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, PodTemplateSpec, Volume,
    VolumeMount,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Resource as _, ResourceExt as _};
use operator_api::config::{PROGRESS_VARIABLE, RESTORE_VARIABLE};
use operator_api::resources::{BackupOptions, QuorateRestore, QuorateRestoreSpec};

use super::backup_job::{SECONDS_MAX, archive_options, container, inherit, job_pod, pod_metadata};
use super::{BuildInputs, stateful_set};
use crate::kinds::archive;
use crate::names::{DATA_DIR, RESTORE_CONTAINER};
use crate::plan::restore::template_for;
use crate::validate::Validated;

/// A second attempt outlasts an eviction, and a moment that was not archived yet.
const RETRIES_MAX: i32 = 1;

/// The claim of the member that bootstraps the restored group; `None` without persistent volumes.
pub(crate) fn restore_claim(group: &Validated, restore: &QuorateRestore) -> Option<PersistentVolumeClaim> {
    let mut claim = stateful_set::claims(group, &BuildInputs::default()).0?.pop()?;
    claim.metadata.name = Some(format!("{}-{}", template_for(restore), group.names.pod(0)));
    // The StatefulSet controller warns about claims that have a controller.
    claim.metadata.owner_references = Some(Vec::from_iter(restore.owner_ref(&())));
    Some(claim)
}

/// The Job that runs `quorate-agent restore --into` on that `claim`, and has its name.
pub(crate) fn restore_job(
    group: &Validated,
    spec: &BackupOptions,
    restore: &QuorateRestore,
    claim: &PersistentVolumeClaim,
) -> Job {
    let place = archive::config(&spec.archive, &group.names);
    let into = format!("--into={}", group.agent.data_dir.display());
    // The resource describes the restored group.
    let command = ["restore".to_owned(), into, "--restore-without-config".to_owned()];
    let arguments = command
        .into_iter()
        .chain(archive_options(&place))
        .chain(selection(&restore.spec));
    let mut restores = container(group, spec, RESTORE_CONTAINER, arguments.collect());
    let object = format!("{}/{}", restore.name_any(), restore.uid().unwrap_or_default());
    for (name, value) in [(PROGRESS_VARIABLE, "1".to_owned()), (RESTORE_VARIABLE, object)] {
        restores.env.get_or_insert_default().push(EnvVar {
            name: name.to_owned(),
            value: Some(value),
            value_from: None,
        });
    }
    restores.volume_mounts.get_or_insert_default().push(VolumeMount {
        name: "data".to_owned(),
        mount_path: DATA_DIR.to_owned(),
        ..VolumeMount::default()
    });
    let mut pod = job_pod(group, spec, restores);
    pod.volumes.get_or_insert_default().push(Volume {
        name: "data".to_owned(),
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
            claim_name: claim.name_any(),
            read_only: None,
        }),
        ..Volume::default()
    });
    // The volume may be tied to this pod's node, so a member must be able to run there.
    pod.affinity = group.pod.affinity.as_ref().map(|affinity| Affinity {
        node_affinity: affinity.node_affinity.clone(),
        ..Affinity::default()
    });
    let mut metadata = ObjectMeta {
        name: claim.metadata.name.clone(),
        labels: Some(group.names.backup_labels()),
        owner_references: Some(Vec::from_iter(restore.controller_owner_ref(&()))),
        ..ObjectMeta::default()
    };
    inherit(group, &mut metadata);
    Job {
        metadata,
        spec: Some(JobSpec {
            backoff_limit: Some(RETRIES_MAX),
            active_deadline_seconds: Some(SECONDS_MAX),
            template: PodTemplateSpec {
                metadata: Some(pod_metadata(group)),
                spec: Some(pod),
            },
            ..JobSpec::default()
        }),
        ..Job::default()
    }
}

fn selection(spec: &QuorateRestoreSpec) -> impl Iterator<Item = String> {
    let options = [
        spec.to.as_ref().map(|to| format!("--to={to}")),
        spec.backup.as_ref().map(|backup| format!("--backup={backup}")),
        spec.credentials_of_moment
            .then(|| "--credentials-of-moment".to_owned()),
    ];
    // Kubernetes expands `$(NAME)` in arguments.
    let skipped = spec
        .skip_files
        .iter()
        .map(|path| format!("--skip-file={}", path.replace('$', "$$")));
    options.into_iter().flatten().chain(skipped)
}

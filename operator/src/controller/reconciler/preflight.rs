//! Detects what blocks a reconcile and reports it in the conditions: a name conflict, volumes with other data, or pods
//! that the API server rejects.

use std::time::Duration;

use base::error_chain;
use k8s_openapi::api::core::v1::Namespace;
use kube::{Api, Resource as _, ResourceExt as _};
use operator_api::config::group::MAP_FILE;
use operator_api::membership::Initialization;
use tokio::time::Instant;

use super::live_config;
use super::report::{self, former};
use crate::accepted;
use crate::apply::{self, Apply};
use crate::controller::Context;
use crate::decoded::Decoded;
use crate::kinds::{Group, StoredFile};
use crate::lapses::Lost;
use crate::memory::{ResourceState, SECRET_FRESH_FOR, lasting};
use crate::observe::{self, GroupSecret, now};
use crate::plan::old_volumes::OldVolume;
use crate::plan::{Observed, failures, old_volumes, requeue};
use crate::status::{self, Obstacle};
use crate::validate::Validated;

/// The result of a reconcile's preflight checks.
pub(super) enum Preflight {
    /// The reconcile can proceed, with the group's Secret, and whether a deleted resource has left volumes.
    Passed(Box<GroupSecret>, bool),
    /// The reconcile is blocked; requeue after this delay.
    Blocked(Duration),
}

/// Runs the preflight checks. First reads or creates the group's Secret: owning that Secret reserves the name for this
/// resource. Then points `group` at the volumes that the Secret names, and checks for those left by a deleted resource.
pub(super) async fn run<K: Group>(
    resource: &Decoded<K>,
    context: &Context,
    memory: &mut ResourceState,
    group: &mut Validated,
    files: &[StoredFile<'_>],
) -> Result<Preflight, Apply> {
    let secret = match secret(resource, context, memory, group).await {
        Ok(secret) => secret,
        Err(error) => {
            let has_status = former(resource, memory).is_some();
            let response = failures::without_secret(error.failure(), has_status);
            if let Some(reason) = response.reason {
                block(
                    resource,
                    context,
                    memory,
                    (reason, &error_chain(&error)),
                    error.failure().is_permanent(),
                )
                .await?;
            }
            return response.again_after.map(Preflight::Blocked).ok_or(error);
        }
    };
    group.names.claim_template.clone_from(&secret.volumes.template);
    if secret.initialization == Initialization::Never && !group.is_paused {
        let old = observe::old_volumes(context.shared.client.clone(), group).await;
        let old = old.map_err(|source| Apply::Api {
            what: "looking for volumes of a former resource".to_owned(),
            source,
        })?;
        let refusal = match old_volumes::refusal(group, &old) {
            None => opening(resource, context, (group, files), &old).await?,
            refusal => refusal,
        };
        if let Some(why) = refusal {
            block(resource, context, memory, ("OldVolumes", &why), true).await?;
            return Ok(Preflight::Blocked(requeue::STALLED));
        }
        return Ok(Preflight::Passed(secret.into(), !old.is_empty()));
    }
    Ok(Preflight::Passed(secret.into(), false))
}

/// Why the resource must not start on the `old` volumes: it lacks one of their restrictions, without stating that.
async fn opening<K: Group>(
    resource: &Decoded<K>,
    context: &Context,
    (group, files): (&Validated, &[StoredFile<'_>]),
    old: &[OldVolume],
) -> Result<Option<String>, Apply> {
    let map = match files
        .iter()
        .find(|file| file.option == MAP_FILE && !old.is_empty())
    {
        Some(file) => live_config::read(&context.shared.client, group, *file).await?,
        None => None,
    };
    let former = old
        .iter()
        .filter_map(|volume| Some((volume.closed_by.as_deref()?, volume.map_rank)));
    let lost = Vec::from_iter(former.flat_map(|former| Lost::since(former, group, map.as_deref())));
    if lost.is_empty() {
        return Ok(None);
    }
    let stored = accepted::stored::<K>(&context.shared.client, resource.meta()).await;
    let stored = stored.map_err(|source| Apply::Api {
        what: "reading the resource".to_owned(),
        source,
    })?;
    Ok(lost.iter().find_map(|lost| lost.why_held(&stored)))
}

/// The group's Secret. It is read in every reconcile until the group exists, and once a minute after that.
async fn secret<K: Group>(
    resource: &Decoded<K>,
    context: &Context,
    memory: &mut ResourceState,
    group: &Validated,
) -> Result<GroupSecret, Apply> {
    if let Some(secret) = &memory.secret
        && matches!(secret.initialization, Initialization::Done { .. })
        && memory
            .secret_read
            .is_some_and(|at| at.elapsed() < SECRET_FRESH_FOR)
    {
        return Ok(secret.clone());
    }
    (memory.secret, memory.secret_read) = (None, Some(Instant::now()));
    let status = former(resource, memory).map(|status| status.group);
    let status = status.or_else(|| Some(resource.reported()?.group.clone()));
    apply::secret(&context.shared.client, group, status.as_ref()).await
}

/// Reports in the resource's status why the reconcile is blocked, and whether an administrator must act.
pub(super) async fn block<K: Group>(
    resource: &Decoded<K>,
    context: &Context,
    memory: &mut ResourceState,
    (reason, why): (&'static str, &str),
    is_permanent: bool,
) -> Result<(), Apply> {
    let former = former(resource, memory);
    let mut next = former.clone().unwrap_or_default();
    let obstacle = Obstacle {
        reason,
        why,
        is_permanent,
    };
    let recorded = former.as_ref().map(|former| &former.group);
    next.group = status::blocked(recorded, resource.meta().generation, obstacle, &now());
    report::write(resource, context, memory, next).await
}

/// Why the API server refuses an object of the resource's own spec, if it does. That can end without a change of the
/// spec, for example when a node port becomes free.
pub(super) async fn refusal<K: Group>(
    resource: &Decoded<K>,
    context: &Context,
    memory: &mut ResourceState,
) -> Option<String> {
    let mut refusal = memory
        .refusal
        .take()
        .filter(|refusal| refusal.generation == resource.meta().generation)?;
    if refusal.at.elapsed() >= REFUSED_FOR {
        if apply::would_accept(&context.shared.client, &resource.namespace()?, &refusal.child).await {
            return None;
        }
        refusal.at = Instant::now();
    }
    Some(memory.refusal.insert(refusal).why.clone())
}

/// Whether a group has no leader because its namespace is being deleted. Kubernetes deletes the pods before the resource.
pub(super) async fn is_being_deleted(context: &Context, group: &Validated, observed: &Observed) -> bool {
    if observed.leader().is_some()
        || observed.pods.values().any(|pod| !pod.is_terminating)
        || group.hibernates
    {
        return false;
    }
    let namespace = Api::<Namespace>::all(context.shared.client.clone())
        .get_metadata(&group.names.namespace)
        .await;
    namespace.is_ok_and(|namespace| namespace.metadata.deletion_timestamp.is_some())
}

/// Finds out why a scheduled pod does not start. Only its events say that a ConfigMap or Secret is missing.
pub(super) async fn notice_missing_volumes(context: &Context, group: &Validated, observed: &mut Observed) {
    let events = Api::namespaced(context.shared.client.clone(), &group.names.namespace);
    for pod in observed.pods.values_mut() {
        let is_silent = observed.answers.get(&pod.name).is_none_or(Option::is_none);
        let waits = pod.node.is_some() && is_silent && pod.unready_seconds >= MOUNTED_WITHIN_SECONDS;
        if waits && pod.trouble.is_none() && !pod.is_terminating {
            let warning = observe::last_warning(&events, &pod.uid).await.ok().flatten();
            pod.trouble = warning.filter(|warning| {
                warning.starts_with("MountVolume")
                    && ["not found", "non-existent"]
                        .iter()
                        .any(|words| warning.contains(words))
            });
        }
    }
}

/// How long the API server's refusal of an object is believed.
const REFUSED_FOR: Duration = Duration::from_secs(30);

/// Seconds after which a pod that does not respond is suspected of waiting for a volume.
const MOUNTED_WITHIN_SECONDS: i64 = 10;

/// Finds out why pods have been missing for a while. Only the events of the StatefulSet tell why the API
/// server refused them.
pub(super) async fn notice_refusal(
    context: &Context,
    memory: &mut ResourceState,
    group: &Validated,
    observed: &mut Observed,
) {
    let Some(stateful_set) = &mut observed.stateful_set else {
        return;
    };
    let missing = stateful_set.missing(group, &observed.pods);
    let are_missing = !missing.is_empty();
    let stands = lasting(&mut memory.are_pods_missing, are_missing, Instant::now());
    if !are_missing || !failures::are_perhaps_refused(stands) {
        return;
    }
    let client = context.shared.client.clone();
    match observe::refusal(client, group, &stateful_set.uid, &missing).await {
        Ok(refusal) => stateful_set.refusal = refusal,
        Err(error) => tracing::debug!(
            namespace = group.names.namespace,
            name = group.names.resource,
            error = error_chain(&error),
            "the events of the StatefulSet cannot be read"
        ),
    }
}

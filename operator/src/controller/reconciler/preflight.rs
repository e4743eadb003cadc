//! Detects what blocks a reconcile and reports it in the conditions: a name conflict, volumes with other data, or pods
//! that the API server rejects.

use std::time::Duration;

use base::error_chain;
use operator_api::membership::Initialization;
use tokio::time::Instant;

use super::{former, now, report};
use crate::apply::{self, Apply};
use crate::controller::Context;
use crate::kinds::Group;
use crate::memory::{ResourceState, lasting};
use crate::observe::{self, GroupSecret};
use crate::plan::{Observed, failures, old_volumes, requeue};
use crate::status::{self, Obstacle};
use crate::validate::Validated;

/// The result of a reconcile's preflight checks.
pub(super) enum Preflight {
    /// The reconcile can proceed, with the group's Secret, and whether a deleted resource has left volumes.
    Passed(GroupSecret, bool),
    /// The reconcile is blocked; requeue after this delay.
    Blocked(Duration),
}

/// Runs the preflight checks. First reads or creates the group's Secret: owning that Secret reserves the name for this
/// resource. Then checks for volumes left by a deleted resource.
pub(super) async fn run<K: Group>(
    resource: &K,
    context: &Context,
    memory: &mut ResourceState,
    group: &Validated,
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
    if secret.initialization == Initialization::Never && !group.is_paused {
        let old = observe::old_volumes(context.shared.client.clone(), group).await;
        let old = old.map_err(|source| Apply::Api {
            what: "looking for volumes of a former resource".to_owned(),
            source,
        })?;
        if let Some(why) = old_volumes::refusal(group, &old) {
            block(resource, context, memory, ("OldVolumes", &why), true).await?;
            return Ok(Preflight::Blocked(requeue::STALLED));
        }
        return Ok(Preflight::Passed(secret, !old.is_empty()));
    }
    Ok(Preflight::Passed(secret, false))
}

/// The group's Secret. It is read in every reconcile until the group exists, and cached after that.
async fn secret<K: Group>(
    resource: &K,
    context: &Context,
    memory: &ResourceState,
    group: &Validated,
) -> Result<GroupSecret, Apply> {
    if let Some((token, initialization @ Initialization::Done { .. })) = &memory.secret {
        return Ok(GroupSecret {
            token: token.clone(),
            initialization: initialization.clone(),
            resource_version: String::new(),
        });
    }
    apply::secret(&context.shared.client, group, resource.status()).await
}

/// Reports in the resource's status why the reconcile is blocked, and whether an administrator must act.
pub(super) async fn block<K: Group>(
    resource: &K,
    context: &Context,
    memory: &mut ResourceState,
    (reason, why): (&'static str, &str),
    is_permanent: bool,
) -> Result<(), Apply> {
    let former = former(resource, memory);
    let obstacle = Obstacle {
        reason,
        why,
        is_permanent,
    };
    let status = status::blocked(former.as_ref(), resource.meta().generation, obstacle, &now());
    report(resource, context, memory, status).await
}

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

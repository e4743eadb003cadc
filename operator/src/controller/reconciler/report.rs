//! The end of a reconcile: schedules backups, and writes the status.

use std::time::Duration;

use base::error_chain;
use k8s_openapi::api::core::v1::Service;
use kube::{Api, Resource as _, ResourceExt as _};
use operator_api::resources::ResourceStatus;
use tokio::time::Instant;

use super::{GroupReconciler, publish};
use crate::apply::{self, Apply};
use crate::build;
use crate::controller::Context;
use crate::decoded::Decoded;
use crate::kinds::{Group, Invalid};
use crate::memory::{ResourceState, lasting};
use crate::observe::{self, GroupSecret, now};
use crate::plan::{Action, Progress, placement, requeue};
use crate::status::{self, Obstacle, Report, endpoints, events};
use crate::validate::Validated;

impl<K: Group> GroupReconciler<'_, K> {
    /// Reports the `outcome` of applying the plan. Returns the requeue delay.
    pub(super) async fn conclude(
        mut self,
        watched: &Decoded<K>,
        memory: &mut ResourceState,
        secret: GroupSecret,
        outcome: Result<Duration, Apply>,
    ) -> Result<Duration, Apply> {
        let (shared, group, observed) = (&self.context.shared, self.group, self.observed);
        let mut next = self.former.clone().unwrap_or_default();
        next.reconciled_config_version = self.await_rollout(memory, &secret.token, outcome.is_ok()).await;
        (next.continuous_backup, next.origin) = tokio::join!(self.recoverable_period(), self.origin());
        // A member may have refused the token because it was rotated, so the Secret is read again after any error.
        memory.secret = outcome.is_ok().then(|| secret.clone());
        if let (Err(missing @ Apply::MissingFile { .. }), Action::Replace { .. }) =
            (&outcome, &self.plan.action)
        {
            self.plan.upgrading = None;
            self.plan.progress =
                Progress::Deferred("MissingFile", format!("no pod is replaced, because {missing}"));
        }
        let stands = lasting(&mut memory.progress, self.plan.progress.clone(), Instant::now());
        if requeue::is_stalled(&self.plan.progress, stands) {
            // A Secret may have been deleted, so the next reconcile rereads the token and the certificates.
            (memory.secret, memory.renewal, memory.server_ca_for) = (None, None, None);
        }
        // A write conflict is not reported as a problem; the reconcile is simply retried.
        let problem = outcome.as_ref().err().filter(|error| !error.is_conflict());
        let problem = problem.map(|error| error_chain(error));
        let recorded = self.former.as_ref().map(|former| &former.group);
        let backups = shared
            .backups
            .schedule_and_summarize(&shared.client, group, observed, recorded)
            .await;
        let facts = Report {
            group,
            observed,
            plan: &self.plan,
            initialization: &secret.initialization,
            route: self.route(),
            backups: backups.as_ref().ok().and_then(Option::as_ref),
            problem: problem.as_deref(),
            failures: memory.failures,
            unchanged_seconds: stands.as_secs(),
            lacks_balancer: self.lacks_balancer,
        };
        next.group = status::status(&facts, recorded, &now());
        if let Some(why) = &self.held_back {
            let obstacle = Obstacle {
                reason: Invalid::REASON,
                why,
                is_permanent: true,
            };
            next.group = status::held_back(next.group, recorded, watched.meta().generation, obstacle, &now());
        }
        if let Some(endpoints) = endpoints::all(group, observed, &self.addresses) {
            next.endpoints = endpoints;
        }
        write(watched, self.context, memory, next).await?;
        backups
            .and(outcome)
            .map(|soonest| soonest.min(self.delay(stands)))
    }

    fn delay(&self, stands: Duration) -> Duration {
        let delay = requeue::delay(&self.plan.progress, stands);
        // No watch reports that a member is sound again, or that an edge cache has caught up.
        let is_awaited = placement::unsound_members(self.group, self.observed) > 0
            || matches!(self.plan.progress, Progress::Deferred(..)) && stands < requeue::COMPLETE;
        if is_awaited {
            delay.min(requeue::STALLED)
        } else {
            delay
        }
    }

    /// The pod that the Service routes to.
    fn route(&self) -> Option<String> {
        let family = *self.group.service.slices.first()?;
        build::routed_pod(&*observe::slice(self.group, &self.context.stores, family)?)
    }
}

/// The addresses or names of the load balancer; `None` if the Service has another type, or cannot be read.
pub(super) async fn balancer(
    context: &Context,
    group: &Validated,
    memory: &mut ResourceState,
) -> Option<Vec<String>> {
    if group.service.type_ != "LoadBalancer" {
        return None;
    }
    let name = &group.names.resource;
    let applied = memory.applied.get(&("Service".to_owned(), name.clone()));
    let known = memory.balancer.as_ref().map(|(version, _)| version);
    if applied.is_none_or(|applied| Some(&applied.version) != known) {
        let api: Api<Service> = Api::namespaced(context.shared.client.clone(), &group.names.namespace);
        if let Ok(service) = api.get(name).await {
            let version = crate::memory::version(&service);
            let ingress = service
                .status
                .and_then(|status| status.load_balancer?.ingress)
                .unwrap_or_default();
            memory.balancer = Some((
                version,
                ingress
                    .into_iter()
                    .filter_map(|one| one.hostname.or(one.ip))
                    .collect(),
            ));
        }
    }
    memory.balancer.clone().map(|(_, hosts)| hosts)
}

/// The status as it was last written. `watched` may still have an older one until the watch catches up.
pub(super) fn former<K: Group>(watched: &Decoded<K>, memory: &ResourceState) -> Option<ResourceStatus> {
    match &memory.status {
        Some((written, _)) => Some(written.clone()),
        // A status without conditions is the CRD's default, which the operator has not written.
        None => watched
            .reported()
            .filter(|status| !status.group.conditions.is_empty())
            .map(|status| status.into_owned()),
    }
}

/// Writes the status if it changed or was lost, and publishes events for the changes.
pub(super) async fn write<K: Group>(
    watched: &Decoded<K>,
    context: &Context,
    memory: &mut ResourceState,
    status: ResourceStatus,
) -> Result<(), Apply> {
    let (before, origin) = former(watched, memory)
        .map(|former| (former.group, former.origin))
        .unzip();
    let began = status
        .origin
        .as_ref()
        .filter(|new| origin.flatten().as_ref() != Some(new));
    let began = began.map(|origin| events::normal("GroupOrigin", &format!("the group {origin}")));
    for event in began
        .into_iter()
        .chain(events::of_status(before.as_ref(), &status.group))
    {
        publish(context, watched, &event).await;
    }
    let written = memory.status.as_ref();
    let written = written.map(|(written, at)| (written, at.elapsed()));
    if status::must_be_written(&status, written, watched.reported().as_deref()) {
        let (namespace, name) = (watched.namespace().unwrap_or_default(), watched.name_any());
        apply::status::<K>(&context.shared.client, (&namespace, &name), &status).await?;
    } else if written.is_some() {
        return Ok(());
    }
    memory.status = Some((status, Instant::now()));
    Ok(())
}

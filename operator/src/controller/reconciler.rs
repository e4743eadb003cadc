//! One reconcile of a resource: validate it, read or create the group's Secret, observe, plan, apply, and write the
//! status.

use std::time::Duration;

use base::error_chain;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::runtime::events::Event;
use operator_api::resources::GroupStatus;
use tokio::time::Instant;

mod certificates;
mod live_config;
mod preflight;

use super::Context;
use super::fleet::Turn;
use crate::apply::{self, ActionExecutor, Apply};
use crate::build::{self, BuildInputs};
use crate::kinds::{Group, Invalid};
use crate::memory::{ResourceState, lasting};
use crate::observe::{self, GroupSecret};
use crate::plan::claims::ClaimInputs;
use crate::plan::fleet::Mark;
use crate::plan::slices::Repair;
use crate::plan::{self, Observed, Plan, Progress, StatefulSet, requeue};
use crate::status::{self, Report, events, kstatus};
use crate::validate::{Validated, validate};
use preflight::Preflight;

/// Reconciles a resource once. Returns the requeue delay; `None` waits for a watch event.
pub(super) async fn reconcile<K: Group>(
    resource: &K,
    context: &Context,
    memory: &mut ResourceState,
) -> Result<Option<Duration>, Apply> {
    let group = match validate(resource, &context.shared.settings) {
        Ok(group) => group,
        Err(why) => {
            let why = why.to_string();
            preflight::block(resource, context, memory, (Invalid::REASON, &why), true).await?;
            return Ok(None);
        }
    };
    let (mut secret, has_old_volumes) = match preflight::run(resource, context, memory, &group).await? {
        Preflight::Passed(secret, has_old_volumes) => (secret, has_old_volumes),
        Preflight::Blocked(again_after) => return Ok(Some(again_after)),
    };
    let former = former(resource, memory);
    if former.as_ref().and_then(|former| former.observed_generation) != group.generation {
        memory.restart_deadlines();
    }
    let (members, initialization) = (&context.shared.members, secret.initialization.clone());
    let offer = memory.offer.clone();
    let mut observed = observe::observe(&group, &context.stores, members, initialization, offer).await;
    observed.has_old_volumes = has_old_volumes;
    preflight::notice_refusal(context, memory, &group, &mut observed).await;
    let (group, mut plan, turn) = decide(context, group, &observed, former.as_ref());
    let outcome = if group.is_paused {
        // Forget the cached state of the volume claims, because users may change them by hand while the resource is
        // paused.
        memory.claims.clear();
        Ok(Duration::MAX)
    } else {
        let mut work = GroupReconciler {
            resource,
            context,
            group: &group,
            observed: &observed,
            plan: &plan,
            turn,
        };
        work.apply(memory, &mut secret).await
    };
    plan.wait_for_certificates(certificates::waits_for(&group, memory));
    // A member may have refused the token because it was rotated, so the Secret is read again after any error.
    memory.secret = outcome
        .is_ok()
        .then(|| (secret.token, secret.initialization.clone()));
    let stands = lasting(&mut memory.progress, plan.progress.clone(), Instant::now());
    if requeue::is_stalled(&plan.progress, stands) {
        // A Secret may have been deleted, so the next reconcile rereads the token and the certificates.
        (memory.secret, memory.renewal) = (None, None);
    }
    // A write conflict is not reported as a problem; the reconcile is simply retried.
    let problem = outcome.as_ref().err().filter(|error| !error.is_conflict());
    let problem = problem.map(|error| error_chain(error));
    let (shared, recorded) = (&context.shared, former.as_ref());
    let backups = shared
        .backups
        .schedule_and_summarize(&shared.client, &group, &observed, recorded)
        .await;
    let facts = Report {
        group: &group,
        observed: &observed,
        plan: &plan,
        initialization: &secret.initialization,
        route: route(&group, context),
        backups: backups.as_ref().ok().and_then(Option::as_ref),
        problem: problem.as_deref(),
        failures: memory.failures,
        unchanged_seconds: stands.as_secs(),
    };
    let status = status::status(&facts, recorded, &now());
    report(resource, context, memory, status).await?;
    let outcome = backups.and(outcome);
    outcome.map(|soonest| Some(soonest.min(requeue::delay(&plan.progress, stands))))
}

/// Plans the reconcile. Returns the group as it is to be applied now, the plan, and whether the StatefulSets must wait.
fn decide(
    context: &Context,
    mut group: Validated,
    observed: &Observed,
    former: Option<&GroupStatus>,
) -> (Validated, Plan, Turn) {
    // Hash the templates first, so that the second step of enabling mTLS does not look like a fleet upgrade.
    let templates = build::templates_hash(&group);
    if plan::certificates::are_optional(&group, observed) {
        group = group.with_optional_certificates();
    }
    plan::live_config::keep_config_maps(&mut group, observed, build::restart_hash);
    let mut plan = plan::plan(&group, observed);
    let reconciled = former.and_then(|former| former.reconciled_generation);
    plan.wait_for_caches(&group, observed, reconciled);
    let (fleet, is_stalled) = (&context.shared.fleet, former.is_some_and(kstatus::is_stalled));
    let turn = fleet.turn(&group, observed, &mut plan, templates, is_stalled);
    (group, plan, turn)
}

/// The part of a reconcile that writes to the cluster.
struct GroupReconciler<'a, K> {
    resource: &'a K,
    context: &'a Context,
    group: &'a Validated,
    observed: &'a Observed,
    plan: &'a Plan,
    turn: Turn,
}

impl<K: Group> GroupReconciler<'_, K> {
    /// Applies the plan, and returns the maximum delay until the next reconcile.
    async fn apply(
        &mut self,
        memory: &mut ResourceState,
        secret: &mut GroupSecret,
    ) -> Result<Duration, Apply> {
        let client = &self.context.shared.client;
        if self.group.issues_certificates {
            self.renew_certificates(memory).await?;
        }
        let mut inputs = self.inputs(self.plan.pods, self.observed.stateful_set.as_ref());
        if let Turn::Apply(mark) = &self.turn {
            inputs.fleet = mark.clone();
        }
        let children = build::children(self.group, &inputs);
        apply::children(client, self.group, &children, memory).await?;
        apply::prune_network_policies(client, self.group, memory).await?;
        let slices_again = self.slices(memory).await?;
        // A configuration that the leader refuses must not hold up repairs, so its error is returned last.
        let configured = self.send_config(memory, &secret.token).await;
        if matches!(
            (&configured, &self.plan.action),
            (Err(Apply::MissingFile { .. }), plan::Action::Replace { .. })
        ) {
            // The new pod could not start.
            return configured.map(|()| slices_again);
        }
        let mut executor = ActionExecutor {
            client,
            members: &self.context.shared.members,
            group: self.group,
            observed: self.observed,
            secret,
        };
        executor.execute(&self.plan.action, memory).await?;
        if let Some(event) = events::of_action(&self.plan.action, self.observed) {
            self.publish(&event).await;
        }
        // Claims and caches come last, so that their errors cannot block work on the members.
        if let Some(wanted) = ClaimInputs::of_members(self.group, self.observed, self.plan) {
            apply::claims::reconcile(client, self.group, wanted, memory).await?;
        }
        self.caches(memory).await?;
        let has_settled =
            self.plan.progress == Progress::Complete && plan::caches::are_current(self.group, self.observed);
        let current = self.group.config_maps();
        if has_settled && memory.pruned_for != current {
            apply::prune_configurations(client, self.group).await?;
            memory.pruned_for = current;
        }
        configured.map(|()| slices_again)
    }

    /// Applies the objects of the edge caches, and deletes those of sites that were removed from the resource.
    async fn caches(&self, memory: &mut ResourceState) -> Result<(), Apply> {
        let client = &self.context.shared.client;
        for caches in &self.group.caches {
            let standing = self.observed.caches.get(&caches.names.stateful_set());
            let pods = if self.plan.is_hibernation() {
                0
            } else {
                caches.replicas
            };
            let inputs = self.inputs(pods, standing.map(|set| &set.stateful_set));
            apply::children(client, caches, &build::caches(caches, &inputs), memory).await?;
            if let Some(wanted) = ClaimInputs::of_caches(caches, self.observed, pods) {
                apply::claims::reconcile(client, caches, wanted, memory).await?;
            }
        }
        for left in plan::caches::left_over(self.group, self.observed) {
            apply::caches::remove(client, self.group, &left).await?;
            memory.claims.remove(&left.names.stateful_set());
            let note = format!(
                "the caches {} were removed from the resource and are being deleted",
                left.names.stateful_set()
            );
            self.publish(&events::normal("RemovingCaches", &note)).await;
        }
        Ok(())
    }

    /// Collects the observed state that the objects of these pods depend on.
    fn inputs(&self, pods: i32, standing: Option<&StatefulSet>) -> BuildInputs {
        BuildInputs {
            pods,
            has_pod_monitors: self.context.shared.has_pod_monitors,
            volume_size: standing
                .and_then(|standing| standing.volume_size.as_ref())
                .map(|size| Quantity(size.0.clone())),
            claim_metadata: standing.and_then(|standing| standing.claim_metadata.clone()),
            pods_certificates: standing.and_then(|standing| standing.pods_certificates.clone()),
            fleet: Mark::default(),
            skips_stateful_set: standing
                .is_some_and(|standing| standing.is_terminating || matches!(self.turn, Turn::Wait)),
        }
    }

    /// Creates missing EndpointSlices, and repairs wrong ones that the leader has not corrected itself. Returns the
    /// delay until the next check.
    async fn slices(&self, memory: &mut ResourceState) -> Result<Duration, Apply> {
        let client = &self.context.shared.client;
        let leader = observe::leader_endpoint(self.observed);
        let mut again = Duration::MAX;
        for family in self.group.service.slices.iter().copied() {
            let Some(found) = observe::slice(self.group, &self.context.stores, family) else {
                apply::create_slice(client, self.group, family, leader.as_ref()).await?;
                continue;
            };
            apply::adopt_slice(client, self.group, &found).await?;
            let Some(leader) = &leader else {
                memory.slices.remove(&family);
                if self.plan.is_hibernation() && self.observed.pods.is_empty() {
                    apply::empty_slice(client, self.group, found).await?;
                }
                continue;
            };
            let state = build::slice_state(&found, self.group, family, leader);
            let stands = lasting(memory.slices.entry(family).or_default(), state, Instant::now());
            let (name, pod) = (self.group.names.slice(family), &leader.pod);
            let note = match plan::slices::repair(state, stands) {
                Repair::Nothing => continue,
                Repair::Wait(patience) => {
                    again = again.min(patience);
                    continue;
                }
                Repair::Write => {
                    apply::repair_slice(client, self.group, &found, family, leader).await?;
                    format!("{name} did not route to the leader {pod}, and {pod} did not correct it")
                }
                Repair::Recreate => {
                    apply::delete_slice(client, self.group, &found).await?;
                    again = again.min(requeue::MOVING);
                    format!("{name} had a later epoch than the leader {pod} and is recreated")
                }
            };
            memory.slices.remove(&family);
            self.publish(&events::warning("RouteRepaired", &note)).await;
        }
        Ok(again)
    }

    async fn publish(&self, event: &Event) {
        publish(self.context, self.resource, event).await;
    }
}

/// Publishes a Kubernetes event. A failure is logged and does not fail the reconcile.
pub(super) async fn publish<K: Group>(context: &Context, resource: &K, event: &Event) {
    let about = resource.object_ref(&());
    if let Err(error) = context.shared.recorders.publish(event, &about).await {
        tracing::debug!(
            error = error_chain(&error),
            reason = event.reason,
            "publishing a Kubernetes event failed"
        );
    }
}

/// The pod that the Service routes to.
fn route(group: &Validated, context: &Context) -> Option<String> {
    let family = *group.service.slices.first()?;
    let slice = observe::slice(group, &context.stores, family)?;
    build::routed_pod(&slice)
}

/// The status as it was last written. `resource` may still have an older one until the watch catches up.
fn former<K: Group>(resource: &K, memory: &ResourceState) -> Option<GroupStatus> {
    match &memory.status {
        Some((written, _)) => Some(written.clone()),
        // A status without conditions is the CRD's default, which the operator has not written.
        None => resource
            .status()
            .filter(|status| !status.conditions.is_empty())
            .cloned(),
    }
}

/// Writes the status if it changed or was lost, and publishes events for the changes.
async fn report<K: Group>(
    resource: &K,
    context: &Context,
    memory: &mut ResourceState,
    status: GroupStatus,
) -> Result<(), Apply> {
    for event in events::of_status(former(resource, memory).as_ref(), &status) {
        publish(context, resource, &event).await;
    }
    let written = memory.status.as_ref();
    let written = written.map(|(written, at)| (written, at.elapsed()));
    if status::must_be_written(&status, written, resource.status()) {
        let (namespace, name) = (resource.namespace().unwrap_or_default(), resource.name_any());
        apply::status::<K>(&context.shared.client, (&namespace, &name), &status).await?;
    } else if written.is_some() {
        return Ok(());
    }
    memory.status = Some((status, Instant::now()));
    Ok(())
}

/// The time in whole seconds, as the API server stores it. With fractions, the status read back would differ
/// from the written one.
pub(crate) fn now() -> Time {
    let now = Timestamp::now();
    Time(Timestamp::from_second(now.as_second()).unwrap_or(now))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_comes_back_from_the_api_server_as_it_was_written() {
        let written = now();
        let stored = serde_json::to_string(&written).unwrap();
        assert_eq!(serde_json::from_str::<Time>(&stored).unwrap(), written);
    }
}

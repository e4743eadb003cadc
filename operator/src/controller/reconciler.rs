//! One reconcile of a resource: find its valid spec, read or create the group's Secret, observe, plan, apply, and write
//! the status.

use std::time::Duration;

use base::error_chain;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::Resource;
use kube::runtime::events::Event;
use operator_api::ServiceKind;
use operator_api::membership::{Initialization, Step};
use operator_api::resources::{GroupStatus, ResourceStatus};
use serde_json::json;
use tokio::time::Instant;

mod certificates;
mod kv_users;
mod live_config;
mod placement;
mod preflight;
mod recoverable;
mod report;
mod restore;
mod rollout;
mod volumes;

use super::Context;
use super::fleet::Turn;
use crate::accepted::{InForce, in_force};
use crate::addresses::Addresses;
use crate::apply::{self, ActionExecutor, Apply};
use crate::build::{self, BuildInputs};
use crate::decoded::Decoded;
use crate::kinds::{Group, Invalid};
use crate::members::AdminEndpoint;
use crate::memory::{ResourceState, lasting};
use crate::observe::{self, GroupSecret};
use crate::plan::claims::ClaimInputs;
use crate::plan::fleet::Mark;
use crate::plan::slices::Repair;
use crate::plan::{self, Observed, Plan, Progress, StatefulSet, requeue};
use crate::records::GroupKey;
use crate::records::boot::Link;
use crate::status::{events, kstatus};
use crate::validate::Validated;
use preflight::Preflight;

/// Reconciles a resource once. Returns the requeue delay.
pub(super) async fn reconcile<K: Group>(
    watched: &Decoded<K>,
    context: &Context,
    memory: &mut ResourceState,
) -> Result<Duration, Apply> {
    let shared = &context.shared;
    let refusal = preflight::refusal(watched, context, memory).await;
    let copy = &mut memory.accepted;
    let spec = in_force(&shared.client, &shared.settings, watched, refusal, copy).await;
    let spec = spec.map_err(Apply::of("reading the last valid spec"))?;
    let InForce {
        resource,
        mut group,
        held_back,
        losses,
    } = match spec {
        Ok(spec) => spec,
        Err(why) => {
            preflight::block(watched, context, memory, (Invalid::REASON, &why), true).await?;
            return Ok(requeue::COMPLETE);
        }
    };
    let (mut secret, has_old_volumes) =
        match preflight::run(watched, context, memory, &mut group, &resource.stored_files()).await? {
            Preflight::Passed(secret, has_old_volumes) => (*secret, has_old_volumes),
            Preflight::Blocked(again_after) => return Ok(again_after),
        };
    let former = report::former(watched, memory);
    let observed_generation = former.as_ref().and_then(|own| own.group.observed_generation);
    if observed_generation != watched.meta().generation {
        memory.restart_deadlines();
        for loss in &losses {
            publish(context, watched, &events::warning("FieldMissing", loss)).await;
        }
    }
    let mut observed = observe_group(watched, context, memory, (&group, &secret)).await?;
    observed.has_old_volumes = has_old_volumes;
    live_config::keep_web_port(&shared.client, &mut group, &observed).await?;
    let reported = former.as_ref().map(|former| &former.group);
    let (group, plan, turn) = decide(context, group, &observed, reported);
    let balancer = report::balancer(context, &group, memory).await;
    let mut work = GroupReconciler {
        addresses: Addresses::of(&group, balancer.as_deref().unwrap_or_default()),
        lacks_balancer: balancer.is_some_and(|hosts| hosts.is_empty()),
        resource: &resource,
        context,
        group: &group,
        observed: &observed,
        plan,
        turn,
        held_back,
        former,
    };
    work.attend_to_boot_records(&secret.token);
    memory.committed_version = None;
    let outcome = if group.is_paused {
        // Forget the cached state of the volume claims, because users may change them by hand while the resource is
        // paused.
        memory.claims.clear();
        Ok(Duration::MAX)
    } else {
        work.place(memory).await;
        work.apply(memory, &mut secret).await
    };
    if work.plan.action != plan::Action::Nothing {
        memory.claims_read = None;
    }
    let restored = work.restore(memory, &mut secret, outcome.as_ref().err()).await;
    let outcome = outcome.and_then(|delay| Ok(delay.min(restored?)));
    work.plan
        .wait_for_certificates(certificates::waits_for(&group, memory));
    work.conclude(watched, memory, secret, outcome).await
}

/// Observes the group, and finds out what the watches do not say.
async fn observe_group<K: Group>(
    watched: &Decoded<K>,
    context: &Context,
    memory: &mut ResourceState,
    (group, secret): (&Validated, &GroupSecret),
) -> Result<Observed, Apply> {
    let (shared, offer) = (&context.shared, memory.offer.clone());
    let mut observed = observe::observe(group, &context.stores, &shared.members, secret, offer).await;
    observed.may_install = awaits_withdrawal(watched, context, memory, group, &observed).await;
    shared.cluster.add_zones(group, &mut observed);
    preflight::notice_refusal(context, memory, group, &mut observed).await;
    volumes::observe(context, memory, group, &mut observed).await?;
    observed.is_being_deleted = preflight::is_being_deleted(context, group, &observed).await;
    preflight::notice_missing_volumes(context, group, &mut observed).await;
    Ok(observed)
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

/// Whether hibernation waits for the withdrawal of installations. Warns when it gives up.
async fn awaits_withdrawal<K: Group>(
    watched: &Decoded<K>,
    context: &Context,
    memory: &mut ResourceState,
    group: &Validated,
    observed: &Observed,
) -> bool {
    let is_due = K::SERVICE == ServiceKind::Tftp
        && group.hibernates
        && !group.is_paused
        && observed.stateful_set.as_ref().is_some_and(|set| set.replicas > 0)
        && !context.boot.is_disarmed(&key_of(group));
    let is_late = lasting(&mut memory.withdraws, is_due, Instant::now()) >= plan::hibernation::WITHDRAWAL_MAX;
    if is_due && is_late {
        let note =
            "the group has not confirmed that it withdrew its installations: they can start when it wakes";
        publish(context, watched, &events::warning("InstallationsKept", note)).await;
    }
    is_due && !is_late
}

fn key_of(group: &Validated) -> GroupKey {
    GroupKey {
        namespace: group.names.namespace.clone(),
        name: group.names.resource.clone(),
    }
}

/// The part of a reconcile that writes to the cluster.
struct GroupReconciler<'a, K> {
    resource: &'a K,
    context: &'a Context,
    group: &'a Validated,
    observed: &'a Observed,
    addresses: Addresses,
    /// Whether the client Service is a `LoadBalancer` without an address.
    lacks_balancer: bool,
    plan: Plan,
    turn: Turn,
    /// Why `resource` has an earlier spec than the one in the cluster.
    held_back: Option<String>,
    /// The status before this reconcile.
    former: Option<ResourceStatus>,
}

impl<K: Group> GroupReconciler<'_, K> {
    /// Applies the plan, and returns the maximum delay until the next reconcile.
    async fn apply(&self, memory: &mut ResourceState, secret: &mut GroupSecret) -> Result<Duration, Apply> {
        let client = &self.context.shared.client;
        let was_refused = memory.refusal.is_some();
        let objects = self.objects(memory).await;
        let is_newly_refused = !was_refused && memory.refusal.is_some() && self.held_back.is_none();
        if objects.is_err() && (is_newly_refused || self.observed.leader().is_none()) {
            return objects.map(|()| Duration::MAX);
        }
        // No error may hold up revocations or repairs, so the first one is returned last.
        let slices_again = self.slices(memory).await;
        let configured = self.send_config(memory, &secret.token).await;
        let would_start = objects.is_ok() && !matches!(configured, Err(Apply::MissingFile { .. }));
        let outcome = objects
            .and(configured)
            .and(self.mark_surplus().await)
            .and(slices_again);
        if !would_start && matches!(self.plan.action, plan::Action::Replace { .. }) {
            return outcome;
        }
        if let (Some(switch), plan::Action::Membership(Step::Initialize { .. })) =
            (&secret.volumes.switch, &self.plan.action)
            && !self.has_backup(switch).await?
        {
            return outcome;
        }
        let mut executor = ActionExecutor {
            client,
            members: &self.context.shared.members,
            group: self.group,
            observed: self.observed,
            secret,
        };
        executor.execute(&self.plan.action, memory).await?;
        if let Some(event) = events::of_action(&self.plan.action, self.observed, self.group.earlier_moment())
        {
            self.publish(&event).await;
        }
        // Claims and caches come last, so that their errors cannot block work on the members.
        if let Some(mut wanted) = ClaimInputs::of_members(self.group, self.observed, &self.plan) {
            wanted.map_rank = memory.map_rank.map(|rank| rank.to_string());
            apply::claims::reconcile(client, self.group, wanted, memory).await?;
        }
        self.caches(memory, would_start).await?;
        let has_settled =
            self.plan.progress == Progress::Complete && plan::caches::are_current(self.group, self.observed);
        let current = self.group.config_maps();
        if has_settled && outcome.is_ok() && memory.pruned_for != current {
            apply::prune_configurations(client, self.group).await?;
            memory.pruned_for = current;
        }
        outcome
    }

    /// Applies the members' objects, and then records the spec as the last valid one.
    async fn objects(&self, memory: &mut ResourceState) -> Result<(), Apply> {
        let client = &self.context.shared.client;
        if self.group.issues_certificates {
            self.renew_certificates(memory).await?;
        }
        self.renew_server_certificate(memory).await?;
        let mut inputs = self.inputs(self.plan.pods, self.observed.stateful_set.as_ref());
        inputs.skips_stateful_set |= plan::restore::is_vacating(self.group, self.observed);
        if let Turn::Apply(mark) = &self.turn {
            inputs.fleet = mark.clone();
        }
        if matches!(self.observed.initialization, Initialization::Done { .. }) {
            inputs.unsound_members = plan::placement::unsound_members(self.group, self.observed);
        }
        apply::children(client, self.group, &build::children(self.group, &inputs), memory).await?;
        let accepted = build::accepted(self.group, &json!(self.resource)["spec"]);
        apply::children(client, self.group, &accepted, memory).await?;
        apply::prune_network_policies(client, self.group, memory).await
    }

    /// The admin port of the leader.
    fn leader(&self) -> Option<AdminEndpoint> {
        let pod = self.observed.pods.get(&self.observed.leader()?.name);
        observe::admin_endpoints(self.group, pod.into_iter()).pop()
    }

    fn attend_to_boot_records(&self, token: &str) {
        if K::SERVICE != ServiceKind::Tftp {
            return;
        }
        let link = || {
            Some(Link {
                leader: self
                    .context
                    .shared
                    .members
                    .client(&self.leader()?, Some(token.to_owned())),
                group_id: self.observed.leader()?.detail.as_ref()?.group_id.clone()?,
                sets_finalizers: self.context.shared.sets_finalizers(&self.group.names.namespace),
                hibernates: self.group.hibernates,
            })
        };
        self.context
            .boot
            .attend(key_of(self.group), link().filter(|_| !self.group.is_paused));
    }

    /// Applies the objects of the edge caches, and deletes those of sites that were removed from the resource.
    async fn caches(&self, memory: &mut ResourceState, would_start: bool) -> Result<(), Apply> {
        let client = &self.context.shared.client;
        let is_proven = would_start && plan::caches::is_template_proven(self.group, self.observed);
        for caches in &self.group.caches {
            let standing = self.observed.caches.get(&caches.names.stateful_set());
            let pods = if self.plan.is_hibernation() {
                0
            } else {
                caches.replicas
            };
            let mut inputs = self.inputs(pods, standing.map(|set| &set.stateful_set));
            inputs.skips_stateful_set |= !is_proven && pods > 0 && standing.is_some_and(|set| set.ready > 0);
            apply::children(client, caches, &build::caches(caches, &inputs), memory).await?;
            if let Some(wanted) = ClaimInputs::of_caches(caches, self.observed, pods) {
                apply::claims::reconcile(client, caches, wanted, memory).await?;
            }
            // The volume of a store's cache may hold the only copy of offline writes.
            if K::SERVICE == ServiceKind::Tftp && standing.is_some_and(|set| set.ready < pods) {
                for pod in volumes::release_lost_caches(self.context, caches).await? {
                    let note =
                        format!("the cache {pod} has lost its node or its volume, and gets a new volume");
                    self.publish(&events::normal("ReplacingCache", &note)).await;
                }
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
            has_pod_monitors: self.context.shared.cluster.has_pod_monitors(),
            unsound_members: 0,
            volume_size: standing
                .and_then(|standing| standing.volume_size.as_ref())
                .map(|size| Quantity(size.0.clone())),
            volume_class: standing.and_then(|standing| standing.volume_class.clone()),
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
                } else if self.is_restored_group_starting() && build::routed_pod(&found).is_some() {
                    // Its epoch is the former group's, and would keep the new leader from writing it.
                    apply::delete_slice(client, self.group, &found).await?;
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
pub(super) async fn publish(context: &Context, resource: &impl Resource<DynamicType = ()>, event: &Event) {
    let about = resource.object_ref(&());
    if let Err(error) = context.shared.recorders.publish(event, &about).await {
        tracing::debug!(
            error = error_chain(&error),
            reason = event.reason,
            "publishing a Kubernetes event failed"
        );
    }
}

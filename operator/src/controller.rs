//! Runs one controller per kind of resource and scope (one namespace, or all). `controller/reconciler.rs` orders the
//! steps of a reconcile.

mod cluster;
mod fleet;
mod reconciler;
mod recorders;
mod watches;

use std::sync::Arc;
use std::time::Duration;

use base::error_chain;
use futures::StreamExt;
use kube::runtime::controller::{Action, Config, Controller};
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Client, Resource as _, ResourceExt};
use operator_api::ServiceKind;
use operator_api::resources::{KvUser, RestorePhase};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::api_server::api_in;
use crate::apply::Apply;
use crate::backups::Backups;
use crate::decoded::Decoded;
use crate::kinds::Group;
use crate::members::Members;
use crate::memory::ResourceStates;
use crate::metrics::Metrics;
use crate::observe::Stores;
use crate::plan::failures::Failure;
use crate::plan::requeue;
use crate::records::boot::BootRecords;
use crate::records::{GroupKey, Index, report_unobserved};
use crate::restores::{self, Restores};
use crate::status::events;
use crate::validate::Settings;

pub(crate) use cluster::Cluster;
pub(crate) use fleet::Fleet;
pub(crate) use recorders::Recorders;

/// Clients and settings shared by all controllers.
#[derive(Clone)]
pub(crate) struct Shared {
    /// Client of the API server.
    pub client: Client,
    /// Client of the API server, for watches.
    pub watching: Client,
    /// Client of the members' admin ports.
    pub members: Members,
    /// Publishes Kubernetes events.
    pub recorders: Arc<Recorders>,
    pub metrics: Metrics,
    /// The backups of all groups.
    pub backups: Backups,
    /// Limits how many groups roll at a time after an upgrade of the operator.
    pub fleet: Arc<Fleet>,
    /// Settings from the operator's command line.
    pub settings: Settings,
    pub cluster: Cluster,
    /// Whether the operator may list and watch the metadata of Secrets.
    pub watches_secrets: bool,
    /// The namespaces whose deletion ends the operator, or its rights there.
    pub depends_on: Arc<[String]>,
}

impl Shared {
    /// Whether the operator could still remove a finalizer in `namespace` while that is deleted.
    pub(crate) fn sets_finalizers(&self, namespace: &str) -> bool {
        !self.depends_on.iter().any(|own| own == namespace)
    }
}

/// State of one controller, which handles one kind in one namespace or in all.
struct Context {
    shared: Shared,
    stores: Stores,
    memories: Arc<ResourceStates>,
    restores: Restores,
    /// Watched only by the controller of stores.
    users: Index<KvUser>,
    /// Watched only by the controller of boot servers.
    boot: Arc<BootRecords>,
    /// Whether the watches have listed every existing object once. Before that, an object that exists may
    /// look missing.
    is_filled: watch::Receiver<bool>,
}

/// Reconciles all resources of a kind, in one namespace or in all, until the future is dropped.
pub(crate) async fn run<K: Group>(shared: Shared, namespace: Option<String>) {
    let memories = Arc::new(ResourceStates::default());
    let (watching, metrics) = (shared.watching.clone(), shared.metrics.clone());
    let (resources, trigger) =
        watches::resources::<K>(api_in(&watching, namespace.as_deref()), metrics.clone());
    metrics.show(resources.clone());
    let scope = watches::Scope::of::<K>(watching.clone(), namespace.clone(), Arc::clone(&memories));
    let (stores, controller) = scope.attach(
        Controller::for_stream(trigger, resources.clone())
            .with_config(Config::default().concurrency(CONCURRENT_RECONCILES_MAX)),
    );
    let mut controller = scope.attach_files(controller, shared.watches_secrets);
    let users = Index::default();
    if K::SERVICE == ServiceKind::Kv {
        let changes = users.follow(api_in(&watching, namespace.as_deref()), metrics.clone());
        controller =
            controller.reconcile_on(changes.map(|key| ObjectRef::new(&key.name).within(&key.namespace)));
    }
    let (restores, changes) = Restores::watch::<K>(api_in(&watching, namespace.as_deref()));
    controller = controller.reconcile_on(changes);
    let (filled, is_filled) = watch::channel(false);
    let first_look = {
        let (stores, fleet) = (stores.clone(), Arc::clone(&shared.fleet));
        async move {
            // Only this task waits for the stores: if several wait for one at the same time, kube 5.0 does
            // not wake them all.
            stores.filled().await;
            fleet.register(stores.stateful_sets.clone());
            filled.send_replace(true);
            std::future::pending::<()>().await;
        }
    };
    let context = Arc::new(Context {
        boot: BootRecords::new(shared.client.clone()),
        shared,
        stores,
        is_filled,
        memories,
        users,
        restores,
    });
    let reconciles = controller
        .run(reconcile::<K>, on_error::<K>, Arc::clone(&context))
        .for_each(|ended| {
            // `reconcile` logs its own errors. Only errors of the queue are logged here.
            if let Err(error @ kube::runtime::controller::Error::QueueError(_)) = &ended {
                tracing::warn!(kind = %K::kind(&()), error = error_chain(error), "a watch failed; restarting it");
            }
            std::future::ready(())
        });
    let exists = |key: &GroupKey| !*context.is_filled.borrow() || has(&resources, key);
    let records = async {
        match K::SERVICE {
            ServiceKind::Tftp => {
                context
                    .boot
                    .run(&watching, namespace.as_deref(), &metrics, exists)
                    .await
            }
            ServiceKind::Kv => report_unobserved(&context.shared.client, &context.users, exists).await,
            _ => std::future::pending().await,
        }
    };
    tokio::select! {
        () = reconciles => {}
        () = records => {}
        () = tidy(&context, &resources) => {}
        () = first_look => {}
    }
}

/// Counts the resources, forgets the deleted ones, and tells restores that their group is missing. Never returns.
async fn tidy<K: Group>(context: &Context, resources: &Store<Decoded<K>>) {
    let mut tick = tokio::time::interval(TIDY_INTERVAL);
    loop {
        tick.tick().await;
        let there = resources.state();
        context.shared.metrics.set_resources(&K::kind(&()), there.len());
        let uids: std::collections::BTreeSet<_> =
            there.iter().filter_map(|resource| resource.uid()).collect();
        context.memories.keep(|uid| uids.contains(uid));
        context.boot.keep(|key| has(resources, key));
        let is_missing = |key: &GroupKey| *context.is_filled.borrow() && !has(resources, key);
        for restore in context.restores.unfinished::<K>(is_missing) {
            let why = format!("there is no {} {}", K::kind(&()), restore.spec.of.name);
            // The next round repeats a write that fails.
            restores::report(&context.shared.client, &restore, RestorePhase::Waiting, &why)
                .await
                .ok();
        }
    }
}

fn has<K: Group>(resources: &Store<Decoded<K>>, key: &GroupKey) -> bool {
    resources
        .get(&ObjectRef::new(&key.name).within(&key.namespace))
        .is_some_and(|group| group.meta().deletion_timestamp.is_none())
}

/// A failed reconcile. It is retried with exponential backoff.
#[derive(Debug, thiserror::Error)]
#[error("{last_error}")]
struct ReconcileFailed {
    last_error: String,
    failures: u32,
    is_conflict: bool,
    backoff_max: Duration,
}

async fn reconcile<K: Group>(
    resource: Arc<Decoded<K>>,
    context: Arc<Context>,
) -> Result<Action, ReconcileFailed> {
    // This cannot fail: the sender lives as long as the controller.
    context
        .is_filled
        .clone()
        .wait_for(|is_filled| *is_filled)
        .await
        .ok();
    let uid = resource.uid().unwrap_or_default();
    if resource.meta().deletion_timestamp.is_some() {
        // The resource is being deleted. Kubernetes garbage-collects its child objects, so there is nothing to do.
        return Ok(Action::await_change());
    }
    let (memory, seen) = context.memories.take(&uid);
    let mut memory = memory.lock().await;
    let began = Instant::now();
    memory.notice(seen);
    let outcome = reconciler::reconcile(&*resource, &context, &mut memory).await;
    let kind = K::kind(&());
    context
        .shared
        .metrics
        .reconciled(&kind, began.elapsed(), outcome.is_ok());
    match outcome {
        Ok(again_after) => {
            memory.failures = 0;
            memory.last_error.clear();
            Ok(Action::requeue(again_after))
        }
        Err(error) => Err(complain(&*resource, &context, &mut memory, error).await),
    }
}

async fn complain<K: Group>(
    resource: &Decoded<K>,
    context: &Context,
    memory: &mut crate::memory::ResourceState,
    error: Apply,
) -> ReconcileFailed {
    let is_conflict = error.is_conflict();
    let last_error = error_chain(&error);
    if !is_conflict {
        memory.failures = memory.failures.saturating_add(1);
        if memory.last_error != last_error {
            memory.last_error.clone_from(&last_error);
            tracing::warn!(
                kind = %K::kind(&()),
                namespace = resource.namespace(),
                name = resource.name_any(),
                error = last_error,
                "reconcile failed; retrying"
            );
            let event = events::warning("ReconcileFailed", &last_error);
            reconciler::publish(context, resource, &event).await;
        }
    }
    ReconcileFailed {
        last_error,
        failures: memory.failures,
        is_conflict,
        // No watch reports a changed Secret, and a revocation in it must not wait for the backoff.
        backoff_max: match error.failure() {
            Failure::ApiServer => BACKOFF_MAX,
            _ => requeue::COMPLETE,
        },
    }
}

fn on_error<K: Group>(_: Arc<Decoded<K>>, error: &ReconcileFailed, _: Arc<Context>) -> Action {
    if error.is_conflict {
        return Action::requeue(CONFLICT_RETRY);
    }
    let full = base::backoff(BACKOFF_MIN, error.backoff_max, error.failures);
    // Jitter of up to half the delay keeps many resources from being retried at the same moment.
    let part = rand::random_range(0.5..1.0);
    Action::requeue(full.mul_f64(part))
}

/// Maximum concurrent reconciles per controller. They spend most of their time waiting for members.
const CONCURRENT_RECONCILES_MAX: u16 = 32;

/// How often the in-memory state of deleted resources is dropped.
const TIDY_INTERVAL: Duration = Duration::from_secs(30);

/// Delay after a write conflict: long enough for the watch to deliver the other write.
const CONFLICT_RETRY: Duration = Duration::from_millis(300);

/// Minimum backoff after a failed reconcile.
const BACKOFF_MIN: Duration = Duration::from_secs(1);

/// Maximum backoff after a failed request to the API server.
const BACKOFF_MAX: Duration = Duration::from_secs(300);

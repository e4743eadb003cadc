//! The backup controller: runs each `QuorateBackup`, one at a time per group, and creates them on schedule. Does I/O.

mod index;
mod reconciler;

use std::sync::Arc;
use std::time::Duration;

use base::error_chain;
use futures::{StreamExt, TryStreamExt as _};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, ListParams};
use kube::runtime::controller::{Action, Config, Controller};
use kube::runtime::reflector::Store;
use kube::runtime::{WatchStreamExt as _, reflector, watcher};
use kube::{Client, Resource, ResourceExt};
use operator_api::membership::Initialization;
use operator_api::resources::{
    AdcHub, BackupOf, GroupKind, GroupStatus, KvCluster, QuorateBackup, QuorateBackupSpec, TftpCluster,
};
use parking_lot::Mutex;

use crate::api_server::{WATCH_SECONDS, api_in};
use crate::apply::{Apply, post};
use crate::build::scheduled_backup;
use crate::controller::Shared;
use crate::decoded::Decoded;
use crate::names::MANAGED_BY;
use crate::plan::Observed;
use crate::plan::backups::{self as plan, BackupSummary};
use crate::validate::Validated;

/// Watch caches of all `QuorateBackup` objects. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Backups(Arc<Mutex<Vec<index::ByGroup>>>);

impl Backups {
    /// The backups of a group; `None` until the API server has listed them.
    fn of(&self, namespace: &str, of: &BackupOf) -> Option<Vec<Arc<QuorateBackup>>> {
        let stores = self.0.lock();
        (!stores.is_empty()).then(|| stores.iter().flat_map(|store| store.of(namespace, of)).collect())
    }

    /// Creates a `QuorateBackup` if the schedule is due, and summarizes the state of the group's backups.
    pub(crate) async fn schedule_and_summarize(
        &self,
        client: &Client,
        group: &Validated,
        observed: &Observed,
        former: Option<&GroupStatus>,
    ) -> Result<Option<BackupSummary>, Apply> {
        let Some(spec) = &group.backup else {
            return Ok(None);
        };
        let of = BackupOf {
            kind: group_kind(group),
            name: group.names.resource.clone(),
        };
        let Some(taken) = self.of(&group.names.namespace, &of) else {
            return Ok(None);
        };
        let mut taken: Vec<_> = taken.iter().map(Arc::as_ref).collect();
        taken.retain(|backup| {
            !plan::is_of_predecessor(group, backup) && !plan::is_of_former_archive(group, backup)
        });
        let now = Timestamp::now();
        let recorded = former.and_then(|former| former.last_backup_trial.as_ref());
        let last_trial = plan::last_trial(&taken, recorded);
        // Only the first backup waits for a leader. Later ones are taken even without a leader, because a group that
        // has lost its quorum needs backups most.
        let exists = matches!(observed.initialization, Initialization::Done { .. })
            && (observed.leader().is_some() || !taken.is_empty());
        if exists && !group.is_paused && !group.hibernates && plan::is_due(group, &taken, now.as_second()) {
            let trial = plan::is_trial_due(spec, last_trial.as_ref(), now.as_second());
            let backup = scheduled_backup(group, QuorateBackupSpec { of, trial }, now);
            order(client, group, &backup).await?;
        }
        Ok(Some(BackupSummary {
            standing: plan::standing(group, &taken, last_trial.as_ref(), now.as_second()),
            last_trial,
        }))
    }
}

fn group_kind(group: &Validated) -> GroupKind {
    match group.names.kind {
        operator_api::ServiceKind::Tftp => GroupKind::TftpCluster,
        operator_api::ServiceKind::Kv => GroupKind::KvCluster,
        operator_api::ServiceKind::Adc => GroupKind::AdcHub,
        operator_api::ServiceKind::Other(_) => unreachable!("only a custom resource makes a group"),
    }
}

async fn order(client: &Client, group: &Validated, backup: &QuorateBackup) -> Result<(), Apply> {
    let api: Api<QuorateBackup> = Api::namespaced(client.clone(), &group.names.namespace);
    match api.create(&post(), backup).await {
        // A backup for this minute already exists.
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        outcome => outcome.map(drop).map_err(|source| Apply::Api {
            what: "creating a scheduled backup".to_owned(),
            source,
        }),
    }
}

/// Shared state of the backup controller.
struct Context {
    shared: Shared,
    /// The backups' Jobs, without their specs.
    jobs: Store<Job>,
}

/// Runs the backup controller, in one namespace or in all, until the process exits.
pub(crate) async fn run(shared: Shared, namespace: Option<String>) {
    let client = shared.watching.clone();
    let api = api_in::<Decoded<QuorateBackup>>(&client, namespace.as_deref());
    wait_for_crd(&api).await;
    let (store, writer) = reflector::store();
    let by_group = index::ByGroup::new(store.clone());
    let index = by_group.clone();
    let config = watcher::Config::default().timeout(WATCH_SECONDS);
    let metrics = shared.metrics.clone();
    let backups = watcher(api, config.clone())
        .default_backoff()
        .inspect_err(move |_| metrics.watch_failed(&QuorateBackup::kind(&())))
        .try_filter_map(|event| std::future::ready(Ok(whole(event))))
        .modify(|backup| backup.managed_fields_mut().clear())
        .reflect(writer)
        .inspect_ok(move |event| index.follow(event))
        .touched_objects();
    let (job_store, job_writer) = reflector::store();
    let jobs = watcher(
        api_in::<Job>(&client, namespace.as_deref()),
        config.labels(MANAGED_BY),
    )
    .default_backoff()
    .modify(|job| {
        job.managed_fields_mut().clear();
        job.spec = None;
    })
    .reflect(job_writer)
    .touched_objects();
    let listed = {
        let (store, all) = (store.clone(), shared.backups.clone());
        async move {
            store.wait_until_ready().await.ok();
            all.0.lock().push(by_group);
            std::future::pending::<()>().await;
        }
    };
    let work = Controller::for_stream(backups, store)
        .owns_stream(jobs)
        .with_config(Config::default().concurrency(CONCURRENT_RECONCILES_MAX))
        .run(
            reconcile,
            |_, _, _| Action::requeue(RETRY_AFTER),
            Arc::new(Context {
                shared,
                jobs: job_store,
            }),
        )
        .for_each(|_| std::future::ready(()));
    tokio::select! {
        () = work => {}
        () = listed => {}
    }
}

/// Leaves out a backup that cannot be decoded, so that it stops no other.
fn whole(event: watcher::Event<Decoded<QuorateBackup>>) -> Option<watcher::Event<QuorateBackup>> {
    use watcher::Event::{Apply, Delete, Init, InitApply, InitDone};
    Some(match event {
        Apply(backup) => Apply(backup.whole()?.clone()),
        InitApply(backup) => InitApply(backup.whole()?.clone()),
        Delete(backup) => Delete(backup.whole()?.clone()),
        Init => Init,
        InitDone => InitDone,
    })
}

/// Waits until the `QuorateBackup` CRD is installed. Groups are reconciled in the meantime.
async fn wait_for_crd(api: &Api<Decoded<QuorateBackup>>) {
    let mut said = false;
    while let Err(error) = api.list_metadata(&ListParams::default().limit(1)).await {
        if !said {
            tracing::warn!(
                error = error_chain(&error),
                "backups are disabled: install the CRD quoratebackups.quorate.dev"
            );
            said = true;
        }
        tokio::time::sleep(CRD_POLL_INTERVAL).await;
    }
}

async fn reconcile(backup: Arc<QuorateBackup>, context: Arc<Context>) -> kube::Result<Action> {
    let outcome = match backup.spec.of.kind {
        GroupKind::TftpCluster => reconciler::reconcile::<TftpCluster>(&backup, &context).await,
        GroupKind::KvCluster => reconciler::reconcile::<KvCluster>(&backup, &context).await,
        GroupKind::AdcHub => reconciler::reconcile::<AdcHub>(&backup, &context).await,
    };
    if let Err(error) = &outcome {
        let name = backup.name_any();
        tracing::warn!(
            name,
            error = error_chain(error),
            "reconciling a backup failed; retrying"
        );
    }
    outcome
}

/// Maximum concurrent reconciles of backups.
const CONCURRENT_RECONCILES_MAX: u16 = 8;

/// Delay before a retry after an error or a missing prerequisite.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Interval between checks for the CRD.
const CRD_POLL_INTERVAL: Duration = Duration::from_secs(60);

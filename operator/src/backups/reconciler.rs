//! Reconciles one `QuorateBackup`: starts its Job, reports the result, and deletes the Job. Does I/O.

use std::sync::Arc;
use std::time::Duration;

use base::error_chain;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use kube::runtime::controller::Action;
use kube::runtime::reflector::ObjectRef;
use kube::{Resource, ResourceExt};
use operator_api::admin::BackupDone;
use operator_api::resources::{BackupState, BackupStatus, InitializationState, QuorateBackup};

use super::{Context, RETRY_AFTER};
use crate::accepted::{InForce, in_force};
use crate::apply::post;
use crate::build::backup_job;
use crate::decoded::Decoded;
use crate::kinds::Group;
use crate::names::{CONFIG_ANNOTATION, MANAGER};
use crate::observe::{self, now};
use crate::ownership::is_owned;
use crate::plan::backups::job::{self, Activity};
use crate::plan::backups::{self as plan, Reason};
use crate::status::{events, kstatus};

/// Advances a backup of a group of kind `K` by one step.
pub(super) async fn reconcile<K: Group>(watched: &QuorateBackup, context: &Context) -> kube::Result<Action> {
    let reconciler = BackupReconciler {
        backup: watched,
        context,
    };
    if watched.meta().deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    if plan::state(watched).is_final() {
        reconciler.remove_job().await?;
        return Ok(Action::await_change());
    }
    // Reread the object from the API server. The watch cache may not show its final status yet, and the backup would
    // then be taken twice.
    let current = reconciler
        .api::<QuorateBackup>()
        .get_opt(&watched.name_any())
        .await?;
    match current.filter(|backup| !plan::state(backup).is_final()) {
        Some(backup) => {
            BackupReconciler {
                backup: &backup,
                context,
            }
            .advance::<K>()
            .await
        }
        None => Ok(Action::await_change()),
    }
}

struct BackupReconciler<'a> {
    backup: &'a QuorateBackup,
    context: &'a Context,
}

impl BackupReconciler<'_> {
    async fn advance<K: Group>(&self) -> kube::Result<Action> {
        let name = self.backup.name_any();
        if plan::is_restored_record(self.backup) {
            gone(
                self.api::<QuorateBackup>()
                    .delete(&name, &DeleteParams::background())
                    .await,
            )?;
            return Ok(Action::await_change());
        }
        let Some(job) = self.api::<Job>().get_opt(&name).await? else {
            return self.start::<K>().await;
        };
        if !self.owns(&job) {
            let mut owners = job.owner_references().iter();
            if owners.any(|owner| owner.kind == QuorateBackup::kind(&()) && owner.name == name) {
                let why = "the Job of a deleted backup of this name is still being removed";
                return self.wait(Some(Reason::Refused), why, RETRY_AFTER).await;
            }
            let why = format!("a Job {name} exists and is not this backup's: give the backup another name");
            return self.fail(Reason::Refused, &why).await;
        }
        if job.meta().deletion_timestamp.is_some() {
            return Ok(Action::requeue(POLL_INTERVAL));
        }
        let own = format!(
            "batch.kubernetes.io/controller-uid={}",
            job.uid().unwrap_or_default()
        );
        let pods = self
            .api::<Pod>()
            .list(&ListParams::default().labels(&own))
            .await?;
        let pod = pods
            .items
            .iter()
            .max_by_key(|pod| pod.creation_timestamp().map(|time| time.0));
        if job::end(&job).is_some() {
            let (status, done) = job::outcome(&job, pod);
            return self.finish(status, done.as_ref()).await;
        }
        self.follow::<K>(&job, job::activity(&job, pod)).await
    }

    /// Creates the backup's Job, once no other backup of the group is ahead of it in the queue.
    async fn start<K: Group>(&self) -> kube::Result<Action> {
        let job = match self.wanted_job::<K>().await? {
            Ok(job) => job,
            Err(why) => return self.wait(None, &why, RETRY_AFTER).await,
        };
        let first = self.with_all(|all| plan::first(all).map(ResourceExt::name_any));
        if first.as_ref() != Some(&self.backup.name_any()) {
            let why = first.map_or_else(
                || "waiting for the operator's watch to report this backup".to_owned(),
                |first| format!("waiting for the backup {first} to finish first"),
            );
            return self.wait(None, &why, TURN_INTERVAL).await;
        }
        match self.api::<Job>().create(&post(), &job).await {
            Ok(_) => self.run(None).await,
            Err(kube::Error::Api(status)) if status.code != 409 => {
                let why = format!("the API server refuses the backup's Job: {}", status.message);
                match status.code {
                    400 | 403 | 422 => self.fail(Reason::Refused, &why).await,
                    _ => self.wait(Some(Reason::Refused), &why, RETRY_AFTER).await,
                }
            }
            Err(error) => Err(error),
        }
    }

    /// Reports the progress of an unfinished Job. If the Job is not making progress and the group's spec has changed,
    /// deletes the Job so that it is recreated.
    async fn follow<K: Group>(&self, job: &Job, activity: Activity) -> kube::Result<Action> {
        let trouble = match activity {
            Activity::Working => return self.run(None).await.map(|_| Action::requeue(WORKING_INTERVAL)),
            Activity::Retrying(reason, why) => Some((reason, why)),
            Activity::Starting {
                since,
                uid,
                mut cause,
            } => {
                let seconds = Timestamp::now().as_second() - since;
                if cause.is_none() && job::is_overdue(seconds) {
                    cause = observe::last_warning(&self.api(), &uid).await?;
                }
                job::stuck(seconds, cause.as_deref()).map(|why| (Reason::Stuck, why))
            }
        };
        let hash = |job: &Job| job.annotations().get(CONFIG_ANNOTATION).cloned();
        let wanted = self.wanted_job::<K>().await?;
        if wanted.is_ok_and(|wanted| hash(&wanted) != hash(job)) {
            // Use foreground deletion, so that the old Job's pod is gone before the new Job's pod starts.
            self.delete_job(job, DeleteParams::foreground()).await?;
            self.publish(events::normal(
                "ReplacingJob",
                "the group's spec has changed, so the backup's Job is recreated",
            ))
            .await;
            return self.run(None).await;
        }
        if let Some((Reason::Stuck, why)) = &trouble
            && self.with_all(|all| plan::is_waited_for(self.backup, all))
        {
            return self.fail(Reason::Stuck, why).await;
        }
        self.run(trouble).await
    }

    /// Builds the Job from the group's current spec, or returns why no backup is possible now.
    async fn wanted_job<K: Group>(&self) -> kube::Result<Result<Job, String>> {
        let (kind, name) = (K::kind(&()), &self.backup.spec.of.name);
        let Some(watched) = self.api::<Decoded<K>>().get_opt(name).await? else {
            return Ok(Err(format!("there is no {kind} {name}")));
        };
        let shared = &self.context.shared;
        let InForce { resource, group, .. } =
            match in_force(&shared.client, &shared.settings, &watched, None, &mut None).await? {
                Ok(spec) => spec,
                Err(why) => return Ok(Err(format!("the {kind} {name}: {why}"))),
            };
        let mark = resource
            .status()
            .and_then(|status| status.initialization.as_ref());
        let recorded = resource
            .status()
            .and_then(|status| status.last_backup_trial.as_ref());
        let last_trial = self.with_all(|all| plan::last_trial(all, recorded));
        Ok(match &group.backup {
            None => Err(format!("the {kind} {name} names no `backup.archive`")),
            Some(_) if group.hibernates => Err(format!("the {kind} {name} hibernates")),
            Some(_) if mark.is_none_or(|mark| mark.state != InitializationState::Done) => {
                Err(format!("the {kind} {name} is not bootstrapped yet"))
            }
            Some(spec) => {
                let prunes = !plan::is_trial_failing(spec, last_trial.as_ref());
                Ok(backup_job(&group, spec, self.backup, prunes))
            }
        })
    }

    async fn wait(&self, reason: Option<Reason>, why: &str, pause: Duration) -> kube::Result<Action> {
        self.report(&plan::status(BackupState::Waiting, reason, why))
            .await?;
        Ok(Action::requeue(pause))
    }

    async fn run(&self, trouble: Option<(Reason, String)>) -> kube::Result<Action> {
        let status = match trouble {
            Some((reason, why)) => plan::status(BackupState::Running, Some(reason), &why),
            None => BackupStatus {
                state: BackupState::Running,
                ..BackupStatus::default()
            },
        };
        self.report(&status).await?;
        Ok(Action::requeue(POLL_INTERVAL))
    }

    async fn fail(&self, reason: Reason, why: &str) -> kube::Result<Action> {
        self.finish(plan::status(BackupState::Failed, Some(reason), why), None)
            .await
    }

    /// Writes the final status. The reconcile that this write triggers deletes the Job.
    async fn finish(&self, mut status: BackupStatus, done: Option<&BackupDone>) -> kube::Result<Action> {
        // Delete outdated backups first, because the pod's report is not read again once the status is final.
        let outdated: Vec<_> = self.with_all(|all| {
            let outdated = plan::outdated(all, done).into_iter();
            outdated.map(ResourceExt::name_any).collect()
        });
        for name in outdated {
            let api = self.api::<QuorateBackup>();
            gone(api.delete(&name, &DeleteParams::background()).await)?;
        }
        status.completed_at = Some(now());
        self.report(&status).await?;
        Ok(Action::await_change())
    }

    /// Deletes the Job of a finished backup if the Job succeeded or is stuck. A failed Job is kept until its TTL
    /// expires, so that its logs can be read.
    async fn remove_job(&self) -> kube::Result<()> {
        let namespace = self.backup.namespace().unwrap_or_default();
        let name = ObjectRef::new(&self.backup.name_any()).within(&namespace);
        let was_stuck = Reason::of(self.backup) == Some(Reason::Stuck);
        match self.context.jobs.get(&name) {
            Some(job) if self.owns(&job) && job::end(&job).unwrap_or(was_stuck) => {
                self.delete_job(&job, DeleteParams::background()).await
            }
            _ => Ok(()),
        }
    }

    async fn delete_job(&self, job: &Job, params: DeleteParams) -> kube::Result<()> {
        let params = params.preconditions(Preconditions {
            uid: job.uid(),
            ..Preconditions::default()
        });
        gone(self.api::<Job>().delete(&job.name_any(), &params).await)
    }

    /// Writes the status if it is new, and publishes an event if it has a reason.
    async fn report(&self, status: &BackupStatus) -> kube::Result<()> {
        let status = kstatus::of_backup(self.backup, status, &now());
        if self.backup.status.as_ref() == Some(&status) {
            return Ok(());
        }
        let patch = serde_json::json!({
            "apiVersion": QuorateBackup::api_version(&()), "kind": QuorateBackup::kind(&()), "status": status,
        });
        let params = PatchParams::apply(MANAGER).force();
        self.api::<QuorateBackup>()
            .patch_status(&self.backup.name_any(), &params, &Patch::Apply(patch))
            .await?;
        if let (Some(reason), Some(message)) = (&status.reason, &status.message) {
            self.publish(events::warning(reason, message)).await;
        }
        Ok(())
    }

    async fn publish(&self, event: kube::runtime::events::Event) {
        let about = self.backup.object_ref(&());
        if let Err(error) = self.context.shared.recorders.publish(&event, &about).await {
            tracing::debug!(
                error = error_chain(&error),
                reason = event.reason,
                "publishing a Kubernetes event failed"
            );
        }
    }

    fn owns(&self, job: &Job) -> bool {
        is_owned(job, &self.backup.uid().unwrap_or_default())
    }

    /// Calls `decide` with all backups of the same group.
    fn with_all<T>(&self, decide: impl FnOnce(&[&QuorateBackup]) -> T) -> T {
        let namespace = self.backup.namespace().unwrap_or_default();
        let all = self.context.shared.backups.of(&namespace, &self.backup.spec.of);
        let all = all.unwrap_or_default();
        decide(&all.iter().map(Arc::as_ref).collect::<Vec<_>>())
    }

    fn api<K>(&self) -> Api<K>
    where
        K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
    {
        let namespace = self.backup.namespace().unwrap_or_default();
        Api::namespaced(self.context.shared.client.clone(), &namespace)
    }
}

fn gone<T>(deleted: kube::Result<T>) -> kube::Result<()> {
    match deleted {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        outcome => outcome.map(drop),
    }
}

/// How often a queued backup checks whether it may start.
const TURN_INTERVAL: Duration = Duration::from_secs(2);

/// How often a backup's pod is polled until it runs. No watch reports that a pod fails to start.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How often a running backup's pod is polled. Its completion changes the Job, which is watched.
const WORKING_INTERVAL: Duration = Duration::from_secs(30);

//! Advances a group's `QuorateRestore` by one step: fills a new volume, switches to it, and reports the result. Each step can
//! be repeated. `plan/restore.rs` has the rule.

use std::time::Duration;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Api, DeleteParams, ListParams, LogParams};
use kube::{Resource, ResourceExt as _};
use operator_api::config::PROGRESS_PREFIX;
use operator_api::membership::Initialization;
use operator_api::resources::{QuorateBackup, QuorateRestore, RestorePhase};
use tokio::time::Instant;

use super::{GroupReconciler, key_of};
use crate::apply::{self, Apply, is_gone};
use crate::build;
use crate::kinds::Group;
use crate::members::StepError;
use crate::memory::{ResourceState, lasting};
use crate::names::RESTORE_CONTAINER;
use crate::observe::{self, GroupSecret};
use crate::plan::backups::job::{self, Activity};
use crate::plan::restore::{Switch, VolumeSet, is_vacating};
use crate::plan::{Action, Progress, requeue};
use crate::restores::{WAIT_MAX, has_expired, is_unfinished, report};
use crate::status::events;

/// How often a restore's Job is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

impl<K: Group> GroupReconciler<'_, K> {
    /// `error` is that of this reconcile's action. Returns the maximum delay until the next step.
    pub(super) async fn restore(
        &self,
        memory: &mut ResourceState,
        secret: &mut GroupSecret,
        error: Option<&Apply>,
    ) -> Result<Duration, Apply> {
        let (client, key) = (&self.context.shared.client, key_of(self.group));
        let mut queue = self.context.restores.unfinished::<K>(|of| *of == key);
        let switch = secret.volumes.switch.clone();
        let first = queue.first().map(QuorateRestore::name_any);
        let Some(name) = switch.as_ref().map(|switch| switch.name.clone()).or(first) else {
            return Ok(Duration::MAX);
        };
        queue.retain(|other| other.name_any() != name);
        for other in &queue {
            let why = format!("waiting for the restore {name} to finish first");
            report(client, other, RestorePhase::Waiting, &why).await?;
        }
        // The watch may not show a final status yet.
        let found = self.api::<QuorateRestore>().get_opt(&name).await;
        match (
            switch,
            found.map_err(Apply::of(format!("reading the restore {name}")))?,
        ) {
            (Some(switch), found) => {
                let own = found.filter(|found| found.uid().as_ref() == Some(&switch.uid));
                self.switch((&switch, own.as_ref()), memory, secret, error)
                    .await?;
                return Ok(requeue::MOVING);
            }
            (None, Some(restore)) if is_unfinished(&restore) => {
                let (phase, message) = self.prepare(&restore, secret).await?;
                report(client, &restore, phase, &message).await?;
            }
            (None, _) => {}
        }
        Ok(POLL_INTERVAL)
    }

    /// Replaces the name of a `QuorateBackup` in `spec.backup` with its name in the archive. The two differ for a scheduled backup.
    async fn resolved(&self, restore: &QuorateRestore) -> Result<QuorateRestore, Apply> {
        let mut restore = restore.clone();
        if let Some(name) = &mut restore.spec.backup {
            let found = self.api::<QuorateBackup>().get_opt(name).await;
            let found = found.map_err(Apply::of(format!("reading the backup {name}")))?;
            let own = found.filter(|found| found.spec.of == restore.spec.of);
            if let Some(archived) = own.and_then(|own| own.status?.backup) {
                *name = archived;
            }
        }
        Ok(restore)
    }

    /// Runs the Job, and leaves the group's volumes once that has succeeded.
    async fn prepare(
        &self,
        restore: &QuorateRestore,
        secret: &mut GroupSecret,
    ) -> Result<(RestorePhase, String), Apply> {
        let (group, title) = (
            self.group,
            format!("the {} {}", K::kind(&()), self.group.names.resource),
        );
        let failed = |why: &str| Ok((RestorePhase::Failed, format!("{why}. Nothing has changed")));
        let waiting = |why: &str| Ok((RestorePhase::Waiting, format!("{title} {why}")));
        if secret.volumes.has_run(restore) {
            return Ok((
                RestorePhase::Done,
                "a restore of this name has run before: a further one needs another name".to_owned(),
            ));
        }
        if has_expired(restore, &observe::now()) {
            return failed(&format!(
                "the restore could not begin within {WAIT_MAX:#}: create it again if you still want it"
            ));
        }
        let Some(claim) = build::restore_claim(group, restore) else {
            return failed(&format!(
                "{title} has no persistent volumes, which a restore needs to keep its data until it has succeeded"
            ));
        };
        let spec = match &group.backup {
            None => return waiting("names no `backup.archive`"),
            Some(_) if group.is_paused => return waiting("is paused"),
            Some(_) if group.hibernates => return waiting("hibernates"),
            Some(_) if !matches!(secret.initialization, Initialization::Done { .. }) => {
                return waiting("is not bootstrapped yet");
            }
            Some(spec) => spec,
        };
        let claim = self.ensure(&claim).await?;
        let job = self
            .ensure(&build::restore_job(
                group,
                spec,
                &self.resolved(restore).await?,
                &claim,
            ))
            .await?;
        let pod = self.newest_pod(&job).await?;
        match job::end(&job) {
            None => return Ok((RestorePhase::Restoring, self.progress(&job, pod.as_ref()).await)),
            Some(false) => return failed(&job::why_failed(&job, pod.as_ref()).1),
            // An empty volume would start an empty group.
            Some(true)
                if claim.meta().deletion_timestamp.is_some()
                    || job.creation_timestamp() < claim.creation_timestamp() =>
            {
                return failed("the volume with the backup was deleted");
            }
            Some(true) => {}
        }
        self.begin_switch(restore, &claim, secret).await
    }

    /// Decides that the group runs on the `claim` that the Job has filled.
    async fn begin_switch(
        &self,
        restore: &QuorateRestore,
        claim: &PersistentVolumeClaim,
        secret: &mut GroupSecret,
    ) -> Result<(RestorePhase, String), Apply> {
        // From here on, deleting the restore must not delete this volume.
        apply::volumes::give(&self.api(), claim, None).await?;
        let volumes = secret.volumes.switched(
            restore,
            claim.uid().unwrap_or_default(),
            secret.initialization.clone(),
        );
        let asked = Initialization::Asked {
            group_id: uuid::Uuid::new_v4().to_string(),
            member: self.group.names.pod(0),
        };
        self.record(secret, (volumes, asked)).await?;
        let note = format!(
            "the restore {} has verified its backup, and the members restart",
            restore.name_any()
        );
        self.publish(&events::warning("Restoring", &note)).await;
        Ok((RestorePhase::Switching, note))
    }

    /// Follows the start of the restored group, takes a failed one back, and then reports the result.
    async fn switch(
        &self,
        (switch, restore): (&Switch, Option<&QuorateRestore>),
        memory: &mut ResourceState,
        secret: &mut GroupSecret,
        error: Option<&Apply>,
    ) -> Result<(), Apply> {
        let is_unstarted =
            matches!(secret.initialization, Initialization::Asked { .. }) && !self.group.is_paused;
        // Only the time that this operator has watched counts: the group may have started and served while none ran.
        let waited = lasting(
            &mut memory.unstarted_restore,
            is_unstarted.then(|| switch.uid.clone()),
            Instant::now(),
        );
        let pending = self.plan.progress.pending().map(|(_, why)| why);
        if is_unstarted
            && let Some(why) = self.why_hopeless(switch, waited, error).await?
            && let Some(back) = secret.volumes.taken_back(&secret.initialization, why)
        {
            return self.record(secret, back).await;
        }
        let has_started = matches!(secret.initialization, Initialization::Done { .. })
            && matches!(self.plan.progress, Progress::Complete | Progress::Deferred(..));
        let (phase, message) = match &switch.failure {
            _ if is_vacating(self.group, self.observed) => {
                (RestorePhase::Switching, pending.unwrap_or_default().to_owned())
            }
            Some(why) => (
                RestorePhase::Failed,
                format!("{why}. The group is back on its former volumes"),
            ),
            None if has_started => {
                let why = "the group is restored. Deleting this object deletes its former volumes";
                (RestorePhase::Done, why.to_owned())
            }
            None => (
                RestorePhase::Switching,
                pending.unwrap_or("the members start").to_owned(),
            ),
        };
        let client = &self.context.shared.client;
        if let Some(restore) = restore {
            if phase.is_final() {
                self.hand_over(restore, &switch.other).await?;
            }
            report(client, restore, phase, &message).await?;
        } else if phase.is_final() {
            // The administrator may have meant to cancel it, and may still want that data.
            let (name, template) = (&switch.name, &switch.other);
            let note = format!(
                "the restore {name} was deleted during its switch, so the unused claims {template}-{}-* stay until you delete them",
                self.group.names.stateful_set()
            );
            self.publish(&events::warning("VolumesKept", &note)).await;
        }
        match phase.is_final() {
            true => {
                self.record(
                    secret,
                    (secret.volumes.clone().settled(), secret.initialization.clone()),
                )
                .await
            }
            false => Ok(()),
        }
    }

    /// Whether the former group's pods are gone, and no member of the restored one has joined it yet.
    pub(super) fn is_restored_group_starting(&self) -> bool {
        let mut answers = self.observed.answers.values().flatten();
        self.observed.is_switching
            && matches!(self.observed.initialization, Initialization::Asked { .. })
            && !is_vacating(self.group, self.observed)
            && answers.all(|status| status.node_id.is_none())
    }

    /// Why the restored group will not start, if that is known after it has `waited` this long.
    async fn why_hopeless(
        &self,
        switch: &Switch,
        waited: Duration,
        error: Option<&Apply>,
    ) -> Result<Option<String>, Apply> {
        let deadline = self.group.upgrade.progress_deadline_seconds.unsigned_abs();
        Ok(match error {
            Some(Apply::Member(refusal @ StepError::Refused { .. })) => Some(refusal.to_string()),
            // A member that has been asked to bootstrap the group may serve at any moment.
            _ if waited.as_secs() > deadline.into() && !matches!(self.plan.action, Action::Membership(_)) => {
                let trouble = self
                    .observed
                    .pods
                    .values()
                    .find_map(|pod| Some(format!(": {}: {}", pod.name, pod.trouble.as_ref()?)));
                Some(format!(
                    "the restored group has not started within {deadline} s{}",
                    trouble.unwrap_or_default()
                ))
            }
            _ => {
                (!self.has_backup(switch).await?).then(|| "the volume with the backup was deleted".to_owned())
            }
        })
    }

    /// Whether the member that bootstraps the restored group has the volume that the Job has filled.
    pub(super) async fn has_backup(&self, switch: &Switch) -> Result<bool, Apply> {
        let name = self.group.names.volume_claim(0);
        let claim = self.api::<PersistentVolumeClaim>().get_metadata_opt(&name).await;
        let claim = claim.map_err(Apply::of(format!("reading the volume claim {name}")))?;
        Ok(claim.is_some_and(|claim| claim.uid().as_ref() == Some(&switch.claim_uid)))
    }

    /// Gives the restore the volumes that the group does not run on, and deletes its Job, whose pod would keep a claim from going.
    async fn hand_over(&self, restore: &QuorateRestore, template: &str) -> Result<(), Apply> {
        let claims = observe::all_claims(&self.context.shared.client, self.group).await;
        for claim in claims.map_err(Apply::of("listing the volume claims"))? {
            if self.group.names.template_of(&claim.name_any()) == Some(template) {
                apply::volumes::give(&self.api(), &claim, restore.owner_ref(&())).await?;
            }
        }
        let name = build::restore_claim(self.group, restore)
            .map(|claim| claim.name_any())
            .unwrap_or_default();
        let deleted = self.api::<Job>().delete(&name, &DeleteParams::background()).await;
        is_gone(deleted, || format!("deleting the Job {name}"))
    }

    async fn record(&self, secret: &mut GroupSecret, next: (VolumeSet, Initialization)) -> Result<(), Apply> {
        *secret = apply::record_with(&self.context.shared.client, self.group, secret, next).await?;
        Ok(())
    }

    async fn progress(&self, job: &Job, pod: Option<&Pod>) -> String {
        match job::activity(job, pod) {
            Activity::Retrying(_, why) => format!("retrying: {why}"),
            Activity::Starting { cause, .. } => {
                format!(
                    "the Job {} starts{}",
                    job.name_any(),
                    cause.map(|cause| format!(": {cause}")).unwrap_or_default()
                )
            }
            Activity::Working => {
                let params = LogParams {
                    container: Some(RESTORE_CONTAINER.to_owned()),
                    tail_lines: Some(1),
                    ..LogParams::default()
                };
                let log = self
                    .api::<Pod>()
                    .logs(&pod.map(Pod::name_any).unwrap_or_default(), &params)
                    .await;
                let read = log
                    .ok()
                    .and_then(|line| Some(format!(": {}", line.strip_prefix(PROGRESS_PREFIX)?.trim())));
                format!("reading and verifying the backup{}", read.unwrap_or_default())
            }
        }
    }

    async fn newest_pod(&self, job: &Job) -> Result<Option<Pod>, Apply> {
        let own = format!(
            "batch.kubernetes.io/controller-uid={}",
            job.uid().unwrap_or_default()
        );
        let pods = self.api::<Pod>().list(&ListParams::default().labels(&own)).await;
        let pods = pods.map_err(Apply::of("listing the restore's pods"))?.items;
        Ok(pods
            .into_iter()
            .max_by_key(|pod| pod.creation_timestamp().map(|time| time.0)))
    }

    /// The object of this name, which is created if it is missing.
    async fn ensure<O>(&self, object: &O) -> Result<O, Apply>
    where
        O: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
        O: Clone + std::fmt::Debug + serde::Serialize + serde::de::DeserializeOwned,
    {
        let (api, name) = (self.api::<O>(), object.name_any());
        let ensured = match api.get_opt(&name).await.transpose() {
            Some(found) => found,
            None => api.create(&apply::post(), object).await,
        };
        ensured.map_err(Apply::of(format!("creating the {} {name}", O::kind(&()))))
    }

    fn api<O>(&self) -> Api<O>
    where
        O: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
    {
        Api::namespaced(self.context.shared.client.clone(), &self.group.names.namespace)
    }
}

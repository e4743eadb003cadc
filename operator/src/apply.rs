//! Writes to the cluster: applies a group's child objects (server-side apply), and executes the planned action. Does
//! I/O.

mod adoption;
pub(crate) mod caches;
pub(crate) mod certificates;
pub(crate) mod claims;
pub(crate) mod kv_user;
mod password_key;
mod selector;
pub(crate) mod volumes;

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams, Preconditions,
    PropagationPolicy,
};
use kube::{Client, Resource, ResourceExt};
use operator_api::membership::{Initialization, Step};
use operator_api::resources::GroupStatus;
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::build::{self, Child, LeaderEndpoint};
use crate::certificates::token;
use crate::ip_family::IpFamily;
use crate::members::{Members, StepError};
use crate::memory::{Applied, Refusal, ResourceState, version};
use crate::names::{INITIALIZATION_ANNOTATION, MANAGED_BY, MANAGER, VOLUMES_ANNOTATION, accepted_config_map};
use crate::observe::{self, GroupSecret, UnusableSecret};
use crate::ownership::{NotOurs, is_of_group, is_orphan_of};
use crate::plan::failures::Failure;
use crate::plan::restore::{VolumeSet, has_other_template};
use crate::plan::slices::SliceState;
use crate::plan::{Action, Observed};
use crate::validate::{Storage, Validated};

/// Why a write failed. The reconcile is retried later.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Apply {
    /// The API server rejected the request or was unreachable.
    #[error("{what} failed")]
    Api {
        /// The operation that failed.
        what: String,
        #[source]
        source: kube::Error,
    },
    /// An object of that name exists and has another owner.
    #[error(transparent)]
    NotOurs(#[from] NotOurs),
    /// The group's secret cannot be used.
    #[error(transparent)]
    Secret(#[from] UnusableSecret),
    /// The resource was deleted during the reconcile.
    #[error("the resource is being deleted")]
    OwnerDeleted,
    /// A membership request to a member failed.
    #[error("bootstrapping the group or changing its membership failed")]
    Member(#[from] StepError),
    /// The leader did not take the group's configuration.
    #[error("changing the group's configuration failed")]
    Config(#[source] StepError),
    /// The resource names a file with tokens, users or rules that does not exist.
    #[error(
        "the {object} or its key `{key}` is missing: running members keep its last content, and new pods cannot start"
    )]
    MissingFile { object: String, key: String },
    /// The Secret with a store's tokens holds something else.
    #[error("the tokens file is not of the form {{\"tokens\": [...]}}: the members keep its last content")]
    InvalidTokens,
    #[error("the group keeps a restriction: {0}")]
    Held(String),
    /// The storage class does not let volumes grow.
    #[error(
        "the volume claim {claim} cannot grow to {size}: {why}; its storage class must have `allowVolumeExpansion`, or set \
         `storage.size` back"
    )]
    CannotGrow {
        claim: String,
        size: String,
        /// The API server's reason.
        why: String,
    },
    /// Generating a certificate failed.
    #[error("generating certificates failed")]
    Certificates(#[source] rcgen::Error),
}

impl Apply {
    /// Wraps the API server's error with the operation that has failed.
    pub(crate) fn of(what: impl Into<String>) -> impl FnOnce(kube::Error) -> Self {
        |source| Self::Api {
            what: what.into(),
            source,
        }
    }

    /// Whether this is a write conflict or a busy member. Both are transient and resolved by the next reconcile.
    pub(crate) fn is_conflict(&self) -> bool {
        self.failure() == Failure::Conflict
    }

    /// Classifies the error for the planner.
    pub(crate) fn failure(&self) -> Failure {
        match self {
            Self::Api {
                source: kube::Error::Api(status),
                ..
            } if status.code == 409 => Failure::Conflict,
            Self::Member(StepError::Busy { .. })
            | Self::Config(StepError::Busy { .. } | StepError::NotLeader { .. })
            | Self::OwnerDeleted => Failure::Conflict,
            Self::Api { .. } => Failure::ApiServer,
            Self::NotOurs(taken) if taken.is_of_predecessor => Failure::NameNotFreeYet,
            Self::NotOurs(_) => Failure::NameTaken,
            _ => Failure::Other,
        }
    }
}

/// Applies the children that are not known to be up to date in the cluster.
pub(crate) async fn children(
    client: &Client,
    group: &Validated,
    children: &[Child],
    memory: &mut ResourceState,
) -> Result<(), Apply> {
    for child in children {
        let key = (child.api.kind.clone(), child.name.clone());
        let hash = Sha256::digest(child.body.to_string()).into();
        if memory
            .applied
            .get(&key)
            .is_some_and(|applied| applied.hash == hash)
        {
            continue;
        }
        let applied = apply_child(client, group, child).await;
        if let Err(
            error @ Apply::Api {
                source: kube::Error::Api(status),
                ..
            },
        ) = &applied
            && matches!(status.code, 400 | 422)
        {
            memory.refusal.get_or_insert_with(|| Refusal {
                generation: group.generation,
                child: child.clone(),
                why: format!("{error}: {}", status.message),
                at: tokio::time::Instant::now(),
            });
        }
        let version = applied?;
        memory.applied.insert(key, Applied { hash, version });
    }
    Ok(())
}

/// Whether the API server would now accept an object. It stores nothing.
pub(crate) async fn would_accept(client: &Client, namespace: &str, child: &Child) -> bool {
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &child.api);
    let params = PatchParams::apply(MANAGER).force().dry_run();
    api.patch(&child.name, &params, &Patch::Apply(&child.body))
        .await
        .is_ok()
}

async fn apply_child(client: &Client, group: &Validated, child: &Child) -> Result<String, Apply> {
    let api: Api<DynamicObject> = Api::namespaced_with(client.clone(), &group.names.namespace, &child.api);
    let failed = |what: &str| {
        let what = format!("{what} the {} {}", child.api.kind, child.name);
        move |source| Apply::Api { what, source }
    };
    let found = api
        .get_metadata_opt(&child.name)
        .await
        .map_err(failed("reading"))?;
    if let Some(found) = &found {
        adoption::claim(client, group, &child.api, found).await?;
    }
    let applied = api
        .patch(
            &child.name,
            &PatchParams::apply(MANAGER).force(),
            &Patch::Apply(&child.body),
        )
        .await;
    match (applied, found) {
        // The ConfigMap is immutable, and keeps the options with which the pods were started: see `plan/live_config.rs`.
        (Err(kube::Error::Api(refusal)), Some(found))
            if child.api.kind == "ConfigMap" && refusal.code == 422 =>
        {
            Ok(version(&found))
        }
        (Ok(service), _) if child.api.kind == "Service" && child.body["spec"]["selector"].is_null() => {
            selector::remove(client, &group.names.namespace, &service).await
        }
        (applied, _) => Ok(version(&applied.map_err(failed("applying"))?)),
    }
}

/// Reads the group's Secret, or creates it. If the Secret was lost, the new one gets the bootstrap marker from the
/// status, so that no group is bootstrapped twice.
pub(crate) async fn secret(
    client: &Client,
    group: &Validated,
    status: Option<&GroupStatus>,
) -> Result<GroupSecret, Apply> {
    let reported = status
        .and_then(|status| status.initialization.as_ref())
        .map_or(Initialization::Never, |reported| reported.to_mark());
    if let Some(found) = adoption::own_secret(client, group, &group.names.token_secret()).await? {
        let found = observe::group_secret(found)?;
        if found.initialization == Initialization::Never && reported != Initialization::Never {
            return record(client, group, &found, reported).await;
        }
        // Check here that the hub's password key has its backup Secret. The operator usually reads an existing group's
        // Secret only once, so the check is not repeated at every reconcile.
        if matches!(found.initialization, Initialization::Done { .. }) {
            password_key::keep(client, group).await;
        }
        return Ok(found);
    }
    let token_text = token();
    let password_key = match group.keeps_passwords {
        true => Some(password_key::take(client, group).await?),
        false => None,
    };
    let mut secret = build::token_secret(group, &token_text, password_key.as_deref());
    let volumes = observe::last_volumes(client, group).await;
    let volumes = volumes.map_err(Apply::of("looking for the group's volumes"))?;
    secret.metadata.annotations = Some(marks(&reported, &volumes));
    let made = create(client, group, &secret, "creating the secret").await?;
    Ok(GroupSecret {
        token: token_text,
        initialization: reported,
        volumes,
        resource_version: made.metadata.resource_version.unwrap_or_default(),
    })
}

/// Writes the bootstrap marker. Fails with a conflict if the Secret changed since it was read.
pub(crate) async fn record(
    client: &Client,
    group: &Validated,
    secret: &GroupSecret,
    initialization: Initialization,
) -> Result<GroupSecret, Apply> {
    record_with(client, group, secret, (secret.volumes.clone(), initialization)).await
}

/// Like [`record`], and changes the group's volumes in the same write.
pub(crate) async fn record_with(
    client: &Client,
    group: &Validated,
    secret: &GroupSecret,
    (volumes, initialization): (VolumeSet, Initialization),
) -> Result<GroupSecret, Apply> {
    let api: Api<Secret> = Api::namespaced(client.clone(), &group.names.namespace);
    let name = group.names.token_secret();
    let annotations = marks(&initialization, &volumes);
    let patch = json!({
        "metadata": {"resourceVersion": secret.resource_version, "annotations": annotations}
    });
    let params = PatchParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PatchParams::default()
    };
    let written = api
        .patch(&name, &params, &Patch::Merge(&patch))
        .await
        .map_err(|source| Apply::Api {
            what: format!("recording in the secret {name} that the group exists"),
            source,
        })?;
    Ok(GroupSecret {
        token: secret.token.clone(),
        initialization,
        volumes,
        resource_version: written.metadata.resource_version.unwrap_or_default(),
    })
}

/// The annotations of the group's Secret. A new group has no marker.
fn marks(initialization: &Initialization, volumes: &VolumeSet) -> BTreeMap<String, String> {
    let marks = [
        (
            INITIALIZATION_ANNOTATION,
            json!(initialization),
            *initialization != Initialization::Never,
        ),
        (VOLUMES_ANNOTATION, json!(volumes), true),
    ];
    let set = marks.into_iter().filter(|(.., is_set)| *is_set);
    set.map(|(name, value, _)| (name.to_owned(), value.to_string()))
        .collect()
}

/// Deletes the ConfigMaps of old revisions, which no pod uses any more.
pub(crate) async fn prune_configurations(client: &Client, group: &Validated) -> Result<(), Apply> {
    let api: Api<ConfigMap> = Api::namespaced(client.clone(), &group.names.namespace);
    let failed = |source| Apply::Api {
        what: "deleting old ConfigMaps".to_owned(),
        source,
    };
    let ours = ListParams::default().labels(&format!("{MANAGED_BY},{}", group.names.selector_text()));
    let mut current = group.config_maps();
    current.push(accepted_config_map(&group.names.resource));
    for found in api.list_metadata(&ours).await.map_err(failed)? {
        let name = found.name_any();
        if !current.contains(&name) && is_of_group(&found, group) {
            let deleted = api.delete(&name, &DeleteParams::default()).await;
            is_gone(deleted, || format!("deleting the old ConfigMap {name}"))?;
        }
    }
    Ok(())
}

/// Deletes the NetworkPolicies of a group that has disabled them. Sends no request once they are known to be gone.
pub(crate) async fn prune_network_policies(
    client: &Client,
    group: &Validated,
    memory: &mut ResourceState,
) -> Result<(), Apply> {
    if group.ingress.is_none() && !memory.has_no_network_policy {
        for set in group.sets() {
            delete_own::<NetworkPolicy>(client, group, &set.names.stateful_set()).await?;
        }
    }
    memory.has_no_network_policy = group.ingress.is_none();
    Ok(())
}

/// Deletes an object, unless it has another owner.
async fn delete_own<K>(client: &Client, group: &Validated, name: &str) -> Result<(), Apply>
where
    K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
        + Clone
        + std::fmt::Debug
        + serde::de::DeserializeOwned,
{
    let api: Api<K> = Api::namespaced(client.clone(), &group.names.namespace);
    let what = || format!("deleting the {} {name}", K::kind(&()));
    let found = api.get_metadata_opt(name).await;
    let found = found.map_err(|source| Apply::Api { what: what(), source })?;
    let Some(own) = found.filter(|found| is_of_group(found, group)) else {
        return Ok(());
    };
    let params = DeleteParams::default().preconditions(Preconditions {
        uid: own.metadata.uid,
        ..Preconditions::default()
    });
    is_gone(api.delete(name, &params).await, what)
}

async fn create<K>(client: &Client, group: &Validated, object: &K, what: &str) -> Result<K, Apply>
where
    K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>
        + Clone
        + std::fmt::Debug
        + serde::Serialize
        + serde::de::DeserializeOwned,
{
    let api: Api<K> = Api::namespaced(client.clone(), &group.names.namespace);
    api.create(&post(), object).await.map_err(|source| Apply::Api {
        what: what.to_owned(),
        source,
    })
}

/// Parameters with which the operator creates objects.
pub(crate) fn post() -> PostParams {
    PostParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PostParams::default()
    }
}

/// Creates a missing EndpointSlice, pointing at the leader if one is known.
pub(crate) async fn create_slice(
    client: &Client,
    group: &Validated,
    family: IpFamily,
    leader: Option<&LeaderEndpoint>,
) -> Result<(), Apply> {
    let wanted = build::leader_slice(group, family, leader);
    match create(client, group, &wanted, "creating the leader's endpoint slice").await {
        // The EndpointSlice exists but is not in the watch cache: its labels were removed, or it was created a moment
        // ago.
        Err(error) if error.is_conflict() => {}
        outcome => return outcome.map(drop),
    }
    let name = group.names.slice(family);
    let api: Api<EndpointSlice> = Api::namespaced(client.clone(), &group.names.namespace);
    let found = api.get(&name).await.map_err(|source| Apply::Api {
        what: format!("reading the endpoint slice {name}"),
        source,
    })?;
    NotOurs::check(&found, group)?;
    match leader {
        Some(leader) if build::slice_state(&found, group, family, leader) == SliceState::Wrong => {
            repair_slice(client, group, &found, family, leader).await
        }
        _ => Ok(()),
    }
}

/// Adopts the EndpointSlice if it is an orphan.
pub(crate) async fn adopt_slice(
    client: &Client,
    group: &Validated,
    found: &EndpointSlice,
) -> Result<(), Apply> {
    if is_orphan_of(found, group) {
        adoption::claim(client, group, &ApiResource::erase::<EndpointSlice>(&()), found).await?;
    }
    Ok(())
}

/// Points the EndpointSlice at the leader when the leader has not done so itself. Fails with a conflict if the leader
/// writes at the same time.
pub(crate) async fn repair_slice(
    client: &Client,
    group: &Validated,
    found: &EndpointSlice,
    family: IpFamily,
    leader: &LeaderEndpoint,
) -> Result<(), Apply> {
    let mut wanted = build::leader_slice(group, family, Some(leader));
    wanted
        .metadata
        .resource_version
        .clone_from(&found.metadata.resource_version);
    let name = group.names.slice(family);
    let api: Api<EndpointSlice> = Api::namespaced(client.clone(), &group.names.namespace);
    match api.replace(&name, &post(), &wanted).await {
        Ok(_) => Ok(()),
        Err(source) => Err(Apply::Api {
            what: format!("repairing the endpoint slice {name}"),
            source,
        }),
    }
}

/// Removes the EndpointSlice's endpoints, so that clients do not reach an unrelated pod that reuses a former leader's
/// IP. Keeps the leader epoch annotation. Fails with a conflict on a concurrent write.
pub(crate) async fn empty_slice(
    client: &Client,
    group: &Validated,
    found: Arc<EndpointSlice>,
) -> Result<(), Apply> {
    if found.endpoints.is_empty() {
        return Ok(());
    }
    let wanted = EndpointSlice {
        endpoints: Vec::new(),
        ..Arc::unwrap_or_clone(found)
    };
    let name = wanted.name_any();
    let api: Api<EndpointSlice> = Api::namespaced(client.clone(), &group.names.namespace);
    match api.replace(&name, &post(), &wanted).await {
        Ok(_) => Ok(()),
        Err(source) => Err(Apply::Api {
            what: format!("emptying the endpoint slice {name}"),
            source,
        }),
    }
}

/// Deletes an EndpointSlice, provided that it has not changed since it was observed.
pub(crate) async fn delete_slice(
    client: &Client,
    group: &Validated,
    found: &EndpointSlice,
) -> Result<(), Apply> {
    let api: Api<EndpointSlice> = Api::namespaced(client.clone(), &group.names.namespace);
    let params = DeleteParams::default().preconditions(Preconditions {
        uid: found.metadata.uid.clone(),
        resource_version: found.metadata.resource_version.clone(),
    });
    let name = found.name_any();
    match api.delete(&name, &params).await {
        Ok(_) => Ok(()),
        Err(source) => Err(Apply::Api {
            what: format!("deleting the endpoint slice {name}"),
            source,
        }),
    }
}

/// The grace period of the former members' pods in a restore.
const VACATE_SECONDS: u32 = 10;

/// The clients and observed state needed to execute an [`Action`].
pub(crate) struct ActionExecutor<'a> {
    pub client: &'a Client,
    pub members: &'a Members,
    pub group: &'a Validated,
    pub observed: &'a Observed,
    pub secret: &'a mut GroupSecret,
}

impl ActionExecutor<'_> {
    /// Executes the one action of a plan.
    pub(crate) async fn execute(&mut self, action: &Action, memory: &mut ResourceState) -> Result<(), Apply> {
        match action {
            Action::Nothing => Ok(()),
            Action::Membership(step) => self.step(step, memory).await,
            Action::Replace { pod, uid, .. } => self.delete_pod(pod, uid).await,
            Action::Relocate { pod, .. } => {
                memory.claims_read = None;
                volumes::outdate(self.client, self.group, pod).await
            }
            Action::Vacate => self.vacate().await,
            Action::ChangeVolumes { stateful_set, .. } => {
                let set = self
                    .group
                    .sets()
                    .find(|set| set.names.stateful_set() == *stateful_set);
                let caches = self
                    .observed
                    .caches
                    .get(stateful_set)
                    .map(|caches| &caches.stateful_set);
                match set.zip(caches.or(self.observed.stateful_set.as_ref())) {
                    Some((set, found)) => volumes::change(self.client, set, found).await,
                    None => Ok(()),
                }
            }
            Action::Reset { pod, uid } => {
                if let Storage::Persistent { .. } = self.group.storage {
                    self.delete_disk(pod).await?;
                }
                self.delete_pod(pod, uid).await
            }
        }
    }

    async fn step(&mut self, step: &Step, memory: &mut ResourceState) -> Result<(), Apply> {
        match step {
            Step::RecordInitialized { group_id } => {
                let done = Initialization::Done {
                    group_id: group_id.clone(),
                };
                *self.secret = record(self.client, self.group, self.secret, done).await?;
                return Ok(());
            }
            Step::Initialize { member, .. } if self.secret.initialization == Initialization::Never => {
                let asked = Initialization::Asked {
                    group_id: uuid::Uuid::new_v4().to_string(),
                    member: member.clone(),
                };
                *self.secret = record(self.client, self.group, self.secret, asked).await?;
            }
            // Forget the new member's identity before sending it, so that it is sent at most once.
            Step::Join { .. } => memory.offer = None,
            _ => {}
        }
        let group_id = match &self.secret.initialization {
            Initialization::Never => "",
            Initialization::Asked { group_id, .. } | Initialization::Done { group_id } => group_id,
        };
        let admin_endpoints = observe::admin_endpoints(self.group, self.observed.pods.values());
        let offer = self
            .members
            .execute(step, &admin_endpoints, group_id, &self.secret.token)
            .await?;
        if offer.is_some() {
            memory.offer = offer;
        }
        Ok(())
    }

    async fn vacate(&self) -> Result<(), Apply> {
        let set = self.observed.stateful_set.as_ref();
        if let Some(set) = set.filter(|_| has_other_template(self.group, self.observed)) {
            volumes::delete_stateful_set(self.client, self.group, &set.uid, PropagationPolicy::Background)
                .await?;
        }
        // No client is served until these pods are gone, and a node that is down never confirms that, so overdue ones are
        // deleted by force. A member that still runs behind a partition cannot join the restored group.
        for pod in &self.observed.leaving_pods {
            let seconds = if pod.is_overdue { 0 } else { VACATE_SECONDS };
            self.delete_pod_within(&pod.name, &pod.uid, Some(seconds)).await?;
        }
        Ok(())
    }

    async fn delete_pod(&self, name: &str, uid: &str) -> Result<(), Apply> {
        // A lost node has no kubelet to confirm the end. Only a member that has left the group is deleted this way.
        let is_lost = self.observed.pods.get(name).is_some_and(|pod| pod.is_lost);
        let seconds = (is_lost && self.observed.has_left(name)).then_some(0);
        self.delete_pod_within(name, uid, seconds).await
    }

    /// Deletes a pod by UID, so that a newer pod of the same name is left alone. `seconds` replaces its grace period.
    async fn delete_pod_within(&self, name: &str, uid: &str, seconds: Option<u32>) -> Result<(), Apply> {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &self.group.names.namespace);
        let mut params = DeleteParams::default().preconditions(Preconditions {
            uid: Some(uid.to_owned()),
            ..Preconditions::default()
        });
        params.grace_period_seconds = seconds;
        is_gone(api.delete(name, &params).await, || {
            format!("deleting the pod {name}")
        })
    }

    /// Deletes the volume claim of a pod. Kubernetes removes the claim once the pod is gone, and the next pod gets an
    /// empty volume.
    async fn delete_disk(&self, pod: &str) -> Result<(), Apply> {
        let name = self.group.names.volume_claim_of(pod);
        let api: Api<PersistentVolumeClaim> =
            Api::namespaced(self.client.clone(), &self.group.names.namespace);
        is_gone(api.delete(&name, &DeleteParams::default()).await, || {
            format!("deleting the volume claim {name}")
        })
    }
}

pub(crate) fn is_gone<T>(outcome: Result<T, kube::Error>, what: impl Fn() -> String) -> Result<(), Apply> {
    match outcome {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        Err(source) => Err(Apply::Api { what: what(), source }),
    }
}

/// Writes the status of the resource with this namespace and name.
pub(crate) async fn status<K: Resource<DynamicType = ()>>(
    client: &Client,
    (namespace, name): (&str, &str),
    status: &(impl serde::Serialize + Sync),
) -> Result<(), Apply> {
    // The response has the spec too, which `K` may be unable to hold.
    let api: Api<DynamicObject> =
        Api::namespaced_with(client.clone(), namespace, &ApiResource::erase::<K>(&()));
    let body = json!({
        "apiVersion": K::api_version(&()),
        "kind": K::kind(&()),
        "metadata": {"name": name},
        "status": status,
    });
    api.patch_status(
        name,
        &PatchParams::apply(STATUS_MANAGER).force(),
        &Patch::Apply(&body),
    )
    .await
    .map(drop)
    .map_err(|source| Apply::Api {
        what: "writing the status".to_owned(),
        source,
    })
}

/// The server-side apply field manager for status writes.
const STATUS_MANAGER: &str = "quorate-operator-status";

//! The custom resources as of commit 693aa96.

use std::borrow::Cow;
use std::collections::BTreeMap;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::core::object::{HasSpec, HasStatus};
use kube::core::{ApiResource, NamespaceResourceScope, ObjectMeta};
use kube::{CustomResourceExt, Resource};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};

use super::released;
use crate::Bytes;
use crate::config::*;
pub use crate::resources::PodPart as Affinity;
use crate::resources::*;

fn empty<T: DeserializeOwned>() -> T {
    with_defaults("{}")
}

/// `required` has a placeholder for each field without a default.
fn with_defaults<T: DeserializeOwned>(required: &str) -> T {
    serde_json::from_str(required).expect("every other field has a default")
}

released! {
    GroupSpec => CommonSpec, empty();
    replicas: i32,
    hibernate: bool,
    image: Option<String>,
    image_pull_policy: Option<ImagePullPolicy>,
    image_pull_secrets: Vec<LocalName>,
    resources: Resources,
    storage: StorageSpec,
    service: ServiceSpec,
    timing: Timing,
    durability: Durability,
    scheduling: Scheduling,
    pod: PodSpec,
    inherited_metadata: Option<InheritedMetadata>,
    pod_disruption_budget: PodDisruptionBudgetSpec,
    pod_monitor: PodMonitorSpec,
    network_policy: Option<NetworkPolicySpec>,
    tls: TlsSpec,
    log_level: String,
    log_format: LogFormat,
    drain_seconds: i32,
    upgrade: UpgradeSpec,
    backup: Option<BackupSpec> [map],
}

released! {
    Scheduling => SchedulingSpec, empty();
    node_selector: BTreeMap<String, String>,
    tolerations: Vec<Toleration>,
    spread: Spread,
    priority_class_name: Option<String>,
    scheduler_name: Option<String>,
    affinity: Option<PodPart>,
    topology_spread_constraints: Vec<TopologySpreadConstraint> [each],
}

released! {
    TopologySpreadConstraint => SpreadConstraint, with_defaults(r#"{"topologyKey": ""}"#);
    topology_key: String,
    max_skew: i32,
    when_unsatisfiable: WhenUnsatisfiable,
}

released! {
    PodSpec => PodOptions, empty();
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
    security_context: Option<PodSecurityContext> [map],
    env: Vec<EnvVar>,
    volumes: Vec<Volume>,
    volume_mounts: Vec<VolumeMount> [each],
}

released! {
    PodSecurityContext => PodSecurityOptions, empty();
    run_as_user: Option<i32>,
    run_as_group: Option<i32>,
    supplemental_groups: Vec<i32>,
    seccomp_profile: Option<SeccompProfile>,
}

released! {
    VolumeMount => VolumeMountSpec, with_defaults(r#"{"name": "", "mountPath": ""}"#);
    name: String,
    mount_path: String,
}

released! {
    RestoreFrom => RestoreSpec, with_defaults(r#"{"type": "Upload"}"#);
    type_: RestoreType,
    secret: Option<BackupSecret>,
    persistent_volume_claim: Option<BackupVolume>,
    archive: Option<FromArchive>,
    optional: bool,
}

released! {
    BackupSpec => BackupOptions, with_defaults(r#"{"archive": {"type": "S3"}}"#);
    schedule: Option<String>,
    keep: BackupKeep,
    archive: BackupArchive,
    trial_interval_days: i32,
    adopt_archive: bool,
    resources: Option<Resources>,
}

released! {
    BackupArchive => ArchiveSpec, with_defaults(r#"{"type": "S3"}"#);
    type_: ArchiveType,
    s3: Option<S3Archive>,
    persistent_volume_claim: Option<VolumeArchive>,
    encryption_secret_ref: Option<LocalName> [map],
}

released! {
    TftpCache => TftpCacheSpec, with_defaults(r#"{"name": ""}"#);
    name: String,
    replicas: i32,
    scheduling: Scheduling,
    limits: CacheLimits,
    storage: StorageSpec,
}

released! {
    KvCache => KvCacheSpec, with_defaults(r#"{"name": ""}"#);
    name: String,
    replicas: i32,
    scheduling: Scheduling,
    prefixes: Vec<String>,
    budget: Option<Bytes>,
    rate: Option<Bytes>,
    storage: StorageSpec,
}

released! {
    KvTokens => KvTokensSpec, empty();
    secret_ref: LocalName,
}

released! {
    KvClientTls => KvTlsSpec, empty();
    secret_ref: LocalName,
    client_ca_secret_ref: Option<LocalName> [map],
}

released! {
    AdcRegisteredUsers => AdcUsersSpec, with_defaults(r#"{"secretRef": {"name": ""}}"#);
    secret_ref: LocalName,
}

macro_rules! defaults {
    ($($old:ident),+) => {$(
        impl Default for $old {
            fn default() -> Self {
                empty()
            }
        }
    )+};
}

defaults!(Scheduling, PodSpec, PodSecurityContext);

released! {
    TftpHttp => TftpHttpSpec, empty();
    port: Option<i32>,
    limits: HttpLimits,
    tls: Option<ClientTls>,
    users_secret_ref: Option<LocalName> [map],
}

released! {
    TftpClusterSpec => TftpSpec, empty();
    group: GroupSpec,
    limits: TftpLimits,
    sources: Vec<TftpSource>,
    uploads: Vec<UploadRule>,
    names: Vec<NameRule>,
    map_file: Option<ConfigMapKey>,
    ignore_case: bool,
    http: Option<TftpHttp> [map],
    proxy_dhcp: Option<ProxyDhcp>,
    caches: Vec<TftpCache> [each],
    restore_from: Option<RestoreFrom> [map],
}

released! {
    KvClusterSpec => KvSpec, empty();
    group: GroupSpec,
    limits: KvLimits,
    conflicts: Vec<KvConflicts>,
    tokens: Option<KvTokens> [map],
    client_tls: Option<KvClientTls> [map],
    restore_from: Option<RestoreFrom> [map],
    caches: Vec<KvCache> [each],
}

released! {
    AdcHubSpec => AdcSpec, empty();
    group: GroupSpec,
    hub: AdcHubOptions,
    admission: AdcAdmission,
    registered_users: Option<AdcRegisteredUsers> [map],
    client_tls: Option<ClientTls>,
    frontends: AdcFrontends,
    limits: AdcLimits,
    restore_from: Option<RestoreFrom> [map],
}

/// Gives released types the schemas of their successors.
macro_rules! schemas {
    ($($old:ident => $new:ident,)+) => {$(
        impl JsonSchema for $old {
            fn schema_name() -> Cow<'static, str> {
                stringify!($old).into()
            }

            fn json_schema(generator: &mut SchemaGenerator) -> Schema {
                $new::json_schema(generator)
            }
        }
    )+};
}

schemas! {
    GroupSpec => CommonSpec,
    PodSpec => PodOptions,
    PodSecurityContext => PodSecurityOptions,
    VolumeMount => VolumeMountSpec,
    Scheduling => SchedulingSpec,
    TopologySpreadConstraint => SpreadConstraint,
    TftpCache => TftpCacheSpec,
    KvCache => KvCacheSpec,
    KvTokens => KvTokensSpec,
    KvClientTls => KvTlsSpec,
    AdcRegisteredUsers => AdcUsersSpec,
    RestoreFrom => RestoreSpec,
    BackupSpec => BackupOptions,
    BackupArchive => ArchiveSpec,
    TftpLimits => TftpOptions,
    HttpLimits => HttpPortOptions,
    KvLimits => KvOptions,
    AdcHubOptions => AdcGeneralOptions,
    AdcAdmission => AdcAdmissionOptions,
    AdcLimits => AdcLimitOptions,
    TftpHttp => TftpHttpSpec,
    TftpClusterSpec => TftpSpec,
    KvClusterSpec => KvSpec,
    AdcHubSpec => AdcSpec,
    TftpCluster => TftpResource,
    KvCluster => KvResource,
    AdcHub => AdcResource,
}

/// Defines what `kube::CustomResource` derives, with the names and the CRD of the successor.
macro_rules! released_resource {
    ($old:ident($spec:ident) => $new:ident) => {
        #[doc = concat!("[`", stringify!($new), "`] as of commit 693aa96. It lacks newer options.")]
        #[derive(Debug, Clone, PartialEq, Deserialize)]
        pub struct $old {
            /// The object's name, labels and annotations.
            pub metadata: ObjectMeta,
            /// The desired state.
            pub spec: $spec,
            /// What the operator has observed.
            pub status: Option<GroupStatus>,
        }

        impl $old {
            /// An object without a namespace or a status.
            pub fn new(name: &str, spec: $spec) -> Self {
                let metadata = ObjectMeta {
                    name: Some(name.to_owned()),
                    ..ObjectMeta::default()
                };
                Self {
                    metadata,
                    spec,
                    status: None,
                }
            }
        }

        impl Serialize for $old {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let Self {
                    metadata,
                    spec,
                    status,
                } = self.clone();
                $new {
                    metadata,
                    spec: spec.into(),
                    status: status.map(Into::into),
                }
                .serialize(serializer)
            }
        }

        impl Resource for $old {
            type DynamicType = ();
            type Scope = NamespaceResourceScope;

            fn kind((): &()) -> Cow<'_, str> {
                $new::kind(&())
            }
            fn group((): &()) -> Cow<'_, str> {
                $new::group(&())
            }
            fn version((): &()) -> Cow<'_, str> {
                $new::version(&())
            }
            fn plural((): &()) -> Cow<'_, str> {
                $new::plural(&())
            }
            fn meta(&self) -> &ObjectMeta {
                &self.metadata
            }
            fn meta_mut(&mut self) -> &mut ObjectMeta {
                &mut self.metadata
            }
        }

        impl CustomResourceExt for $old {
            fn crd() -> CustomResourceDefinition {
                $new::crd()
            }
            fn crd_name() -> &'static str {
                $new::crd_name()
            }
            fn api_resource() -> ApiResource {
                $new::api_resource()
            }
            fn shortnames() -> &'static [&'static str] {
                $new::shortnames()
            }
        }

        impl HasSpec for $old {
            type Spec = $spec;

            fn spec(&self) -> &$spec {
                &self.spec
            }
            fn spec_mut(&mut self) -> &mut $spec {
                &mut self.spec
            }
        }

        impl HasStatus for $old {
            type Status = GroupStatus;

            fn status(&self) -> Option<&GroupStatus> {
                self.status.as_ref()
            }
            fn status_mut(&mut self) -> &mut Option<GroupStatus> {
                &mut self.status
            }
        }
    };
}

released_resource!(TftpCluster(TftpClusterSpec) => TftpResource);
released_resource!(KvCluster(KvClusterSpec) => KvResource);
released_resource!(AdcHub(AdcHubSpec) => AdcResource);

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn released_resources_read_and_write_the_same_json() {
        fn written<T: Serialize + DeserializeOwned>() -> Value {
            let spec = json!({"replicas": 5, "http": {"port": 81}, "limits": {"connectionsMax": 7}});
            json!(T::deserialize(json!({"metadata": {"name": "a"}, "spec": spec})).unwrap())
        }
        assert_eq!(written::<TftpCluster>(), written::<TftpResource>());
        assert_eq!(written::<KvCluster>(), written::<KvResource>());
        assert_eq!(written::<AdcHub>(), written::<AdcResource>());
    }
}

//! The custom resources as of commit 693aa96.

use std::borrow::Cow;

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::core::object::{HasSpec, HasStatus};
use kube::core::{ApiResource, NamespaceResourceScope, ObjectMeta};
use kube::{CustomResourceExt, Resource};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};

use super::released;
use crate::config::*;
pub use crate::resources::PodPart as Affinity;
use crate::resources::*;
use crate::services::kv::resource::KvClientTls;

fn empty<T: DeserializeOwned>() -> T {
    serde_json::from_str("{}").expect("every field of a spec has a default")
}

released! {
    TftpHttp => TftpHttpSpec, empty();
    port: Option<i32>,
    limits: HttpLimits,
    tls: Option<ClientTls>,
    users_secret_ref: Option<LocalName>,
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
    caches: Vec<TftpCache>,
    restore_from: Option<RestoreFrom>,
}

released! {
    KvClusterSpec => KvSpec, empty();
    group: GroupSpec,
    limits: KvLimits,
    conflicts: Vec<KvConflicts>,
    tokens: Option<KvTokens>,
    client_tls: Option<KvClientTls>,
    restore_from: Option<RestoreFrom>,
    caches: Vec<KvCache>,
}

released! {
    AdcHubSpec => AdcSpec, empty();
    group: GroupSpec,
    hub: AdcHubOptions,
    admission: AdcAdmission,
    registered_users: Option<AdcRegisteredUsers>,
    client_tls: Option<ClientTls>,
    frontends: AdcFrontends,
    limits: AdcLimits,
    restore_from: Option<RestoreFrom>,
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
                    status,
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

//! The Kubernetes boilerplate that all kinds of custom resources share: names, columns, subresources and common rules.

use kube::core::{ApiResource, GroupVersionKind};

use super::API_GROUP;
use crate::ServiceKind;

/// A kind of custom resource.
#[derive(Debug, PartialEq, Eq)]
pub struct Kind {
    /// The `kind` of its objects, such as `TftpCluster`.
    pub kind: &'static str,
    /// Its name in the paths of the API, such as `tftpclusters`.
    pub plural: &'static str,
    /// The short name for `kubectl`, such as `tftp`.
    pub short: &'static str,
    /// The service that its groups run.
    pub service: ServiceKind,
}

impl Kind {
    /// The kind's [`ApiResource`], for dynamic API requests.
    #[must_use]
    pub fn api_resource(&self) -> ApiResource {
        let kind = GroupVersionKind::gvk(API_GROUP, "v1alpha1", self.kind);
        ApiResource::from_gvk_with_plural(&kind, self.plural)
    }
}

/// Defines a kind of custom resource, and its names as `KIND`. Its spec has the given fields and those of
/// [`CommonSpec`](super::CommonSpec).
///
/// ```ignore
/// resource! {
///     Echo, "EchoServer", "echoservers", "echo", "A highly available echo server.";
///     /// The desired state of an echo server.
///     pub struct EchoServerSpec {
///         /// Limits for packets and clients.
///         #[serde(default)]
///         pub limits: EchoLimits,
///     }
/// }
/// ```
macro_rules! resource {
    (
        $service:ident, $kind:tt, $plural:tt, $short:tt, $about:tt;
        $(#[$attribute:meta])*
        pub struct $spec:ident { $($fields:tt)* }
    ) => {
        pub(crate) const KIND: $crate::resources::Kind = $crate::resources::Kind {
            kind: $kind,
            plural: $plural,
            short: $short,
            service: $crate::ServiceKind::$service,
        };

        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[derive(kube::CustomResource, kube::KubeSchema)]
        #[serde(rename_all = "camelCase")]
        #[kube(
            group = "quorate.dev",
            version = "v1alpha1",
            kind = $kind,
            plural = $plural,
            shortname = $short,
            category = "quorate",
            namespaced,
            status = "crate::resources::ResourceStatus",
            derive = "PartialEq",
            doc = $about,
            scale(
                spec_replicas_path = ".spec.replicas",
                status_replicas_path = ".status.replicas",
                label_selector_path = ".status.selector"
            ),
            printcolumn(
                name = "Ready",
                type_ = "string",
                json_path = ".status.conditions[?(@.type=='Ready')].status"
            ),
            printcolumn(name = "Leader", type_ = "string", json_path = ".status.leader.name"),
            printcolumn(name = "Members", type_ = "string", json_path = ".status.membersReady"),
            printcolumn(name = "Version", type_ = "string", json_path = ".status.version"),
            printcolumn(name = "Route", type_ = "string", json_path = ".status.route", priority = 1),
            printcolumn(name = "Address", type_ = "string", json_path = ".status.addresses[0]", priority = 1),
            printcolumn(name = "Endpoint", type_ = "string", json_path = ".status.endpoints[0].url", priority = 1),
            printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
            validation = Rule::new("self.metadata.name.size() <= 40")
                .message("the name may have at most 40 characters: it is the prefix of pod and Service names"),
            validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')").message(
                "the name must begin with a letter and have only lowercase letters, digits and '-': it names Services"
            )
        )]
        #[x_kube(validation = Rule::new("!self.service.hostNetwork || self.scheduling.spread == 'Required'").message(
            "`scheduling.spread` must be 'Required' with `service.hostNetwork`: members on one node would conflict over ports"
        ))]
        #[x_kube(validation = Rule::new(
            "!has(self.service.addresses) || !has(self.pod.securityContext) || !has(self.pod.securityContext.runAsUser)"
        ).message(
            "`pod.securityContext.runAsUser` may not be set with `service.addresses`: such pods start as root and switch to UID 65532"
        ))]
        #[x_kube(validation = Rule::new("!self.hibernate || self.storage.type == 'PersistentVolume'").message(
            "`storage.type` must be 'PersistentVolume' with `hibernate`: other disks are lost with their pods"
        ))]
        // Removing a member requires a running group. After a scale-down during hibernation, the stopped members would
        // still count as voters, and the remaining ones might not form a quorum.
        #[x_kube(validation = Rule::new("!oldSelf.hibernate || self.replicas >= oldSelf.replicas").message(
            "`replicas` may not be lowered while the group hibernates: members must be running to leave it"
        ))]
        $(#[$attribute])*
        #[non_exhaustive]
        pub struct $spec {
            /// The fields that all kinds share.
            #[serde(flatten)]
            pub group: $crate::resources::CommonSpec,
            $($fields)*
        }
    };
}
pub(crate) use resource;

//! `AdcHub`: a replicated chat hub.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{AdcAdmissionOptions, AdcFrontends, AdcGeneralOptions, AdcLimitOptions};
use crate::resources::{ClientTls, RestoreSpec, SecretKeyRef, resource};

resource! {
    Adc, "AdcHub", "adchubs", "adc",
    "A highly available ADC chat hub: users keep their slots and nicks across a failover.";
    /// The desired state of a chat hub.
    #[x_kube(
        validation = crate::resources::restore_from_stays(),
        validation = crate::resources::archive_is_named()
    )]
    pub struct AdcHubSpec {
        /// The hub's name and description, its addresses, and its chat history.
        #[serde(default)]
        pub hub: AdcGeneralOptions,
        /// Who may log in, and the requirements for users.
        #[serde(default)]
        pub admission: AdcAdmissionOptions,
        /// Registered users that the hub imports from a Secret.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub registered_users: Option<AdcUsersSpec>,
        /// TLS for clients that connect to `adcs://`. Plain connections (`adc://`) use the same port.
        /// Default: a self-signed certificate that the hub makes.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub client_tls: Option<ClientTls>,
        /// Which members accept users. `EveryMember`: the Service routes to all members; a leader change disconnects only
        /// the users of a virtual IP, and a member's failure only its own. `Leader`: the Service routes to the leader only.
        /// Immutable. Default: `EveryMember`.
        #[serde(default)]
        #[x_kube(validation = Rule::new("self == oldSelf").message("`frontends` may not be changed: it determines whether Kubernetes or the leader writes the Service's EndpointSlices"))]
        pub frontends: AdcFrontends,
        /// Limits on connections, messages and stored data.
        #[serde(default)]
        pub limits: AdcLimitOptions,
        /// The backup to restore the new hub from, as written by `kubectl quorate backup`: registered users, bans,
        /// mutes, topic, history and audit log. It is used once, at bootstrap; later it may be removed, but not added
        /// or changed. If unset, the hub starts empty.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub restore_from: Option<RestoreSpec>,
    }
}

/// Registered users that the hub imports from a Secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct AdcUsersSpec {
    /// A Secret with the key `users.json`: `[{"nick": ..., "password": ..., "class": "operator"}]`. A class is
    /// `registered`, `operator` or `owner`. The hub reloads the Secret when it changes.
    pub secret_ref: SecretKeyRef,
}

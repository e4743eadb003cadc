//! `AdcHub`: a replicated chat hub.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{AdcAdmission, AdcFrontends, AdcHubOptions, AdcLimits};
use crate::resources::{ClientTls, LocalName, RestoreFrom, resource};

resource! {
    Adc, "AdcHub", "adchubs", "adc",
    "A hub for clients of the ADC protocol that survives its machines: users keep their places and their names.";
    /// The wanted state of a chat hub.
    #[x_kube(
        validation = crate::resources::restore_from_stays(),
        validation = crate::resources::archive_is_named()
    )]
    pub struct AdcHubSpec {
        /// What the hub says of itself, its addresses, and its chat history.
        #[serde(default)]
        pub hub: AdcHubOptions,
        /// Who may come in, and what a user needs.
        #[serde(default)]
        pub admission: AdcAdmission,
        /// Registered users that the hub takes from a Secret.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub registered_users: Option<AdcRegisteredUsers>,
        /// TLS for clients that connect to `adcs://`. Plain connections (`adc://`) use the same port.
        /// Default: plain connections only.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub client_tls: Option<ClientTls>,
        /// Which members take users in. `EveryMember`: all of them; the Service leads to every member, a change
        /// of leader disconnects nobody, and the loss of a member only its own users. `Leader`: the leader alone;
        /// the Service leads to it. May not be changed. Default: `EveryMember`.
        #[serde(default)]
        #[x_kube(validation = Rule::new("self == oldSelf").message("`frontends` may not be changed: the Service's endpoints have another owner then"))]
        pub frontends: AdcFrontends,
        /// Limits for connections, messages and what the hub keeps.
        #[serde(default)]
        pub limits: AdcLimits,
        /// The backup with which the new hub begins, as `kubectl quorate backup` writes it: registered users,
        /// bans, mutes, topic, history and audit. It is used once; later it may be removed, but neither added nor
        /// changed. Without it the hub begins empty.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub restore_from: Option<RestoreFrom>,
    }
}

/// Registered users that the hub takes from a Secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AdcRegisteredUsers {
    /// A Secret with the key `users.json`: `[{"nick": ..., "password": ..., "class": "operator"}]`. A class
    /// is `registered`, `operator` or `owner`. The hub follows changes of the Secret.
    pub secret_ref: LocalName,
}

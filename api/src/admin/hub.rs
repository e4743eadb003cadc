//! Bodies of `/v1/adc/...`: who is on the hub, and what operators order.

use serde::{Deserialize, Serialize};

/// A user: `GET /v1/adc/users` answers a list of these.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubUser {
    /// Its session id (SID).
    pub sid: String,
    /// Its nick.
    pub nick: String,
    /// `guest`, `registered`, `operator` or `owner`.
    pub class: String,
    /// The IP address from which it connects.
    pub address: String,
    /// Its IP address of the other family, if it has proved one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_address: Option<String>,
    /// Its client id (CID).
    pub cid: String,
    /// The node id of the member that serves it; none while it is disconnected and its place is kept.
    pub member: Option<u64>,
    /// When it came in, in seconds since the Unix epoch.
    pub since_unix_seconds: u64,
}

/// A ban: `GET /v1/adc/bans` answers a list of these.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubBan {
    /// Number of the ban, by which it is lifted.
    pub id: u64,
    /// Who is banned: `nick bob`, `cid ...`, `address 10.0.0.0/8`.
    pub target: String,
    /// When the ban ends, in seconds since the Unix epoch; none if it lasts until it is lifted.
    pub until_unix_seconds: Option<u64>,
    /// Who made the ban: an operator's nick, or a name such as `the admin port`.
    pub by: String,
    /// Why the user was banned.
    pub reason: String,
}

/// A registered user: `GET /v1/adc/accounts` answers a list of these. Passwords are never told.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubAccount {
    /// Its nick.
    pub nick: String,
    /// `registered`, `operator` or `owner`.
    pub class: String,
}

/// An entry of the hub's audit: `GET /v1/adc/audit` answers a list of these, oldest first. Whatever changes
/// something is in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubAudit {
    /// When it was done, in seconds since the Unix epoch.
    pub unix_seconds: u64,
    /// Who did it: a nick, or a name such as `the admin port`.
    pub by: String,
    /// What was done, in words.
    pub what: String,
}

/// An order: the body of `POST /v1/adc/orders`, to the leader. It is answered with a [`HubDone`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum HubOrder {
    /// Disconnects a user, who may come back.
    Kick {
        /// The user's nick.
        nick: String,
        /// What the user is told.
        reason: String,
    },
    /// Keeps somebody out.
    Ban {
        /// A nick, `cid:CID`, an address, or a network such as `10.0.0.0/8`.
        target: String,
        /// For how many seconds; without it until the ban is lifted.
        #[serde(default)]
        seconds: Option<u64>,
        /// What the banned are told.
        reason: String,
    },
    /// Lifts a ban.
    Unban {
        /// Number of the ban.
        id: u64,
    },
    /// Silences a nick in the main chat.
    Mute {
        /// The nick.
        nick: String,
        /// For how many seconds; without it until [`HubOrder::Unmute`].
        #[serde(default)]
        seconds: Option<u64>,
    },
    /// Lets a nick speak again.
    Unmute {
        /// The nick.
        nick: String,
    },
    /// Sends a user to another hub.
    Redirect {
        /// The user's nick.
        nick: String,
        /// Address of the other hub, or several addresses separated by commas, of which the client may
        /// choose.
        address: String,
        /// What the user is told.
        reason: String,
        /// Whether the user's client may forget this hub.
        #[serde(default)]
        permanent: bool,
    },
    /// Sets or clears the topic.
    Topic {
        /// The new topic; none clears it.
        #[serde(default)]
        topic: Option<String>,
    },
    /// Registers a nick, or changes its class and password.
    PutAccount {
        /// The nick.
        nick: String,
        /// `registered`, `operator` or `owner`.
        class: String,
        /// The password with which the nick's owner logs in.
        password: String,
    },
    /// Removes a registered user.
    RemoveAccount {
        /// The user's nick.
        nick: String,
    },
}

/// The answer to an order that was carried out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubDone {
    /// What was done, in words.
    pub done: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_are_read() {
        let order: HubOrder =
            serde_json::from_str(r#"{"order":"ban","target":"bob","reason":"spam"}"#).unwrap();
        let ban = HubOrder::Ban {
            target: "bob".to_owned(),
            seconds: None,
            reason: "spam".to_owned(),
        };
        assert!(order == ban);
        let order = HubOrder::PutAccount {
            nick: "op".to_owned(),
            class: "owner".to_owned(),
            password: "x".to_owned(),
        };
        assert_eq!(
            serde_json::to_string(&order).unwrap(),
            r#"{"order":"putAccount","nick":"op","class":"owner","password":"x"}"#
        );
    }
}

//! Bodies of `/v1/adc/...`: the hub's users, bans, accounts and bots, and moderation commands.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A connected user. `GET /v1/adc/users` returns a list of these.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubUser {
    /// The user's session id (SID).
    pub sid: String,
    /// The user's nick.
    pub nick: String,
    /// `guest`, `registered`, `operator` or `owner`.
    pub class: String,
    /// The IP address that the user connects from.
    pub address: String,
    /// The user's address in the other IP family, if the client has verified one (HBRI).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub second_address: Option<String>,
    /// The user's client id (CID).
    pub cid: String,
    /// Node id of the member that serves the user; `None` while the user is disconnected and the hub reserves the slot.
    pub member: Option<u64>,
    /// Login time in Unix seconds.
    pub since_unix_seconds: u64,
}

/// A ban. `GET /v1/adc/bans` returns a list of these.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubBan {
    /// The ban's id, used to lift it.
    pub id: u64,
    /// Who is banned: `nick bob`, `cid ...`, `address 10.0.0.0/8`.
    pub target: String,
    /// Expiry time in Unix seconds; `None` for a permanent ban.
    pub until_unix_seconds: Option<u64>,
    /// Who made the ban: an operator's nick, or a name such as `the admin port`.
    pub by: String,
    /// Why the user was banned.
    pub reason: String,
}

/// A registered user. `GET /v1/adc/accounts` returns a list of these, never with passwords.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubAccount {
    /// The account's nick.
    pub nick: String,
    /// `registered`, `operator` or `owner`.
    pub class: String,
}

/// An entry of the hub's audit log, which records every change. `GET /v1/adc/audit` returns a list of these, oldest
/// first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubAudit {
    /// Time of the change in Unix seconds.
    pub unix_seconds: u64,
    /// Who did it: a nick, or a name such as `the admin port`.
    pub by: String,
    /// Description of the change.
    pub what: String,
}

/// A mute. `GET /v1/adc/mutes` returns a list of these.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubMute {
    /// The muted nick, in the form in which nicks are compared.
    pub nick: String,
    /// Expiry time in Unix seconds; `None` if the mute lasts until it is lifted.
    pub until_unix_seconds: Option<u64>,
    /// Who made the mute.
    pub by: String,
}

/// A session that has ended. `GET /v1/adc/logins` returns a list of these, in the order of their ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubLogin {
    /// The user's nick.
    pub nick: String,
    /// The user's client id (CID).
    pub cid: String,
    /// The IP address that the user connected from.
    pub address: String,
    /// `guest`, `registered`, `operator` or `owner`.
    pub class: String,
    /// Login time in Unix seconds.
    pub since_unix_seconds: u64,
    /// Departure time in Unix seconds.
    pub until_unix_seconds: u64,
    /// How the session ended, such as `left` or `kicked by ann`.
    pub ending: String,
}

/// The response to `GET /v1/adc/events`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubEvents {
    /// The events, oldest first; empty if none happened during the wait.
    pub events: Vec<HubEvent>,
    /// The value of `from` for the next request.
    pub next: u64,
    /// Whether events since `from` are missing, because the leader no longer has them.
    pub missed: bool,
}

/// One event in the hub.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubEvent {
    /// The event's number, which is the same on every member.
    pub number: u64,
    /// Time of the event in Unix seconds.
    pub unix_seconds: u64,
    /// `login`, `departure`, `chat` or `order`; for the bot that a user addresses also `command` or `private`. Later
    /// versions may add kinds.
    pub kind: String,
    /// The user's nick; for an order, its author.
    pub nick: String,
    /// The user's client id (CID); `None` for an order.
    pub cid: Option<String>,
    /// The user's IP address; `None` for an order.
    pub address: Option<String>,
    /// The user's class; `None` for an order.
    pub class: Option<String>,
    /// The message, the command without its prefix, how the session ended, or what the order did. Empty for a login.
    pub text: String,
}

/// The body of `POST /v1/adc/import`, sent to the leader: accounts and bans of another hub. It changes no existing ones.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct HubImport {
    /// The accounts to create.
    pub accounts: Vec<HubNewAccount>,
    /// The targets to ban permanently, as in [`HubOrder::Ban`].
    pub bans: Vec<String>,
    /// Whether to report the result without changing anything.
    pub dry_run: bool,
}

/// An account in a [`HubImport`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HubNewAccount {
    /// The nick.
    pub nick: String,
    /// `registered`, `operator` or `owner`.
    pub class: String,
    /// The password, 1 to 256 bytes.
    pub password: String,
}

/// The response to a [`HubImport`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubImported {
    /// Number of new accounts.
    pub accounts: usize,
    /// Number of new bans.
    pub bans: usize,
    /// Number of entries that the hub already had.
    pub unchanged: usize,
    /// The entries that were left out, each with the reason.
    pub conflicts: Vec<String>,
}

/// The response to a [`HubImport`], with the accounts that may moderate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct HubImportReport {
    /// The counts and the conflicts.
    #[serde(flatten)]
    pub imported: HubImported,
    /// The new operators and owners.
    pub privileged: Vec<HubAccount>,
}

/// The body of `POST /v1/adc/accounts/rename`, sent to the leader. The account keeps its class and password.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct HubRename {
    /// The account's nick.
    pub nick: String,
    /// Its new nick.
    pub new_nick: String,
}

impl HubRename {
    /// The request that gives the account `nick` the nick `new_nick`.
    #[must_use]
    pub const fn new(nick: String, new_nick: String) -> Self {
        Self { nick, new_nick }
    }
}

/// A bot. `GET /v1/adc/bots` returns a list of these, and `POST /v1/adc/bots` adds or replaces one on the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct HubBot {
    /// The nick in the user list.
    pub nick: String,
    /// The name of the admin token that acts as this bot.
    pub token: String,
    /// The description in the user list.
    #[serde(default)]
    pub description: String,
    /// The bot's commands without their prefix, such as `weather`, each with its text for `+help`.
    #[serde(default)]
    pub commands: BTreeMap<String, String>,
}

impl HubBot {
    /// A bot without a description or commands.
    #[must_use]
    pub const fn new(nick: String, token: String) -> Self {
        Self {
            nick,
            token,
            description: String::new(),
            commands: BTreeMap::new(),
        }
    }
}

/// The body of `POST /v1/adc/say`, sent to the leader with a bot's token. The response is a [`HubDone`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[non_exhaustive]
pub struct HubBotMessage {
    /// The message, at most 4096 bytes.
    pub text: String,
    /// The only user who gets the message: a nick, `cid:CID` or `sid:SID`. If unset, all users get it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Whether the client of `to` shows it as a private message instead of in the main chat.
    #[serde(default)]
    pub private: bool,
    /// The number of the event that this responds to. The hub sends one response for each event, so a retry is safe.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<u64>,
}

/// A moderation command: the body of `POST /v1/adc/orders`, sent to the leader. The response is a [`HubDone`].
///
/// An order about a user also accepts `cid:CID`, `sid:SID` or `nick:NICK` in place of the nick.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum HubOrder {
    /// Disconnects a user, who may come back.
    Kick {
        /// The user's nick.
        nick: String,
        /// The reason shown to the user.
        reason: String,
    },
    /// Bans a nick, a client or a network.
    Ban {
        /// A nick, `cid:CID`, an address, a network such as `10.0.0.0/8`, or a range such as `10.0.0.7-10.0.0.9`.
        target: String,
        /// Duration in seconds; permanent if unset.
        #[serde(default)]
        seconds: Option<u64>,
        /// The reason shown to banned users.
        reason: String,
    },
    /// Lifts a ban.
    Unban {
        /// The ban's id.
        id: u64,
    },
    /// Mutes a nick in the main chat.
    Mute {
        /// The nick.
        nick: String,
        /// Duration in seconds; if unset, until [`HubOrder::Unmute`].
        #[serde(default)]
        seconds: Option<u64>,
    },
    /// Lifts a mute.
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
        /// The reason shown to the user.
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
    /// Sends a message from the hub to all users.
    Announce {
        /// The message, at most 1024 bytes.
        text: String,
    },
    /// Sends a message from the hub to one user. The audit log does not record it.
    Tell {
        /// The user's nick.
        nick: String,
        /// The message, at most 1024 bytes.
        text: String,
    },
    /// Sends a message to the operators' chat. The audit log does not record it.
    TellOperators {
        /// The message, at most 1024 bytes.
        text: String,
    },
    /// Deletes the chat history.
    ClearHistory,
}

/// Response to a successful [`HubOrder`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubDone {
    /// Description of what the command did.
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

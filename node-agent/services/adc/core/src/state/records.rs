//! The records of the directory: users, accounts, bans, mutes and lines of chat.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use replication::NodeId;
use serde::{Deserialize, Serialize};

use super::LinkId;
use crate::message::{Cid, Sid, fields};

/// A user of the hub: either connected, or an orphan whose session is kept for a reconnect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// Session id: the name of the user in ADC lines.
    pub sid: Sid,
    /// Client id: stays the same when the client comes back.
    pub cid: Cid,
    /// The nick as the user wrote it.
    pub nick: Arc<str>,
    /// The nick as [`super::folded`] returns it, for comparisons.
    pub folded_nick: String,
    /// The user's `INF` fields, escaped, without `PD`.
    pub inf: Arc<str>,
    /// The address that the client connects from.
    pub address: IpAddr,
    /// Features that the client offered in `SUP`. They help to assign a returning client its old SID before it
    /// identifies itself.
    pub offer: String,
    /// The rights that the user came in with.
    pub class: Class,
    /// When the user came in, in milliseconds since the Unix epoch.
    pub since_unix_ms: u64,
    /// Where the user's connection is.
    pub home: Home,
}

impl User {
    /// When an orphan's session expires, in milliseconds since the Unix epoch.
    #[must_use]
    pub const fn orphan_until(&self) -> Option<u64> {
        match self.home {
            Home::Orphan { until_unix_ms } => Some(until_unix_ms),
            Home::Front { .. } => None,
        }
    }

    /// The user's validated address of the other IP family, if it is a dual-stack client (HBRI).
    #[must_use]
    pub fn second_address(&self) -> Option<IpAddr> {
        second_address(self.address, &self.inf)
    }
}

/// Finds in `INF` fields the address whose IP family differs from that of `first`. Such an address is always validated,
/// because the session strips any address that a client sets itself.
pub(super) fn second_address(first: IpAddr, inf: &str) -> Option<IpAddr> {
    let tag = if first.is_ipv4() { "I6" } else { "I4" };
    fields(inf).find_map(|field| field.strip_prefix(tag)?.parse().ok())
}

/// Where a user's connection is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Home {
    /// The user is connected to a member.
    Front {
        /// The member that has the connection.
        front: NodeId,
        /// The number of the connection at that member.
        link: LinkId,
    },
    /// The user has no connection, because its member failed or released it. The session is kept for a reconnect.
    Orphan {
        /// When the session expires, in milliseconds since the Unix epoch.
        until_unix_ms: u64,
    },
}

impl Home {
    /// The member that holds the connection; `None` for a disconnected user.
    #[must_use]
    pub const fn front(&self) -> Option<NodeId> {
        match self {
            Self::Front { front, .. } => Some(*front),
            Self::Orphan { .. } => None,
        }
    }

    /// The member that holds the connection, and the connection's id; `None` for a disconnected user.
    #[must_use]
    pub const fn link(&self) -> Option<(NodeId, LinkId)> {
        match self {
            Self::Front { front, link } => Some((*front, *link)),
            Self::Orphan { .. } => None,
        }
    }
}

/// What a user may do; a higher class may do all that a lower one may.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Class {
    /// A user without an account.
    #[default]
    Guest,
    /// A user with an account, but without further rights.
    Registered,
    /// May moderate: kick, ban, mute, redirect and set the topic.
    Operator,
    /// May also manage accounts.
    Owner,
}

impl Class {
    /// Every class, lowest first.
    pub const ALL: [Self; 4] = [Self::Guest, Self::Registered, Self::Operator, Self::Owner];

    /// The lowercase name, as people write it in commands.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Guest => "guest",
            Self::Registered => "registered",
            Self::Operator => "operator",
            Self::Owner => "owner",
        }
    }

    /// The value of `CT` in `INF` (ADC 1.0.3, INF); none for guests.
    #[must_use]
    pub const fn client_type(self) -> Option<u8> {
        match self {
            Self::Guest => None,
            Self::Registered => Some(2),
            Self::Operator => Some(4),
            Self::Owner => Some(16),
        }
    }
}

/// A password, encrypted with the group's key. It is not hashed, because ADC needs the password itself to check a
/// challenge response.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedPassword(pub Vec<u8>);

impl fmt::Debug for SealedPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SealedPassword")
    }
}

/// A registered nick.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The nick as it was registered.
    pub nick: String,
    /// What its owner may do; never [`Class::Guest`].
    pub class: Class,
    /// The password that the client has to prove.
    pub password: SealedPassword,
}

/// A ban: who may not come in, and for how long.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ban {
    /// Who is banned.
    pub target: BanTarget,
    /// When the ban ends, in milliseconds since the Unix epoch; never if `None`.
    pub until_unix_ms: Option<u64>,
    /// The reason that the banned are told.
    pub reason: String,
    /// Nick or name of the ban's author.
    pub by: String,
}

impl Ban {
    /// Whether the ban is in force at `unix_ms`, in milliseconds since the Unix epoch.
    pub(super) fn is_in_force(&self, unix_ms: u64) -> bool {
        self.until_unix_ms.is_none_or(|until| until > unix_ms)
    }

    /// Seconds that the ban still lasts at `unix_ms`; `None` if it never ends.
    #[must_use]
    pub fn left_s(&self, unix_ms: u64) -> Option<u64> {
        let left = |until: u64| until.saturating_sub(unix_ms).div_ceil(1000);
        self.until_unix_ms.map(left)
    }
}

/// Who is banned.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BanTarget {
    /// A nick, as [`super::folded`] returns it.
    Nick(String),
    /// A client, by its id.
    Cid(Cid),
    /// Addresses that share the first `prefix` bits with `address`.
    Network {
        /// Any address of the network.
        address: IpAddr,
        /// How many leading bits of `address` count.
        prefix: u8,
    },
    /// The addresses from `first` to `last`, which are of one IP family. Needs [`super::EXTENDED_FORMAT`].
    Range {
        /// The lowest address.
        first: IpAddr,
        /// The highest address.
        last: IpAddr,
    },
}

impl BanTarget {
    /// Whether the ban hits a user with this nick, client id, and any of these addresses.
    #[must_use]
    pub fn hits(&self, folded_nick: &str, cid: &Cid, addresses: &[IpAddr]) -> bool {
        match self {
            Self::Nick(nick) => nick == folded_nick,
            Self::Cid(banned) => banned == cid,
            Self::Network { .. } | Self::Range { .. } => addresses.iter().any(|address| self.holds(*address)),
        }
    }

    /// Whether this is a network or range that contains the address.
    #[must_use]
    pub fn holds(&self, address: IpAddr) -> bool {
        if let Self::Range { first, last } = self {
            return (*first..=*last).contains(&address);
        }
        let Self::Network {
            address: network,
            prefix,
        } = self
        else {
            return false;
        };
        match (network, address) {
            (IpAddr::V4(network), IpAddr::V4(address)) => {
                shares(network.to_bits().into(), address.to_bits().into(), 32, *prefix)
            }
            (IpAddr::V6(network), IpAddr::V6(address)) => {
                shares(network.to_bits(), address.to_bits(), 128, *prefix)
            }
            _ => false,
        }
    }
}

fn shares(one: u128, other: u128, bits: u32, prefix: u8) -> bool {
    let ignored = bits.saturating_sub(prefix.into());
    // With prefix 0 all bits are shifted out: every address is hit.
    (one ^ other).checked_shr(ignored).unwrap_or(0) == 0
}

impl fmt::Display for BanTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nick(nick) => write!(f, "nick {nick}"),
            Self::Cid(cid) => write!(f, "cid {cid}"),
            Self::Network { address, prefix } => write!(f, "address {address}/{prefix}"),
            Self::Range { first, last } => write!(f, "address {first}-{last}"),
        }
    }
}

/// A mute: its nick may not speak in the main chat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mute {
    /// When the mute ends, in milliseconds since the Unix epoch; never if `None`.
    pub until_unix_ms: Option<u64>,
    /// Nick or name of the mute's author.
    pub by: String,
}

/// A line of the main chat.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChatLine {
    /// The number of the [`super::Effect`] that told users this line.
    pub number: u64,
    /// When it was said, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// The SID that the speaker had then.
    pub sid: Sid,
    /// The nick that the speaker had then.
    pub nick: Arc<str>,
    /// The text, escaped.
    pub text: Arc<str>,
    /// Whether the text describes what the user does (`ME1`).
    pub third_person: bool,
}

//! The operations of the store, and the options of a request.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{KEY_BYTES_MAX, LogPosition, Refusal, Transaction, Value};

/// The longest timeout in milliseconds: one hour. Clients that want to wait longer use `blocking`.
pub const TIMEOUT_MS_MAX: u64 = 3_600_000;
/// The longest TTL in seconds: ten years. A key that must live longer needs no TTL.
pub const TTL_SECONDS_MAX: u64 = 315_360_000;
/// Default number of keys or journal entries in one response.
pub const LIMIT: usize = 100;
/// Maximum number of keys or journal entries in one response.
pub const LIMIT_MAX: u64 = 1000;
/// The keys and values of a transaction may total this multiple of the maximum value size.
const TRANSACTION_FACTOR: usize = 2;

/// A request to the store. The HTTP API, the gRPC API and the Rust client all use this type.
// The doc comment of each variant is its summary in `docs/openapi.json`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename_all = "camelCase"))]
pub enum Operation {
    /// Reads the value of a key.
    Get {
        /// The key to read.
        key: Arc<str>,
    },
    /// Stores a value.
    Set {
        /// The key to write.
        key: Arc<str>,
        /// The new value.
        value: Value,
        /// The key's TTL or lease.
        lifetime: Lifetime,
    },
    /// Deletes a key.
    Delete {
        /// The key to delete.
        key: Arc<str>,
    },
    /// Compare-and-swap: stores a new value if the key has the expected one. An empty expected value also matches an
    /// absent key.
    Swap {
        /// The key to compare and write.
        key: Arc<str>,
        /// The expected value.
        old: Value,
        /// The value to store if the comparison succeeds.
        new: Value,
        /// The key's TTL or lease after the swap.
        lifetime: Lifetime,
    },
    /// Lists the keys with a prefix in key order, with their values.
    Range {
        /// The key prefix; empty for all keys.
        prefix: Arc<str>,
        /// Only keys that sort after this one are listed.
        after: Option<Arc<str>>,
        /// Maximum number of keys to list.
        limit: usize,
    },
    /// Atomically deletes the first 128 keys with a prefix. `more` reports whether others remain.
    DeleteRange {
        /// The key prefix; empty for all keys.
        prefix: Arc<str>,
    },
    /// Atomically executes `then` if all comparisons hold, otherwise `else`.
    Transact(Transaction),
    /// Grants a lease.
    GrantLease {
        /// The lease's TTL in milliseconds.
        ttl_ms: u64,
    },
    /// Returns the keys and the remaining TTL of a lease.
    Lease {
        /// ID of the lease.
        lease: u64,
    },
    /// Renews a lease for its full TTL.
    KeepAlive {
        /// ID of the lease.
        lease: u64,
    },
    /// Revokes a lease and deletes its keys.
    Revoke {
        /// ID of the lease.
        lease: u64,
    },
    /// Opens a session for idempotent requests. Retries with the same session and sequence number are applied only
    /// once.
    OpenSession,
    /// Returns the outcome of an earlier request.
    Outcome {
        /// The request to look up.
        ticket: Ticket,
    },
    /// Cancels a request. If it has not been applied yet, it never will be.
    Cancel {
        /// The request to cancel.
        ticket: Ticket,
    },
    /// Lists the offline writes that this member has queued and no quorum has committed yet.
    Outbox,
    /// Streams every change of the keys with a prefix, in revision order.
    Watch {
        /// The key prefix; empty for all keys.
        prefix: Arc<str>,
        /// Whether to watch only the key that equals `prefix`.
        exact: bool,
        /// The first revision to send; `None` for future changes only.
        from: Option<u64>,
    },
    /// Appends an entry to a journal.
    Append {
        /// The journal's name.
        journal: Arc<str>,
        /// Content of the entry.
        value: Value,
    },
    /// Lists the entries of a journal.
    Entries {
        /// The journal's name.
        journal: Arc<str>,
        /// Number of the first entry to list; `None` for the oldest available one.
        from: Option<u64>,
        /// Maximum number of entries to list.
        limit: usize,
    },
    /// Removes a journal.
    RemoveJournal {
        /// The journal's name.
        journal: Arc<str>,
    },
    /// Publishes a message to all subscribers of an address.
    Publish {
        /// The address on the event bus.
        address: Arc<str>,
        /// The message.
        message: Value,
    },
    /// Sends a message to one subscriber of an address, chosen round-robin, and returns its reply.
    Send {
        /// The address on the event bus.
        address: Arc<str>,
        /// The message.
        message: Value,
    },
    /// Streams the messages that are published or sent to an address.
    Subscribe {
        /// The address on the event bus.
        address: Arc<str>,
    },
    /// Replies to a message whose sender is waiting.
    Reply {
        /// The token that came with the message.
        token: Token,
        /// The reply.
        reply: Value,
    },
    /// Takes a copy of a server's log and returns the lines that no caller has extracted yet. After a timeout, no lines
    /// have been consumed.
    Extract {
        /// Name of the server.
        server: Arc<str>,
        /// The copy of the log.
        log: Value,
        /// Where the copy lies in the log.
        position: LogPosition,
        /// Whether to leave an unterminated last line for a later call. With a position, it always is.
        whole_lines: bool,
    },
}

/// Whether a request may be retried when its response is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetrySafety {
    /// Always: the operation is read-only or idempotent.
    Freely,
    /// Only with the same session and sequence number, which the store deduplicates.
    ByNumber,
    /// Never: messages bypass the Raft log and cannot be deduplicated.
    Never,
}

impl Operation {
    /// Whether a request for this operation may be retried.
    #[must_use]
    pub const fn repeats(&self) -> RetrySafety {
        match self {
            Self::Get { .. }
            | Self::Range { .. }
            | Self::Lease { .. }
            | Self::OpenSession
            | Self::Outcome { .. }
            | Self::Cancel { .. }
            | Self::Outbox
            | Self::Watch { .. }
            | Self::Entries { .. }
            | Self::Subscribe { .. } => RetrySafety::Freely,
            Self::Set { .. }
            | Self::Delete { .. }
            | Self::Swap { .. }
            | Self::DeleteRange { .. }
            | Self::Transact(_)
            | Self::GrantLease { .. }
            | Self::KeepAlive { .. }
            | Self::Revoke { .. }
            | Self::Append { .. }
            | Self::RemoveJournal { .. }
            | Self::Extract { .. } => RetrySafety::ByNumber,
            Self::Publish { .. } | Self::Send { .. } | Self::Reply { .. } => RetrySafety::Never,
        }
    }

    /// Whether the operation cannot be served without a quorum.
    const fn needs_quorum(&self) -> bool {
        match self {
            Self::Set { .. } | Self::Delete { .. } => false,
            Self::OpenSession | Self::Outcome { .. } | Self::Cancel { .. } => true,
            _ => matches!(self.repeats(), RetrySafety::ByNumber),
        }
    }

    /// Validates the request options for this operation.
    ///
    /// # Errors
    /// If an option does not apply to the operation, or conflicts with another option.
    pub fn check(&self, terms: &RequestOptions) -> Result<(), Refusal> {
        let refuse = |sentence: &str| Err(Refusal::bad(sentence));
        if terms.blocking && terms.timeout.is_some() {
            return refuse("`timeoutMs` has no meaning with `blocking=true`: leave one of them out");
        }
        match self {
            Self::GrantLease { ttl_ms: 0 } => refuse("`ttlSeconds` is required: the lease's TTL in seconds"),
            Self::Set { lifetime, .. } | Self::Swap { lifetime, .. }
                if terms.local && *lifetime != Lifetime::Forever =>
            {
                refuse("a key with a TTL or lease needs a quorum: leave `consistent=false` out")
            }
            _ if terms.local && self.needs_quorum() => {
                refuse("this operation is always consistent: leave `consistent=false` out")
            }
            _ if terms.request.is_none() => Ok(()),
            _ => match self.repeats() {
                RetrySafety::ByNumber => Ok(()),
                RetrySafety::Freely => {
                    refuse("this operation is always safe to retry: leave `session` and `seq` out")
                }
                RetrySafety::Never => refuse(
                    "messages bypass the Raft log and cannot be deduplicated: leave `session` and `seq` out",
                ),
            },
        }
    }

    /// Validates the size of the operation's values.
    ///
    /// # Errors
    /// If a value or a transaction is too large.
    pub fn check_size(&self, value_bytes_max: usize) -> Result<(), Refusal> {
        let (bytes, bytes_max) = match self {
            Self::Set { value, .. } | Self::Append { value, .. } => (value.len(), value_bytes_max),
            Self::Swap { old, new, .. } => (old.len().max(new.len()), value_bytes_max),
            Self::Publish { message, .. } | Self::Send { message, .. } => (message.len(), value_bytes_max),
            Self::Reply { reply, .. } => (reply.len(), value_bytes_max),
            Self::Extract { log, .. } => (log.len(), value_bytes_max),
            Self::Transact(transaction) => (transaction.bytes(), TRANSACTION_FACTOR * value_bytes_max),
            _ => return Ok(()),
        };
        if bytes > bytes_max {
            return Err(Refusal::too_large(bytes_max));
        }
        Ok(())
    }
}

/// The consistency, timeout and idempotency options of a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RequestOptions {
    /// `consistent=false`: the receiving member may respond without a quorum.
    pub local: bool,
    /// The request has no timeout.
    pub blocking: bool,
    /// The request's timeout; at most one hour.
    pub timeout: Option<Duration>,
    /// The request ID that the client supplied, which makes retries idempotent.
    pub request: Option<Ticket>,
    /// The lowest sequence number that the client is still waiting for. The store may drop the outcomes of lower ones.
    pub floor: u64,
    /// Whether this is the request's first attempt. No earlier attempt can then have been applied, so the member can
    /// report a timeout without consulting a quorum.
    pub first: bool,
}

impl RequestOptions {
    /// Sets the request ID. `floor` must already be set.
    ///
    /// # Errors
    /// If only one of `session` and `seq` is given, or if `floor` is set without them.
    pub fn numbered(mut self, session: Option<u64>, seq: Option<u64>) -> Result<Self, Refusal> {
        self.request = match (session, seq) {
            (Some(session), Some(seq)) => Some(Ticket { session, seq }),
            // Generated clients also send parameters that have their default value.
            (None, None) if self.floor == 0 => None,
            _ => {
                return Err(Refusal::bad(
                    "`session` and `seq` must go together, and `floor` is allowed only with them",
                ));
            }
        };
        Ok(self)
    }
}

/// When a key expires. This type is stored on disk, so only append variants.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum Lifetime {
    /// The key never expires.
    #[default]
    Forever,
    /// The key expires after this TTL in milliseconds.
    Millis(u64),
    /// The key expires with the lease of this ID.
    Lease(u64),
}

impl Lifetime {
    /// ID of the lease that the key is attached to, if any.
    #[must_use]
    pub const fn lease(self) -> Option<u64> {
        match self {
            Self::Lease(lease) => Some(lease),
            Self::Forever | Self::Millis(_) => None,
        }
    }

    /// Builds the lifetime from a request's `ttlSeconds` and `lease` parameters.
    ///
    /// # Errors
    /// If both are given.
    pub fn new(ttl_seconds: Option<u64>, lease: Option<u64>) -> Result<Self, Refusal> {
        match (ttl_seconds, lease) {
            (None, None) => Ok(Self::Forever),
            (Some(seconds), None) => Ok(Self::Millis(seconds * 1000)),
            (None, Some(lease)) => Ok(Self::Lease(lease)),
            (Some(_), Some(_)) => Err(Refusal::bad(
                "`ttlSeconds` and `lease` both set the key's expiry: leave one of them out",
            )),
        }
    }
}

/// A request ID: a session and a sequence number in it. Written as `SESSION.SEQ`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(with = "String", inline))]
#[serde(try_from = "String", into = "String")]
pub struct Ticket {
    /// ID of the session.
    pub session: u64,
    /// Sequence number of the request in the session.
    pub seq: u64,
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.session, self.seq)
    }
}

impl FromStr for Ticket {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.split_once('.');
        let numbers = parts.and_then(|(session, seq)| Some((session.parse().ok()?, seq.parse().ok()?)));
        let (session, seq) = numbers.ok_or_else(|| {
            format!(
                "`{}` is not a ticket of the form SESSION.SEQ",
                text.escape_debug()
            )
        })?;
        Ok(Self { session, seq })
    }
}

impl From<Ticket> for String {
    fn from(ticket: Ticket) -> Self {
        ticket.to_string()
    }
}

impl TryFrom<String> for Ticket {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// The token that a subscriber needs to reply to a message. Written as `MEMBER.NUMBER.SECRET`. Any client that knows it
/// may reply.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(with = "String", inline))]
pub struct Token {
    /// Node ID of the member that the sender is connected to.
    pub member: u64,
    /// Identifies the waiting sender on that member.
    pub number: u64,
    /// A random number that makes the token unguessable.
    pub secret: u64,
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{:016x}", self.member, self.number, self.secret)
    }
}

impl FromStr for Token {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        let read = || {
            let mut parts = text.split('.');
            let mut next = |radix| u64::from_str_radix(parts.next()?, radix).ok();
            let token = Self {
                member: next(10)?,
                number: next(10)?,
                secret: next(16)?,
            };
            parts.next().is_none().then_some(token)
        };
        read().ok_or_else(|| {
            Refusal::bad(
                "`token` is malformed: use the one that came with the message, `MEMBER.NUMBER.SECRET`",
            )
        })
    }
}

impl Serialize for Token {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Token {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(D::Error::custom)
    }
}

/// Validates a key, or the name of a journal, address or server. `what` names it in the error message.
///
/// # Errors
/// If it is empty or too long.
pub fn name(text: &str, what: &str) -> Result<Arc<str>, Refusal> {
    if text.is_empty() {
        return Err(Refusal::bad(format!("the {what} is empty: name one in the path")));
    }
    prefix(text, format_args!("the {what}"))
}

/// Validates a key prefix or a pagination key, which may be empty. `what` names it in the error message.
///
/// # Errors
/// If it is too long.
pub fn prefix(text: &str, what: impl fmt::Display) -> Result<Arc<str>, Refusal> {
    if text.len() > KEY_BYTES_MAX {
        return Err(Refusal::bad(format!(
            "{what} has {} bytes: at most {KEY_BYTES_MAX} are allowed",
            text.len()
        )));
    }
    Ok(text.into())
}

/// Validates that the parameter `name` is within a range.
///
/// # Errors
/// If it is out of range.
pub fn within(name: &str, number: u64, range: &RangeInclusive<u64>) -> Result<u64, Refusal> {
    if !range.contains(&number) {
        return Err(out_of_range(name, number, range));
    }
    Ok(number)
}

pub(crate) fn out_of_range(name: &str, given: impl fmt::Display, range: &RangeInclusive<u64>) -> Refusal {
    Refusal::bad(format!(
        "`{name}` is `{given}`: it must be a number from {} to {}",
        range.start(),
        range.end()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_read_back() {
        let token = Token {
            member: 3,
            number: 12,
            secret: 0xff,
        };
        assert_eq!(token.to_string(), "3.12.00000000000000ff");
        assert_eq!(token.to_string().parse(), Ok(token));
        for bad in ["", "1.2", "1.2.3.4", "1.2.x", "a.2.3"] {
            assert!(bad.parse::<Token>().is_err(), "{bad}");
        }
    }
}

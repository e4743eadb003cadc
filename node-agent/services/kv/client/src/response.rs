//! The store's responses, as the client exposes them.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use kv_api::{RequestOutcome, Ticket, WriteStatus};
use serde::{Deserialize, Serialize};

use crate::Error;

/// The response to an operation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct KvResponse {
    /// Whether the operation succeeded or found what was requested.
    pub valid: bool,
    /// Whether the request timed out without a quorum. It was not applied and never will be, unless `remembered` is
    /// set.
    pub timeout: bool,
    /// The value; base64-encoded if `encoding` is set. See [`KvResponse::bytes`].
    #[serde(default)]
    pub value: String,
    /// `base64` if the value is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encoding: Option<String>,
    /// The revision at which the value was written or the change was applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Whether the value comes from an offline write that the member queued and no quorum has committed yet.
    #[serde(default, skip_serializing_if = "is_false")]
    pub remembered: bool,
    /// What has become of a write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub write: Option<WriteStatus>,
    /// Whether the outcome of the request is not known yet.
    #[serde(default, skip_serializing_if = "is_false")]
    pub unknown: bool,
    /// The ID of a request whose outcome is unknown, for [`Client::outcome`](crate::Client::outcome) and
    /// [`Client::cancel`](crate::Client::cancel).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ticket: Option<Ticket>,
    /// The outcome of the request that was looked up or cancelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<RequestOutcome>,
    /// The keys of a range, or of a lease.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub items: Vec<Row>,
    /// The result of each operation of a transaction.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub results: Vec<Row>,
    /// Whether more results remain. To list the next page of keys, pass the last key as `after`.
    #[serde(default, skip_serializing_if = "is_false")]
    pub more: bool,
    /// ID of the lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<u64>,
    /// The lease's remaining TTL in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Whether log lines may be missing, because the copy does not continue what was extracted before.
    #[serde(default, skip_serializing_if = "is_false")]
    pub gap: bool,
    /// Why no lines were extracted from a copy of a log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The number of the appended entry, or of the journal's last entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// The entries of a journal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entries: Vec<Entry>,
    /// Number of deleted keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted: Option<u64>,
    /// Number of subscribers that received the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delivered: Option<u64>,
    /// The members whose subscribers may not have received the message.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreached: Vec<String>,
    #[serde(default, skip_serializing)]
    pub(crate) oldest: Option<u64>,
    #[serde(default, skip_serializing)]
    pub(crate) session: Option<u64>,
    #[serde(default, skip_serializing)]
    pub(crate) error: Option<String>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "the shape that serde takes")]
const fn is_false(value: &bool) -> bool {
    !*value
}

impl KvResponse {
    /// The stored bytes, decoded from base64 if necessary.
    #[must_use]
    pub fn bytes(&self) -> Vec<u8> {
        bytes(&self.value, self.encoding.as_deref())
    }

    /// Converts a timeout or an unknown outcome into an error.
    pub(crate) fn settled(self) -> Result<Self, Error> {
        match self {
            Self { unknown: true, .. } => Err(Error::InDoubt(
                "the quorum was lost while the request was in flight".to_owned(),
            )),
            Self { timeout: true, .. } => Err(Error::Unreachable("the member has no quorum".to_owned())),
            answer => Ok(answer),
        }
    }

    pub(crate) fn timed_out() -> Self {
        Self {
            timeout: true,
            write: Some(WriteStatus::Never),
            ..Self::default()
        }
    }

    pub(crate) fn unknown(ticket: Ticket) -> Self {
        Self {
            unknown: true,
            write: Some(WriteStatus::Unknown),
            ticket: Some(ticket),
            ..Self::default()
        }
    }
}

pub(crate) fn bytes(value: &str, encoding: Option<&str>) -> Vec<u8> {
    match encoding {
        None => value.as_bytes().to_vec(),
        // Members send valid base64.
        Some(_) => BASE64_STANDARD.decode(value).unwrap_or_default(),
    }
}

/// A key of a range, or the result of one operation of a transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Row {
    /// The key; `None` in the results of a transaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Whether the operation succeeded or found what was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid: Option<bool>,
    /// The value; base64-encoded if `encoding` is set. See [`Row::bytes`].
    #[serde(default)]
    pub value: String,
    /// `base64` if the value is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encoding: Option<String>,
    /// The revision at which the value was written or the change was applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Whether the value comes from an offline write that no quorum has committed yet.
    #[serde(default, skip_serializing_if = "is_false")]
    pub remembered: bool,
}

impl Row {
    /// The stored bytes, decoded from base64 if necessary.
    #[must_use]
    pub fn bytes(&self) -> Vec<u8> {
        bytes(&self.value, self.encoding.as_deref())
    }
}

/// An entry of a journal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Entry {
    /// Number of the entry in its journal, starting at 1.
    pub index: u64,
    /// When it was appended, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// Content of the entry; base64-encoded if `encoding` is set. See [`Entry::bytes`].
    #[serde(default)]
    pub value: String,
    /// `base64` if the value is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encoding: Option<String>,
}

impl Entry {
    /// The stored bytes, decoded from base64 if necessary.
    #[must_use]
    pub fn bytes(&self) -> Vec<u8> {
        bytes(&self.value, self.encoding.as_deref())
    }
}

//! The store's responses and their JSON form.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::http::Encoding;
use crate::{Refusal, Ticket, Token, Value, value};

/// The response to every operation except [`Operation::Outbox`](crate::Operation::Outbox) and the event streams.
// The field comments become descriptions in `docs/openapi.json`. `serde(default)` is off in tests, which generate that
// file, to keep the defaults out of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Answer"))]
#[cfg_attr(not(test), serde(default))]
#[serde(rename_all = "camelCase")]
pub struct ApiResponse {
    /// Whether the operation succeeded or found what was requested.
    pub valid: bool,
    /// Whether the request timed out without a quorum. It was not applied and never will be, unless `remembered` is
    /// set.
    pub timeout: bool,
    /// The value that was read, or the key's value after the operation; empty if there is none.
    #[serde(
        flatten,
        serialize_with = "value::in_json",
        deserialize_with = "value::of_json"
    )]
    #[cfg_attr(test, schemars(with = "value::InJson"))]
    pub value: Value,
    /// The revision at which the value was written or the change was applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// What has become of a write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub write: Option<WriteStatus>,
    /// Whether the value comes from an offline write that this member queued and no quorum has committed yet.
    #[serde(skip_serializing_if = "is_false")]
    pub remembered: bool,
    /// Whether the outcome of the request is not known yet. Use `ticket` to look it up or to cancel the request.
    #[serde(skip_serializing_if = "is_false")]
    pub unknown: bool,
    /// The ID (`SESSION.SEQ`) of a request whose outcome is unknown, for `GET /v1/outcome` and `POST /v1/cancel`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ticket: Option<Ticket>,
    /// ID of the session that was opened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<u64>,
    /// The outcome of the request that was looked up or cancelled.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<RequestOutcome>,
    /// Whether log lines may be missing, because the copy does not continue what was extracted before.
    #[serde(skip_serializing_if = "is_false")]
    pub gap: bool,
    /// Why no lines were extracted from a copy of a log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Number of lines in the caller's copy of the log that precede the extracted ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<u64>,
    /// Total number of lines ever extracted from the server's logs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total: Option<u64>,
    /// The keys of a range or a lease, with their values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub items: Option<Vec<Row>>,
    /// The result of each operation of a transaction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub results: Option<Vec<Row>>,
    /// The entries of a journal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entries: Option<Vec<Row>>,
    /// The number of the appended entry, or of the journal's last entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// Number of deleted keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted: Option<u64>,
    /// Number of subscribers that received the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivered: Option<u64>,
    /// The members whose subscribers may not have received the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreached: Option<Vec<String>>,
    /// The oldest available revision or journal entry, if the request named an older one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest: Option<u64>,
    /// Whether more results remain. To list the next page of keys, set `after` to the last key.
    #[serde(skip_serializing_if = "is_false")]
    pub more: bool,
    /// ID of the lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<u64>,
    /// The lease's remaining TTL in milliseconds, by this member's clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// Why the request was rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// What has become of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(rename_all = "lowercase")]
pub enum WriteStatus {
    /// A majority has it on disk.
    Applied,
    /// It is an offline write on this member's disk, and a quorum commits it later.
    Queued,
    /// It has changed nothing, and never will.
    Never,
    /// It may or may not be applied.
    Unknown,
}

impl WriteStatus {
    /// The name that responses use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Applied => "applied",
            Self::Queued => "queued",
            Self::Never => "never",
            Self::Unknown => "unknown",
        }
    }
}

impl ApiResponse {
    /// Sets `write` from the other fields of the response to a write.
    pub const fn mark_as_write(&mut self) {
        self.write = Some(match self {
            Self { unknown: true, .. } => WriteStatus::Unknown,
            Self { remembered: true, .. } => WriteStatus::Queued,
            // A transaction whose comparisons fail runs its other branch.
            Self { valid: true, .. } | Self { results: Some(_), .. } => WriteStatus::Applied,
            _ => WriteStatus::Never,
        });
    }

    /// Serializes the response as JSON.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("strings and numbers always serialise")
    }
}

impl From<&Refusal> for ApiResponse {
    fn from(refusal: &Refusal) -> Self {
        Self {
            timeout: refusal.timeout,
            oldest: refusal.oldest,
            error: Some(refusal.sentence.clone()),
            ..Self::default()
        }
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "the shape that serde takes")]
const fn is_false(value: &bool) -> bool {
    !*value
}

/// The outcome of an earlier request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum RequestOutcome {
    /// The request was applied.
    Done,
    /// The request changed nothing, because its condition did not hold.
    Differs,
    /// The request was cancelled and will never be applied.
    Cancelled,
    /// The request has not been applied yet.
    None,
    /// The outcome is no longer kept, or the session does not exist.
    Forgotten,
}

impl RequestOutcome {
    /// The name that responses use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Differs => "differs",
            Self::Cancelled => "cancelled",
            Self::None => "none",
            Self::Forgotten => "forgotten",
        }
    }
}

/// One element of a list in a response: a key, the result of a transaction's operation, or a journal entry. It is also
/// the payload of watch and message events.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[cfg_attr(not(test), serde(default))]
#[serde(rename_all = "camelCase")]
pub struct Row {
    /// The key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<Arc<str>>,
    /// Present if the key is base64-encoded because it is not valid UTF-8. Only clients of etcd's API can create such
    /// keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_encoding: Option<Encoding>,
    /// The number of an entry in its journal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// Whether the operation succeeded or found what was requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub valid: Option<bool>,
    /// The value; empty if there is none.
    #[serde(
        flatten,
        serialize_with = "value::in_json",
        deserialize_with = "value::of_json"
    )]
    #[cfg_attr(test, schemars(with = "value::InJson"))]
    pub value: Value,
    /// The revision at which the value was written or the change was applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Whether the value comes from an offline write that this member queued and no quorum has committed yet.
    #[serde(skip_serializing_if = "is_false")]
    pub remembered: bool,
    /// Whether the value is omitted because it was too large to keep for a retry of the request.
    #[serde(skip_serializing_if = "is_false")]
    pub forgotten: bool,
    /// The token to use when replying to the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<Token>,
    /// When the entry was appended, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unix_ms: Option<u64>,
}

/// The offline writes that a member has queued and no quorum has committed yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Outbox {
    /// Total size of the queued writes in bytes.
    pub bytes: usize,
    /// Whether the outbox file was corrupted, so that acknowledged writes may be missing.
    pub damaged: bool,
    /// The error that stops this member from queueing offline writes until it is restarted.
    pub failed: Option<String>,
    /// Sequence number of the last write that was ever queued.
    pub last: u64,
    /// Number of queued writes.
    pub pending: usize,
    /// The first 200 writes.
    pub writes: Vec<OutboxWrite>,
}

impl Outbox {
    /// Serializes the outbox as JSON.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("strings and numbers always serialise")
    }
}

/// A queued offline write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct OutboxWrite {
    /// Size of the value in bytes.
    pub bytes: usize,
    /// Whether the write deletes the key.
    pub deletes: bool,
    /// The key.
    pub key: Arc<str>,
    /// Sequence number of the write.
    pub number: u64,
    /// The conflict policy that applies if a quorum writes the key first; see `conflicts` in the configuration.
    pub policy: &'static str,
    /// When the write was accepted, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_are_no_text_are_answered_in_base64() {
        let answer = ApiResponse {
            value: Value::from(&[0xff][..]),
            revision: Some(1),
            ..ApiResponse::default()
        };
        assert_eq!(
            String::from_utf8(answer.to_json()).unwrap(),
            r#"{"valid":false,"timeout":false,"value":"/w==","encoding":"base64","revision":1}"#
        );
        assert_eq!(
            ApiResponse::default().to_json(),
            br#"{"valid":false,"timeout":false,"value":""}"#
        );
    }
}

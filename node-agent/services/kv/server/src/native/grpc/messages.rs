//! Converts gRPC messages to operations, and responses, events and refusals to gRPC messages. A numeric field of 0
//! counts as unset.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hyper::StatusCode;
use kv_api::{
    LIMIT, LIMIT_MAX, Lifetime, Refusal, RequestOutcome, TIMEOUT_MS_MAX, TTL_SECONDS_MAX, Ticket, within,
};
use kv_core::Event;
use tonic::{Code, Status};

use super::large;
use crate::native::proto::{self, Answer, Change, Entry, Message, Row, TicketRequest, WatchResponse};
use crate::requests::events::StreamEvent;
use crate::transport::outgoing::{Outgoing, shared};

/// Metadata key on an error: the oldest revision or journal entry that is still available.
const OLDEST: &str = "quorate-oldest";

/// A numeric field; `None` if it is unset.
pub(super) fn given(number: impl Into<u64>) -> Option<u64> {
    Some(number.into()).filter(|number| *number != 0)
}

pub(super) fn named(text: &str, what: &str) -> Result<Arc<str>, Refusal> {
    kv_api::name(text, what)
}

pub(super) fn prefix(text: &str, what: &str) -> Result<Arc<str>, Refusal> {
    kv_api::prefix(text, what)
}

pub(super) fn limit(limit: u32) -> Result<usize, Refusal> {
    match given(limit) {
        None => Ok(LIMIT),
        Some(limit) => {
            let limit = within("limit", limit, &(1..=LIMIT_MAX))?;
            Ok(usize::try_from(limit).unwrap_or(LIMIT))
        }
    }
}

pub(super) fn ttl_ms(seconds: u32) -> Result<u64, Refusal> {
    Ok(within("ttlSeconds", seconds.into(), &(0..=TTL_SECONDS_MAX))? * 1000)
}

pub(super) fn lifetime(ttl_seconds: u32, lease: u64) -> Result<Lifetime, Refusal> {
    within("ttlSeconds", ttl_seconds.into(), &(0..=TTL_SECONDS_MAX))?;
    Lifetime::new(given(ttl_seconds), given(lease))
}

pub(super) fn terms(terms: Option<proto::Terms>) -> Result<kv_api::RequestOptions, Refusal> {
    let terms = terms.unwrap_or_default();
    let timeout = given(terms.timeout_ms).map(|ms| within("timeoutMs", ms, &(1..=TIMEOUT_MS_MAX)));
    let read = kv_api::RequestOptions {
        local: terms.local,
        blocking: terms.blocking,
        timeout: timeout.transpose()?.map(Duration::from_millis),
        request: None,
        floor: terms.floor,
        first: terms.first,
    };
    read.numbered(given(terms.session), given(terms.seq))
}

/// The ID of the earlier request that a message refers to.
pub(super) fn ticket(message: &TicketRequest) -> Result<Ticket, Refusal> {
    let named = kv_api::RequestOptions::default().numbered(given(message.session), given(message.seq))?;
    named.request.ok_or_else(|| {
        Refusal::bad("`session` and `seq` are required: they name the request to look up or cancel")
    })
}

impl From<kv_api::ApiResponse> for Answer {
    fn from(answer: kv_api::ApiResponse) -> Self {
        let rows = |rows: Option<Vec<kv_api::Row>>| rows.into_iter().flatten().map(Row::from).collect();
        Self {
            items: rows(answer.items),
            results: rows(answer.results),
            more: answer.more,
            lease: answer.lease.unwrap_or_default(),
            ttl_ms: answer.ttl_ms.unwrap_or_default(),
            gap: answer.gap,
            reason: answer.reason.unwrap_or_default(),
            write: answer.write.map_or("", kv_api::WriteStatus::name).to_owned(),
            start: answer.start.unwrap_or_default(),
            total: answer.total.unwrap_or_default(),
            valid: answer.valid,
            timeout: answer.timeout,
            value: answer.value.into(),
            revision: answer.revision.unwrap_or_default(),
            remembered: answer.remembered,
            unknown: answer.unknown,
            ticket: answer.ticket.map(String::from).unwrap_or_default(),
            session: answer.session.unwrap_or_default(),
            outcome: answer.outcome.map_or("", RequestOutcome::name).to_owned(),
            index: answer.index.unwrap_or_default(),
            entries: answer.entries.into_iter().flatten().map(Entry::from).collect(),
            deleted: answer.deleted.unwrap_or_default(),
            delivered: answer.delivered.unwrap_or_default(),
            unreached: answer.unreached.unwrap_or_default(),
            error: answer.error.unwrap_or_default(),
        }
    }
}

impl From<kv_api::Row> for Row {
    fn from(row: kv_api::Row) -> Self {
        let key = row.key.unwrap_or_default();
        let (key, raw_key) = match row.key_encoding {
            None => (key.as_ref().to_owned(), Bytes::new()),
            // The row builder encoded this key, so decoding cannot fail.
            Some(_) => (
                String::new(),
                BASE64_STANDARD.decode(&*key).unwrap_or_default().into(),
            ),
        };
        Self {
            key,
            raw_key,
            valid: row.valid.unwrap_or(true),
            value: row.value.into(),
            revision: row.revision.unwrap_or_default(),
            remembered: row.remembered,
            forgotten: row.forgotten,
        }
    }
}

impl From<kv_api::Row> for Entry {
    fn from(row: kv_api::Row) -> Self {
        Self {
            index: row.index.unwrap_or_default(),
            unix_ms: row.unix_ms.unwrap_or_default(),
            value: row.value.into(),
        }
    }
}

impl From<Event> for Change {
    fn from(event: Event) -> Self {
        let (key, raw_key) = match event.key.text() {
            Some(text) => (text.to_owned(), Bytes::new()),
            None => (String::new(), Bytes::copy_from_slice(&event.key)),
        };
        Self {
            key,
            raw_key,
            revision: event.revision,
            removed: event.value.is_none(),
            value: shared(&event.value.unwrap_or_default()),
        }
    }
}

/// An event of a watch as a gRPC message.
pub(super) fn watched(event: StreamEvent) -> Result<Outgoing, Status> {
    match event {
        StreamEvent::Watching { next } => Ok(Outgoing::of(&WatchResponse {
            next,
            changes: Vec::new(),
        })),
        StreamEvent::Changes(changes) => Ok(large::changes(changes)),
        StreamEvent::Compacted { oldest } => Err(forgotten(
            "the watch fell behind, and its next revision has been compacted: read the keys again",
            oldest,
        )),
        StreamEvent::Refused { status, sentence } => Err(revoked(status, sentence)),
        StreamEvent::Subscribed | StreamEvent::Message(_) | StreamEvent::Overrun | StreamEvent::Beat => {
            Err(unexpected_response())
        }
    }
}

/// Encodes an event of a subscription; `None` for events that gRPC clients do not need.
pub(super) fn received(event: StreamEvent) -> Option<Result<Outgoing, Status>> {
    match event {
        StreamEvent::Message(message) => Some(Ok(large::message(Message {
            value: message.value.into(),
            token: message.token.map(|token| token.to_string()).unwrap_or_default(),
        }))),
        StreamEvent::Overrun => Some(Err(Status::resource_exhausted(
            "the subscriber was too slow and its queue overflowed: later messages are lost; subscribe again",
        ))),
        StreamEvent::Refused { status, sentence } => Some(Err(revoked(status, sentence))),
        // HTTP/2 has its own keepalive, and the response headers already confirm the subscription.
        StreamEvent::Subscribed | StreamEvent::Beat => None,
        StreamEvent::Watching { .. } | StreamEvent::Changes(_) | StreamEvent::Compacted { .. } => {
            Some(Err(unexpected_response()))
        }
    }
}

/// A refusal as a gRPC status.
pub(super) fn refused(refusal: Refusal) -> Status {
    let mut status = Status::new(code(refusal.status), refusal.sentence);
    if let Some(oldest) = refusal.oldest {
        status.metadata_mut().insert(OLDEST, oldest.into());
    }
    status
}

/// The status for a request message that could not be read, with the codes that gRPC clients expect.
pub(super) fn refused_message(refusal: Refusal) -> Status {
    if refusal.status == StatusCode::PAYLOAD_TOO_LARGE {
        return Status::out_of_range(refusal.sentence);
    }
    refused(refusal)
}

fn revoked(status: u16, sentence: String) -> Status {
    Status::new(StatusCode::from_u16(status).map_or(Code::Unknown, code), sentence)
}

fn forgotten(sentence: &str, oldest: u64) -> Status {
    let mut status = Status::failed_precondition(sentence);
    status.metadata_mut().insert(OLDEST, oldest.into());
    status
}

/// The status for a response of the wrong kind. This is a bug.
pub(super) fn unexpected_response() -> Status {
    Status::internal("internal error: the operation returned an unexpected kind of response")
}

/// The gRPC code for an HTTP status.
fn code(status: StatusCode) -> Code {
    match status {
        StatusCode::UNAUTHORIZED => Code::Unauthenticated,
        StatusCode::FORBIDDEN => Code::PermissionDenied,
        StatusCode::NOT_FOUND => Code::NotFound,
        StatusCode::GONE | StatusCode::CONFLICT | StatusCode::PRECONDITION_FAILED => Code::FailedPrecondition,
        StatusCode::PAYLOAD_TOO_LARGE
        | StatusCode::UNPROCESSABLE_ENTITY
        | StatusCode::BAD_REQUEST
        | StatusCode::LENGTH_REQUIRED => Code::InvalidArgument,
        StatusCode::INSUFFICIENT_STORAGE | StatusCode::TOO_MANY_REQUESTS => Code::ResourceExhausted,
        StatusCode::SERVICE_UNAVAILABLE => Code::Unavailable,
        StatusCode::GATEWAY_TIMEOUT | StatusCode::REQUEST_TIMEOUT => Code::DeadlineExceeded,
        _ => Code::Unknown,
    }
}

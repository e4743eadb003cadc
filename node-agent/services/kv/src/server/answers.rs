//! Turns outcomes into answers for clients.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::StatusCode;
use kv_api::http::Encoding;
use kv_api::{Answer, Fate, Refusal, Row, Ticket};
use replication::NodeId;

use super::writes::Settled;
use crate::peer::NotOrdered;
use crate::state::etcd::Declined;
use crate::state::{Change, Item, Key, KvState, Outcome};

/// The part of a row that names its key.
pub(super) fn key(key: &Key) -> Row {
    let (key, key_encoding) = match key.text() {
        Some(text) => (text.into(), None),
        None => (BASE64_STANDARD.encode(key).into(), Some(Encoding::Base64)),
    };
    Row {
        key: Some(key),
        key_encoding,
        ..Row::default()
    }
}

pub(super) fn found(item: Option<&Item>) -> Answer {
    match item {
        Some(item) => Answer {
            valid: true,
            value: item.value.clone(),
            revision: Some(item.revision),
            ..Answer::default()
        },
        None => Answer::default(),
    }
}

/// What became of a remembered write, once it was merged: it may have lost a conflict.
pub(super) fn merged(state: &KvState, member: NodeId, number: u64, key: &str) -> Answer {
    if state.was_dropped(member, number) {
        return Answer {
            valid: false,
            outcome: Some(Fate::Dropped),
            ..found(state.get(key))
        };
    }
    Answer {
        valid: true,
        ..Answer::default()
    }
}

/// The answer for a request that did not take place and never will.
pub(super) fn timeout() -> Answer {
    Answer {
        timeout: true,
        ..Answer::default()
    }
}

pub(super) fn refused(why: &NotOrdered) -> Refusal {
    Refusal::new(StatusCode::INSUFFICIENT_STORAGE, why.to_string())
}

/// The refusal of a lease that the caller may not use. It names neither the owner nor a key.
pub(super) fn foreign_lease() -> Refusal {
    let why = Declined::ForeignLease;
    Refusal::new(
        StatusCode::FORBIDDEN,
        format!("{why}: grant one of your own with POST /v1/leases"),
    )
}

pub(super) fn answer(
    settled: Settled,
    change: &Change,
    (session, seq): (u64, u64),
) -> Result<Answer, Refusal> {
    match settled {
        Settled::Timeout => Ok(timeout()),
        Settled::Unknown => Ok(Answer {
            unknown: true,
            ticket: Some(Ticket { session, seq }),
            ..Answer::default()
        }),
        Settled::Refused(why) => Err(refused(&why)),
        Settled::Outcome(Outcome::NoSession) => Err(Refusal::new(
            StatusCode::GONE,
            format!(
                "there is no session {session} (any more), or another token opened it: nothing was done; open one with \
                 POST /v1/sessions"
            ),
        )),
        Settled::Outcome(Outcome::Forgotten) => Err(Refusal::new(
            StatusCode::GONE,
            format!("request {seq} of session {session} was answered long ago, and its answer is forgotten"),
        )),
        Settled::Outcome(Outcome::Full) => Err(Refusal::new(
            StatusCode::INSUFFICIENT_STORAGE,
            change.limit_reached(),
        )),
        Settled::Outcome(Outcome::Declined(Declined::ForeignLease)) => Err(foreign_lease()),
        Settled::Outcome(Outcome::NoLease) => Err(Refusal::new(
            StatusCode::NOT_FOUND,
            "there is no such lease (any more): nothing was done; grant one with POST /v1/leases?ttlSeconds=N",
        )),
        Settled::Outcome(outcome) => {
            let answer = of(&outcome);
            Ok(match (outcome, change) {
                (Outcome::Done { .. }, Change::Swap { new, .. } | Change::SwapFor { new, .. }) => Answer {
                    value: new.clone(),
                    ..answer
                },
                _ => answer,
            })
        }
    }
}

pub(super) fn of(outcome: &Outcome) -> Answer {
    match outcome {
        Outcome::Done { revision } => Answer {
            valid: true,
            revision: Some(*revision),
            ..Answer::default()
        },
        Outcome::Differs {
            value: Some(value),
            revision,
        } => Answer {
            value: value.clone(),
            revision: Some(*revision),
            ..Answer::default()
        },
        Outcome::Cancelled => timeout(),
        Outcome::Extracted { start, gap, total } => Answer {
            valid: true,
            gap: *gap,
            start: Some(*start),
            total: Some(*total),
            ..Answer::default()
        },
        Outcome::Transacted {
            holds,
            made,
            revision,
        } => Answer {
            valid: *holds,
            revision: Some(*revision),
            results: Some(made.iter().map(Row::from).collect()),
            ..Answer::default()
        },
        Outcome::Appended { index } => Answer {
            valid: true,
            index: Some(*index),
            ..Answer::default()
        },
        Outcome::Leased { lease, ttl_ms } => Answer {
            valid: true,
            lease: Some(*lease),
            ttl_ms: Some(*ttl_ms),
            ..Answer::default()
        },
        _ => Answer::default(),
    }
}

/// The answer to a question about a request: what became of it.
pub(super) fn told(outcome: Option<&Outcome>) -> Answer {
    let fate = match outcome {
        None => Fate::None,
        Some(
            Outcome::Done { .. }
            | Outcome::Extracted { .. }
            | Outcome::Transacted { .. }
            | Outcome::Leased { .. }
            | Outcome::Appended { .. },
        ) => Fate::Done,
        Some(Outcome::Cancelled) => Fate::Cancelled,
        Some(Outcome::NoSession | Outcome::Forgotten) => Fate::Forgotten,
        Some(_) => Fate::Differs,
    };
    Answer {
        outcome: Some(fate),
        ..outcome.map(of).unwrap_or_default()
    }
}

//! Translates the results of the request layer into responses and refusals.

use hyper::StatusCode;
use kv_api::{Answer, Fate, Refusal, Row};
use kv_requests::RequestError;
use kv_requests::access::Grant;
use kv_requests::rows::{found, timeout};
use kv_requests::writes::OfflineOutcome;
use kv_store::etcd::Declined;
use kv_store::{Change, Outcome};

/// The response to a write.
pub(crate) fn written(result: Result<Outcome, RequestError>, change: &Change) -> Result<Answer, Refusal> {
    match (result, change) {
        (Ok(done @ Outcome::Done { .. }), Change::Swap { new, .. } | Change::SwapFor { new, .. }) => {
            Ok(Answer {
                value: new.clone(),
                ..of(&done)
            })
        }
        (Ok(outcome), _) => Ok(of(&outcome)),
        (Err(error), _) => failed(error),
    }
}

/// The response to a write with `consistent=false`.
pub(crate) fn offline(result: Result<OfflineOutcome, RequestError>) -> Result<Answer, Refusal> {
    Ok(match result {
        Ok(OfflineOutcome::Committed(outcome)) => of(&outcome),
        Ok(OfflineOutcome::Queued) => Answer {
            valid: true,
            timeout: true,
            remembered: true,
            ..Answer::default()
        },
        Ok(OfflineOutcome::Merged) => Answer {
            valid: true,
            ..Answer::default()
        },
        Ok(OfflineOutcome::Dropped(item)) => Answer {
            valid: false,
            outcome: Some(Fate::Dropped),
            ..found(item.as_ref())
        },
        Err(error) => return failed(error),
    })
}

/// The response to the deletion of a prefix.
pub(crate) fn deleted(result: Result<Option<(Outcome, bool)>, RequestError>) -> Result<Answer, Refusal> {
    let (answer, more) = match result {
        Ok(Some((outcome, more))) => (of(&outcome), more),
        Ok(None) => {
            return Ok(Answer {
                deleted: Some(0),
                ..Answer::default()
            });
        }
        Err(error) => return failed(error),
    };
    let Some(results) = &answer.results else {
        return Ok(answer);
    };
    let deleted = results.iter().filter(|row| row.valid == Some(true)).count();
    Ok(Answer {
        valid: deleted > 0,
        deleted: Some(deleted as u64),
        more,
        results: None,
        ..answer
    })
}

/// The response to opening a session.
pub(crate) fn opened(result: Result<u64, RequestError>) -> Result<Answer, Refusal> {
    let answer = |session| Answer {
        valid: true,
        session: Some(session),
        ..Answer::default()
    };
    result.map(answer).or_else(failed)
}

/// The response to a lookup or cancellation of an earlier request.
pub(crate) fn fate(grant: &Grant, result: Result<Option<Outcome>, RequestError>) -> Result<Answer, Refusal> {
    let answer = |outcome: Option<Outcome>| grant.hide_values(with_fate(outcome.as_ref()));
    result.map(answer).or_else(failed)
}

/// The response to a failed request. A timeout and an unknown outcome are regular responses; the rest are refusals.
pub(crate) fn failed(error: RequestError) -> Result<Answer, Refusal> {
    let refuse = |status| Err(Refusal::new(status, error.to_string()));
    let advise = |status, advice: &str| Err(Refusal::new(status, format!("{error}{advice}")));
    match &error {
        RequestError::Timeout | RequestError::Recovering => Ok(timeout()),
        RequestError::Unknown(ticket) => Ok(Answer {
            unknown: true,
            ticket: Some(*ticket),
            ..Answer::default()
        }),
        RequestError::Denied(refusal) => Err(refusal.clone()),
        RequestError::TooLarge { bytes_max } => Err(Refusal::too_large(*bytes_max)),
        RequestError::EmptyKey | RequestError::ReadsTooMuch => refuse(StatusCode::BAD_REQUEST),
        RequestError::Busy(_) | RequestError::LeaseOwnerUnknown | RequestError::NotJoined => {
            refuse(StatusCode::SERVICE_UNAVAILABLE)
        }
        RequestError::QuotaInDoubt | RequestError::CancelInDoubt => refuse(StatusCode::GATEWAY_TIMEOUT),
        RequestError::QuotaExceeded(_) | RequestError::NotOrdered(_) | RequestError::LimitReached(_) => {
            refuse(StatusCode::INSUFFICIENT_STORAGE)
        }
        RequestError::Outbox { reason, timed_out } => Err(Refusal {
            timeout: *timed_out,
            ..Refusal::new(StatusCode::INSUFFICIENT_STORAGE, reason)
        }),
        RequestError::Forgotten(_) => refuse(StatusCode::GONE),
        RequestError::NoSession(_) => advise(StatusCode::GONE, "; open one with POST /v1/sessions"),
        RequestError::NoLease => advise(
            StatusCode::NOT_FOUND,
            "; grant one with POST /v1/leases?ttlSeconds=N",
        ),
        // The message names neither the lease's owner nor its keys.
        RequestError::Declined(Declined::ForeignLease) => advise(
            StatusCode::FORBIDDEN,
            ": grant one of your own with POST /v1/leases",
        ),
        RequestError::Declined(_) => Ok(Answer::default()),
    }
}

fn of(outcome: &Outcome) -> Answer {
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

fn with_fate(outcome: Option<&Outcome>) -> Answer {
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

//! Translates the results of the request layer into responses and refusals.

use futures::future::OptionFuture;
use hyper::StatusCode;
use kv_api::{ApiResponse, Refusal, RequestOutcome, Row};
use kv_core::auth::AuthError;
use kv_core::etcd::Declined;
use kv_core::{Blob, Change, Outcome};

use crate::requests::RequestError;
use crate::requests::access::Grant;
use crate::requests::rows::timeout;
use crate::requests::writes::OfflineOutcome;

/// The response to a write.
pub(crate) async fn written(
    result: Result<Outcome, RequestError>,
    change: &Change,
) -> Result<ApiResponse, Refusal> {
    match (result, change) {
        (Ok(done @ Outcome::Done { .. }), Change::Swap { new, .. } | Change::SwapFor { new, .. }) => {
            Ok(ApiResponse {
                value: new.clone(),
                ..of(done).await
            })
        }
        (Ok(outcome), _) => Ok(of(outcome).await),
        (Err(error), _) => failed(error),
    }
}

/// The response to a write with `consistent=false`.
pub(crate) async fn offline(result: Result<OfflineOutcome, RequestError>) -> Result<ApiResponse, Refusal> {
    Ok(match result {
        Ok(OfflineOutcome::Committed(outcome)) => of(outcome).await,
        Ok(OfflineOutcome::Queued) => ApiResponse {
            valid: true,
            timeout: true,
            remembered: true,
            ..ApiResponse::default()
        },
        Err(error) => return failed(error),
    })
}

/// The response to the deletion of a prefix.
pub(crate) async fn deleted(
    result: Result<Option<(Outcome, bool)>, RequestError>,
) -> Result<ApiResponse, Refusal> {
    let (answer, more) = match result {
        Ok(Some((outcome, more))) => (of(outcome).await, more),
        Ok(None) => {
            return Ok(ApiResponse {
                deleted: Some(0),
                ..ApiResponse::default()
            });
        }
        Err(error) => return failed(error),
    };
    let Some(results) = &answer.results else {
        return Ok(answer);
    };
    let deleted = results.iter().filter(|row| row.valid == Some(true)).count();
    Ok(ApiResponse {
        valid: deleted > 0,
        deleted: Some(deleted as u64),
        more,
        results: None,
        ..answer
    })
}

/// The response to opening a session.
pub(crate) fn opened(result: Result<u64, RequestError>) -> Result<ApiResponse, Refusal> {
    let answer = |session| ApiResponse {
        valid: true,
        session: Some(session),
        ..ApiResponse::default()
    };
    result.map(answer).or_else(failed)
}

/// The response to a lookup or cancellation of an earlier request.
pub(crate) async fn fate(
    grant: &Grant,
    result: Result<Option<Outcome>, RequestError>,
) -> Result<ApiResponse, Refusal> {
    match result {
        Ok(outcome) => Ok(grant.hide_values(with_fate(outcome).await)),
        Err(error) => failed(error),
    }
}

/// The response to a failed request. A timeout and an unknown outcome are regular responses; the rest are refusals.
pub(crate) fn failed(error: RequestError) -> Result<ApiResponse, Refusal> {
    let refuse = |status| Err(Refusal::new(status, error.to_string()));
    let advise = |status, advice: &str| Err(Refusal::new(status, format!("{error}{advice}")));
    match &error {
        RequestError::Timeout | RequestError::Recovering => Ok(timeout()),
        RequestError::Unknown(ticket) => Ok(ApiResponse {
            unknown: true,
            ticket: Some(*ticket),
            ..ApiResponse::default()
        }),
        RequestError::Denied(refusal) | RequestError::IdempotencyKey(refusal) => Err(refusal.clone()),
        RequestError::TooLarge { bytes_max } => Err(Refusal::too_large(*bytes_max)),
        RequestError::EmptyKey | RequestError::ReadsTooMuch => refuse(StatusCode::BAD_REQUEST),
        RequestError::Busy(_) | RequestError::NotJoined => refuse(StatusCode::SERVICE_UNAVAILABLE),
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
        // The error message reveals neither the lease's owner nor its keys, because they belong to another client.
        RequestError::Declined(Declined::ForeignLease) => advise(
            StatusCode::FORBIDDEN,
            ": grant one of your own with POST /v1/leases",
        ),
        RequestError::Declined(Declined::Alarm(_)) => refuse(StatusCode::INSUFFICIENT_STORAGE),
        RequestError::Declined(Declined::Auth(AuthError::Denied)) => refuse(StatusCode::FORBIDDEN),
        RequestError::Declined(Declined::Auth(_)) => refuse(StatusCode::UNAUTHORIZED),
        RequestError::Declined(_) => Ok(ApiResponse::default()),
    }
}

pub(super) async fn of(mut outcome: Outcome) -> ApiResponse {
    Blob::load_all(outcome.values_mut()).await;
    match &outcome {
        Outcome::Done { revision } => ApiResponse {
            valid: true,
            revision: Some(*revision),
            ..ApiResponse::default()
        },
        Outcome::Differs {
            value: Some(value),
            revision,
        } => ApiResponse {
            value: value.read().into(),
            revision: Some(*revision),
            ..ApiResponse::default()
        },
        Outcome::Cancelled => timeout(),
        Outcome::Extracted { start, gap, total } => ApiResponse {
            valid: true,
            gap: *gap,
            start: Some(*start),
            total: Some(*total),
            ..ApiResponse::default()
        },
        Outcome::Claimed { gap, .. } => ApiResponse {
            valid: true,
            gap: *gap,
            ..ApiResponse::default()
        },
        Outcome::Unplaced(why) => ApiResponse {
            gap: true,
            reason: Some(why.to_string()),
            ..ApiResponse::default()
        },
        Outcome::Transacted {
            holds,
            made,
            revision,
        } => ApiResponse {
            valid: *holds,
            revision: Some(*revision),
            results: Some(made.iter().map(Row::from).collect()),
            ..ApiResponse::default()
        },
        Outcome::Appended { index } => ApiResponse {
            valid: true,
            index: Some(*index),
            ..ApiResponse::default()
        },
        Outcome::Leased { lease, ttl_ms } => ApiResponse {
            valid: true,
            lease: Some(*lease),
            ttl_ms: Some(*ttl_ms),
            ..ApiResponse::default()
        },
        _ => ApiResponse::default(),
    }
}

async fn with_fate(outcome: Option<Outcome>) -> ApiResponse {
    let fate = match &outcome {
        None => RequestOutcome::None,
        Some(
            Outcome::Done { .. }
            | Outcome::Extracted { .. }
            | Outcome::Claimed { .. }
            | Outcome::Transacted { .. }
            | Outcome::Leased { .. }
            | Outcome::Appended { .. },
        ) => RequestOutcome::Done,
        Some(Outcome::Cancelled | Outcome::KeyReused) => RequestOutcome::Cancelled,
        Some(Outcome::NoSession | Outcome::Forgotten) => RequestOutcome::Forgotten,
        Some(_) => RequestOutcome::Differs,
    };
    ApiResponse {
        outcome: Some(fate),
        ..OptionFuture::from(outcome.map(of)).await.unwrap_or_default()
    }
}

//! Translates errors of the request layer into etcd's errors.

use etcd_api::Error;
use hyper::StatusCode;
use kv_api::Refusal;
use kv_requests::RequestError;
use kv_store::Outcome;
use kv_store::etcd::Declined;
use tonic::Status;

/// Converts an error of the request layer to etcd's gRPC status. [`Error::NoLeader`] tells the client that a write was
/// not applied and never will be. [`Error::TimeoutDueToLeaderFail`] tells it that the outcome is unknown.
pub(crate) fn status(error: RequestError) -> Status {
    let known = match error {
        RequestError::Denied(refusal) => return refused(refusal),
        RequestError::EmptyKey => Error::EmptyKey,
        RequestError::TooLarge { .. } => Error::RequestTooLarge,
        RequestError::Timeout => Error::NoLeader,
        RequestError::Recovering => Error::Timeout,
        RequestError::Unknown(_) | RequestError::NoSession(_) | RequestError::Forgotten(_) => {
            Error::TimeoutDueToLeaderFail
        }
        RequestError::QuotaExceeded(_) | RequestError::NotOrdered(_) | RequestError::Outbox { .. } => {
            Error::NoSpace
        }
        RequestError::NoLease => Error::LeaseNotFound,
        RequestError::Declined(why) => declined(why),
        RequestError::ReadsTooMuch | RequestError::LimitReached(_) => {
            return Status::resource_exhausted(error.to_string());
        }
        RequestError::Busy(_)
        | RequestError::LeaseOwnerUnknown
        | RequestError::QuotaInDoubt
        | RequestError::CancelInDoubt
        | RequestError::NotJoined => {
            return Status::unavailable(error.to_string());
        }
    };
    known.into()
}

/// etcd's error for a refusal with an HTTP status.
pub(crate) fn refused(refusal: Refusal) -> Status {
    match refusal.status {
        StatusCode::UNAUTHORIZED => Error::InvalidAuthToken.into(),
        StatusCode::FORBIDDEN => Error::PermissionDenied.into(),
        StatusCode::INSUFFICIENT_STORAGE => Error::NoSpace.into(),
        _ => Status::unavailable(refusal.sentence),
    }
}

/// etcd's error for a request that the store declined.
pub(crate) const fn declined(why: Declined) -> Error {
    match why {
        Declined::NoLease => Error::LeaseNotFound,
        Declined::NoKey => Error::KeyNotFound,
        Declined::Compacted => Error::Compacted,
        Declined::Future => Error::FutureRev,
        Declined::LeaseExists => Error::LeaseExist,
        Declined::ForeignLease => Error::PermissionDenied,
    }
}

/// The gRPC status for an outcome that does not match the kind of change that was submitted. Such an outcome indicates
/// a bug.
pub(crate) fn unexpected(outcome: &Outcome) -> Status {
    Status::internal(format!("internal error: unexpected outcome {outcome:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_of_unknown_outcome_is_no_success() {
        let unknown = status(RequestError::Unknown(kv_api::Ticket::default()));
        assert_eq!(unknown.message(), Error::TimeoutDueToLeaderFail.text());
    }
}

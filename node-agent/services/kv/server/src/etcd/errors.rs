//! Translates errors of the request layer into etcd's errors.

use etcd_api::Error;
use hyper::StatusCode;
use kv_api::Refusal;
use kv_core::auth::AuthError;
use kv_core::etcd::Declined;
use kv_core::{AlarmKind, Outcome};
use tonic::Status;

use crate::requests::RequestError;
use crate::requests::users::UserError;

/// Converts an error of the request layer to etcd's gRPC status. [`Error::NoLeader`] tells the client that a write was
/// not applied and never will be. [`Error::TimeoutDueToLeaderFail`] tells it that the outcome is unknown.
pub(crate) fn status(error: RequestError) -> Status {
    let known = match error {
        RequestError::Denied(refusal) | RequestError::IdempotencyKey(refusal) => return refused(refusal),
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
        RequestError::Declined(Declined::Auth(full @ AuthError::Full)) => {
            return Status::resource_exhausted(full.to_string());
        }
        RequestError::Declined(why) => declined(why),
        RequestError::ReadsTooMuch | RequestError::LimitReached(_) => {
            return Status::resource_exhausted(error.to_string());
        }
        RequestError::Busy(_)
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
        Declined::Alarm(AlarmKind::NoSpace) => Error::NoSpace,
        Declined::Alarm(AlarmKind::Corrupt) => Error::Corrupt,
        Declined::Auth(why) => match why {
            AuthError::Anonymous => Error::UserEmpty,
            AuthError::Outdated => Error::InvalidAuthToken,
            AuthError::Denied => Error::PermissionDenied,
            AuthError::NoRootUser => Error::RootUserNotExist,
            AuthError::NoRootRole => Error::RootRoleNotExist,
            AuthError::RootNeeded => Error::InvalidAuthMgmt,
            AuthError::UserExists => Error::UserAlreadyExist,
            AuthError::NoUser => Error::UserNotFound,
            AuthError::RoleExists => Error::RoleAlreadyExist,
            AuthError::NoRole => Error::RoleNotFound,
            AuthError::RoleNotGranted => Error::RoleNotGranted,
            AuthError::PermissionNotGranted => Error::PermissionNotGranted,
            AuthError::Full => Error::NoSpace,
        },
    }
}

/// The gRPC status for a failed request about users.
pub(crate) fn user_status(error: UserError) -> Status {
    match error {
        UserError::Request(error) => status(error),
        UserError::Disabled => Error::AuthNotEnabled.into(),
        UserError::WrongPassword => Error::AuthFailed.into(),
        UserError::Unusable(why) => Status::invalid_argument(why),
        UserError::Busy | UserError::Unavailable(_) => Status::unavailable(error.to_string()),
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

//! The responses to a request that is not served.

use std::fmt::Display;

use axum::http::StatusCode;
use member::admin::ErrorResponse;

/// The request is faulty, or its body was truncated.
pub(crate) fn invalid(why: impl Display) -> ErrorResponse {
    ErrorResponse::new(StatusCode::BAD_REQUEST, why.to_string())
}

pub(crate) fn no_file(name: impl Display) -> ErrorResponse {
    ErrorResponse::new(StatusCode::NOT_FOUND, format!("there is no file `{name}`"))
}

/// The request does not apply to the group's present state.
pub(crate) fn conflict(why: impl Display) -> ErrorResponse {
    ErrorResponse::new(StatusCode::CONFLICT, why.to_string())
}

/// A limit of the group is reached, or the disk is full.
pub(crate) fn full(why: impl Display) -> ErrorResponse {
    ErrorResponse::new(StatusCode::INSUFFICIENT_STORAGE, why.to_string())
}

/// The member's own disk or its peers failed. The request is safe to retry.
pub(crate) fn unavailable(why: impl Display) -> ErrorResponse {
    ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, why.to_string())
}

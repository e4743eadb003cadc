//! The error for a rejected request.

use hyper::StatusCode;

/// Why a request was rejected: a human-readable message and an HTTP status code.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{sentence}")]
pub struct Refusal {
    /// The status code of the HTTP response.
    pub status: StatusCode,
    /// The message: what is wrong, and what is expected.
    pub sentence: String,
    /// Whether the request timed out without a quorum. It was not applied and never will be.
    pub timeout: bool,
    /// The oldest available revision or journal entry, if the request named an older one.
    pub oldest: Option<u64>,
    /// For status 405, the value of the `Allow` header.
    pub allow: Option<&'static str>,
}

impl Refusal {
    /// A refusal with only a status and a message.
    pub fn new(status: StatusCode, sentence: impl Into<String>) -> Self {
        Self {
            status,
            sentence: sentence.into(),
            timeout: false,
            oldest: None,
            allow: None,
        }
    }

    /// A refusal with status 400: the request is invalid, and a retry cannot help.
    pub fn bad(sentence: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, sentence)
    }

    /// A refusal with status 413: the body or a value in it is too large.
    #[must_use]
    pub fn too_large(bytes_max: usize) -> Self {
        Self::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the body or a value in it is larger than {bytes_max} bytes"),
        )
    }
}

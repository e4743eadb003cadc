//! The response to a request that the server does not carry out.

use crate::packet::ErrorCode;

/// An ERROR to send, with the value of the `result` label under which it is counted.
pub struct Refusal {
    /// The error code (RFC 1350, appendix I).
    pub code: ErrorCode,
    /// The text for the client.
    pub message: String,
    /// The value of the label `result`.
    pub result: &'static str,
}

impl Refusal {
    /// Creates a refusal.
    pub fn new(code: ErrorCode, message: impl Into<String>, result: &'static str) -> Self {
        Self {
            code,
            message: message.into(),
            result,
        }
    }
}

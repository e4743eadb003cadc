//! Error bodies, stream framing and status codes of etcd's JSON gateway.

use tonic::{Code, Status};

/// The JSON body of an error response.
pub fn refusal(status: &Status) -> String {
    let message = serde_json::Value::from(status.message());
    format!("{{\"code\":{},\"message\":{message}}}", i32::from(status.code()))
}

/// The start of a stream line that carries a response.
pub const RESULT_BEGIN: &str = "{\"result\":";
/// The end of a stream line that carries a response.
pub const RESULT_END: &str = "}\n";

/// Wraps a JSON response in a stream line.
pub fn result_line(response: &str) -> String {
    [RESULT_BEGIN, response, RESULT_END].concat()
}

/// The last line of a stream that fails.
pub fn error_line(status: &Status) -> String {
    format!("{{\"error\":{}}}\n", refusal(status))
}

/// The HTTP status for a gRPC code. It also applies to a stream that fails before its first response.
pub fn http_status(code: Code) -> u16 {
    match code {
        Code::Ok => 200,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        // Non-standard: the client closed the request.
        Code::Cancelled => 499,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Error;

    #[test]
    fn refusals_have_code_and_text() {
        let status = Status::from(Error::LeaseNotFound);
        let expected = r#"{"code":5,"message":"etcdserver: requested lease not found"}"#;
        assert_eq!(refusal(&status), expected);
        assert_eq!(error_line(&status), format!("{{\"error\":{expected}}}\n"));
        assert_eq!(http_status(status.code()), 404);
    }
}

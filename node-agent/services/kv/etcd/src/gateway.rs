//! What HTTP answers besides messages, as etcd's gateway does.

use tonic::{Code, Status};

/// The body of a refusal.
pub fn refusal(status: &Status) -> String {
    let message = serde_json::Value::from(status.message());
    format!("{{\"code\":{},\"message\":{message}}}", i32::from(status.code()))
}

/// What stands before a response in its line of a stream.
pub const RESULT_BEGIN: &str = "{\"result\":";
/// What ends that line.
pub const RESULT_END: &str = "}\n";

/// The line that a stream has for an answer, which is given as JSON.
pub fn result_line(answer: &str) -> String {
    [RESULT_BEGIN, answer, RESULT_END].concat()
}

/// The last line of a stream that breaks.
pub fn error_line(status: &Status) -> String {
    format!("{{\"error\":{}}}\n", refusal(status))
}

/// The status code of HTTP that goes with a refusal, also if it is all that a stream sends.
pub fn http_status(code: Code) -> u16 {
    match code {
        Code::Ok => 200,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        // No standard has it: the client has gone.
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

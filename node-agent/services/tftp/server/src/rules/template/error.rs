//! Words the engine's errors, and tells an unknown device from a mistake in a template. Pure.

use std::error::Error as _;

use minijinja::{Error, ErrorKind, Value};

use super::STEPS_MAX;
use super::request::Asked;

/// Maximum length of a quoted text in a message. The engine's details may quote a value of any size.
const DETAIL_BYTES_MAX: usize = 300;

/// Why a template gives a client no file. The messages are meant for the template's author.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TemplateError {
    /// The template has nothing for this client, which is no fault.
    Declined(String),
    /// The template or one of its tables is faulty.
    Failed(String),
}

/// The source of an error by which a template declines a request.
#[derive(Debug, thiserror::Error)]
#[error("the request is declined")]
struct Declined;

/// The source of an error for a text that should be a MAC address.
#[derive(Debug, thiserror::Error)]
#[error("the text is not a MAC address")]
struct NotAMac(String);

/// An error that ends the rendering as [`TemplateError::Declined`].
pub(super) fn decline(reason: String) -> Error {
    Error::new(ErrorKind::InvalidOperation, reason).with_source(Declined)
}

/// An error for a wrong use of a filter or method.
pub(super) fn invalid(reason: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidOperation, reason.into())
}

/// An error that declines the request if `text` comes from it.
pub(super) fn not_a_mac(text: &str) -> Error {
    invalid(format!("`{}` is not a MAC address", shorten(text))).with_source(NotAMac(text.to_owned()))
}

/// The engine's error for an undefined value. Only the engine can say in it which expression was undefined.
pub(super) fn undefined(value: &Value) -> Error {
    let error = value.get_attr("").err();
    error.unwrap_or_else(|| ErrorKind::UndefinedError.into())
}

/// An error for a value that is not what `rule` demands. It does not quote the value, which may be a password.
pub(super) fn wrong_kind(rule: &str, value: &Value) -> Error {
    if value.is_undefined() {
        return undefined(value);
    }
    invalid(format!("{rule}, but this value has the type {}", value.kind()))
}

/// The error inside those that only say which include or block failed.
pub(super) fn innermost(mut error: &Error) -> &Error {
    while let Some(inner) = error.source().and_then(|source| source.downcast_ref::<Error>())
        && matches!(error.kind(), ErrorKind::BadInclude | ErrorKind::EvalBlock)
    {
        error = inner;
    }
    error
}

/// Whether `error` only says that the template has nothing for this request. That is so if it needs a query parameter
/// that was not sent, or a row whose key comes from the request and is among the `misses`.
pub(super) fn declines(error: &Error, asked: &Asked, misses: &[String]) -> bool {
    if error.source().is_some_and(|source| source.is::<Declined>()) {
        return true;
    }
    if let Some(NotAMac(text)) = error.source().and_then(|source| source.downcast_ref()) {
        return asked.has(text);
    }
    // The engine quotes the undefined expression, with `[...]` for a computed key.
    let before = error
        .detail()
        .and_then(|detail| detail.rsplit_once("` is undefined"));
    let Some((_, expression)) = before.and_then(|(before, _)| before.rsplit_once('`')) else {
        return false;
    };
    expression.starts_with("request.query")
        || expression.ends_with("[...]") && misses.iter().any(|key| asked.has(key))
}

/// The message for `error`, which is in `line` of its file.
pub(super) fn explain(error: &Error, line: Option<usize>) -> String {
    let line = match line {
        None => String::new(),
        // The engine stores line numbers in 16 bits, so it reports every later line as line 65,535.
        Some(line) if line >= usize::from(u16::MAX) => format!("line {line} or later: "),
        Some(line) => format!("line {line}: "),
    };
    match (error.kind(), error.detail().map(shorten)) {
        (ErrorKind::OutOfFuel, _) => {
            format!("{line}it takes more than {STEPS_MAX} steps: shorten its loops, or build smaller values")
        }
        (_, Some(detail))
            if error
                .source()
                .is_some_and(|source| source.is::<Declined>() || source.is::<NotAMac>()) =>
        {
            format!("{line}{detail}")
        }
        (kind, Some(detail)) => format!("{line}{kind}: {detail}"),
        (kind, None) => format!("{line}{kind}"),
    }
}

/// Makes text from a file or a request fit into a message.
pub(super) fn shorten(text: &str) -> String {
    base::printable(&text[..text.floor_char_boundary(DETAIL_BYTES_MAX)])
}

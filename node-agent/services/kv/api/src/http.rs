//! The mapping between operations and HTTP requests. [`head`] and [`read_body`] parse a request into an operation, and
//! [`Call::new`] builds the request for an operation.

mod body;
mod path;
mod query;
mod text;

use bytes::Bytes;
use hyper::Method;

use crate::{Operation, Refusal, RequestOptions};
pub use body::{Encoding, body_bytes_max, is_json, read_body, transaction};
#[cfg(test)]
pub(crate) use body::{JsonTransaction, Swap};
pub(crate) use query::Query;

/// The parsed method, path and query of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// The operation. Fields that come from the body are empty until [`read_body`] fills them in.
    pub operation: Operation,
    /// The request's options.
    pub terms: RequestOptions,
    /// `raw=true`: respond with the stored bytes only, instead of JSON.
    pub raw: bool,
}

/// Parses the method, path and query of a request.
///
/// # Errors
/// If the path is unknown, does not allow the method, or has an invalid key or query parameter.
pub fn head(method: &Method, path: &str, query: Option<&str>) -> Result<Head, Refusal> {
    let mut operation = path::read(method, path)?;
    let mut query = Query::read(query.unwrap_or_default())?;
    let mut terms = query.terms()?;
    let raw = query.complete(&mut operation, &mut terms)?;
    operation.check(&terms)?;
    Ok(Head {
        operation,
        terms,
        raw,
    })
}

/// The HTTP request for an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// The HTTP method.
    pub method: Method,
    /// The percent-encoded path and query.
    pub path: String,
    /// The body; empty if the operation has none.
    pub body: Bytes,
}

impl Call {
    /// Builds the request for an operation with these options.
    #[must_use]
    pub fn new(operation: &Operation, terms: &RequestOptions) -> Self {
        let (method, mut path) = path::write(operation);
        query::write(operation, terms, &mut path);
        Self {
            method,
            path,
            body: body::write(operation),
        }
    }
}

#[cfg(test)]
mod tests;

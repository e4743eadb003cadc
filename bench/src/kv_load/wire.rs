//! The interface between the load generator and a protocol.

use std::fmt;

use serde::Serialize;

/// What a request does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Operation {
    /// Stores a value under a quorum.
    Put,
    /// Reads linearizably.
    Get,
    /// Reads the member's local state, without a quorum (serializable, in etcd's terms).
    LocalGet,
}

/// One request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Request<'a> {
    /// What it does.
    pub(crate) operation: Operation,
    /// The key.
    pub(crate) key: &'a str,
    /// The value that a put stores. For a get, only its length is checked.
    pub(crate) value: &'a [u8],
}

/// A received response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Completion {
    /// The ID that [`Wire::ask`] returned for the request.
    pub(crate) ticket: u32,
    /// Whether the response is the expected success.
    pub(crate) is_right: bool,
}

/// The client side of one connection.
pub(crate) trait Wire: fmt::Debug {
    /// Encodes a request into `out` and returns its ID.
    fn ask(&mut self, request: Request<'_>, out: &mut Vec<u8>) -> u32;

    /// Parses the complete responses at the start of `input`, and returns the number of bytes consumed. May write to
    /// `out`.
    ///
    /// # Errors
    /// When the server has closed the connection or violates the protocol.
    fn receive(
        &mut self,
        input: &[u8],
        out: &mut Vec<u8>,
        answered: &mut Vec<Completion>,
    ) -> anyhow::Result<usize>;
}

//! Messages and requests that services exchange outside the Raft log.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::Stream;

use crate::contract::group::NodeId;

/// A message that a peer sent outside the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerMessage {
    /// Node id of the sender.
    pub from: NodeId,
    /// The sender's Raft term when it sent the message.
    pub term: u64,
    /// The bytes that the sender gave to [`Replica::tell`](crate::Replica::tell).
    pub message: Bytes,
}

/// The response to [`Replica::ask`](crate::Replica::ask), as a stream of chunks that services keep at 1 MiB or less. An
/// error ends the stream.
pub type ReplyStream = Pin<Box<dyn Stream<Item = Result<Bytes, AskError>> + Send>>;

/// The service's callback for requests that other members send with [`Replica::ask`](crate::Replica::ask).
pub type RequestHandler = Arc<dyn Fn(Bytes) -> ReplyStream + Send + Sync>;

/// Why a request to a peer failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AskError(pub String);

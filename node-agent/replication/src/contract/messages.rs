//! Messages and requests that services exchange outside the Raft log.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::Stream;

use crate::contract::group::NodeId;

/// A message that a peer sent outside the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Told {
    /// Node id of the sender.
    pub from: NodeId,
    /// The sender's Raft term when it sent the message.
    pub term: u64,
    /// The bytes that the sender gave to [`Replica::tell`].
    pub message: Bytes,
}

/// The answer to [`Replica::ask`] in chunks, which services keep at 1 MiB or less; an error ends it.
pub type ReplyStream = Pin<Box<dyn Stream<Item = Result<Bytes, AskError>> + Send>>;

/// The service's callback that answers [`Replica::ask`] of other members.
pub type Answerer = Arc<dyn Fn(Bytes) -> ReplyStream + Send + Sync>;

/// A question to a peer that was not answered, and why.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AskError(pub String);

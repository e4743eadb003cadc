//! Requests to the service on the leader and on other members.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use replication::{AskError, Leadership, NodeId, Replica, ReplyStream, State};

/// Responses are sent in chunks of this size.
const CHUNK_BYTES: usize = 1 << 20;

/// Sends requests to the service on other members, and handles theirs. Requests and responses are bytes, which the
/// service encodes.
pub struct Peers<S: State> {
    replica: Replica<S>,
    answer_bytes_max: usize,
}

/// Where the leader is, as seen from this member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leader {
    /// This member is the leader, although its lease may have expired.
    Here,
    /// The member with this node id is the leader.
    There(NodeId),
    /// This member knows of no leader.
    Unknown,
}

impl<S: State> Peers<S> {
    /// Responses larger than `answer_bytes_max` are treated as failures.
    pub const fn new(replica: Replica<S>, answer_bytes_max: usize) -> Self {
        Self {
            replica,
            answer_bytes_max,
        }
    }

    /// Where the leader is now.
    #[must_use]
    pub fn leader(&self) -> Leader {
        match *self.replica.office().borrow() {
            Leadership::Leader { .. } => Leader::Here,
            Leadership::Follower { leader: Some(peer) } => Leader::There(peer),
            Leadership::Follower { leader: None } => Leader::Unknown,
        }
    }

    /// Handles the requests of other members with `answer`, as long as `service` lives. Call it at most once for each
    /// member.
    pub fn answer_for<T, F>(
        &self,
        service: &Arc<T>,
        answer: impl Fn(Arc<T>, Bytes) -> F + Send + Sync + 'static,
    ) where
        T: Send + Sync + 'static,
        F: Future<Output = Result<Bytes, AskError>> + Send + 'static,
    {
        self.answer_in_parts_for(service, |_, _| None, answer);
    }

    /// Handles the requests of other members like [`Peers::answer_for`], but can stream responses. `parts` sees each
    /// request first, and returns either a response stream, or `None` to leave the request to `answer`.
    pub fn answer_in_parts_for<T, F>(
        &self,
        service: &Arc<T>,
        parts: impl Fn(&Arc<T>, &Bytes) -> Option<ReplyStream> + Send + Sync + 'static,
        answer: impl Fn(Arc<T>, Bytes) -> F + Send + Sync + 'static,
    ) where
        T: Send + Sync + 'static,
        F: Future<Output = Result<Bytes, AskError>> + Send + 'static,
    {
        let service = Arc::downgrade(service);
        self.replica.set_request_handler(Arc::new(move |request| {
            let Some(service) = service.upgrade() else {
                return refused("the service on this member has stopped");
            };
            if let Some(parts) = parts(&service, &request) {
                return parts;
            }
            let whole = futures::stream::once(answer(service, request));
            Box::pin(whole.flat_map(|whole| futures::stream::iter(chunks(whole))))
        }));
    }

    /// Sends a request to another member. Returns `None` if it fails.
    pub async fn ask(&self, peer: NodeId, request: Bytes) -> Option<BytesMut> {
        let mut parts = self.replica.ask(peer, request).await.ok()?;
        let mut whole = BytesMut::new();
        while let Some(part) = parts.next().await {
            let part = part.ok()?;
            if whole.len() + part.len() > self.answer_bytes_max {
                return None;
            }
            whole.extend_from_slice(&part);
        }
        Some(whole)
    }

    /// Sends a request to `leader`. Returns `None` if it fails, or as soon as this member learns of another leader.
    pub async fn ask_leader(&self, leader: NodeId, request: Bytes) -> Option<BytesMut> {
        let mut leadership = self.replica.office();
        let deposed = leadership.wait_for(|now| match now {
            Leadership::Leader { .. } => true,
            Leadership::Follower { leader: now } => now.is_some_and(|now| now != leader),
        });
        tokio::select! {
            answer = self.ask(leader, request) => answer,
            _ = deposed => None,
        }
    }
}

/// A response that consists of the error `why`.
#[must_use]
pub fn refused(why: &str) -> ReplyStream {
    Box::pin(futures::stream::iter([Err(AskError(why.to_owned()))]))
}

/// Splits a response into chunks of [`CHUNK_BYTES`].
fn chunks(whole: Result<Bytes, AskError>) -> impl Iterator<Item = Result<Bytes, AskError>> {
    let mut left = Some(whole);
    std::iter::from_fn(move || match left.take()? {
        Ok(mut rest) if !rest.is_empty() => {
            let part = rest.split_to(CHUNK_BYTES.min(rest.len()));
            left = Some(Ok(rest));
            Some(Ok(part))
        }
        Ok(_) => None,
        Err(error) => Some(Err(error)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_split_into_chunks() {
        let sizes = |bytes: usize| {
            let parts = chunks(Ok(vec![7; bytes].into()));
            parts.map(|part| part.unwrap().len()).collect::<Vec<_>>()
        };
        assert!(sizes(0).is_empty());
        assert_eq!(sizes(3), [3]);
        assert_eq!(sizes(2 * CHUNK_BYTES + 1), [CHUNK_BYTES, CHUNK_BYTES, 1]);
        let refused = AskError("no".to_owned());
        assert!(chunks(Err(refused.clone())).eq([Err(refused)]));
    }
}

//! Pipelined appends: many requests are in flight, and the responses arrive in order.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tonic::Status;

use crate::transport::proto::{self, Appended};
use crate::transport::throughput::Drains;

/// The stream is reopened when an append gets no response for this long. It is generous, because a follower responds
/// only after its fsync. Heartbeats have their own connection and timeout.
pub(super) const APPEND_STALL: Duration = Duration::from_secs(5);
/// The lowest assumed throughput of a follower, in bytes per second. It extends the timeout for large entries.
const APPEND_BYTES_PER_SECOND_MIN: u64 = 128 << 10;

/// The index of the first entry that log compaction wants to keep.
///
/// openraft postpones a purge while a stream needs the entries, so a follower that is slower than the writes would fill
/// its leader's disk. A stream therefore fails once it is behind this index, and the follower gets a snapshot.
#[derive(Debug, Clone, Default)]
pub(crate) struct FirstKept(Arc<AtomicU64>);

impl FirstKept {
    /// Records that Raft was asked to purge the entries up to and including `index`.
    pub(crate) fn purge(&self, index: u64) {
        self.0.fetch_max(index + 1, Ordering::Relaxed);
    }
}

/// The requests of one stream that await a response.
#[derive(Default)]
pub(super) struct InFlight {
    /// In bytes, oldest first. HTTP/2's flow control bounds their number.
    sizes: Mutex<VecDeque<usize>>,
    has_sent: AtomicBool,
    is_behind: AtomicBool,
    drains: Drains,
}

/// Why no response was received.
#[derive(Debug)]
pub(super) enum NoResponse {
    Closed,
    /// The follower needs entries before [`FirstKept`].
    Behind,
    Failed(Status),
    Stalled,
}

impl InFlight {
    /// No request times out while `drains` grows.
    pub(super) fn new(drains: Drains) -> Self {
        Self {
            drains,
            ..Self::default()
        }
    }

    /// Records a request that is about to be sent. Returns false if the requests must end instead.
    ///
    /// The first request is always sent, because only a response ends openraft's backoff. Otherwise a follower would
    /// fall behind again during the backoff that follows each of its snapshots.
    pub(super) fn admit(&self, request: &proto::AppendRequest, kept: &FirstKept) -> bool {
        let next = request.prev.map_or(0, |prev| prev.index + 1);
        if self.has_sent.swap(true, Ordering::Relaxed) && next < kept.0.load(Ordering::Relaxed) {
            self.is_behind.store(true, Ordering::Relaxed);
            return false;
        }
        self.sizes.lock().push_back(prost::Message::encoded_len(request));
        true
    }

    /// Waits for the response to the oldest request.
    pub(super) async fn next_response(
        &self,
        replies: &mut (impl Stream<Item = Result<proto::AppendReply, Status>> + Unpin),
    ) -> Result<Appended, NoResponse> {
        loop {
            let (allowed, drained) = (self.timeout(), self.drains.count());
            match tokio::time::timeout(allowed.unwrap_or(APPEND_STALL), replies.next()).await {
                Ok(Some(reply)) => {
                    self.sizes.lock().pop_front();
                    return reply.and_then(Appended::try_from).map_err(NoResponse::Failed);
                }
                Ok(None) if self.is_behind.load(Ordering::Relaxed) => return Err(NoResponse::Behind),
                Ok(None) => return Err(NoResponse::Closed),
                // Keep waiting if no request was in flight, or if more was sent since the timeout started.
                Err(_) if allowed.is_none() || self.timeout() > allowed || self.drains.count() > drained => {}
                Err(_) => return Err(NoResponse::Stalled),
            }
        }
    }

    /// The timeout for the next response; `None` if no request is in flight.
    fn timeout(&self) -> Option<Duration> {
        let bytes = self.sizes.lock().iter().copied().reduce(usize::saturating_add)? as u64;
        Some(APPEND_STALL + Duration::from_millis(bytes * 1000 / APPEND_BYTES_PER_SECOND_MIN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn stream_fails_behind_a_requested_purge_and_not_before() {
        let after = |index: Option<u64>| proto::AppendRequest {
            prev: index.map(|index| proto::LogId {
                index,
                ..proto::LogId::default()
            }),
            ..proto::AppendRequest::default()
        };
        let (in_flight, kept) = (InFlight::default(), FirstKept::default());
        let end = async || in_flight.next_response(&mut futures::stream::empty()).await;
        assert!(in_flight.admit(&after(None), &kept));
        kept.purge(400);
        assert!(in_flight.admit(&after(Some(400)), &kept));
        assert!(matches!(end().await, Err(NoResponse::Closed)));
        assert!(!in_flight.admit(&after(Some(399)), &kept));
        assert!(!in_flight.admit(&after(None), &kept));
        assert!(matches!(end().await, Err(NoResponse::Behind)));
    }

    #[test]
    fn stream_that_opens_behind_a_purge_sends_one_request() {
        let (in_flight, kept) = (InFlight::default(), FirstKept::default());
        kept.purge(400);
        assert!(in_flight.admit(&proto::AppendRequest::default(), &kept));
        assert!(!in_flight.admit(&proto::AppendRequest::default(), &kept));
    }

    #[test]
    fn large_entries_have_time_to_arrive() {
        let in_flight = InFlight::default();
        assert_eq!(in_flight.timeout(), None);
        in_flight.sizes.lock().extend([8 << 20, 0]);
        // A megabit a second is enough for the largest entry.
        assert!(in_flight.timeout() > Some(Duration::from_secs(64)));
        in_flight.sizes.lock().pop_front();
        assert_eq!(in_flight.timeout(), Some(APPEND_STALL));
    }
}

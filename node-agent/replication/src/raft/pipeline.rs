//! Pipelined appends: many requests are in flight, and the responses arrive in order.
//!
//! openraft matches a response to requests by their last log id. An empty request has the same last log id as its
//! predecessor, so openraft took the predecessor's response as an acknowledgement of both. A leader that had been
//! paused then counted followers that had long followed another leader, and served stale values.
//!
//! Two rules prevent that. A response is dropped if a later request has the same last log id, because that request's
//! response says the same. And openraft may not produce a request while it is handling a response. From version 0.10.2
//! on, openraft needs neither rule.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use openraft::raft::AppendEntriesRequest;
use tonic::Status;

use crate::storage::types::{LogId, TypeConfig};
use crate::transport::proto::{self, Appended};

/// The stream is reopened when an append gets no response for this long. It is generous, because a follower responds
/// only after its fsync. Heartbeats have their own connection and timeout.
pub(super) const APPEND_STALL: Duration = Duration::from_secs(1);
/// The lowest assumed throughput of a link, in bytes per second. It extends the timeout for large entries.
const APPEND_BYTES_PER_SECOND_MIN: u64 = 128 << 10;

/// The state that the request stream and the response stream share.
#[derive(Clone, Default)]
struct SharedPipeline(Arc<Mutex<PipelineState>>);

#[derive(Default)]
struct PipelineState {
    /// The requests in flight, oldest first. Raft bounds their number.
    unanswered: VecDeque<SentRequest>,
    /// Whether openraft is handling a response.
    is_handling: bool,
    /// Wakes the request stream when openraft has handled the response.
    waiting: Option<Waker>,
    /// Whether the requests have ended.
    has_ended: bool,
    /// Whether the request stream ended because the entries that the follower needs next were purged
    /// ([`lacks_what_follows`]).
    is_lacking: bool,
}

/// A request in flight.
struct SentRequest {
    /// Bytes of its entries.
    bytes: u64,
    /// The log id that the follower's log ends with once it has stored the request.
    last: Option<LogId>,
}

impl SharedPipeline {
    fn state(&self) -> MutexGuard<'_, PipelineState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets openraft produce requests again.
    fn resume(&self) {
        let mut state = self.state();
        state.is_handling = false;
        if let Some(waiting) = state.waiting.take() {
            waiting.wake();
        }
    }
}

impl PipelineState {
    /// The timeout for the next response.
    fn patience(&self) -> Duration {
        let bytes: u64 = self.unanswered.iter().map(|sent| sent.bytes).sum();
        APPEND_STALL + Duration::from_millis(bytes * 1000 / APPEND_BYTES_PER_SECOND_MIN)
    }

    /// Records the response to the oldest request. Returns whether to pass it to openraft.
    fn answered(&mut self, answer: &Appended) -> bool {
        self.unanswered.pop_front();
        let says_the_same = |stored| self.unanswered.front().is_some_and(|next| next.last <= stored);
        self.is_handling = !answer.as_ref().is_ok_and(|stored| says_the_same(*stored));
        self.is_handling
    }
}

/// Whether a request is empty because the follower's next entries were purged. openraft keeps sending such requests on
/// an open stream, and switches to a snapshot only when the stream fails.
fn lacks_what_follows(request: &AppendEntriesRequest<TypeConfig>, purged: Option<wal::Position>) -> bool {
    let next = request.prev_log_id.map_or(0, |prev| prev.index + 1);
    request.entries.is_empty() && purged.is_some_and(|purged| next <= purged.index)
}

/// The stream of openraft's append requests to one follower.
pub(super) struct Requests<S, P> {
    input: S,
    purged: P,
    shared: SharedPipeline,
}

impl<S, P: Fn() -> Option<wal::Position>> Requests<S, P> {
    /// `purged` returns the last entry that was purged from this member's log.
    pub(super) fn new(input: S, purged: P) -> Self {
        Self {
            input,
            purged,
            shared: SharedPipeline::default(),
        }
    }

    /// Returns the response side of this pipeline.
    pub(super) fn answers(&self) -> Responses {
        Responses(self.shared.clone())
    }
}

impl<S, P> Stream for Requests<S, P>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
    P: Fn() -> Option<wal::Position> + Unpin,
{
    type Item = proto::AppendRequest;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        // Hold the lock while openraft produces a request, which it at once records as in flight. Otherwise a new
        // request could appear between the check in `PipelineState::answered` and openraft's handling of that response,
        // and count as acknowledged.
        let mut state = this.shared.state();
        if state.has_ended {
            return Poll::Ready(None);
        }
        if state.is_handling {
            state.waiting = Some(context.waker().clone());
            return Poll::Pending;
        }
        let request = ready!(this.input.poll_next_unpin(context));
        state.is_lacking = request
            .as_ref()
            .is_some_and(|request| lacks_what_follows(request, (this.purged)()));
        let Some(request) = request.filter(|_| !state.is_lacking) else {
            state.has_ended = true;
            return Poll::Ready(None);
        };
        let last = request.entries.last().map(|entry| entry.log_id);
        let last = last.or(request.prev_log_id);
        let request = proto::AppendRequest::from(request);
        let bytes = request.entries.iter().map(|entry| entry.payload.len() as u64);
        state.unanswered.push_back(SentRequest {
            bytes: bytes.sum(),
            last,
        });
        Poll::Ready(Some(request))
    }
}

/// The follower's responses to [`Requests`].
pub(super) struct Responses(SharedPipeline);

/// Why no response was received.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoResponse {
    #[error("the follower closed the stream")]
    Closed,
    #[error("the next entries were purged: the follower needs a snapshot")]
    Purged,
    #[error("{0}")]
    Failed(Status),
    #[error("timed out waiting for the follower's response")]
    Stalled,
}

impl Responses {
    /// Whether the requests ended because the next entries were purged.
    pub(super) fn are_lacking(&self) -> bool {
        self.0.state().is_lacking
    }

    /// Returns the next response for openraft. Calling this implies that openraft has handled the previous one.
    pub(super) async fn next(
        &mut self,
        replies: &mut (impl Stream<Item = Result<proto::AppendReply, Status>> + Unpin),
    ) -> Result<Appended, NoResponse> {
        self.0.resume();
        loop {
            let patience = self.0.state().patience();
            let reply = tokio::time::timeout(patience, replies.next()).await;
            let mut state = self.0.state();
            match reply {
                Ok(Some(Ok(reply))) => {
                    let answer = Appended::try_from(reply).map_err(NoResponse::Failed)?;
                    if state.answered(&answer) {
                        return Ok(answer);
                    }
                }
                Ok(None) if state.is_lacking => return Err(NoResponse::Purged),
                Ok(None) => return Err(NoResponse::Closed),
                Ok(Some(Err(status))) => return Err(NoResponse::Failed(status)),
                // Keep waiting if no request is in flight, or if more were sent since the timeout started.
                Err(_) if state.unanswered.is_empty() || state.patience() > patience => {}
                Err(_) => return Err(NoResponse::Stalled),
            }
        }
    }
}

impl Drop for Responses {
    fn drop(&mut self) {
        self.0.resume();
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, stream};
    use openraft::entry::RaftEntry as _;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use super::*;
    use crate::storage::codec;
    use crate::storage::types::{Entry, EntryPayload, Vote};

    fn id(index: u64) -> LogId {
        codec::log_id(wal::Position {
            term: 1,
            node: 1,
            index,
        })
    }

    fn request(prev: Option<u64>, entries: &[u64]) -> AppendEntriesRequest<TypeConfig> {
        AppendEntriesRequest {
            vote: Vote::new(1, 1),
            prev_log_id: prev.map(id),
            entries: entries
                .iter()
                .map(|index| Entry::new(id(*index), EntryPayload::Blank))
                .collect(),
            leader_commit: None,
        }
    }

    /// Responses that acknowledge these log indexes.
    fn stored(up_to: &[u64]) -> impl Stream<Item = Result<proto::AppendReply, Status>> + Unpin {
        let replies = up_to.iter().map(|index| Ok(Ok(Some(id(*index))).into()));
        stream::iter(replies.collect::<Vec<_>>())
    }

    #[tokio::test]
    async fn an_answer_stands_for_no_later_request() {
        let (input, requests) = mpsc::unbounded_channel();
        let mut requests = Requests::new(UnboundedReceiverStream::new(requests), || None);
        let mut answers = requests.answers();
        input.send(request(Some(8), &[9])).unwrap();
        // This request carries only the commit index.
        input.send(request(Some(9), &[])).unwrap();
        assert!(requests.next().await.is_some());
        assert!(requests.next().await.is_some());
        let mut replies = stored(&[9]);
        assert!(matches!(
            answers.next(&mut replies).await,
            Err(NoResponse::Closed)
        ));
        let mut replies = stored(&[9, 10]);
        assert_eq!(answers.next(&mut replies).await.unwrap().unwrap(), Some(id(9)));
        // openraft is handling the response: a request produced now would count as acknowledged, too.
        input.send(request(Some(9), &[])).unwrap();
        assert!(requests.next().now_or_never().is_none());
        assert!(answers.next(&mut replies).now_or_never().is_some());
        drop(answers);
        assert!(requests.next().now_or_never().is_some());
    }

    #[test]
    fn large_entries_have_time_to_arrive() {
        let mut under_way = PipelineState::default();
        assert_eq!(under_way.patience(), APPEND_STALL);
        let sent = [8 << 20, 0].map(|bytes| SentRequest { bytes, last: None });
        under_way.unanswered.extend(sent);
        // A megabit a second is enough for the largest entry.
        assert!(under_way.patience() > Duration::from_secs(64));
        under_way.unanswered.pop_front();
        assert_eq!(under_way.patience(), APPEND_STALL);
    }

    #[test]
    fn a_stream_ends_where_what_follows_was_purged_and_not_before() {
        let lacks = |prev, entries: &[u64], purged: Option<u64>| {
            lacks_what_follows(
                &request(prev, entries),
                purged.map(|index| codec::position(&id(index))),
            )
        };
        assert!(lacks(Some(399), &[], Some(400)));
        assert!(lacks(None, &[], Some(0)));
        // The next entries are present, or were read before the purge, or nothing was purged.
        assert!(!lacks(Some(400), &[], Some(400)));
        assert!(!lacks(Some(399), &[400], Some(400)));
        assert!(!lacks(Some(399), &[], None));
    }
}

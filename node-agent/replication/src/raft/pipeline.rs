//! Pipelined appends: many requests are under way, and answered in their order.
//!
//! openraft finds the requests that an answer is for by the last log id of each. A request without entries ends where the
//! one before it does, and so was taken as answered along with that one. A leader that had been paused then counted
//! followers as its own that had long had another leader, and served outdated values. Two rules prevent that. An answer is
//! left out if a later request ends at the same log id: the answer to that one says the same. And openraft makes no request
//! while it deals with an answer. Since version 0.10.2 it needs neither.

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

/// How long a pipelined append may stay without an answer before the stream is opened anew. A follower
/// answers after its disk has synced, so this is generous; heartbeats have their own connection and deadline.
pub(super) const APPEND_STALL: Duration = Duration::from_secs(1);
/// Large entries have more time to arrive: even a slow link carries at least this many bytes a second.
const APPEND_BYTES_PER_SECOND_MIN: u64 = 128 << 10;

/// What both directions of a pipeline know.
#[derive(Clone, Default)]
struct Shared(Arc<Mutex<UnderWay>>);

#[derive(Default)]
struct UnderWay {
    /// The requests that were sent and not answered, in order. Raft bounds their number.
    unanswered: VecDeque<Sent>,
    /// Whether openraft deals with an answer.
    is_dealing: bool,
    /// Whoever waits for the next request meanwhile.
    waiting: Option<Waker>,
    /// Whether the requests have ended.
    has_ended: bool,
    /// Whether they ended because of [`lacks_what_follows`].
    is_lacking: bool,
}

/// A request that was sent.
struct Sent {
    /// Bytes of its entries.
    bytes: u64,
    /// The log id that the follower's log ends with once it has stored the request.
    last: Option<LogId>,
}

impl Shared {
    fn held(&self) -> MutexGuard<'_, UnderWay> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets openraft make requests again.
    fn go_on(&self) {
        let mut held = self.held();
        held.is_dealing = false;
        if let Some(waiting) = held.waiting.take() {
            waiting.wake();
        }
    }
}

impl UnderWay {
    /// How long the next answer may take.
    fn patience(&self) -> Duration {
        let bytes: u64 = self.unanswered.iter().map(|sent| sent.bytes).sum();
        APPEND_STALL + Duration::from_millis(bytes * 1000 / APPEND_BYTES_PER_SECOND_MIN)
    }

    /// Notes the answer to the oldest request. Returns whether openraft gets it.
    fn answered(&mut self, answer: &Appended) -> bool {
        self.unanswered.pop_front();
        let says_the_same = |stored| self.unanswered.front().is_some_and(|next| next.last <= stored);
        self.is_dealing = !answer.as_ref().is_ok_and(|stored| says_the_same(*stored));
        self.is_dealing
    }
}

/// Whether a request is empty because its target's next entries were purged. During a stream openraft sends
/// such requests for ever: only when the stream fails does it see that the target needs a snapshot.
fn lacks_what_follows(request: &AppendEntriesRequest<TypeConfig>, purged: Option<wal::Position>) -> bool {
    let next = request.prev_log_id.map_or(0, |prev| prev.index + 1);
    request.entries.is_empty() && purged.is_some_and(|purged| next <= purged.index)
}

/// openraft's requests on their way to a follower.
pub(super) struct Requests<S, P> {
    input: S,
    purged: P,
    shared: Shared,
}

impl<S, P: Fn() -> Option<wal::Position>> Requests<S, P> {
    /// `purged` says up to where this member's log was purged.
    pub(super) fn new(input: S, purged: P) -> Self {
        Self {
            input,
            purged,
            shared: Shared::default(),
        }
    }

    /// The other direction.
    pub(super) fn answers(&self) -> Answers {
        Answers(self.shared.clone())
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
        // openraft takes down a request while it makes one. Under the lock, that cannot fall between the look at what is
        // under way and the answer that depends on it.
        let mut held = this.shared.held();
        if held.has_ended {
            return Poll::Ready(None);
        }
        if held.is_dealing {
            held.waiting = Some(context.waker().clone());
            return Poll::Pending;
        }
        let request = ready!(this.input.poll_next_unpin(context));
        held.is_lacking = request
            .as_ref()
            .is_some_and(|request| lacks_what_follows(request, (this.purged)()));
        let Some(request) = request.filter(|_| !held.is_lacking) else {
            held.has_ended = true;
            return Poll::Ready(None);
        };
        let last = request.entries.last().map(|entry| entry.log_id);
        let last = last.or(request.prev_log_id);
        let request = proto::AppendRequest::from(request);
        let bytes = request.entries.iter().map(|entry| entry.payload.len() as u64);
        held.unanswered.push_back(Sent {
            bytes: bytes.sum(),
            last,
        });
        Poll::Ready(Some(request))
    }
}

/// What a follower says about [`Requests`].
pub(super) struct Answers(Shared);

/// Why no answer came.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoAnswer {
    #[error("the follower closed the stream")]
    Closed,
    #[error("what follows was purged: a snapshot is needed")]
    Purged,
    #[error("{0}")]
    Failed(Status),
    #[error("nothing came for too long")]
    Stalled,
}

impl Answers {
    /// Whether the requests ended because the next entries were purged.
    pub(super) fn are_lacking(&self) -> bool {
        self.0.held().is_lacking
    }

    /// The next answer for openraft, which has dealt with the one before when it asks for this.
    pub(super) async fn next(
        &mut self,
        replies: &mut (impl Stream<Item = Result<proto::AppendReply, Status>> + Unpin),
    ) -> Result<Appended, NoAnswer> {
        self.0.go_on();
        loop {
            let patience = self.0.held().patience();
            let reply = tokio::time::timeout(patience, replies.next()).await;
            let mut held = self.0.held();
            match reply {
                Ok(Some(Ok(reply))) => {
                    let answer = Appended::try_from(reply).map_err(NoAnswer::Failed)?;
                    if held.answered(&answer) {
                        return Ok(answer);
                    }
                }
                Ok(None) if held.is_lacking => return Err(NoAnswer::Purged),
                Ok(None) => return Err(NoAnswer::Closed),
                Ok(Some(Err(status))) => return Err(NoAnswer::Failed(status)),
                // Wait on if every request is answered, or if more were sent since the waiting began.
                Err(_) if held.unanswered.is_empty() || held.patience() > patience => {}
                Err(_) => return Err(NoAnswer::Stalled),
            }
        }
    }
}

impl Drop for Answers {
    fn drop(&mut self) {
        self.0.go_on();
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

    /// The answers up to these log indexes.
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
        // This one only says what is committed.
        input.send(request(Some(9), &[])).unwrap();
        assert!(requests.next().await.is_some());
        assert!(requests.next().await.is_some());
        let mut replies = stored(&[9]);
        assert!(matches!(answers.next(&mut replies).await, Err(NoAnswer::Closed)));
        let mut replies = stored(&[9, 10]);
        assert_eq!(answers.next(&mut replies).await.unwrap().unwrap(), Some(id(9)));
        // openraft deals with the answer: a request that it made now would count as answered, too.
        input.send(request(Some(9), &[])).unwrap();
        assert!(requests.next().now_or_never().is_none());
        assert!(answers.next(&mut replies).now_or_never().is_some());
        drop(answers);
        assert!(requests.next().now_or_never().is_some());
    }

    #[test]
    fn large_entries_have_time_to_arrive() {
        let mut under_way = UnderWay::default();
        assert_eq!(under_way.patience(), APPEND_STALL);
        let sent = [8 << 20, 0].map(|bytes| Sent { bytes, last: None });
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
        // What follows is there, or was read before it was purged, or nothing was purged.
        assert!(!lacks(Some(400), &[], Some(400)));
        assert!(!lacks(Some(399), &[400], Some(400)));
        assert!(!lacks(Some(399), &[], None));
    }
}

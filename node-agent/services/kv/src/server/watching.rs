//! Watching: the changes of keys as server-sent events, in their order, from any revision that is still
//! known.
//!
//! A watcher is a position in the history that every member holds. It needs no queue of its own: what its
//! client does not take stays in the history, until the history moves on; then it is told so, and ends.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream;
use hyper::StatusCode;
use kv_api::Refusal;
use replication::Shutdown;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::Context;
use super::changes::{self, Batch, Changes, Next};
use super::deadline::{Deadline, now};
use super::events::{EventStream, StreamEvent};
use crate::state::etcd::Span;
use crate::state::{Compacted, KvState};

/// How long a stream is silent before it tells its position. So both ends notice when the other has gone, and
/// a client whose keys never change does not resume from a revision that is forgotten.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// Events that are looked at in one go, under the state's lock.
const LOOKED_AT_MAX: usize = 1024;

struct Watcher {
    context: Arc<Context>,
    until: Shutdown,
    span: Span,
    /// The revision to look at next.
    next: u64,
    applied: watch::Receiver<u64>,
    beat_at: Instant,
    is_over: bool,
}

impl Context {
    /// The changes of the keys that begin with a prefix, or of the one key of that name, from a revision on.
    pub(super) async fn watch(
        self: &Arc<Self>,
        prefix: Arc<str>,
        exact: bool,
        from: Option<u64>,
        deadline: Deadline,
        until: Shutdown,
    ) -> Result<EventStream, Refusal> {
        if !self.recovered(deadline).await {
            return Err(Refusal {
                timeout: true,
                ..Refusal::new(
                    StatusCode::GATEWAY_TIMEOUT,
                    "this member does not know yet what it knew before it was started",
                )
            });
        }
        let replica = &self.replica;
        let mut applied = replica.applied();
        applied.mark_changed();
        let next = match from {
            Some(from) => from.max(1),
            None => replica.local(KvState::revision) + 1,
        };
        replica.local(|state| match state.changes(next) {
            Ok(_) => Ok(()),
            Err(Compacted { oldest }) => Err(gone(next, oldest)),
        })?;
        let watcher = Watcher {
            context: self.clone(),
            until,
            span: match exact {
                true => Span::one(prefix.into()),
                false => Span::of_prefix(prefix.as_bytes()),
            },
            next,
            applied,
            beat_at: now() + HEARTBEAT,
            is_over: false,
        };
        let told = stream::unfold(watcher, |mut watcher| async move {
            watcher.next_event().await.map(|told| (told, watcher))
        });
        Ok(stream::once(async move { StreamEvent::Watching { next } })
            .chain(told)
            .boxed())
    }
}

fn gone(from: u64, oldest: u64) -> Refusal {
    Refusal {
        oldest: Some(oldest),
        ..Refusal::new(
            StatusCode::GONE,
            format!("revision {from} is forgotten, the oldest that is known is {oldest}: read the keys anew"),
        )
    }
}

impl Watcher {
    async fn next_event(&mut self) -> Option<StreamEvent> {
        while !self.is_over {
            self.applied.mark_unchanged();
            let look = |state: &KvState| {
                let found = changes::look(state, self.next, LOOKED_AT_MAX, |event| self.span.has(&event.key));
                (found, state.revision())
            };
            let (found, newest) = self.context.replica.local(look);
            match found {
                Ok(Next::Small { events, next }) if !events.is_empty() => {
                    return Some(self.tell(Batch::new(events, None), next));
                }
                Ok(Next::Large(revision)) => {
                    let batch = tokio::select! {
                        biased;
                        batch = Box::pin(self.context.large_revision(revision)) => batch,
                        () = self.until.requested() => return None,
                    };
                    match batch {
                        Some(batch) => return Some(self.tell(batch, revision + 1)),
                        None => continue,
                    }
                }
                Ok(Next::Small { next, .. }) => {
                    self.next = next;
                    if next <= newest {
                        tokio::task::yield_now().await;
                        continue;
                    }
                }
                Err(Compacted { oldest }) => {
                    self.is_over = true;
                    return Some(StreamEvent::Compacted { oldest });
                }
            }
            tokio::select! {
                changed = self.applied.changed() => self.is_over = changed.is_err(),
                () = sleep_until(self.beat_at) => {
                    self.beat_at = now() + HEARTBEAT;
                    return Some(StreamEvent::Watching { next: self.next });
                }
                () = self.until.requested() => self.is_over = true,
            }
        }
        None
    }

    /// The event for a batch, after which the watcher continues at the revision `next`.
    fn tell(&mut self, batch: Batch, next: u64) -> StreamEvent {
        (self.next, self.beat_at) = (next, now() + HEARTBEAT);
        StreamEvent::Changes(Changes::new(batch, Some(self.span.clone())))
    }
}

//! Serves a client's operation from the cached keys, or forwards it to a member.
//!
//! While the WAN link is down, an edge cache responds like a member without a quorum. A write is forwarded only if the
//! link worked a moment ago. If the link fails before the response arrives, the client is told that the outcome is
//! unknown.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use hyper::StatusCode;
use kv_api::http::Call;
use kv_api::{ApiResponse, Operation, Refusal, RequestOptions, RetrySafety, Value};
use kv_core::KvState;
use replication::{AskError, ReplyStream, Shutdown};
use tokio::time::sleep;
use tokio_util::task::TaskTracker;

use crate::cache::forwarded::{ForwardedPart, ended};
use crate::cache::link::KvCacheLink;
use crate::native::{EdgeRouter, NativeResponse};
use crate::requests::budget::Backlog;
use crate::requests::deadline::{is_past, now, reached};
use crate::requests::events::{EventStream, StreamEvent};
use crate::requests::peer::{self, ForwardedRequest, PeerRequest};
use crate::requests::rows::timeout;
use crate::requests::{Handles, Requester};

/// Maximum size of a forwarded request: gRPC's limit of 4 MiB, less a margin for the envelope.
const REQUEST_BYTES_MAX: usize = (4 << 20) - (16 << 10);
/// Delay before a forwarded request without a response is retried.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// Maximum number of forwarded events buffered for one client.
const EVENTS_MAX: usize = 64;

/// Routes the operations of an edge cache's clients.
pub(crate) struct CacheRouter {
    cache: KvCacheLink,
    handles: Arc<Handles>,
    tasks: TaskTracker,
}

impl EdgeRouter for CacheRouter {
    fn route<'a>(
        &'a self,
        operation: &'a Operation,
        requester: Requester<'a>,
        until: &'a Shutdown,
    ) -> Option<BoxFuture<'a, Result<NativeResponse, Refusal>>> {
        match operation {
            _ if requester.grant.is_unverified() => Some(self.serve_unverified(operation, requester).boxed()),
            Operation::Set { .. } | Operation::Delete { .. } if requester.terms.local => None,
            Operation::Outbox => None,
            _ => Some(self.serve(operation, requester, until).boxed()),
        }
    }
}

impl CacheRouter {
    pub(crate) const fn new(cache: KvCacheLink, handles: Arc<Handles>, tasks: TaskTracker) -> Self {
        Self {
            cache,
            handles,
            tasks,
        }
    }

    /// Forwards an operation to a member for authorization and execution, because this edge cache does not know the
    /// client's rights.
    async fn serve_unverified(
        &self,
        operation: &Operation,
        requester: Requester<'_>,
    ) -> Result<NativeResponse, Refusal> {
        let why = "this edge cache does not know its group's tokens or this permission, so only a member can serve the request";
        if *operation == Operation::Outbox {
            return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, why));
        }
        let mut reply = self.forward(operation, requester).await?;
        if let NativeResponse::Answer(answer) = &mut reply
            && *answer == timeout()
        {
            answer.error = Some(why.to_owned());
        }
        Ok(reply)
    }

    /// Serves a read from the cached keys if they cover it, and forwards everything else.
    async fn serve(
        &self,
        operation: &Operation,
        requester: Requester<'_>,
        until: &Shutdown,
    ) -> Result<NativeResponse, Refusal> {
        let Requester {
            terms,
            grant,
            deadline,
            ..
        } = requester;
        let (reads, replica) = (&self.handles.reads, self.handles.cluster.replica());
        match operation {
            Operation::Get { key } if terms.local => {
                let answer = reads.get(key, requester).await;
                let is_absent = |state: &KvState| state.get(&**key).is_none() && holds(state, key);
                if answer.valid || answer.timeout || answer.remembered || replica.local(is_absent) {
                    return Ok(NativeResponse::Answer(answer));
                }
            }
            Operation::Range { prefix, after, limit } if terms.local => {
                let has_all = |state: &KvState| holds_all(state, prefix);
                let had_all = replica.local(has_all);
                let answer = reads.list(prefix, after.as_deref(), *limit, requester).await;
                // It is enough to check before and after the read that the cache covers the keys. A key that is evicted
                // in between takes at least two log entries to return, so the second check notices the eviction.
                if answer.timeout || (had_all && replica.local(has_all)) {
                    return Ok(NativeResponse::Answer(answer));
                }
            }
            Operation::Watch { prefix, exact, from } => {
                let has_all = |state: &KvState| match exact {
                    true => holds(state, prefix),
                    false => holds_all(state, prefix),
                };
                if reads.barrier().recovered(deadline).await && replica.local(has_all) {
                    let events =
                        self.handles
                            .watches
                            .stream(prefix.clone(), *exact, *from, deadline, until.clone());
                    return events.await.map(NativeResponse::Events);
                }
            }
            _ => {}
        }
        // The member checks only the group's tokens. The edge cache's own tokens file may allow less, so filter the
        // response here too.
        Ok(match (operation, self.forward(operation, requester).await?) {
            (Operation::Lease { .. }, NativeResponse::Answer(answer)) => {
                NativeResponse::Answer(grant.hide_unreadable_keys(answer))
            }
            (Operation::Outcome { .. } | Operation::Cancel { .. }, NativeResponse::Answer(answer)) => {
                NativeResponse::Answer(grant.hide_values(answer))
            }
            (_, response) => response,
        })
    }

    /// Forwards an operation to a member, and retries it where that is safe.
    async fn forward(
        &self,
        operation: &Operation,
        requester: Requester<'_>,
    ) -> Result<NativeResponse, Refusal> {
        let Requester { terms, deadline, .. } = requester;
        let is_change = operation.repeats() != RetrySafety::Freely;
        // The client may have sent an earlier attempt to a member.
        let mut in_doubt = is_change && requester.may_be_retry();
        if !terms.local {
            tokio::select! {
                biased;
                // Wait until the queued offline writes are merged, so that this write cannot overtake writes that the
                // edge cache accepted earlier.
                () = self.handles.writes.outbox().merged() => {}
                () = reached(deadline.at) => if !in_doubt {
                    return Ok(NativeResponse::Answer(timeout()));
                },
            }
        }
        loop {
            if is_change && !in_doubt {
                tokio::select! {
                    biased;
                    () = reached(deadline.at) => return Ok(NativeResponse::Answer(timeout())),
                    () = self.cache.reach() => {}
                }
            }
            let request = forwarded_request(operation, requester, in_doubt)?;
            let until = if is_change {
                deadline.unknown_at
            } else {
                deadline.at
            };
            let answered = tokio::select! {
                answered = self.send( &request, is_change) => answered,
                () = reached(until) => Err(late()),
            };
            if let Ok(reply) = answered {
                return reply;
            }
            self.cache.fail_over();
            in_doubt = is_change;
            // A write with a request ID is deduplicated, so it is safe to retry.
            let may_repeat = !is_change || terms.request.is_some();
            if !may_repeat || is_past(until) {
                return Ok(NativeResponse::Answer(given_up(in_doubt, terms)));
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Sends one request to a member. The outer error means that no response arrived, although a member may have
    /// received the request. With `once`, the request is not retried, so at most one member has received it.
    async fn send(
        &self,
        request: &PeerRequest,
        once: bool,
    ) -> Result<Result<NativeResponse, Refusal>, AskError> {
        let mut replies = self.cache.ask(request, once).await?;
        let first = next(&mut replies).await.unwrap_or_else(|| Err(ended()))?;
        self.cache.record_response();
        Ok(match first {
            ForwardedPart::Answer(json) => {
                let answer: ApiResponse = serde_json::from_slice(json.as_ref())
                    .map_err(|error| AskError(format!("cannot decode a member's response: {error}")))?;
                if answer.timeout {
                    // This member may be partitioned from its quorum, so try another one next time.
                    self.cache.fail_over();
                }
                Ok(NativeResponse::Answer(answer))
            }
            ForwardedPart::Refused {
                status,
                sentence,
                timeout,
                oldest,
            } => Err(Refusal {
                timeout,
                oldest,
                ..Refusal::new(
                    StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY),
                    sentence,
                )
            }),
            ForwardedPart::Event(event) => Ok(NativeResponse::Events(self.events(event, replies))),
        })
    }

    /// Relays the events that a member streams. A client that is too slow is disconnected, because its backlog would
    /// block the WAN link for all others.
    fn events(&self, first: StreamEvent, mut replies: ReplyStream) -> EventStream {
        let ((queue, events), responses) = (Backlog::new(EVENTS_MAX), self.handles.limits.responses.clone());
        self.tasks.spawn(async move {
            loop {
                let event = tokio::select! {
                    event = next(&mut replies) => event,
                    () = queue.closed() => return,
                };
                // On any error the stream ends, and the client reconnects.
                let Some(Ok(ForwardedPart::Event(event))) = event else {
                    return;
                };
                let Ok(reserved) = responses.try_take(event.memory()) else {
                    return;
                };
                if !queue.push(event.with_reservation(reserved.clone()), reserved) {
                    return;
                }
            }
        });
        let rest = stream::unfold(events, async |events| Some((events.next().await?, events)));
        stream::iter([first]).chain(rest).boxed()
    }
}

fn holds(state: &KvState, key: &str) -> bool {
    state.extent().is_some_and(|extent| extent.holds(key))
}

fn holds_all(state: &KvState, prefix: &str) -> bool {
    state.extent().is_some_and(|extent| extent.holds_all(prefix))
}

/// The response to an operation whose deadline has passed.
fn given_up(in_doubt: bool, terms: &RequestOptions) -> ApiResponse {
    if !in_doubt {
        return timeout();
    }
    ApiResponse {
        unknown: true,
        ticket: terms.request,
        ..ApiResponse::default()
    }
}

/// Builds the peer request that forwards an operation with its remaining timeout. `in_doubt` says that a member may
/// have received an earlier attempt.
fn forwarded_request(
    operation: &Operation,
    requester: Requester<'_>,
    in_doubt: bool,
) -> Result<PeerRequest, Refusal> {
    let left = requester
        .deadline
        .at
        .map(|at| at.saturating_duration_since(now()));
    let terms = RequestOptions {
        timeout: left,
        first: requester.terms.first && !in_doubt,
        ..*requester.terms
    };
    let Call { method, path, body } = Call::new(operation, &terms);
    if path.len() + body.len() > REQUEST_BYTES_MAX {
        return Err(Refusal {
            sentence: format!(
                "an edge cache forwards requests of up to {REQUEST_BYTES_MAX} bytes: send this one to a member of its group"
            ),
            ..Refusal::too_large(REQUEST_BYTES_MAX)
        });
    }
    Ok(PeerRequest::Perform(ForwardedRequest {
        authorization: requester.grant.authorization().cloned(),
        method: method.to_string(),
        path,
        body: Value::from(&body[..]),
    }))
}

async fn next(replies: &mut ReplyStream) -> Option<Result<ForwardedPart, AskError>> {
    let part = replies.next().await?;
    let decode = |part: bytes::Bytes| {
        peer::decode(&part).map_err(|error| AskError(format!("cannot decode a member's response: {error}")))
    };
    Some(part.and_then(decode))
}

fn late() -> AskError {
    AskError("timed out waiting for a member's response".to_owned())
}

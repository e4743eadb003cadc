//! The member's side of edge caching: streams keys and tokens to edge caches, and executes their forwarded requests.
//!
//! The work runs on the service's runtime, because the runtime of the peer connections must stay responsive.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use hyper::Method;
use kv_api::http::{head, read_body};
use kv_api::{ApiResponse, Refusal, Value};
use kv_core::{Event, KvState};
use replication::{AskError, Replica, ReplyStream, Shutdown, same_lineage};
use serde::Serialize;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::sleep;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use crate::cache::forwarded::ForwardedPart;
use crate::native::{NativeApi, NativeResponse};
use crate::requests::access::Authorization;
use crate::requests::budget::{EvictionSignal, Reserved};
use crate::requests::cluster::ClientEndpoint;
use crate::requests::deadline::now;
use crate::requests::events::StreamEvent;
use crate::requests::peer::{
    self, FeedPart, FeedRequest, FeedStep, ForwardedRequest, PeerRequest, PeerResponse, TokensCopy,
};
use crate::requests::{Handles, metrics};
use crate::transport::outgoing::json;

/// Maximum number of concurrent requests from edge caches. Each watch forwarded by an edge cache counts as one.
const REQUESTS_MAX: usize = 4096;
/// Maximum number of response parts buffered for the WAN link.
const PARTS_MAX: usize = 1;
/// Maximum size of a list of events or transaction results for an edge cache. Each list is copied as a whole.
const PART_BYTES_MAX: usize = 16 << 20;
/// Maximum duration of one feed (a stream of keys or changes to an edge cache). The edge cache then sends a new
/// request, which keeps it in the members' list of edge caches.
const FEED_DURATION: Duration = Duration::from_secs(50);
/// Delay before changes are sent to an edge cache, so that a burst of changes goes into one message.
const BURST: Duration = Duration::from_millis(50);
/// How often an idle feed checks that this member is still in contact with the leader.
const LEADER_CHECK_EVERY: Duration = Duration::from_secs(5);
/// The error that a member returns to an edge cache while the member is new, lagging or partitioned.
const OUTDATED: &str = "the member is not up to date with a leader";

/// The channel for the parts of a streamed response.
type Parts = mpsc::Sender<Result<Bytes, AskError>>;

/// Serves the peer requests that have streamed responses.
pub struct CacheOrigin {
    replica: Replica<KvState>,
    handles: Arc<Handles>,
    api: Arc<NativeApi>,
    /// One permit for each request that may run concurrently.
    permits: Arc<Semaphore>,
    until: Shutdown,
    tasks: TaskTracker,
    runtime: Handle,
}

impl CacheOrigin {
    /// Creates the server for edge caches. Must be called on the service's Tokio runtime, where the requests will run.
    #[must_use]
    pub fn new(handles: Arc<Handles>, api: Arc<NativeApi>, until: Shutdown, tasks: TaskTracker) -> Self {
        Self {
            replica: handles.cluster.replica().clone(),
            handles,
            api,
            permits: Arc::new(Semaphore::new(REQUESTS_MAX)),
            until,
            tasks,
            runtime: Handle::current(),
        }
    }

    /// Serves an encoded peer request; `None` if its response is not streamed. An edge cache refuses all peer requests.
    #[must_use]
    pub fn serve(self: &Arc<Self>, request: &Bytes) -> Option<ReplyStream> {
        if self.handles.cluster.is_edge_cache() {
            return Some(net::front::refused(
                "this is an edge cache: an edge cache must connect to members of the group",
            ));
        }
        let is_other = |group| !same_lineage(Uuid::from_u128(group), Uuid::from_u128(self.replica.group()));
        if peer::addressee(request).is_some_and(is_other) {
            return Some(net::front::refused(
                "this member belongs to another group than the edge cache",
            ));
        }
        if !peer::is_answered_in_parts(request) {
            return None;
        }
        Some(match peer::decode(request) {
            Ok(PeerRequest::Follow(request)) => {
                self.spawn(|origin, parts| async move { origin.feed(request, &parts).await })
            }
            Ok(PeerRequest::Perform(request)) => {
                self.spawn(|origin, parts| async move { origin.execute(request, &parts).await })
            }
            Ok(PeerRequest::Tokens { group, known, wait }) => self.spawn(|origin, parts| async move {
                let tokens = origin.tokens(group, known, wait).await;
                parts.send(tokens.map(|tokens| peer::encode(&tokens))).await.ok();
            }),
            Ok(PeerRequest::About) => {
                let ClientEndpoint { port, tls } = self.handles.cluster.own_endpoint();
                stream::iter([Ok(peer::encode(&PeerResponse::About { port, tls }))]).boxed()
            }
            Ok(_) => net::front::refused("this request has no streamed response"),
            Err(error) => net::front::refused(&format!("cannot decode the request: {error}")),
        })
    }

    /// Runs `work` as a task, and returns the parts that it sends. Dropping the stream cancels the task.
    fn spawn<F>(self: &Arc<Self>, work: impl FnOnce(Arc<Self>, Parts) -> F) -> ReplyStream
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let Ok(permit) = self.permits.clone().try_acquire_owned() else {
            return net::front::refused(
                "this member has reached its limit of requests from edge caches: use another member",
            );
        };
        let (parts, receiver) = mpsc::channel(PARTS_MAX);
        let working = work(self.clone(), parts.clone());
        let task = async move {
            tokio::select! {
                () = working => {}
                () = parts.closed() => {}
            }
            drop(permit);
        };
        self.tasks.spawn_on(task, &self.runtime);
        stream::unfold(receiver, |mut receiver| async move {
            receiver.recv().await.map(|part| (part, receiver))
        })
        .boxed()
    }

    /// Returns the group's tokens, or `None` if the edge cache's copy, with the fingerprint `known`, is current. With
    /// `wait`, waits up to [`FEED_DURATION`] for the tokens to change.
    async fn tokens(
        &self,
        group: u128,
        known: Option<[u8; 32]>,
        wait: bool,
    ) -> Result<Option<TokensCopy>, AskError> {
        let (mut changes, until) = (self.handles.authenticator.changes(), now() + FEED_DURATION);
        loop {
            changes.mark_unchanged();
            self.replica.await_rules().await.ok();
            // A partitioned member may not have received the latest tokens file.
            if self.replica.group() == 0 || !self.replica.is_caught_up() {
                return Err(AskError(OUTDATED.to_owned()));
            }
            if group != 0 && group != self.replica.group() {
                // The edge cache has copied a different group, so it gets no tokens. It learns of the mismatch when it
                // requests keys.
                return match wait {
                    true => Err(AskError(
                        "the member is not in this edge cache's group".to_owned(),
                    )),
                    false => Ok(None),
                };
            }
            let copy = TokensCopy {
                tokens: self.handles.authenticator.for_caches(),
                is_upgraded: true,
            };
            if known != Some(copy.fingerprint()) {
                return Ok(Some(copy));
            }
            if !wait || now() >= until {
                return Ok(None);
            }
            tokio::time::timeout(LEADER_CHECK_EVERY, changes.changed())
                .await
                .ok();
        }
    }

    /// Sends one part of a streamed response, once there is memory for its encoded copy. `reserved` is the memory
    /// reservation for the values in the part. Returns `false` if the edge cache has disconnected, or was evicted for
    /// being slow.
    async fn send_part<T: Serialize + Sync>(&self, part: &T, reserved: Reserved, parts: &Parts) -> bool {
        let bytes = postcard::experimental::serialized_size(part).unwrap_or_default();
        let eviction = EvictionSignal::default();
        let sending = async {
            let held = reserved.map(|reserved| eviction.hold(reserved));
            let copy = self
                .handles
                .limits
                .responses
                .take(bytes)
                .await
                .map(|reserved| eviction.hold(reserved));
            let is_sent = parts.send(Ok(peer::encode(part))).await.is_ok();
            // The channel has one slot, so a free slot means that the connection has taken the part.
            is_sent && (held.is_none() && copy.is_none() || parts.reserve().await.is_ok())
        };
        tokio::select! {
            biased;
            is_sent = sending => is_sent,
            () = eviction.evicted() => false,
        }
    }

    async fn send_answer(&self, answer: ApiResponse, reserved: Reserved, parts: &Parts) {
        let part = ForwardedPart::Answer(Value::from(&bounded_json(answer)[..]));
        self.send_part(&part, reserved, parts).await;
    }

    /// Streams the requested keys or changes to an edge cache, for up to [`FEED_DURATION`].
    async fn feed(&self, mut request: FeedRequest, parts: &Parts) {
        let refuse = async |why: &str| parts.send(Err(AskError(why.to_owned()))).await.is_ok();
        match self.replica.group() {
            0 => {
                refuse("this member has not joined a group yet").await;
                return;
            }
            _ if !self.replica.is_caught_up() => {
                refuse(OUTDATED).await;
                return;
            }
            group if group != request.group => {
                self.send_part(&FeedPart::Group(group), None, parts).await;
                return;
            }
            _ => {}
        }
        let mut applied = self.replica.applied();
        let mut over = pin!(sleep(FEED_DURATION));
        loop {
            applied.mark_unchanged();
            match self.replica.local(|state| request.next(state)) {
                FeedStep::Tell(mut part) => {
                    kv_core::Blob::load_all(part.values_mut()).await;
                    if !self.send_part(&part, None, parts).await || part.is_last() {
                        return;
                    }
                    continue;
                }
                FeedStep::Look => {
                    tokio::task::yield_now().await;
                    continue;
                }
                FeedStep::Wait => {}
            }
            // End the feed if this member is not caught up with a leader: the edge cache would take stale data for
            // current.
            self.replica.await_rules().await.ok();
            if !self.replica.is_caught_up() {
                refuse(OUTDATED).await;
                return;
            }
            tokio::select! {
                changed = applied.changed() => match changed {
                    Ok(()) => sleep(BURST).await,
                    Err(_) => return,
                },
                () = &mut over => {
                    self.send_part(&request.nothing_more(), None, parts).await;
                    return;
                }
                () = sleep(LEADER_CHECK_EVERY) => {}
            }
        }
    }

    /// Executes a request that an edge cache has forwarded, and streams the response back.
    async fn execute(&self, request: ForwardedRequest, parts: &Parts) {
        let (began, mut label) = (now(), metrics::REFUSED);
        let performing = async {
            let method = Method::from_bytes(request.method.as_bytes())
                .map_err(|error| Refusal::bad(format!("the method: {error}")))?;
            let (path, query) = match request.path.split_once('?') {
                Some((path, query)) => (path, Some(query)),
                None => (&*request.path, None),
            };
            let head = head(&method, path, query)?;
            let mut operation = head.operation;
            let credential = request.authorization.as_ref().and_then(Authorization::credential);
            let grant = self.handles.authenticator.grant_forwarded(credential.as_ref())?;
            grant.check_operation(&operation)?;
            label = metrics::operation(&operation);
            read_body(
                &mut operation,
                request.body.as_ref(),
                self.handles.limits.value_bytes_max(),
            )?;
            self.api
                .respond(operation, &head.terms, &grant, &self.until)
                .await
        };
        let performed = performing.await;
        self.api.record(label, &performed, began.elapsed());
        match performed {
            Ok((NativeResponse::Answer(answer), reserved)) => self.send_answer(answer, reserved, parts).await,
            Ok((NativeResponse::Results(results), reserved)) => {
                let answer = match results.bytes() > PART_BYTES_MAX {
                    true => results.without_values(),
                    false => results.loaded().await,
                };
                self.send_answer(answer, reserved, parts).await;
            }
            // An edge cache lists its own outbox, and never forwards this operation.
            Ok((NativeResponse::Outbox(_), _)) => {}
            Ok((NativeResponse::Events(mut events), _)) => {
                while let Some(event) = events.next().await {
                    let (event, is_last) = bounded_event(event);
                    let reserved = event.reserved();
                    if !self
                        .send_part(&ForwardedPart::Event(event), reserved, parts)
                        .await
                        || is_last
                    {
                        return;
                    }
                }
            }
            Err(refusal) => {
                self.send_part(&ForwardedPart::from(refusal), None, parts).await;
            }
        }
    }
}

/// The JSON of a response. If it exceeds [`PART_BYTES_MAX`], the values that a transaction read are omitted and marked
/// `forgotten`.
fn bounded_json(mut answer: ApiResponse) -> Vec<u8> {
    if answer.results.is_some() && json::answer(answer.clone()).len() > PART_BYTES_MAX {
        for row in answer
            .results
            .iter_mut()
            .flatten()
            .filter(|row| !row.value.is_empty())
        {
            (row.value, row.forgotten) = (Value::empty(), true);
        }
    }
    answer.to_json()
}

/// Returns the event to send, and whether it ends the stream. A revision larger than [`PART_BYTES_MAX`] is reported as
/// compacted, so that the client reads the keys again.
fn bounded_event(event: StreamEvent) -> (StreamEvent, bool) {
    if let StreamEvent::Changes(changes) = &event
        && changes.iter().map(Event::bytes).sum::<usize>() > PART_BYTES_MAX
        && let Some(last) = changes.iter().next_back()
    {
        return (
            StreamEvent::Compacted {
                oldest: last.revision + 1,
            },
            true,
        );
    }
    (event, false)
}

//! The `Watch` service: multiplexes many watches on one stream. [`WatchSet`] finds their events.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use etcd_api::Error;
use etcd_api::etcdserverpb::watch_create_request::FilterType;
use etcd_api::etcdserverpb::watch_request::RequestUnion;
use etcd_api::etcdserverpb::watch_server::Watch;
use etcd_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use kv_core::etcd::{End, Span};
use kv_core::{Event, Key, KvState};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::etcd::errors::status;
use crate::etcd::service::EtcdService;
use crate::etcd::{large, messages, requests};
use crate::requests::access::{Grant, Level};
use crate::requests::budget::MeteredTransfer;
use crate::requests::deadline::{now, reached};
use crate::requests::watches::{EventBatch, WatchCursor, WatchSet};
use crate::transport::outgoing::Outgoing;
use crate::transport::outgoing::protobuf::streamed_all;

/// Maximum number of watches on one stream.
const WATCHES_MAX: usize = 65_536;
/// Maximum number of responses buffered for the client. Further events wait in the history.
const RESPONSES_MAX: usize = 4;
/// Maximum bytes of events in one fragment. A single larger event gets a fragment of its own.
const FRAGMENT_BYTES_MAX: usize = 1 << 20;
/// How often per interval a stream visits all its watches for progress notifications.
const PROGRESS_ROUNDS_MAX: u32 = 16;
/// The watch ID in a progress response for the whole stream, and in the response to a refused watch.
const NO_WATCH: i64 = -1;

// Reasons for refusing a watch, in etcd's wording.
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
const TOO_MANY: &str = "etcdserver: too many watches on one stream";

#[tonic::async_trait]
impl Watch for EtcdService {
    type WatchStream = BoxStream<'static, Result<WatchResponse, Status>>;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        self.admit_stream(request.metadata()).await?;
        let caller = match self.begin(request.metadata()).await {
            Ok(caller) => caller,
            Err(status) => {
                let mut of_tokens = [Error::UserEmpty, Error::InvalidAuthToken].into_iter();
                let why = of_tokens
                    .find(|why| why.text() == status.message())
                    .ok_or(status)?;
                return Ok(Response::new(refuse_all(self.clone(), request, why)));
            }
        };
        self.require_leader(request.metadata()).await?;
        let watches = self
            .handles
            .watches
            .multiplexed(caller.deadline)
            .await
            .map_err(status)?;
        let (responses, receiver) = mpsc::channel(RESPONSES_MAX);
        let leader_lost = self.leader_lost(request.metadata());
        let driver = StreamDriver {
            tokens: self.handles.authenticator.changes(),
            service: self.clone(),
            grant: caller.grant.clone(),
            watches,
            next_id: 0,
            progress_interval: Duration::from_secs(
                self.handles
                    .limits
                    .settings()
                    .limits
                    .progress_notify_seconds
                    .into(),
            ),
            wants_progress: false,
            progress_at: None,
            responses: responses.clone(),
            transfer: self.eviction.transfer(),
        };
        let running = driver.run(request.into_inner(), leader_lost);
        self.handles.watches.spawn(async move {
            tokio::select! {
                () = running => {}
                () = responses.closed() => {}
            }
        });
        let responses = stream::unfold(receiver, |mut receiver| async move {
            receiver.recv().await.map(|response| (response, receiver))
        });
        // If the client's token is removed, the whole stream ends. If the token only loses access to a prefix,
        // `StreamDriver` cancels just the watches under that prefix.
        let responses = self.while_allowed(&caller.grant, |_| true, responses.boxed());
        Ok(streamed_all(
            responses.map(|response| response.map_err(resumable)).boxed(),
        ))
    }
}

/// Makes the end of a stream whose token is missing or outdated resumable. After `Unavailable`, etcd's client logs in again
/// and resumes its watches. After `Unauthenticated` it gives them up.
fn resumable(status: Status) -> Status {
    match status.code() {
        Code::Unauthenticated => Status::unavailable(status.message()),
        _ => status,
    }
}

/// The reason for a watch that is refused for the client's rights. etcd sends the text of the gRPC error, and its clients
/// compare that.
fn denial(why: Error) -> String {
    format!("rpc error: code = {:?} desc = {why}", why.code())
}

fn refusal(service: &EtcdService, cancel_reason: String) -> WatchResponse {
    WatchResponse {
        header: Some(service.header_now()),
        watch_id: NO_WATCH,
        created: true,
        canceled: true,
        cancel_reason,
        ..WatchResponse::default()
    }
}

/// Serves the stream of a client without a valid token. As in etcd, it opens, and each watch is refused.
fn refuse_all(
    service: EtcdService,
    request: Request<Streaming<WatchRequest>>,
    why: Error,
) -> BoxStream<'static, Result<WatchResponse, Status>> {
    let (metadata, _, requests) = request.into_parts();
    let refusals = stream::try_unfold(
        (service, metadata, requests),
        move |(service, metadata, mut requests)| async move {
            loop {
                let request = tokio::select! {
                    request = requests.message() => request?,
                    () = service.until.requested() => return Err(Error::Stopped.into()),
                };
                let reason = match request.map(|request| request.request_union) {
                    None => return Ok(None),
                    Some(Some(RequestUnion::CreateRequest(create))) if create.start_revision < 0 => {
                        Error::Compacted.to_string()
                    }
                    // Authentication has been disabled, or this member has learnt of the token.
                    Some(Some(RequestUnion::CreateRequest(_))) if service.caller(&metadata).is_ok() => {
                        return Err(resumable(Error::InvalidAuthToken.into()));
                    }
                    Some(Some(RequestUnion::CreateRequest(_))) => denial(why),
                    Some(_) => continue,
                };
                return Ok(Some((refusal(&service, reason), (service, metadata, requests))));
            }
        },
    );
    refusals.boxed()
}

/// Handles the requests of one stream and sends its responses.
struct StreamDriver {
    service: EtcdService,
    grant: Grant,
    /// Signals changes of the tokens that `grant` does not reflect yet.
    tokens: watch::Receiver<()>,
    watches: WatchSet<WatchOptions>,
    next_id: i64,
    /// Interval of progress notifications on an idle watch that requested them.
    progress_interval: Duration,
    /// When to look for due progress notifications.
    progress_at: Option<Instant>,
    /// Whether a progress request waits for all watches to catch up.
    wants_progress: bool,
    responses: mpsc::Sender<Result<Outgoing, Status>>,
    /// Tracks how fast the client receives large revisions, so that a slow client can be evicted when memory is short.
    transfer: Arc<MeteredTransfer>,
}

/// How one watch's responses are encoded.
#[derive(Clone, Copy)]
struct WatchOptions {
    /// Whether events include the previous value.
    previous: bool,
    /// Whether a large response may be split into fragments.
    fragments: bool,
    /// When the next progress notification is due; `None` if the client wants none.
    progress_at: Option<Instant>,
}

/// The stream is over: the client has disconnected or lost its token.
struct StreamClosed;

impl StreamDriver {
    async fn run(mut self, mut requests: Streaming<WatchRequest>, leader_lost: impl Future<Output = Error>) {
        let until = self.service.until.clone();
        let (mut has_requests, mut leader_lost) = (true, std::pin::pin!(leader_lost));
        loop {
            let step = tokio::select! {
                biased;
                // This member is stopping. Send an error that makes etcd's client fail over to another member.
                // `NoLeader` would not do, because the client would then end its watches.
                () = until.requested() => return self.end(Error::Stopped).await,
                Ok(()) = self.tokens.changed() => self.cancel_forbidden().await,
                request = requests.message(), if has_requests => match request {
                    Ok(Some(request)) => self.handle(request).await,
                    // The client has closed its side of the stream, and still receives responses.
                    Ok(None) => {
                        has_requests = false;
                        Ok(())
                    }
                    Err(_) => return,
                },
                is_running = self.watches.changed_or(self.wants_progress) => match is_running {
                    true => self.catch_up().await,
                    false => return,
                },
                () = reached(self.progress_at) => self.send_progress().await,
                why = &mut leader_lost => return self.end(why).await,
            };
            if step.is_err() {
                return;
            }
        }
    }

    async fn end(self, why: Error) {
        // Fails if the client has disconnected.
        self.responses.send(Err(why.into())).await.ok();
    }

    async fn send(&self, response: WatchResponse) -> Result<(), StreamClosed> {
        let sent = self.responses.send(Ok(Outgoing::of(&response))).await;
        sent.map_err(|_| StreamClosed)
    }

    fn response(&self, revision: u64, watch_id: i64) -> WatchResponse {
        WatchResponse {
            header: Some(self.service.header(revision)),
            watch_id,
            ..WatchResponse::default()
        }
    }

    fn revision(&self) -> u64 {
        self.service.replica().local(KvState::revision)
    }

    /// Looks the client's rights up again, and cancels the watches that they no longer cover.
    async fn cancel_forbidden(&mut self) -> Result<(), StreamClosed> {
        self.tokens.mark_unchanged();
        let renewed = self.service.handles.authenticator.renew(&self.grant);
        self.grant = match renewed {
            Ok(grant) => grant,
            Err(refusal) => {
                self.responses
                    .send(Err(crate::etcd::errors::refused(refusal)))
                    .await
                    .ok();
                return Err(StreamClosed);
            }
        };
        for id in self.watches.remove_forbidden(&self.grant) {
            let cancelled = WatchResponse {
                canceled: true,
                cancel_reason: Error::PermissionDenied.text().to_owned(),
                ..self.response(self.revision(), id)
            };
            self.send(cancelled).await?;
        }
        Ok(())
    }

    fn have_tokens_changed(&self) -> bool {
        self.tokens.has_changed().unwrap_or_default()
            || self.service.handles.authenticator.is_outdated(&self.grant)
    }

    async fn handle(&mut self, request: WatchRequest) -> Result<(), StreamClosed> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(request).await,
            Some(RequestUnion::CancelRequest(request)) => {
                if !self.watches.remove(request.watch_id) {
                    return Ok(());
                }
                let cancelled = WatchResponse {
                    canceled: true,
                    ..self.response(self.revision(), request.watch_id)
                };
                self.send(cancelled).await
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.wants_progress = true;
                self.catch_up().await
            }
            None => Ok(()),
        }
    }

    async fn create(&mut self, request: WatchCreateRequest) -> Result<(), StreamClosed> {
        if self.have_tokens_changed() {
            self.cancel_forbidden().await?;
        }
        let revision = self.revision();
        let cursor = match self.cursor(&request, revision) {
            Ok(cursor) => cursor,
            Err(reason) => return self.send(refusal(&self.service, reason)).await,
        };
        let id = match request.watch_id {
            0 => {
                while self.watches.cursor(self.next_id).is_some() {
                    self.next_id += 1;
                }
                self.next_id += 1;
                self.next_id - 1
            }
            chosen => chosen,
        };
        let options = WatchOptions {
            previous: request.prev_kv,
            fragments: request.fragment,
            progress_at: request.progress_notify.then(|| now() + self.progress_interval),
        };
        self.progress_at = self.progress_at.or(options.progress_at);
        self.watches.insert(id, cursor.clone(), options);
        let created = WatchResponse {
            created: true,
            ..self.response(revision, id)
        };
        self.send(created).await?;
        if cursor.next > revision {
            return Ok(());
        }
        if let Some(batch) = self.watches.initial_events(&cursor) {
            if self.have_tokens_changed() {
                self.cancel_forbidden().await?;
            }
            self.send_events(id, (&batch, 0..batch.events().len()), (cursor.next, u64::MAX))
                .await?;
            self.watches.skip_initial(id);
        }
        self.catch_up().await
    }

    /// Validates a create request. The error is the reason for the client.
    fn cursor(&self, request: &WatchCreateRequest, revision: u64) -> Result<WatchCursor, String> {
        // In a watch, an empty key means the smallest key.
        let key = if request.key.is_empty() {
            &b"\0"[..]
        } else {
            &request.key
        };
        let span = Span {
            key: Key::from(key),
            end: match &request.range_end[..] {
                [] => End::Here,
                [0] => End::Nowhere,
                end => End::Before(Key::from(end)),
            },
        };
        if request.start_revision < 0 {
            return Err(Error::Compacted.to_string());
        }
        if !self.grant.allows_span(Level::Read, &span) {
            return Err(denial(Error::PermissionDenied));
        }
        if matches!(&span.end, End::Before(end) if *end <= span.key) {
            return Err(EMPTY_RANGE.to_owned());
        }
        if request.watch_id != 0 && self.watches.cursor(request.watch_id).is_some() {
            return Err(DUPLICATE_ID.to_owned());
        }
        if self.watches.len() >= WATCHES_MAX {
            return Err(TOO_MANY.to_owned());
        }
        let has_filter = |filter: FilterType| request.filters.contains(&filter.into());
        Ok(WatchCursor {
            span,
            next: match requests::natural(request.start_revision) {
                0 => revision + 1,
                start => start,
            },
            skips_puts: has_filter(FilterType::Noput),
            skips_deletes: has_filter(FilterType::Nodelete),
        })
    }

    /// Sends events until all watches have reached the store's revision.
    async fn catch_up(&mut self) -> Result<(), StreamClosed> {
        loop {
            // With a slow client, this loop can run for as long as there are writes. So the loop must check for token
            // changes itself.
            while self.have_tokens_changed() {
                self.cancel_forbidden().await?;
            }
            let scan = self.watches.scan().await;
            for id in &scan.compacted {
                let cancelled = WatchResponse {
                    canceled: true,
                    compact_revision: messages::signed(scan.oldest),
                    ..self.response(scan.revision, *id)
                };
                self.send(cancelled).await?;
            }
            if let Some(batch) = &scan.batch {
                // The tokens may have changed while the scan waited for memory.
                if self.have_tokens_changed() {
                    continue;
                }
                for (id, indexes) in self.watches.receivers(batch) {
                    self.send_events(id, (batch, indexes), (scan.complete_to(), scan.previous_from))
                        .await?;
                }
            }
            if self.watches.advance(&scan) {
                if self.wants_progress && self.watches.is_at(scan.revision) {
                    self.wants_progress = false;
                    self.send(self.response(scan.revision, NO_WATCH)).await?;
                }
                return Ok(());
            }
            drop(scan);
            tokio::task::yield_now().await;
        }
    }

    /// Sends the events that one watch wants from a part of a batch. The batch is complete up to `revision`, which the
    /// header names because clients resume after it. `previous_from` is as in [`crate::requests::watches::WatchScan`].
    async fn send_events(
        &mut self,
        id: i64,
        (batch, within): (&EventBatch, Range<usize>),
        (revision, previous_from): (u64, u64),
    ) -> Result<(), StreamClosed> {
        let Some((cursor, options)) = self.watches.cursor(id).zip(self.watches.data_mut(id)) else {
            return Ok(());
        };
        options.progress_at = options.progress_at.map(|_| now() + self.progress_interval);
        let previous_from = if options.previous { previous_from } else { u64::MAX };
        let bytes_max = if options.fragments {
            FRAGMENT_BYTES_MAX
        } else {
            usize::MAX
        };
        let mut fragments = fragments(&cursor, &batch.events()[within.clone()], previous_from, bytes_max)
            .into_iter()
            .map(|part| within.start + part.start..within.start + part.end)
            .peekable();
        while let Some(indexes) = fragments.next() {
            let head = WatchResponse {
                fragment: fragments.peek().is_some(),
                ..self.response(revision, id)
            };
            let filter = cursor.clone();
            let message = large::events(
                &head,
                (batch, indexes),
                move |event| filter.wants(event),
                previous_from,
            );
            let message = message.holding(batch.reserved().map(|reserved| self.transfer.hold(reserved)));
            self.responses.send(Ok(message)).await.map_err(|_| StreamClosed)?;
        }
        Ok(())
    }

    async fn send_progress(&mut self) -> Result<(), StreamClosed> {
        // All events up to the reported revision must have been sent.
        self.catch_up().await?;
        let (revision, now) = (self.revision(), now());
        let due = self
            .watches
            .data()
            .filter(|(_, options)| options.progress_at.is_some_and(|at| at <= now));
        for id in Vec::from_iter(due.map(|(id, _)| id)) {
            if let Some((cursor, options)) = self.watches.cursor(id).zip(self.watches.data_mut(id)) {
                options.progress_at = Some(now + self.progress_interval);
                if cursor.is_at(revision) {
                    self.send(self.response(revision, id)).await?;
                }
            }
        }
        let first = self
            .watches
            .data()
            .filter_map(|(_, options)| options.progress_at)
            .min();
        self.progress_at = first.map(|first| first.max(now + self.progress_interval / PROGRESS_ROUNDS_MAX));
        Ok(())
    }
}

/// Splits the events that a cursor wants into index ranges of up to `bytes_max` encoded bytes, one for each response.
fn fragments(
    cursor: &WatchCursor,
    events: &[Event],
    previous_from: u64,
    bytes_max: usize,
) -> Vec<Range<usize>> {
    let (mut fragments, mut bytes) = (Vec::<Range<usize>>::new(), 0);
    for (index, event) in events.iter().enumerate().filter(|(_, event)| cursor.wants(event)) {
        let size = large::event_len(event, previous_from);
        match fragments.last_mut() {
            Some(last) if bytes + size <= bytes_max => (last.end, bytes) = (index + 1, bytes + size),
            _ => {
                fragments.push(index..index + 1);
                bytes = size;
            }
        }
    }
    fragments
}

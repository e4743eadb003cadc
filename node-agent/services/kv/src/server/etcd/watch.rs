//! Watches: many of them on one stream, each a position in the history that every member holds.
//!
//! What a client does not take stays in the history, until the history moves on. Then the watches that it would have been
//! for are ended with the oldest revision that is kept.

use std::collections::BTreeMap;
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
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use super::calls::{Caller, Calls};
use super::{large, messages, requests};
use crate::access::Level;
use crate::server::budget::Transfer;
use crate::server::changes::{self, Batch, Next};
use crate::server::deadline::{now, reached};
use crate::server::outgoing::Outgoing;
use crate::server::outgoing::protobuf::streamed_all;
use crate::state::etcd::{End, Span};
use crate::state::{Event, Key, KvState};

/// Watches of one stream.
const WATCHES_MAX: usize = 65_536;
/// Answers that wait until the client takes them. Meanwhile, events wait in the history.
const ANSWERS_MAX: usize = 4;
/// Events times watches that are compared in one go, under the state's lock.
const COMPARED_MAX: usize = 1 << 17;
/// A client that takes fragments gets no more bytes of events than this in one answer, but for the last event.
const FRAGMENT_BYTES_MAX: usize = 1 << 20;
/// How often a quiet watch tells the revision up to which it has told everything, if its client wants that.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// What stands for all watches of a stream in an answer about its progress, and for a watch that was refused.
const NO_WATCH: i64 = -1;
/// Metadata with which a client wants its watches to end when the member hears no leader.
const NEEDS_LEADER: &str = "hasleader";
/// How often the member looks for its leader then.
const LEADER_LOOK: Duration = Duration::from_secs(1);
/// The watches end after so many looks in a row without a leader. A single one may fall into an election, and an API server
/// reads all its objects anew when its watches end.
const VAIN_LOOKS_MAX: u32 = 2;

/// Why a watch is not created, in etcd's words.
const EMPTY_RANGE: &str = "mvcc: watcher range is empty";
const DUPLICATE_ID: &str = "mvcc: duplicate watch ID provided on the WatchStream";
const TOO_MANY: &str = "etcdserver: too many watches on one stream";

type Answer = Result<Outgoing, Status>;

#[tonic::async_trait]
impl Watch for Calls {
    type WatchStream = BoxStream<'static, Result<WatchResponse, Status>>;

    async fn watch(
        &self,
        request: Request<Streaming<WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let caller = self.begin(request.metadata()).await?;
        if !self.context.recovered(caller.deadline).await {
            return Err(Error::Timeout.into());
        }
        let (answers, told) = mpsc::channel(ANSWERS_MAX);
        let mut applied = self.context.replica.applied();
        applied.mark_changed();
        let needs_leader = request
            .metadata()
            .get(NEEDS_LEADER)
            .is_some_and(|given| given == "true");
        let grant = caller.grant.clone();
        let watcher = Watcher {
            tokens: self.context.access.changes(),
            calls: self.clone(),
            caller,
            look_for_leader_at: needs_leader.then(|| now() + LEADER_LOOK),
            watches: BTreeMap::new(),
            next_id: 0,
            asked_for_progress: false,
            answers: answers.clone(),
            transfer: self.cutoff.transfer(),
            applied,
        };
        let working = watcher.run(request.into_inner());
        self.context.tasks.spawn(async move {
            tokio::select! {
                () = working => {}
                () = answers.closed() => {}
            }
        });
        let told = stream::unfold(told, |mut told| async move {
            told.recv().await.map(|answer| (answer, told))
        });
        // The stream ends with its token. If the token only loses a prefix, the watches there end.
        Ok(streamed_all(self.while_allowed(grant, |_| true, told.boxed())))
    }
}

/// The watches of one stream.
struct Watcher {
    calls: Calls,
    caller: Caller,
    /// Changes of the tokens that `caller` does not reflect yet.
    tokens: watch::Receiver<()>,
    /// When to look whether this member still hears a leader; none if its client does not mind.
    look_for_leader_at: Option<Instant>,
    watches: BTreeMap<i64, Watched>,
    next_id: i64,
    /// Whether the client wants to know once all watches have told everything.
    asked_for_progress: bool,
    answers: mpsc::Sender<Answer>,
    /// The pace at which the client takes large revisions.
    transfer: Arc<Transfer>,
    applied: watch::Receiver<u64>,
}

#[derive(Clone)]
struct Watched {
    span: Span,
    /// The first revision that is still to be told.
    next: u64,
    /// Whether puts, and whether deletions, are left out.
    leaves_out: (bool, bool),
    previous: bool,
    fragments: bool,
    /// When the next sign of progress is due; none if the client does not want any.
    progress_at: Option<Instant>,
}

/// What a look at the history found.
struct Found {
    /// The revision of the store.
    revision: u64,
    /// The next events that any watch wants; none without watches.
    next: Option<Next>,
    /// Watches that were removed, because their next events are not kept any more.
    late: Vec<i64>,
    /// The oldest revision that can be watched.
    oldest: u64,
    /// The first revision whose changes can tell what they replaced. That is of an earlier revision, which may be compacted.
    previous_from: u64,
}

/// The client has gone.
struct Gone;

impl Watcher {
    async fn run(mut self, mut requests: Streaming<WatchRequest>) {
        let until = self.calls.until.clone();
        let (mut is_listened_to, mut vain_looks) = (true, 0);
        loop {
            let progress_at = self
                .watches
                .values()
                .filter_map(|watched| watched.progress_at)
                .min();
            let went_on = tokio::select! {
                biased;
                // After this error etcd's client goes on at another member; after `NoLeader` it ends its watches.
                () = until.requested() => return self.end(Error::Stopped).await,
                Ok(()) = self.tokens.changed() => self.cancel_forbidden().await,
                request = requests.message(), if is_listened_to => match request {
                    Ok(Some(request)) => self.take(request).await,
                    // The client has no further requests, and still wants answers.
                    Ok(None) => {
                        is_listened_to = false;
                        Ok(())
                    }
                    Err(_) => return,
                },
                changed = self.applied.changed() => match changed {
                    Ok(()) => self.tell().await,
                    Err(_) => return,
                },
                () = reached(progress_at) => self.tell_progress().await,
                () = reached(self.look_for_leader_at) => {
                    let has_leader = self.calls.context.replica.is_current();
                    vain_looks = if has_leader { 0 } else { vain_looks + 1 };
                    if vain_looks == VAIN_LOOKS_MAX {
                        return self.end(Error::NoLeader).await;
                    }
                    self.look_for_leader_at = Some(now() + LEADER_LOOK);
                    Ok(())
                }
            };
            if went_on.is_err() {
                return;
            }
        }
    }

    async fn end(self, why: Error) {
        // Fails when the client has gone.
        self.answers.send(Err(why.into())).await.ok();
    }

    async fn send(&self, answer: WatchResponse) -> Result<(), Gone> {
        self.answers
            .send(Ok(Outgoing::of(&answer)))
            .await
            .map_err(|_| Gone)
    }

    fn answer(&self, revision: u64, watch_id: i64) -> WatchResponse {
        WatchResponse {
            header: Some(self.calls.header(revision)),
            watch_id,
            ..WatchResponse::default()
        }
    }

    fn revision(&self) -> u64 {
        self.calls.context.replica.local(KvState::revision)
    }

    /// Looks the caller's rights up again, and cancels the watches that they no longer cover.
    async fn cancel_forbidden(&mut self) -> Result<(), Gone> {
        self.tokens.mark_unchanged();
        let (access, caller) = (&self.calls.context.access, &mut self.caller);
        caller.grant = access.renew(&caller.grant).map_err(|_| Gone)?;
        let is_forbidden = |_: &i64, watched: &mut Watched| caller.check(Level::Read, &watched.span).is_err();
        let forbidden: Vec<i64> = self
            .watches
            .extract_if(.., is_forbidden)
            .map(|(id, _)| id)
            .collect();
        for id in forbidden {
            let answer = self.answer(self.revision(), id);
            self.send(WatchResponse {
                canceled: true,
                cancel_reason: Error::PermissionDenied.text().to_owned(),
                ..answer
            })
            .await?;
        }
        Ok(())
    }

    async fn follow_tokens(&mut self) -> Result<(), Gone> {
        while self.tokens.has_changed().unwrap_or_default() {
            self.cancel_forbidden().await?;
        }
        Ok(())
    }

    async fn take(&mut self, request: WatchRequest) -> Result<(), Gone> {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(request).await,
            Some(RequestUnion::CancelRequest(request)) => {
                if self.watches.remove(&request.watch_id).is_none() {
                    return Ok(());
                }
                let answer = self.answer(self.revision(), request.watch_id);
                self.send(WatchResponse {
                    canceled: true,
                    ..answer
                })
                .await
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.asked_for_progress = true;
                self.tell().await
            }
            None => Ok(()),
        }
    }

    async fn create(&mut self, request: WatchCreateRequest) -> Result<(), Gone> {
        let revision = self.revision();
        let created = match self.read(&request, revision) {
            Ok(watched) => watched,
            Err(reason) => {
                let answer = self.answer(revision, NO_WATCH);
                return self
                    .send(WatchResponse {
                        created: true,
                        canceled: true,
                        cancel_reason: reason.to_owned(),
                        ..answer
                    })
                    .await;
            }
        };
        let id = match request.watch_id {
            0 => {
                while self.watches.contains_key(&self.next_id) {
                    self.next_id += 1;
                }
                self.next_id += 1;
                self.next_id - 1
            }
            chosen => chosen,
        };
        let begins_in_the_past = created.next <= revision;
        self.watches.insert(id, created);
        let answer = self.answer(revision, id);
        self.send(WatchResponse {
            created: true,
            ..answer
        })
        .await?;
        if begins_in_the_past {
            self.tell_beginning(id).await?;
            self.tell().await
        } else {
            Ok(())
        }
    }

    fn read(&self, request: &WatchCreateRequest, revision: u64) -> Result<Watched, &'static str> {
        // In a watch, no key stands for the first one.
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
                end if end <= key => return Err(EMPTY_RANGE),
                end => End::Before(Key::from(end)),
            },
        };
        if self.caller.check(Level::Read, &span).is_err() {
            return Err(Error::PermissionDenied.text());
        }
        if request.watch_id != 0 && self.watches.contains_key(&request.watch_id) {
            return Err(DUPLICATE_ID);
        }
        if self.watches.len() >= WATCHES_MAX {
            return Err(TOO_MANY);
        }
        let leaves_out = |filter: FilterType| request.filters.contains(&filter.into());
        Ok(Watched {
            span,
            next: match requests::natural(request.start_revision) {
                0 => revision + 1,
                start => start,
            },
            leaves_out: (leaves_out(FilterType::Noput), leaves_out(FilterType::Nodelete)),
            previous: request.prev_kv,
            fragments: request.fragment,
            progress_at: request.progress_notify.then(|| now() + PROGRESS_EVERY),
        })
    }

    /// Tells a new watch the first revision that can be read, if it begins there: Patroni watches from the revision that it
    /// has just read.
    async fn tell_beginning(&mut self, id: i64) -> Result<(), Gone> {
        let Some(watched) = self.watches.get(&id) else {
            return Ok(());
        };
        let (changes, revision) = self.calls.context.replica.local(|state| {
            let changes = state.beginning(watched.next, &watched.span);
            (changes, state.revision())
        });
        let Some(changes) = changes else {
            return Ok(());
        };
        let next = watched.next + 1;
        let room = self
            .calls
            .context
            .responses
            .overdraw(changes.iter().map(Event::memory).sum());
        self.tell_events(id, &Batch::new(changes, room), (revision, u64::MAX))
            .await?;
        self.watches.entry(id).and_modify(|watched| watched.next = next);
        Ok(())
    }

    /// Tells all watches what is new.
    async fn tell(&mut self) -> Result<(), Gone> {
        loop {
            // A slow client keeps this loop running for as long as there are changes.
            self.follow_tokens().await?;
            self.applied.mark_unchanged();
            let found = self.look();
            for id in found.late {
                let answer = self.answer(found.revision, id);
                self.send(WatchResponse {
                    canceled: true,
                    compact_revision: messages::signed(found.oldest),
                    ..answer
                })
                .await?;
            }
            let (batch, next) = match found.next {
                None => (None, found.revision + 1),
                Some(Next::Small { events, next }) => {
                    ((!events.is_empty()).then(|| Batch::new(events, None)), next)
                }
                Some(Next::Large(revision)) => {
                    match Box::pin(self.calls.context.large_revision(revision)).await {
                        // The tokens may have changed during the wait for room.
                        Some(batch) if !self.tokens.has_changed().unwrap_or_default() => {
                            (Some(batch), revision + 1)
                        }
                        _ => continue,
                    }
                }
            };
            if let Some(batch) = batch {
                let is_told = |watched: &Watched| batch.events().iter().any(|event| watched.wants(event));
                let told = self.watches.iter().filter(|(_, watched)| is_told(watched));
                for id in told.map(|(id, _)| *id).collect::<Vec<_>>() {
                    self.tell_events(id, &batch, (found.revision, found.previous_from))
                        .await?;
                }
            }
            for watched in self.watches.values_mut() {
                watched.next = watched.next.max(next);
            }
            if next > found.revision {
                let is_told = |watched: &Watched| watched.is_at(found.revision);
                if self.asked_for_progress && !self.watches.is_empty() && self.watches.values().all(is_told) {
                    self.asked_for_progress = false;
                    self.send(self.answer(found.revision, NO_WATCH)).await?;
                }
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }

    /// Sends a watch the events of a batch that it wants. `revision` and `previous_from` are those of [`Found`].
    async fn tell_events(
        &mut self,
        id: i64,
        batch: &Batch,
        (revision, previous_from): (u64, u64),
    ) -> Result<(), Gone> {
        let Some(watched) = self.watches.get_mut(&id) else {
            return Ok(());
        };
        watched.progress_at = watched.progress_at.map(|_| now() + PROGRESS_EVERY);
        let watched = watched.clone();
        let previous_from = if watched.previous { previous_from } else { u64::MAX };
        let mut fragments = watched
            .fragments(batch.events(), previous_from)
            .into_iter()
            .peekable();
        while let Some(places) = fragments.next() {
            let head = WatchResponse {
                fragment: fragments.peek().is_some(),
                ..self.answer(revision, id)
            };
            let filter = watched.clone();
            let message = large::events(
                &head,
                (batch, places),
                move |event| filter.wants(event),
                previous_from,
            );
            let message = message.holding(batch.room().map(|room| self.transfer.hold(room)));
            self.answers.send(Ok(message)).await.map_err(|_| Gone)?;
        }
        Ok(())
    }

    async fn tell_progress(&mut self) -> Result<(), Gone> {
        // So that the revision is one up to which everything was told.
        self.tell().await?;
        let (revision, now) = (self.revision(), now());
        let is_due = |(id, watched): (&i64, &mut Watched)| {
            let due = watched.progress_at.filter(|at| *at <= now)?;
            watched.progress_at = Some(due.max(now) + PROGRESS_EVERY);
            watched.is_at(revision).then_some(*id)
        };
        let due: Vec<i64> = self.watches.iter_mut().filter_map(is_due).collect();
        for id in due {
            self.send(self.answer(revision, id)).await?;
        }
        Ok(())
    }

    /// Looks through the history from the first event on that a watch still waits for.
    fn look(&mut self) -> Found {
        let watches = &mut self.watches;
        self.calls.context.replica.local(|state| {
            let oldest = state.watchable_from();
            let late = watches.extract_if(.., |_, watched| watched.next < oldest);
            let late = late.map(|(id, _)| id).collect();
            let wants = |event: &Event| watches.values().any(|watched| watched.wants(event));
            let first = watches.values().map(|watched| watched.next).min();
            Found {
                revision: state.revision(),
                next: first
                    .and_then(|first| changes::look(state, first, COMPARED_MAX / watches.len(), wants).ok()),
                late,
                oldest,
                previous_from: state.compacted() + 1,
            }
        })
    }
}

impl Watched {
    /// Whether the client may be told this revision as its progress: it resumes with the next one. A member that is behind
    /// the client's former one must say nothing, or the client would get events twice.
    const fn is_at(&self, revision: u64) -> bool {
        self.next == revision + 1
    }

    fn wants(&self, event: &Event) -> bool {
        let is_left_out = match event.value {
            Some(_) => self.leaves_out.0,
            None => self.leaves_out.1,
        };
        event.revision >= self.next && !is_left_out && self.span.has(&event.key)
    }

    /// The places of the events for each message: one for all, or pieces that clients with a small limit can take. None if no
    /// event is wanted.
    fn fragments(&self, events: &[Event], previous_from: u64) -> Vec<Range<usize>> {
        let (mut fragments, mut bytes) = (Vec::<Range<usize>>::new(), 0);
        for (place, event) in events.iter().enumerate().filter(|(_, event)| self.wants(event)) {
            let size = large::event_len(event, previous_from);
            match fragments.last_mut() {
                Some(last) if !self.fragments || bytes + size <= FRAGMENT_BYTES_MAX => {
                    (last.end, bytes) = (place + 1, bytes + size);
                }
                _ => {
                    fragments.push(place..place + 1);
                    bytes = size;
                }
            }
        }
        fragments
    }
}

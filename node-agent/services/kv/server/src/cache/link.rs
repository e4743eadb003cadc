//! An edge cache's connection to its upstream group, and the loop that copies the group's keys over it. The WAN link
//! may be slow, lossy or down.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::StreamExt as _;
use kv_core::{Change, Command, KvState, Mirrored, OfflineWrite, Outcome, Owner, Request};
use parking_lot::Mutex;
use replication::edge::{Feed, UpstreamLink};
use replication::{AskError, Leadership, NodeId, Replica, ReplyStream, same_lineage};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::cache::sync::{CacheSync, SyncStep, SyncUpdate};
use crate::cache::tokens::CopiedTokens;
use crate::requests::copied_group;
use crate::requests::deadline::now;
use crate::requests::outbox::Outbox;
use crate::requests::peer::{self, FeedPart, Login, LoginOutcome, NotOrdered, PeerRequest, PeerResponse};

/// Index of the connection for the feed, the stream of keys and changes from the group. The feed has its own
/// connection, so that other requests never queue behind it.
const FEED_CONNECTION: usize = 0;
const REQUEST_CONNECTION: usize = 1;
/// Delay before a request without a response is retried.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The link counts as up if a member has responded within this time.
const LINK_UP_WITHIN: Duration = Duration::from_secs(1);
/// Maximum size of a member's response that is buffered whole. The largest such response is the outcome of merging
/// offline writes.
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Which keys an edge cache holds, and its resource limits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KvCacheOptions {
    /// The key prefixes to cache; empty for all keys.
    pub prefixes: Vec<String>,
    /// Maximum total size of the cached keys, counted as for the storage quota.
    pub bytes_max: u64,
    /// Rate limit for fetching keys and values, in bytes per second; `None` for no limit.
    pub rate_max: Option<u64>,
}

/// An edge cache's link to its upstream group. Clones share it.
#[derive(Clone)]
pub struct KvCacheLink(Arc<LinkShared>);

struct LinkShared {
    line: UpstreamLink,
    options: KvCacheOptions,
    feed: Feed,
    link_state: Mutex<LinkState>,
}

#[derive(Default)]
struct LinkState {
    /// When a member last responded.
    at: Option<Instant>,
    /// Whether the seed addresses now lead to a different, unrelated group, which this edge cache has not accepted as
    /// its upstream yet.
    doubts_group: bool,
}

impl std::fmt::Debug for KvCacheLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Cache").field(&self.0.options).finish()
    }
}

impl KvCacheLink {
    /// Creates an edge cache of the group that `line` connects to.
    #[must_use]
    pub fn new(line: UpstreamLink, options: KvCacheOptions) -> Self {
        line.expect_small_messages();
        Self(Arc::new(LinkShared {
            line,
            options,
            feed: Feed::new("the keys"),
            link_state: Mutex::default(),
        }))
    }

    /// For how long the feed from the group has been failing, and why; `None` while it works.
    #[must_use]
    pub fn trouble(&self) -> Option<(Duration, String)> {
        self.0.feed.outage()
    }

    /// Why this edge cache is not ready; `None` once its first copy of the keys is complete.
    #[must_use]
    pub fn not_ready(&self, replica: &Replica<KvState>) -> Option<String> {
        let is_complete = |state: &KvState| {
            let extent = state.extent();
            extent.is_some_and(|extent| extent.walk.is_none() || state.revision() > 0)
        };
        if replica.local(is_complete) {
            return None;
        }
        let why = self.trouble().map(|(_, why)| format!(": {why}"));
        Some(format!(
            "copying the keys of its group for the first time{}",
            why.unwrap_or_default()
        ))
    }

    /// Whether all keys that this edge cache should hold fit within its size limit.
    #[must_use]
    pub fn has_room(&self, replica: &Replica<KvState>) -> bool {
        replica.local(|state| {
            let extent = state.extent();
            // Whether all keys fit is unknown until the scan of the group's keys completes.
            extent.is_none_or(|extent| extent.border.is_none() || extent.walk.is_some())
        })
    }

    /// The ID under which the group tracks this edge cache's new offline writes. It includes the cache's name (by FNV-1a), so
    /// that the group does not take the writes of a cloned machine for duplicates. No member's ID has the top bit.
    pub(crate) fn id(&self) -> NodeId {
        let (line, mix) = (&self.0.line, |id: u64, byte| {
            (id ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
        });
        line.cache_name().bytes().fold(line.cache_id(), mix) | 1 << 63
    }

    /// Keeps the cached keys in sync with the group. Never returns.
    pub(crate) async fn follow(
        &self,
        replica: &Replica<KvState>,
        outbox: &Outbox,
        tokens: &CopiedTokens,
    ) -> Infallible {
        let mut leadership = replica.leadership();
        // An edge cache is a Raft group of one member. Wait until this process leads that group, shortly after startup:
        // only then is its stored state completely loaded.
        let leads = leadership.wait_for(|role| matches!(role, Leadership::Leader { .. }));
        if leads.await.is_err() {
            return std::future::pending().await;
        }
        let options = &self.0.options;
        let mut sync = CacheSync::new(self.id(), &options.prefixes, options.bytes_max);
        // The group whose tokens have been fetched since the feed last failed.
        let mut tokens_of = None;
        loop {
            let group = copied_group(replica);
            let listened = async {
                // Fetch the tokens before the keys. Otherwise a token that was revoked during an outage could read keys
                // that were written after the revocation.
                if tokens_of != Some(group) {
                    tokens.refresh(group).await.map_err(|error| {
                        self.0.line.turn();
                        error.0
                    })?;
                }
                self.listen(replica, outbox, &mut sync).await
            };
            let listened = listened.await;
            tokens_of = listened.is_ok().then_some(group);
            self.0.feed.after(listened).await;
        }
    }

    /// Requests a feed (a stream of the group's keys or changes), and applies its parts as they arrive. The error says
    /// why the feed failed.
    async fn listen(
        &self,
        replica: &Replica<KvState>,
        outbox: &Outbox,
        sync: &mut CacheSync,
    ) -> Result<(), String> {
        // A feed reports the merges of one ID, and writes from before a new name or version have another.
        let awaited_id = || outbox.next_writer().unwrap_or_else(|| self.id());
        sync.member = awaited_id();
        let request = match replica.local(|state| sync.step(state)) {
            SyncStep::Enter(part) => return apply_update(replica, part).await,
            SyncStep::Ask(request) => peer::encode(&PeerRequest::Follow(request)),
        };
        // Report a lag of 0, because the real lag is unknown until the whole feed has arrived.
        let asked = self.0.line.ask(FEED_CONNECTION, request, Some(0)).await;
        let mut replies = asked.map_err(|error| error.0)?;
        let mut has_heard = false;
        while let Some(reply) = replies.next().await {
            let reply = reply.map_err(|error| {
                self.0.line.turn();
                error.0
            })?;
            let received: FeedPart = peer::decode(&reply)
                .map_err(|error| format!("cannot decode a member's response: {error}"))?;
            self.check_group(replica, sync, &received).await?;
            self.record_response();
            self.0.feed.note_data();
            has_heard = true;
            let SyncUpdate {
                part,
                goes_on: keep_reading,
            } = replica.local(|state| sync.take(state, received));
            match part {
                Some(part) => apply_update(replica, part).await?,
                // This member may be lagging, so try another one.
                None if !keep_reading => self.0.line.turn(),
                None => {}
            }
            if !keep_reading || sync.member != awaited_id() {
                return Ok(());
            }
            self.pause_after(reply.len()).await;
        }
        match has_heard {
            true => Ok(()),
            false => Err("the response ended early".to_owned()),
        }
    }

    /// Refuses to switch to an unrelated group that has no keys for this cache, because that would empty the cache. A
    /// group restored from the previous one's backup counts as related.
    async fn check_group(
        &self,
        replica: &Replica<KvState>,
        sync: &CacheSync,
        received: &FeedPart,
    ) -> Result<(), String> {
        let (known, has_keys) = replica.local(|state| {
            let known = state.extent().map_or(0, |extent| extent.group);
            (Uuid::from_u128(known), state.range_from(b"").next().is_some())
        });
        let group = match received {
            FeedPart::Group(group) => Uuid::from_u128(*group),
            _ => known,
        };
        if has_keys && !same_lineage(known, group) {
            self.0.link_state.lock().doubts_group = true;
            let request = peer::encode(&PeerRequest::Follow(sync.first_keys(group.as_u128())));
            let asked = self.0.line.ask(FEED_CONNECTION, request, None).await;
            let first = asked.map_err(|error| error.0)?.next().await;
            let first = first
                .ok_or("the response ended early")?
                .map_err(|error| error.0)?;
            if !matches!(peer::decode(&first), Ok(FeedPart::Keys { keys, .. }) if !keys.is_empty()) {
                return Err(self.0.line.refuse_empty_group());
            }
        }
        self.0.link_state.lock().doubts_group = false;
        self.0.line.accept_group(group);
        Ok(())
    }

    /// Enforces the rate limit by sleeping. Flow control then applies backpressure to the member.
    async fn pause_after(&self, bytes: usize) {
        if let Some(rate) = self.0.options.rate_max {
            let micros = (bytes as u64).saturating_mul(1_000_000) / rate.max(1);
            sleep(Duration::from_micros(micros)).await;
        }
    }

    /// Waits until the link is up: a member has responded recently, or responds now.
    pub(crate) async fn reach(&self) {
        loop {
            let heard_at = self.0.link_state.lock().at;
            if heard_at.is_some_and(|at| at.elapsed() < LINK_UP_WITHIN) {
                return;
            }
            // Any response proves that the link is up.
            if self.ask_any(&PeerRequest::Confirm).await.is_some() {
                return;
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Sends queued offline writes to the group. Returns `None` if no member reported the outcome.
    pub(crate) async fn merge(
        &self,
        member: NodeId,
        remembered: Vec<(Owner, OfflineWrite)>,
    ) -> Option<Outcome> {
        // An unrelated group gets no writes.
        let doubts_group = self.0.link_state.lock().doubts_group;
        let reply = match doubts_group {
            true => None,
            false => self.ask_any(&PeerRequest::Merge { member, remembered }).await,
        };
        match reply {
            Some(PeerResponse::Ordered(mut outcomes)) => outcomes.pop(),
            reply => {
                if matches!(reply, Some(PeerResponse::NotOrdered(NotOrdered::NoLeader { .. }))) {
                    self.0.line.turn();
                }
                sleep(RETRY_AFTER).await;
                None
            }
        }
    }

    /// Forwards a login. Returns `None` if no member responded. An unrelated group gets no password.
    pub(crate) async fn login(&self, login: Login) -> Option<LoginOutcome> {
        if self.0.link_state.lock().doubts_group {
            return None;
        }
        let PeerResponse::Login(outcome) = self.ask_any(&PeerRequest::Login(login)).await? else {
            return None;
        };
        if matches!(outcome, LoginOutcome::Unavailable(_)) {
            // This member may be partitioned from its quorum, so try another one next time.
            self.fail_over();
        }
        Some(outcome)
    }

    /// Sends an idempotent request to any member that responds.
    async fn ask_any(&self, request: &PeerRequest) -> Option<PeerResponse> {
        let asked = self
            .0
            .line
            .ask(REQUEST_CONNECTION, self.encode(request), None)
            .await;
        let mut replies = asked.ok()?;
        let mut whole = BytesMut::new();
        while let Some(part) = replies.next().await {
            let Ok(part) = part else {
                self.fail_over();
                return None;
            };
            if whole.len() + part.len() > ANSWER_BYTES_MAX {
                return None;
            }
            whole.extend_from_slice(&part);
        }
        self.record_response();
        peer::decode(&whole).ok()
    }

    /// Sends a request whose response has a single part.
    pub(crate) async fn ask_for_one<T: DeserializeOwned>(
        &self,
        request: &PeerRequest,
    ) -> Result<T, AskError> {
        let part = self.ask(request, false).await?.next().await;
        let part = part.ok_or_else(|| AskError("the response ended early".to_owned()))??;
        peer::decode(&part).map_err(|error| AskError(format!("cannot decode a member's response: {error}")))
    }

    /// Sends a request with a streamed response. With `once`, it goes only to the member that responded last, without a
    /// retry.
    pub(crate) async fn ask(&self, request: &PeerRequest, once: bool) -> Result<ReplyStream, AskError> {
        let request = self.encode(request);
        match once {
            true => self.0.line.ask_once(REQUEST_CONNECTION, request).await,
            false => self.0.line.ask(REQUEST_CONNECTION, request, None).await,
        }
    }

    /// An unrelated group must get no write. That would make it look as if it were in use, and this cache would follow it.
    fn encode(&self, request: &PeerRequest) -> Bytes {
        match self.0.line.followed_group() {
            Some(group) => peer::encode_for(request, group.as_u128()),
            None => peer::encode(request),
        }
    }

    /// Records that a member has just responded.
    pub(crate) fn record_response(&self) {
        self.0.link_state.lock().at = Some(now());
    }

    /// Marks the link as down, and fails over to the next member.
    pub(crate) fn fail_over(&self) {
        self.0.link_state.lock().at = None;
        self.0.line.turn();
    }
}

/// Applies an update to the cache's own state.
async fn apply_update(replica: &Replica<KvState>, part: Mirrored) -> Result<(), String> {
    let request = Request {
        session: 0,
        seq: 0,
        floor: 0,
        change: Change::Mirror(part),
    };
    let entered = replica.propose(Command::Batch(vec![request])).await;
    entered
        .map(drop)
        .map_err(|error| format!("this edge cache cannot store the received keys: {error}"))
}

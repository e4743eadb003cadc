//! The edge cache: mirrors the files of an upstream group over a WAN link that may be slow, lossy or down.
//!
//! An edge cache runs its own single-member group, which always leads. It therefore serves downloads from its own disk
//! with the regular server, regardless of the link. This module keeps that local group in sync with the upstream group,
//! for the files that match the configured prefixes and fit:
//!
//! - A long poll waits at an upstream member until the file list differs from the cache's (`list.rs`).
//! - `plan.rs` decides which files to keep and which content to fetch.
//! - Files that changed together are replaced and removed only once all their new content is there (`changes.rs`).
//! - Content comes from any upstream member. An interrupted download resumes at its offset, even after a restart, so no
//!   byte crosses the link twice. A file keeps its old content until the new content is complete.
//! - Edge caches at the same site share downloads: only one of them fetches a given blob over the link
//!   (`neighbours.rs`).

mod changes;
mod neighbours;
mod plan;
mod rate_limit;
pub(super) mod uncached;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use base::error_chain;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use replication::edge::Feed;
use replication::{AskError, Leadership, ProposeError, ReplyStream, same_lineage};
use tftp_core::path::FilePath;
use tftp_core::state::{Command, ContentHash, NewFile};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::boot::Upstream;
use super::list::{self, List, Part};
use super::peer::{
    ContentResponse, PullError, Request, await_message, decode, decode_listed, encode_request,
};
use super::{FileLimits, FilesOf, Group};
use crate::content::BlobWriter;
use changes::PendingChanges;
use neighbours::{NeighbourWait, Neighbours};
use plan::{Plan, plan};
use rate_limit::RateLimiter;
use uncached::Uncached;

/// A placeholder digest that does not match an empty bucket of the file list. Sending it makes the upstream member
/// answer a long poll immediately.
pub(super) const NO_DIGEST: u64 = u64::MAX;

/// Maximum number of concurrent fetches, so that small files do not each pay the link's latency in turn.
const FETCHES_MAX: usize = 8;
/// Content of at least this size is fetched over separate connections, because packet loss limits the throughput of a
/// single connection.
const LARGE_BYTES: u64 = 1 << 20;
/// Number of connections for large content.
const LARGE_LANES: usize = 3;
/// Delay before a failed request is retried.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Delay before a fetch is retried after a local disk error.
const DISK_RETRY_AFTER: Duration = Duration::from_secs(30);
/// How often the cache checks for content that has disappeared from its disk.
const RECHECK_EVERY: Duration = Duration::from_secs(10);
/// Maximum number of files that are fetched with priority after a cache miss.
const PRIORITY_FILES_MAX: usize = 64;
/// Maximum number of files in one log entry.
const FILES_PER_ENTRY_MAX: usize = 1000;

/// Which files an edge cache stores, and its disk and bandwidth limits.
#[derive(Debug, Clone, Default)]
pub struct FileCacheOptions {
    /// Path prefixes of the files to cache, highest priority first. Empty means all files.
    pub prefixes: Vec<String>,
    /// Maximum total size of the cached files in bytes. While a file is replaced, its old version takes extra space.
    pub bytes_max: u64,
    /// Maximum download rate in bytes per second; `None` for no limit.
    pub rate_max: Option<u64>,
}

/// An edge cache's connection to its upstream group.
pub trait FileUpstream: Clone + Send + Sync + 'static {
    /// Sends a request to a reachable upstream member. Each lane is a separate connection, so requests on different
    /// lanes do not block each other. `lacks` is the number of bytes that the cache still has to fetch; if it is set,
    /// the member lists the cache in its status.
    fn ask(
        &self,
        lane: usize,
        request: Bytes,
        lacks: Option<u64>,
    ) -> impl Future<Output = Result<ReplyStream, AskError>> + Send;
    /// Switches to another member for subsequent requests.
    fn turn(&self);
    /// The UUID of the upstream group that this cache mirrors, as last passed to [`FileUpstream::accept_group`]. It
    /// persists across restarts.
    fn followed_group(&self) -> Option<Uuid> {
        None
    }
    /// Records the group whose file list the cache has accepted.
    fn accept_group(&self, _group: Option<Uuid>) {}
    /// Reports that the cache has rejected the empty file list of an unrelated group. Returns the error message.
    fn refuse_empty_group(&self) -> String {
        self.turn();
        "the upstream members belong to an unrelated, empty group".to_owned()
    }
}

impl FileUpstream for replication::edge::UpstreamLink {
    async fn ask(&self, lane: usize, request: Bytes, lacks: Option<u64>) -> Result<ReplyStream, AskError> {
        Self::ask(self, lane, request, lacks).await
    }
    fn turn(&self) {
        Self::turn(self);
    }
    fn followed_group(&self) -> Option<Uuid> {
        Self::followed_group(self)
    }
    fn accept_group(&self, group: Option<Uuid>) {
        if let Some(group) = group {
            Self::accept_group(self, group);
        }
    }
    fn refuse_empty_group(&self) -> String {
        Self::refuse_empty_group(self)
    }
}

/// An edge cache of a group's files.
pub struct Cache<G: Group, L> {
    files: FilesOf<G>,
    link: L,
    near: Neighbours<L>,
    options: FileCacheOptions,
    rate_limiter: RateLimiter,
    /// The upstream group's files. Those outside the prefixes are listed too, so that no fallback is served in their place.
    list: watch::Sender<Arc<List>>,
    uncached: Arc<Uncached>,
    /// The polls of that list.
    feed: Feed,
    cache: Mutex<CacheState>,
    /// Notified when a client requests a file that has not been fetched yet.
    missed: Notify,
    /// Notified when the last missing content has been fetched.
    complete: Notify,
}

#[derive(Default)]
struct CacheState {
    /// Content still to be fetched, with its size.
    lacking: BTreeMap<ContentHash, u64>,
    /// When content last arrived at this site, or none was missing.
    advanced_at: Option<Instant>,
    left_out: BTreeSet<FilePath>,
    /// Files that clients have requested but that are not cached yet.
    asked: BTreeSet<FilePath>,
    /// The upstream log index that the file list reflects.
    index: u64,
    /// Whether the last response had a lower log index than the accepted list.
    is_behind: bool,
    has_connected: bool,
    /// Whether the list came from upstream. After a restart it initially holds the locally cached files.
    has_list: bool,
}

/// The synchronization status of an edge cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileCacheStatus {
    /// Number of cached files.
    pub files: usize,
    /// Total size of the cached files in bytes.
    pub bytes: u64,
    /// Bytes still to be fetched.
    pub lacks: u64,
    /// Number of files that do not fit into the cache.
    pub left_out: usize,
    /// For how long and why the upstream group has been unreachable; `None` while it is reachable.
    pub trouble: Option<(Duration, String)>,
}

impl<G: Group, L: FileUpstream> Cache<G, L> {
    /// Creates an edge cache that stores into `files`. `near` lists the other caches at the same site, each with its
    /// address and a connection to it. `own` is the address under which they know this cache. The caller must await
    /// [`Cache::run`].
    #[must_use]
    pub fn new(
        files: FilesOf<G>,
        link: L,
        (own, near): (String, Vec<(String, L)>),
        options: FileCacheOptions,
    ) -> Self {
        let (upstream, uncached) = (link.clone(), Arc::new(Uncached::open(files.inner.store.dir())));
        *files.inner.upstream.lock() = Some(Upstream {
            ask: Arc::new(move |request| {
                let link = upstream.clone();
                Box::pin(async move { link.ask(0, request, None).await })
            }),
            uncached: uncached.clone(),
        });
        Self {
            files,
            link,
            near: Neighbours::new(own, near),
            rate_limiter: RateLimiter::new(options.rate_max),
            options,
            list: watch::Sender::default(),
            uncached,
            feed: Feed::new("the file list"),
            cache: Mutex::default(),
            missed: Notify::new(),
            complete: Notify::new(),
        }
    }

    /// Keeps the cache in sync with the upstream group. Never returns.
    pub async fn run(&self) -> Infallible {
        let mut leadership = self.files.inner.group.leadership();
        // The local files are known only once this process leads its single-member group, shortly after startup.
        let leads = leadership.wait_for(|role| matches!(role, Leadership::Leader { .. }));
        if leads.await.is_err() {
            return std::future::pending().await;
        }
        self.list.send_replace(Arc::new(self.own_list()));
        tokio::select! {
            never = self.watch_list() => never,
            never = self.keep_fetching() => never,
            never = self.files.keep_mirroring(&self.link, &self.options.prefixes) => never,
        }
    }

    /// Returns the current synchronization status.
    #[must_use]
    pub fn progress(&self) -> FileCacheStatus {
        let own = self.own_list();
        let cache = self.cache.lock();
        FileCacheStatus {
            files: own.len(),
            bytes: self.files.local(|state| state.content_bytes()),
            lacks: cache.lacking.values().sum(),
            left_out: cache.left_out.len(),
            trouble: self.feed.outage(),
        }
    }

    /// For how long the file list or the missing content has not arrived, and why; `None` while both do. The files of an
    /// assigned profile that do not fit never arrive.
    #[must_use]
    pub fn stall(&self) -> Option<(Duration, String)> {
        let cache = self.cache.lock();
        let waited = cache.advanced_at.filter(|_| !cache.lacking.is_empty());
        let content = waited.and_then(|since| since.elapsed().checked_sub(RECHECK_EVERY));
        let content = content.map(|lasts| (lasts, "the content of files does not arrive".to_owned()));
        let left_out = self
            .files
            .local(|state| plan::unfit_profile(state, &cache.left_out));
        let left_out = left_out.map(|name| {
            let why = format!(
                "the profile `{name}` does not fit: raise the cache's budget, or narrow its prefixes"
            );
            (Duration::MAX, why)
        });
        self.feed.outage().or(content).or(left_out)
    }

    fn note_progress(&self) {
        self.cache.lock().advanced_at = Some(Instant::now());
    }

    /// The reason why the cache is not ready, if it has no files and has not reached the upstream group yet.
    #[must_use]
    pub fn not_ready(&self) -> Option<String> {
        let cache = self.cache.lock();
        if cache.has_connected || self.files.local(|state| state.files().len() > 0) {
            return None;
        }
        let why = self.feed.outage().map(|(_, why)| format!(": {why}"));
        Some(format!(
            "has not reached its upstream group yet{}",
            why.unwrap_or_default()
        ))
    }

    /// Explains a cache miss for a file that exists upstream, and prioritizes its fetch. Returns `None` if the upstream
    /// group has no such file under the cache's prefixes.
    #[must_use]
    pub fn absent(&self, path: &FilePath) -> Option<String> {
        if !self.covers(path) || !self.list.borrow().contains_key(path) {
            return None;
        }
        let mut cache = self.cache.lock();
        if cache.left_out.contains(path) {
            return Some(
                "the file does not fit into this edge cache: download it from the upstream group".to_owned(),
            );
        }
        if cache.asked.len() < PRIORITY_FILES_MAX && cache.asked.insert(path.clone()) {
            self.missed.notify_one();
        }
        Some("this edge cache is still fetching the file: try again later".to_owned())
    }

    fn covers(&self, path: &FilePath) -> bool {
        plan::rank(path, &self.options.prefixes).is_some()
    }

    fn own_list(&self) -> List {
        self.files.listed(&[])
    }

    async fn watch_list(&self) -> Infallible {
        let feed = &self.feed;
        loop {
            feed.after(self.poll_list(feed.is_retrying()).await).await;
        }
    }

    /// Long-polls the upstream group for changes to the file list, and applies them.
    async fn poll_list(&self, is_retry: bool) -> Result<(), String> {
        let mut list = List::clone(&self.list.borrow());
        let parts = list::parts(list.len());
        let mut sharing = self.files.inner.sharing.subscribe();
        let knows_rules = self.files.inner.group.is_current();
        let request = self.list_request(&list, parts, is_retry);
        let asked = self.link.ask(0, request, Some(self.bytes_to_fetch(&list))).await;
        let mut replies = asked.map_err(|error| error.to_string())?;
        let first = tokio::select! {
            first = replies.next() => first,
            // Restart the long poll, so that its next request tells the upstream member that this cache is complete.
            () = self.complete.notified() => return Ok(()),
            Ok(()) = sharing.changed() => return Ok(()),
        };
        let head = match first {
            Some(Ok(message)) => message,
            Some(Err(error)) => {
                self.link.turn();
                return Err(error.to_string());
            }
            None => return Err("the response ended early".to_owned()),
        };
        let (index, group, stamp) = decode_listed(&head)?;
        if self.is_behind(index) {
            sleep(RETRY_AFTER).await;
            return Ok(());
        }
        let is_empty = |list: &List| !list.keys().any(|path| self.covers(path));
        let is_suspect = !is_empty(&list) && self.is_unrelated(index, group);
        let (mut heard, mut has_files) = (Ok(()), false);
        while let Some(message) = replies.next().await {
            match message
                .map_err(|error| error.0)
                .and_then(|message| decode::<Part>(&message))
            {
                Ok(part) => {
                    has_files |= part.files.iter().any(|(path, _)| self.covers(path));
                    list::replace(&mut list, part, parts);
                }
                // Keep the buckets received so far. The next request fetches the rest.
                Err(why) => {
                    heard = Err(why);
                    break;
                }
            }
        }
        if is_suspect && !has_files {
            heard.clone()?;
            if is_empty(&list) {
                return Err(self.link.refuse_empty_group());
            }
        }
        self.link.accept_group(group);
        self.expect_rules(&list, knows_rules, stamp)?;
        self.take_list(list, index);
        self.cache.lock().has_list |= heard.is_ok();
        heard
    }

    /// Fails if `list` must wait for the group's rules. `knew_rules` is whether this cache had rules at its request.
    fn expect_rules(&self, list: &List, knew_rules: bool, stamp: &[u8]) -> Result<(), String> {
        let known = &self.list;
        // The group withholds protected files from a cache without rules, which does not mean that they are gone.
        if !knew_rules && known.borrow().keys().any(|path| !list.contains_key(path)) {
            return Err("this edge cache removes no file until it has its group's rules".to_owned());
        }
        // Removals do not wait, because the awaited configuration may lack the rules of the removed files.
        self.files.expect_config(stamp).inspect_err(|_| {
            known.send_modify(|known| Arc::make_mut(known).retain(|path, _| list.contains_key(path)));
        })
    }

    fn list_request(&self, list: &List, parts: usize, is_retry: bool) -> Bytes {
        let mut known = list::digests(list, parts);
        if list.is_empty() && !self.cache.lock().has_connected {
            // Force an immediate response. If the upstream group is empty too, the first poll would otherwise wait a
            // minute.
            known.fill(NO_DIGEST);
        } else if let Some(last) = known.last_mut().filter(|_| is_retry) {
            // Only a response reveals a restored group, which may have the same files and other rules.
            *last = NO_DIGEST;
        }
        let request = encode_request(&Request::List {
            prefixes: Vec::new(),
            known,
        });
        self.files.marked(request)
    }

    fn bytes_to_fetch(&self, list: &List) -> u64 {
        self.plan(list, &self.own_list())
            .fetch
            .iter()
            .map(|(_, size)| size)
            .sum()
    }

    /// Accepts the group's file list as of its log index `index`.
    fn take_list(&self, list: List, index: u64) {
        self.feed.note_data();
        self.list.send_if_modified(|known| {
            let is_new = **known != list;
            if is_new {
                *known = Arc::new(list);
            }
            is_new
        });
        let mut cache = self.cache.lock();
        (cache.index, cache.is_behind, cache.has_connected) = (index, false, true);
    }

    /// Whether the file list comes from an unrelated group: neither the group that this cache has mirrored, nor one
    /// restored from it. If either UUID is unknown, a log index that went backwards indicates an unrelated group.
    fn is_unrelated(&self, index: u64, group: Option<Uuid>) -> bool {
        match (self.link.followed_group(), group) {
            (Some(followed), Some(group)) => !same_lineage(followed, group),
            _ => index < self.cache.lock().index.max(1),
        }
    }

    /// Whether to ignore this response because it is older than the accepted list, as happens when a lagging member
    /// responds. A second older response in a row is accepted: the group was probably bootstrapped again.
    fn is_behind(&self, index: u64) -> bool {
        let mut cache = self.cache.lock();
        let is_older = index < cache.index;
        !std::mem::replace(&mut cache.is_behind, is_older) && is_older
    }

    async fn keep_fetching(&self) -> Infallible {
        let mut list = self.list.subscribe();
        let mut running = FuturesUnordered::new();
        let mut under_way = BTreeSet::new();
        let mut changes = PendingChanges::new(Arc::new(self.own_list()));
        let (files, mut sharing) = (&self.files, self.files.inner.sharing.subscribe());
        loop {
            let known = list.borrow_and_update().clone();
            let own = self.own_list();
            changes.record(&known, Instant::now());
            let is_ordered = files.local(changes::has_orders);
            if is_ordered {
                changes.end_wait_outside_profiles();
            }
            let names = known
                .keys()
                .filter(|path| !own.contains_key(*path) || !self.covers(path));
            let is_whole = self.cache.lock().has_list;
            self.uncached.note(names.cloned().collect(), is_whole).await;
            let mut plan = self.plan(&known, &own);
            let deferred = changes.defer(&mut plan, &own, self.options.bytes_max, Instant::now());
            let _pins: Vec<_> = deferred
                .into_iter()
                .map(|content| self.files.pin(content))
                .collect();
            let fetch = self.apply_plan(&known, plan).await;
            for (content, size) in fetch {
                if under_way.len() < FETCHES_MAX && under_way.insert(content) {
                    running.push(self.fetch(content, size));
                }
            }
            tokio::select! {
                biased;
                // The new rules may not protect the files that the group has removed before.
                _ = sharing.changed() => changes.end_wait(),
                Some(content) = running.next(), if !running.is_empty() => {
                    under_way.remove(&content);
                }
                _ = list.changed() => {}
                () = files.await_local(changes::has_orders), if !is_ordered && changes.are_waiting() => {}
                () = self.missed.notified() => {}
                () = sleep(RECHECK_EVERY) => {}
            }
        }
    }

    fn plan(&self, list: &List, own: &List) -> Plan {
        let policy = plan::CachePolicy {
            prefixes: &self.options.prefixes,
            bytes_max: self.options.bytes_max,
            asked: &self.cache.lock().asked,
        };
        let is_here = |content: &ContentHash, size| self.files.inner.store.size(content) == Some(size);
        plan(list, own, &policy, is_here)
    }

    /// Commits the files whose content has arrived and removes obsolete files. Returns the content still to be fetched,
    /// most urgent first.
    async fn apply_plan(&self, list: &List, plan: Plan) -> Vec<(ContentHash, u64)> {
        let files = &self.files;
        let lacking: BTreeMap<_, _> = plan.fetch.iter().copied().collect();
        // Keep all partial downloads until the upstream list has arrived: any of them may still be needed.
        let has_list = self.cache.lock().has_list;
        let unfinished = files
            .inner
            .store
            .forget_unfinished(|content| !has_list || lacking.contains_key(content));
        if let Err(error) = unfinished {
            tracing::warn!(
                error = error_chain(&error),
                "could not delete obsolete partial downloads"
            );
        }
        let (entered, removed) = (plan.enter.len(), plan.remove.len());
        if let Err(error) = files.enter(plan.enter, plan.remove).await {
            tracing::warn!(%error, "could not update the cached files; this edge cache may serve outdated ones");
        } else if entered + removed > 0 {
            tracing::info!(entered, removed, "cached files updated from the upstream group");
        }
        let mut cache = self.cache.lock();
        let is_awaited = |path: &FilePath| {
            list.get(path)
                .is_some_and(|file| lacking.contains_key(&file.content))
        };
        cache.asked.retain(is_awaited);
        cache.left_out = plan.left_out;
        if lacking.is_empty() && !cache.lacking.is_empty() {
            self.complete.notify_one();
        }
        if std::mem::replace(&mut cache.lacking, lacking).is_empty() {
            cache.advanced_at = Some(Instant::now());
        }
        plan.fetch
    }

    fn is_wanted(&self, content: &ContentHash) -> bool {
        self.cache.lock().lacking.contains_key(content)
    }

    /// Fetches content, retrying after failures, until it is stored or no longer needed.
    async fn fetch(&self, content: ContentHash, size: u64) -> ContentHash {
        let (mut begun, mut wait) = (None, NeighbourWait::new(Instant::now()));
        while self.is_wanted(&content) {
            match self.advance(&mut begun, &mut wait, (content, size)).await {
                Ok(()) => break,
                Err(PullError::Peer(why)) => {
                    tracing::debug!(%content, why, "content download is incomplete; retrying");
                    sleep(RETRY_AFTER).await;
                }
                Err(PullError::Disk(error)) => {
                    tracing::warn!(%content, error = error_chain(&error), "could not write fetched content to disk; retrying");
                    sleep(DISK_RETRY_AFTER).await;
                }
            }
        }
        content
    }

    /// Makes one download attempt. The data received is flushed to disk even if the link fails.
    async fn advance(
        &self,
        begun: &mut Option<BlobWriter>,
        wait: &mut NeighbourWait,
        (content, size): (ContentHash, u64),
    ) -> Result<(), PullError> {
        let store = &self.files.inner.store;
        let mut writer = match begun.take() {
            Some(writer) => writer,
            None => store.writer_on(content, size).await?,
        };
        let pulled = self.pull(&mut writer, wait, (content, size)).await;
        match &pulled {
            Ok(()) => _ = writer.commit().await?,
            Err(PullError::Peer(_)) => {
                writer.flush().await?;
                *begun = Some(writer);
            }
            Err(PullError::Disk(_)) => {}
        }
        pulled
    }

    async fn pull(
        &self,
        writer: &mut BlobWriter,
        wait: &mut NeighbourWait,
        (content, size): (ContentHash, u64),
    ) -> Result<(), PullError> {
        let offset = writer.size();
        if offset == size {
            return Ok(());
        }
        let request = encode_request(&Request::FetchSlowly { content, offset });
        let (mut replies, is_far) = match self
            .request_from_neighbours(&request, wait, (content, size))
            .await?
        {
            Some(replies) => (replies, false),
            None => (self.request_from_group(request, (content, size)).await?, true),
        };
        while writer.size() < size {
            let chunk = await_message(&mut replies).await?;
            if chunk.len() as u64 > size - writer.size() {
                return Err("the peer sent more data than the size of the content"
                    .to_owned()
                    .into());
            }
            if is_far {
                self.rate_limiter.take(chunk.len()).await;
            }
            writer.write(chunk).await?;
            self.note_progress();
            if !self.is_wanted(&content) {
                return Err("the content is no longer needed".to_owned().into());
            }
        }
        Ok(())
    }

    /// Requests the content from the other caches at this site. Returns `None` if it must be fetched from upstream.
    /// Returns an error if the caller should wait, because the cache that is responsible for this content is still
    /// fetching it.
    async fn request_from_neighbours(
        &self,
        request: &Bytes,
        wait: &mut NeighbourWait,
        (content, size): (ContentHash, u64),
    ) -> Result<Option<ReplyStream>, PullError> {
        let mut may_start = false;
        for (neighbour, is_before) in self.near.in_order(&content) {
            let bytes = match ask(&neighbour.link, 0, request.clone()).await {
                Ok((ContentResponse::Found { size: found }, replies)) if found == size => {
                    return Ok(Some(replies));
                }
                Ok((ContentResponse::Coming { bytes }, _)) if is_before => bytes,
                Ok(_) => {
                    may_start |= is_before;
                    continue;
                }
                Err(_) => {
                    neighbour.mark_unreachable();
                    continue;
                }
            };
            if wait.should_wait(bytes, Instant::now()) {
                self.note_progress();
                return Err("another cache at this site is fetching the content"
                    .to_owned()
                    .into());
            }
        }
        if may_start && wait.should_wait(0, Instant::now()) {
            return Err("waiting for another cache at this site to fetch the content"
                .to_owned()
                .into());
        }
        Ok(None)
    }

    /// Requests the content from a member of the upstream group.
    async fn request_from_group(
        &self,
        request: Bytes,
        (content, size): (ContentHash, u64),
    ) -> Result<ReplyStream, PullError> {
        let lane = match size {
            LARGE_BYTES.. => 1 + usize::from(content.0[0]) % LARGE_LANES,
            _ => 0,
        };
        match ask(&self.link, lane, request).await? {
            (ContentResponse::Found { size: found }, replies) if found == size => Ok(replies),
            // That member may still be fetching the content itself, so try another one.
            (other, _) => {
                self.link.turn();
                Err(format!("the upstream member does not have the content: {other:?}").into())
            }
        }
    }
}

/// Sends a content request. Returns the response header and the stream of data that follows it.
async fn ask(
    link: &impl FileUpstream,
    lane: usize,
    request: Bytes,
) -> Result<(ContentResponse, ReplyStream), String> {
    let mut replies = link.ask(lane, request, None).await.map_err(|error| error.0)?;
    Ok((decode(&await_message(&mut replies).await?)?, replies))
}

impl<G: Group> FilesOf<G> {
    /// Whether this is an edge cache that lacks a file of its group with this name. Ask it only for a file that is missing.
    #[must_use]
    pub fn is_upstream(&self, path: &FilePath) -> bool {
        let upstream = self.inner.upstream.lock();
        upstream.iter().any(|own| own.uncached.contains(path))
    }

    /// Commits `files`, whose content must be on the local disk, and removes `remove`. Valid only in a single-member
    /// group, because the content is not replicated.
    async fn enter(&self, files: Vec<NewFile>, remove: Vec<FilePath>) -> Result<(), ProposeError> {
        // The cache plan has already enforced its own limits.
        let limits = FileLimits {
            files_max: u32::MAX,
            content_bytes_max: u64::MAX,
        };
        for files in files.chunks(FILES_PER_ENTRY_MAX).map(<[_]>::to_vec) {
            self.inner.group.propose(Command::Put { files, limits }).await?;
        }
        for path in remove {
            self.inner.group.propose(Command::Remove { path }).await?;
        }
        Ok(())
    }
}

//! A cache: it follows the files of a group from outside, over a line that may be slow, lose packets, and break.
//!
//! Its own group has one member, which always leads. So it serves downloads from its own disk with the whole server of this
//! crate, whatever the line does. Here the files of that small group are kept the same as those of the followed one, as far
//! as they are wanted and fit:
//!
//! - One question waits at a member until the list of files is another one than the cache knows (`list.rs`).
//! - `plan.rs` decides what to hold and to fetch.
//! - Content comes from any member. Where a line breaks, the next answer goes on, also after a restart: no byte is paid for
//!   twice. A file gets its content once that is whole; until then it stays as it was.
//! - Of several caches at one place, only one fetches each content from afar (`near.rs`).

mod neighbours;
mod plan;
mod rate_limit;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base::error_chain;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use replication::{AskError, Leadership, ProposeError, ReplyStream, same_lineage};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::list::{self, List, Part};
use super::peer::{ContentResponse, Request, decode_listed, decode_response, encode_request};
use super::{FilesOf, Group, lock};
use crate::content::{BlobWriter, ContentError};
use crate::path::FilePath;
use crate::state::{Command, ContentHash, NewFile};
use neighbours::{NeighbourWait, Neighbours};
use plan::{Plan, plan};
use rate_limit::RateLimiter;

/// What the digest of a part without files is not.
const NO_DIGEST: u64 = u64::MAX;

/// Contents that are fetched at the same time, so that small ones do not wait for the line's delay one by one.
const FETCHES_MAX: usize = 8;
/// Content from this size on has a connection of its own: on a line that loses packets each one carries only so much.
const LARGE_BYTES: u64 = 1 << 20;
/// Connections for large content.
const LARGE_LANES: usize = 3;
/// The pause before a question is asked again that was not answered.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The pause after this machine's disk refused.
const DISK_RETRY_AFTER: Duration = Duration::from_secs(30);
/// How often a cache looks for content that has vanished from its disk.
const RECHECK_EVERY: Duration = Duration::from_secs(10);
/// Files that clients have asked for in vain, and that are fetched first.
const PRIORITY_FILES_MAX: usize = 64;
/// Files in one log entry.
const FILES_PER_ENTRY_MAX: usize = 1000;

/// What a cache holds, and what it may cost.
#[derive(Debug, Clone, Default)]
pub struct FileCacheOptions {
    /// How the names of the files begin, the most important first; all files without any.
    pub prefixes: Vec<String>,
    /// Bytes of the files together. While a file is replaced, the old one counts beside them.
    pub bytes_max: u64,
    /// Bytes of content that are fetched in a second; none: as many as come.
    pub rate_max: Option<u64>,
}

/// The way to the group that a cache follows.
pub trait FileUpstream: Clone + Send + Sync + 'static {
    /// Asks a member that can be reached. Questions on different lanes do not wait for each other. With `lacks`, the
    /// bytes that the cache has yet to fetch, the member lists the cache.
    fn ask(
        &self,
        lane: usize,
        request: Bytes,
        lacks: Option<u64>,
    ) -> impl Future<Output = Result<ReplyStream, AskError>> + Send;
    /// Asks another member from now on.
    fn turn(&self);
    /// The group that was last given to [`Line::accept_group`], also in an earlier run.
    fn followed_group(&self) -> Option<Uuid> {
        None
    }
    /// Notes that the cache takes its list from this group; older members do not name theirs.
    fn accept_group(&self, _group: Option<Uuid>) {}
    /// Reports that the cache does not take the empty list of an unrelated group. Returns the reason in a sentence.
    fn refuse_empty_group(&self) -> String {
        self.turn();
        "the members are in an unrelated, empty group".to_owned()
    }
}

impl FileUpstream for replication::FileUpstream {
    fn ask(
        &self,
        lane: usize,
        request: Bytes,
        lacks: Option<u64>,
    ) -> impl Future<Output = Result<ReplyStream, AskError>> + Send {
        Self::ask(self, lane, request, lacks)
    }
    fn turn(&self) {
        Self::turn(self);
    }
    fn followed_group(&self) -> Option<Uuid> {
        Self::followed_group(self)
    }
    fn accept_group(&self, group: Option<Uuid>) {
        Self::accept_group(self, group);
    }
    fn refuse_empty_group(&self) -> String {
        Self::refuse_empty_group(self)
    }
}

/// Keeps the files of a cache. Clones share everything.
pub struct Cache<G: Group, L> {
    inner: Arc<Inner<G, L>>,
}

struct Inner<G: Group, L> {
    files: FilesOf<G>,
    link: L,
    near: Neighbours<L>,
    options: FileCacheOptions,
    rate_limiter: RateLimiter,
    /// The files of the followed group, as far as they are wanted.
    list: watch::Sender<Arc<List>>,
    cache: Mutex<CacheState>,
    /// Notified when a client has asked for a file that is not here.
    missed: Notify,
    /// Notified when nothing is to be fetched any more.
    complete: Notify,
}

#[derive(Default)]
struct CacheState {
    /// Content to be fetched, with its size.
    lacking: BTreeMap<ContentHash, u64>,
    left_out: BTreeSet<FilePath>,
    /// Files that clients have asked for in vain.
    asked: BTreeSet<FilePath>,
    /// Up to which log index of the followed group the list was made.
    index: u64,
    /// Whether the last answer was older than the one before.
    is_behind: bool,
    has_connected: bool,
    /// Whether the list is the group's. After a start it is that of the own files.
    has_list: bool,
    /// Since when there is no news of the group, and why.
    trouble: Option<(Instant, String)>,
}

/// How far a cache is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileCacheStatus {
    /// Files that it serves.
    pub files: usize,
    /// Their bytes.
    pub bytes: u64,
    /// Bytes that it has yet to fetch.
    pub lacks: u64,
    /// Files that do not fit.
    pub left_out: usize,
    /// For how long there has been no news of the group, and why; none while all is well.
    pub trouble: Option<(Duration, String)>,
}

/// Why content did not come.
enum DownloadError {
    /// The line, or who is there.
    FileUpstream(String),
    /// This machine's disk.
    Disk(ContentError),
}

impl<G: Group, L: FileUpstream> Cache<G, L> {
    /// A cache whose own files are `files`. `near` are the caches at the same place by their addresses, with the ways to them;
    /// `own` is what they call this one. The caller has to await [`Cache::run`].
    #[must_use]
    pub fn new(
        files: FilesOf<G>,
        link: L,
        (own, near): (String, Vec<(String, L)>),
        options: FileCacheOptions,
    ) -> Self {
        let inner = Inner {
            files,
            link,
            near: Neighbours::new(own, near),
            rate_limiter: RateLimiter::new(options.rate_max),
            options,
            list: watch::Sender::default(),
            cache: Mutex::default(),
            missed: Notify::new(),
            complete: Notify::new(),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Follows the group; never ends by itself.
    pub async fn run(&self) -> Infallible {
        let mut leadership = self.inner.files.inner.group.leadership();
        // The own files are known once this process leads its own group, a moment after its start.
        let leads = leadership.wait_for(|role| matches!(role, Leadership::Leader { .. }));
        if leads.await.is_err() {
            return std::future::pending().await;
        }
        self.inner.list.send_replace(Arc::new(self.own_list()));
        tokio::select! {
            never = self.watch_list() => never,
            never = self.keep_fetching() => never,
        }
    }

    /// How far this cache is.
    #[must_use]
    pub fn progress(&self) -> FileCacheStatus {
        let own = self.own_list();
        let cache = lock(&self.inner.cache);
        let trouble = cache.trouble.as_ref();
        FileCacheStatus {
            files: own.len(),
            bytes: self.inner.files.inner.group.local(|state| state.content_bytes()),
            lacks: cache.lacking.values().sum(),
            left_out: cache.left_out.len(),
            trouble: trouble.map(|(since, why)| (since.elapsed(), why.clone())),
        }
    }

    /// Why this cache is of no use yet: it has no file, and has not heard of its group.
    #[must_use]
    pub fn not_ready(&self) -> Option<String> {
        let cache = lock(&self.inner.cache);
        if cache.has_connected
            || self
                .inner
                .files
                .inner
                .group
                .local(|state| state.files().len() > 0)
        {
            return None;
        }
        let why = cache.trouble.as_ref().map(|(_, why)| format!(": {why}"));
        Some(format!("no news of its group yet{}", why.unwrap_or_default()))
    }

    /// Why a file is not here that the group has; none if it has no such file. It is fetched before others now.
    #[must_use]
    pub fn absent(&self, path: &FilePath) -> Option<String> {
        if !self.inner.list.borrow().contains_key(path) {
            return None;
        }
        let mut cache = lock(&self.inner.cache);
        if cache.left_out.contains(path) {
            return Some("this cache has no room for the file: ask its group".to_owned());
        }
        if cache.asked.len() < PRIORITY_FILES_MAX && cache.asked.insert(path.clone()) {
            self.inner.missed.notify_one();
        }
        Some("the file is on its way to this cache: try again later".to_owned())
    }

    fn own_list(&self) -> List {
        self.inner.files.listed(&[])
    }

    async fn watch_list(&self) -> Infallible {
        let mut failures = 0_u32;
        loop {
            let Err(why) = self.poll_list().await else {
                failures = 0;
                continue;
            };
            failures = failures.saturating_add(1);
            // One broken answer is no trouble: the next question goes on.
            if failures > 1 {
                self.note_failure(&why);
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// Waits for news of the group, and takes it in. An error says why there is none.
    async fn poll_list(&self) -> Result<(), String> {
        let mut list = List::clone(&self.inner.list.borrow());
        let parts = list::parts(list.len());
        let mut known = list::digests(&list, parts);
        if list.is_empty() && !lock(&self.inner.cache).has_connected {
            // Of a group without files there is no news, and the first answer would take a minute.
            known.fill(NO_DIGEST);
        }
        let request = encode_request(&Request::List {
            prefixes: self.inner.options.prefixes.clone(),
            known,
        });
        let request = self.inner.files.marked(request);
        let lacks = self.plan(&list).fetch.iter().map(|(_, size)| size).sum();
        let asked = self.inner.link.ask(0, request, Some(lacks)).await;
        let mut replies = asked.map_err(|error| error.to_string())?;
        let first = tokio::select! {
            first = replies.next() => first,
            // The next question tells the group that nothing is lacking any more.
            () = self.inner.complete.notified() => return Ok(()),
        };
        let (index, group) = match first {
            Some(Ok(message)) => decode_listed(&message)?,
            Some(Err(error)) => {
                self.inner.link.turn();
                return Err(error.to_string());
            }
            None => return Err("the answer ended early".to_owned()),
        };
        if self.is_behind(index) {
            sleep(RETRY_AFTER).await;
            return Ok(());
        }
        let is_suspect = !list.is_empty() && self.is_unrelated(index, group);
        let (mut heard, mut has_files) = (Ok(()), false);
        while let Some(message) = replies.next().await {
            let part = message.map_err(|error| error.to_string());
            let part = part.and_then(|part| {
                postcard::from_bytes::<Part>(&part)
                    .map_err(|error| format!("a list does not decode: {error}"))
            });
            match part {
                Ok(part) => {
                    has_files |= !part.files.is_empty();
                    list::replace(&mut list, part, parts);
                }
                // What has come counts. The next question asks for the rest.
                Err(why) => {
                    heard = Err(why);
                    break;
                }
            }
        }
        if is_suspect && !has_files {
            heard.clone()?;
            if list.is_empty() {
                return Err(self.inner.link.refuse_empty_group());
            }
        }
        self.take_list(list, index, group);
        lock(&self.inner.cache).has_list |= heard.is_ok();
        heard
    }

    /// Takes the list of `group` as of its log index `index`.
    fn take_list(&self, list: List, index: u64, group: Option<Uuid>) {
        self.note_success();
        self.inner.link.accept_group(group);
        self.inner.list.send_if_modified(|known| {
            let is_new = **known != list;
            if is_new {
                *known = Arc::new(list);
            }
            is_new
        });
        let mut cache = lock(&self.inner.cache);
        (cache.index, cache.is_behind) = (index, false);
    }

    /// Whether a list comes from another group than the one that this cache has copied, and not from its successor. Where
    /// either group is unknown, a log index that went back says so.
    fn is_unrelated(&self, index: u64, group: Option<Uuid>) -> bool {
        match (self.inner.link.followed_group(), group) {
            (Some(followed), Some(group)) => !same_lineage(followed, group),
            _ => index < lock(&self.inner.cache).index.max(1),
        }
    }

    /// Whether this answer is older than the one before, since another member gave it. If the next one is, too, it counts:
    /// then the group was founded anew.
    fn is_behind(&self, index: u64) -> bool {
        let mut cache = lock(&self.inner.cache);
        let is_older = index < cache.index;
        !std::mem::replace(&mut cache.is_behind, is_older) && is_older
    }

    fn note_failure(&self, why: &str) {
        let mut cache = lock(&self.inner.cache);
        if cache.trouble.is_none() {
            tracing::warn!(why, "no news of the group: this cache serves what it has");
            cache.trouble = Some((Instant::now(), why.to_owned()));
        }
    }

    fn note_success(&self) {
        let mut cache = lock(&self.inner.cache);
        cache.has_connected = true;
        if let Some((since, _)) = cache.trouble.take() {
            tracing::info!(after = ?since.elapsed(), "there is news of the group again");
        }
    }

    async fn keep_fetching(&self) -> Infallible {
        let mut list = self.inner.list.subscribe();
        let mut running = FuturesUnordered::new();
        let mut under_way = BTreeSet::new();
        loop {
            let known = list.borrow_and_update().clone();
            let fetch = self.apply_plan(&known).await;
            for (content, size) in fetch {
                if under_way.len() < FETCHES_MAX && under_way.insert(content) {
                    running.push(self.fetch(content, size));
                }
            }
            tokio::select! {
                Some(content) = running.next(), if !running.is_empty() => {
                    under_way.remove(&content);
                }
                _ = list.changed() => {}
                () = self.inner.missed.notified() => {}
                () = sleep(RECHECK_EVERY) => {}
            }
        }
    }

    fn plan(&self, list: &List) -> Plan {
        let Inner {
            files,
            options,
            cache,
            ..
        } = &*self.inner;
        let own = self
            .own_list()
            .into_iter()
            .map(|(path, file)| (path, file.content));
        let options = plan::CachePolicy {
            prefixes: &options.prefixes,
            bytes_max: options.bytes_max,
            asked: &lock(cache).asked,
        };
        let is_here = |content: &ContentHash, size| files.inner.store.size(content) == Some(size);
        plan(list, &own.collect(), &options, is_here)
    }

    /// Enters and removes what can be now. Returns what is to be fetched, in its order.
    async fn apply_plan(&self, list: &List) -> Vec<(ContentHash, u64)> {
        let Plan {
            enter,
            remove,
            fetch,
            left_out,
        } = self.plan(list);
        let files = &self.inner.files;
        let lacking: BTreeMap<_, _> = fetch.iter().copied().collect();
        // Before the group has told its files, nobody knows which content is still wanted.
        let has_list = lock(&self.inner.cache).has_list;
        let unfinished = files
            .inner
            .store
            .forget_unfinished(|content| !has_list || lacking.contains_key(content));
        if let Err(error) = unfinished {
            tracing::warn!(error = error_chain(&error), "content that nobody wants stays");
        }
        let (entered, removed) = (enter.len(), remove.len());
        if let Err(error) = files.enter(enter, remove).await {
            tracing::warn!(%error, "the files of this cache stay as they are");
        } else if entered + removed > 0 {
            tracing::info!(entered, removed, "the files follow those of the group");
        }
        let mut cache = lock(&self.inner.cache);
        let is_awaited = |path: &FilePath| {
            list.get(path)
                .is_some_and(|file| lacking.contains_key(&file.content))
        };
        cache.asked.retain(is_awaited);
        cache.left_out = left_out;
        if lacking.is_empty() && !cache.lacking.is_empty() {
            self.inner.complete.notify_one();
        }
        cache.lacking = lacking;
        fetch
    }

    fn is_wanted(&self, content: &ContentHash) -> bool {
        lock(&self.inner.cache).lacking.contains_key(content)
    }

    /// Fetches content until it is here or wanted no more, however often the line breaks.
    async fn fetch(&self, content: ContentHash, size: u64) -> ContentHash {
        let (mut begun, mut wait) = (None, NeighbourWait::new(Instant::now()));
        while self.is_wanted(&content) {
            match self.advance(&mut begun, &mut wait, (content, size)).await {
                Ok(()) => break,
                Err(DownloadError::FileUpstream(why)) => {
                    tracing::debug!(%content, why, "content is still on its way");
                    sleep(RETRY_AFTER).await;
                }
                Err(DownloadError::Disk(error)) => {
                    tracing::warn!(%content, error = error_chain(&error), "content cannot be kept here");
                    sleep(DISK_RETRY_AFTER).await;
                }
            }
        }
        content
    }

    /// Takes what comes of content in one answer. What has come is on the disk afterwards.
    async fn advance(
        &self,
        begun: &mut Option<BlobWriter>,
        wait: &mut NeighbourWait,
        (content, size): (ContentHash, u64),
    ) -> Result<(), DownloadError> {
        let store = &self.inner.files.inner.store;
        let mut writer = match begun.take() {
            Some(writer) => writer,
            None => store
                .writer_on(content, size)
                .await
                .map_err(DownloadError::Disk)?,
        };
        match self.pull(&mut writer, wait, (content, size)).await {
            Ok(()) => writer.commit().await.map(drop).map_err(DownloadError::Disk),
            Err(DownloadError::FileUpstream(why)) => {
                writer.flush().await.map_err(DownloadError::Disk)?;
                *begun = Some(writer);
                Err(DownloadError::FileUpstream(why))
            }
            Err(disk) => Err(disk),
        }
    }

    async fn pull(
        &self,
        writer: &mut BlobWriter,
        wait: &mut NeighbourWait,
        (content, size): (ContentHash, u64),
    ) -> Result<(), DownloadError> {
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
            let chunk = next(&mut replies).await?;
            if chunk.len() as u64 > size - writer.size() {
                return Err(DownloadError::FileUpstream(
                    "more came than was promised".to_owned(),
                ));
            }
            if is_far {
                self.inner.rate_limiter.take(chunk.len()).await;
            }
            writer.write(chunk).await.map_err(DownloadError::Disk)?;
            if !self.is_wanted(&content) {
                return Err(DownloadError::FileUpstream("nobody wants it any more".to_owned()));
            }
        }
        Ok(())
    }

    /// The bytes of content that another cache at this place has; none if they have to come from the group. An error says
    /// that they are on their way to a cache whose turn it is.
    async fn request_from_neighbours(
        &self,
        request: &Bytes,
        wait: &mut NeighbourWait,
        (content, size): (ContentHash, u64),
    ) -> Result<Option<ReplyStream>, DownloadError> {
        let mut may_start = false;
        for (neighbour, is_before) in self.inner.near.in_order(&content) {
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
                return Err(DownloadError::FileUpstream(
                    "a cache nearby fetches it".to_owned(),
                ));
            }
        }
        if may_start && wait.should_wait(0, Instant::now()) {
            return Err(DownloadError::FileUpstream(
                "it is the turn of a cache nearby".to_owned(),
            ));
        }
        Ok(None)
    }

    /// The bytes of content from a member of the group.
    async fn request_from_group(
        &self,
        request: Bytes,
        (content, size): (ContentHash, u64),
    ) -> Result<ReplyStream, DownloadError> {
        let lane = match size {
            LARGE_BYTES.. => 1 + usize::from(content.0[0]) % LARGE_LANES,
            _ => 0,
        };
        match ask(&self.inner.link, lane, request).await? {
            (ContentResponse::Found { size: found }, replies) if found == size => Ok(replies),
            // Perhaps it is only being fetched there.
            (other, _) => {
                self.inner.link.turn();
                Err(DownloadError::FileUpstream(format!(
                    "a member has no such content: {other:?}"
                )))
            }
        }
    }
}

/// Asks for content. Returns the head of the answer, and the rest.
async fn ask(
    link: &impl FileUpstream,
    lane: usize,
    request: Bytes,
) -> Result<(ContentResponse, ReplyStream), DownloadError> {
    let asked = link.ask(lane, request, None).await;
    let mut replies = asked.map_err(|error| DownloadError::FileUpstream(error.to_string()))?;
    let head = next(&mut replies).await?;
    Ok((
        decode_response(&head).map_err(DownloadError::FileUpstream)?,
        replies,
    ))
}

/// The next message of an answer that is not over yet.
async fn next(replies: &mut ReplyStream) -> Result<Bytes, DownloadError> {
    match replies.next().await {
        Some(message) => message.map_err(|error| DownloadError::FileUpstream(error.to_string())),
        None => Err(DownloadError::FileUpstream("the answer ended early".to_owned())),
    }
}

impl<G: Group> FilesOf<G> {
    /// Enters files whose content is here, and removes others; only where this member is a majority.
    async fn enter(&self, files: Vec<NewFile>, remove: Vec<FilePath>) -> Result<(), ProposeError> {
        for files in files.chunks(FILES_PER_ENTRY_MAX) {
            let put = Command::Put {
                files: files.to_vec(),
                // The plan has its own limits.
                files_max: u32::MAX,
                content_bytes_max: u64::MAX,
            };
            self.inner.group.propose(put).await?;
        }
        for path in remove {
            self.inner.group.propose(Command::Remove { path }).await?;
        }
        Ok(())
    }
}

impl<G: Group, L> Clone for Cache<G, L> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
        }
    }
}

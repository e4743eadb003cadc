//! The WAN link from an edge cache to the group that it follows.
//!
//! An edge cache is not a member of that group. It is a one-member group of its own and always its leader, so its
//! service keeps working when the link is down. It knows the followed group only by its seed addresses, and sends
//! requests to the service there.
//!
//! The link may be slow, lossy, or down for minutes. So its timeouts are longer than those between members, and a
//! request fails over to the next seed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tracing::{error, warn};
use uuid::Uuid;

use crate::contract::config::ConfigVersion;
use crate::contract::formats::below_floor;
use crate::contract::group::NodeId;
use crate::contract::health::Health;
use crate::contract::messages::{AskError, ReplyStream};
use crate::edge::registry::EdgeCacheReport;
use crate::storage::data_dir::DataDir;
use crate::transport::dial::{
    MESSAGE_BYTES_MAX, OTHER_SECRET, connection_window, dial_wan, reason, with_secret_hint,
};
use crate::transport::proto::bootstrap_client::BootstrapClient;
use crate::transport::proto::{self, ConfigWatch, Introduction, Question};
use crate::transport::throughput::Drains;
use crate::transport::tls::Certificates;

/// Timeout until a response starts, unless the request is still being sent. It covers connecting and the TLS handshake, with a few lost packets.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// Timeout of a health report. Members must get one from the next seed before they report this cache as missing.
const CHECK_IN_TIMEOUT: Duration = Duration::from_secs(5);

/// The key in the health report for the fault that the seeds belong to an unrelated group.
const FOLLOWED: &str = "followed group";

/// The key in the health report for the fault that the group refuses this cache's certificate.
const LOCKED_OUT: &str = "upstream secret";

/// An edge cache's link to the group that it follows. Clones share the connections.
#[derive(Clone)]
pub struct UpstreamLink(Arc<LinkState>);

/// The edge cache that owns an upstream link.
#[derive(Clone)]
pub(crate) struct LocalCache {
    /// What the cache reports about itself.
    pub(crate) report: EdgeCacheReport,
    /// The id by which the followed group identifies this cache's writes; see [`UpstreamLink::cache_id`].
    pub(crate) cache_id: NodeId,
    pub(crate) service: &'static str,
    pub(crate) certificates: Option<Certificates>,
    pub(crate) data: DataDir,
    pub(crate) health: Health,
}

struct LinkState {
    cache: LocalCache,
    seeds: Vec<String>,
    /// The HTTP/2 window: maximum bytes in flight to the cache on each connection.
    window: u32,
    /// True if `window` limits each response, false if it limits the whole connection. See
    /// [`UpstreamLink::expect_small_messages`].
    is_per_stream: AtomicBool,
    /// Index of the seed to try first: the one that responded last.
    at: AtomicUsize,
    /// Open connections. Each seed has one for each lane (class of traffic).
    channels: Mutex<BTreeMap<ConnectionKey, Channel>>,
    /// The group whose files or keys the cache holds, if it is known.
    followed: Mutex<Option<Uuid>>,
    /// The seeds whose last watch of the configuration has shown them to be below the format floor.
    older: Mutex<BTreeSet<usize>>,
    accepted: Notify,
    drains: Drains,
}

/// Identifies a connection by the index of its seed and its lane (class of traffic).
type ConnectionKey = (usize, usize);

/// A member of the followed group, as returned by [`UpstreamLink::introduce`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpstreamMember {
    /// The member's configured name.
    pub name: String,
    /// `host:port` of its admin port.
    pub admin_address: String,
}

impl UpstreamLink {
    pub(crate) fn new(cache: LocalCache, seeds: Vec<String>, window: u32, followed: Option<Uuid>) -> Self {
        // Edge caches start with different seeds, which spreads their load over the members.
        let first = cache.report.name.bytes().map(usize::from).sum::<usize>() % seeds.len().max(1);
        Self(Arc::new(LinkState {
            cache,
            seeds,
            window,
            at: AtomicUsize::new(first),
            followed: Mutex::new(followed),
            older: Mutex::default(),
            accepted: Notify::new(),
            drains: Drains::default(),
            is_per_stream: AtomicBool::default(),
            channels: Mutex::default(),
        }))
    }

    /// Prepares the link for long streams of small messages, thousands of which may arrive at once after an outage. The
    /// window then limits each response instead of the whole connection.
    pub fn expect_small_messages(&self) {
        self.0.is_per_stream.store(true, Ordering::Relaxed);
        self.0.channels.lock().clear();
    }

    /// The id by which the followed group identifies this cache's writes. It is unique among members and edge caches,
    /// and stable as long as the cache keeps its data.
    #[must_use]
    pub fn cache_id(&self) -> NodeId {
        self.0.cache.cache_id
    }

    /// The name under which the followed group lists this cache. Unlike its id, it differs on a clone of its machine.
    #[must_use]
    pub fn cache_name(&self) -> &str {
        &self.0.cache.report.name
    }

    /// Sends a request to the service on a member, and fails over to the other seeds. `lane` selects the connection:
    /// each lane has its own. If `lacks` is set, the member lists this cache with that many bytes still to fetch.
    ///
    /// # Errors
    /// When no seed responds. The message has the error of each seed.
    pub fn ask(
        &self,
        lane: usize,
        request: Bytes,
        lacks: Option<u64>,
    ) -> BoxFuture<'_, Result<ReplyStream, AskError>> {
        Box::pin(async move {
            let report = lacks.map(|lacks| EdgeCacheReport {
                lacks,
                ..self.0.cache.report.clone()
            });
            let health = &self.0.cache.health;
            let seeds = &self.0.seeds;
            let first = self.0.at.load(Ordering::Relaxed);
            let mut refusals = Vec::new();
            for at in (first..first + seeds.len()).map(|at| at % seeds.len()) {
                let request = Question {
                    bytes: request.clone(),
                    guest: report.clone().map(Into::into),
                };
                match self.ask_at((at, lane), request).await {
                    Ok(replies) => {
                        self.0.at.store(at, Ordering::Relaxed);
                        health.well(LOCKED_OUT);
                        return Ok(replies);
                    }
                    Err(why) => refusals.push(format!("{}: {why}", seeds[at])),
                }
            }
            // Name the same seed each time, because each change of an alarm is logged.
            if let Some(refusal) = refusals.iter().filter(|why| why.contains(OTHER_SECRET)).min() {
                let alarm = "this edge cache gets no changes until it has the group's secret or certificates";
                health.trouble(LOCKED_OUT, format!("{alarm}: {refusal}"));
            }
            Err(AskError(refusals.join("; ")))
        })
    }

    /// Sends a request to the member that responded last, without failover. Use it for requests that are not
    /// idempotent.
    ///
    /// # Errors
    /// When the member does not respond. It may still have executed the request.
    pub fn ask_once(&self, lane: usize, request: Bytes) -> BoxFuture<'_, Result<ReplyStream, AskError>> {
        Box::pin(async move {
            let at = self.0.at.load(Ordering::Relaxed);
            let request = Question {
                bytes: request,
                guest: None,
            };
            let asked = self.ask_at((at, lane), request).await;
            asked.map_err(|why| AskError(format!("{}: {why}", self.0.seeds[at])))
        })
    }

    /// Creates a link to another edge cache at `address`.
    #[must_use]
    pub fn to(&self, address: String) -> Self {
        // A neighbour's responses say nothing about the group, so they neither raise nor end this cache's alarms.
        let cache = LocalCache {
            health: Health::default(),
            ..self.0.cache.clone()
        };
        Self::new(cache, vec![address], self.0.window, None)
    }

    /// Makes later requests start with the next seed. Call it when the current seed cannot serve this cache.
    pub fn turn(&self) {
        let next = (self.0.at.load(Ordering::Relaxed) + 1) % self.0.seeds.len();
        self.0.at.store(next, Ordering::Relaxed);
    }

    /// The UUID of the group whose data this cache holds, as last given to [`UpstreamLink::accept_group`]. It survives
    /// restarts. `None` if it is not known yet.
    #[must_use]
    pub fn followed_group(&self) -> Option<Uuid> {
        *self.0.followed.lock()
    }

    /// Records that the cache copies its files or keys from `group`, and clears the alarm of
    /// [`UpstreamLink::refuse_empty_group`].
    pub fn accept_group(&self, group: Uuid) {
        self.0.cache.health.well(FOLLOWED);
        self.0.accepted.notify_one();
        let former = self.followed_group();
        if former == Some(group) {
            return;
        }
        if let Some(former) = former {
            warn!(%former, %group, "the seeds belong to a different group; this edge cache now follows that group");
        }
        *self.0.followed.lock() = Some(group);
        if let Err(error) = self.0.cache.data.set_followed_group(group) {
            warn!(%error, "cannot record the followed group in followed.json; after a restart this edge cache may not \
                 notice that its upstream group was replaced");
        }
    }

    /// Resolves after a call of [`UpstreamLink::accept_group`], which shows that the group is reachable.
    pub(crate) async fn accepted(&self) {
        self.0.accepted.notified().await;
    }

    /// Raises an alarm because the seeds belong to an unrelated, empty group, and switches to the next seed. Returns
    /// the alarm.
    #[must_use]
    pub fn refuse_empty_group(&self) -> String {
        let alarm = "the seeds lead to an empty group that is unrelated to the one this edge cache has copied: \
                     the cache keeps its data until that group has data for it";
        self.0.cache.health.trouble(FOLLOWED, alarm);
        self.turn();
        alarm.to_owned()
    }

    /// Starts watching the group's configuration for versions other than `known`. Each `attempt` uses the next seed.
    pub(crate) async fn watch_config(
        &self,
        known: &ConfigVersion,
        attempt: usize,
    ) -> Result<ConfigStream, String> {
        let at = self.0.at.load(Ordering::Relaxed).wrapping_add(attempt) % self.0.seeds.len();
        self.watch_config_at(at, known).await
    }

    async fn watch_config_at(&self, at: usize, known: &ConfigVersion) -> Result<ConfigStream, String> {
        let channel = self.first_lane(at)?;
        let mut client = BootstrapClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let watch = ConfigWatch {
            group: self
                .followed_group()
                .map(|group| group.to_string())
                .unwrap_or_default(),
            version: known.version,
            unix_ms: known.unix_ms,
        };
        let started = timeout(RESPONSE_TIMEOUT, client.watch_config(watch)).await;
        let started = match started.map_err(|_| late())? {
            Ok(started) if started.metadata().contains_key(proto::HAS_CONFIG) => started,
            Err(status) if status.code() != Code::Unimplemented => {
                // The member may be restarting for its upgrade.
                self.0.older.lock().remove(&at);
                return Err(why(&status));
            }
            // No response to an edge cache states a format, but only older members lack this call or its metadata.
            _ => {
                let refusal = below_floor(&format!("the member at {}", self.0.seeds[at]));
                if self.0.older.lock().insert(at) {
                    error!("{refusal}");
                }
                return Err(refusal);
            }
        };
        self.0.older.lock().remove(&at);
        let stated = started.metadata().get(proto::HAS_CONFIG);
        Ok(ConfigStream {
            has_config: stated.and_then(|stated| stated.to_str().ok()?.parse().ok()),
            versions: started.into_inner(),
        })
    }

    /// Sends this cache's health report to the member that it follows, or else to any other. Returns within 10 s whether
    /// one has responded.
    #[must_use]
    pub fn check_in(&self, report: Bytes) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let at = |at| self.check_in_at(at, report.clone());
            at(self.0.at.load(Ordering::Relaxed)).await
                || join_all((0..self.0.seeds.len()).map(at)).await.contains(&true)
        })
    }

    async fn check_in_at(&self, at: usize, bytes: Bytes) -> bool {
        let Ok(mut client) = self.first_lane(at).map(BootstrapClient::new) else {
            return false;
        };
        let sent = client.check_in(proto::Message {
            bytes,
            ..proto::Message::default()
        });
        matches!(timeout(CHECK_IN_TIMEOUT, sent).await, Ok(Ok(_)))
    }

    /// Shares the connection of the service's first lane, because each connection costs keepalives.
    fn first_lane(&self, at: usize) -> Result<Channel, String> {
        let shared = self.0.channels.lock().get(&(at, 0)).cloned();
        shared.map_or_else(|| self.dial(&self.0.seeds[at]), Ok)
    }

    /// Requests the name and admin address of the member at `seed`.
    ///
    /// # Errors
    /// When it does not respond, or runs another service.
    pub fn introduce<'a>(&'a self, seed: &'a str) -> BoxFuture<'a, Result<UpstreamMember, String>> {
        Box::pin(async move {
            let channel = self.dial(seed)?;
            let mut client = BootstrapClient::new(channel);
            let answer = timeout(RESPONSE_TIMEOUT, client.introduce(Introduction::default()));
            let host = answer
                .await
                .map_err(|_| late())?
                .map_err(|status| why(&status))?
                .into_inner();
            if host.service != self.0.cache.service {
                return Err(format!(
                    "it runs the service {}, but this edge cache runs {}: check the port",
                    host.service, self.0.cache.service
                ));
            }
            Ok(UpstreamMember {
                name: host.name,
                admin_address: host.admin_address,
            })
        })
    }

    async fn ask_at(&self, key: ConnectionKey, request: Question) -> Result<ReplyStream, String> {
        if self.0.older.lock().contains(&key.0) {
            // This fails until the member is upgraded.
            self.watch_config_at(key.0, &ConfigVersion::default()).await?;
        }
        let channel = match self.0.channels.lock().get(&key) {
            Some(channel) => channel.clone(),
            None => self.dial(&self.0.seeds[key.0])?,
        };
        let mut client = BootstrapClient::new(channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let mut asked = std::pin::pin!(client.ask(request));
        let answered = loop {
            let drained = self.0.drains.count();
            match timeout(RESPONSE_TIMEOUT, &mut asked).await {
                Err(_) if self.0.drains.count() > drained => {}
                answered => break answered,
            }
        };
        let answered = answered
            .map_err(|_| late())
            .and_then(|answered| answered.map_err(|status| why(&status)));
        let replies = answered.inspect_err(|_| self.disconnect(key))?.into_inner();
        self.0.channels.lock().entry(key).or_insert(channel);
        let line = self.clone();
        Ok(replies
            .map(move |part| {
                part.map(|part| part.bytes).map_err(|status| {
                    line.disconnect(key);
                    AskError(why(&status))
                })
            })
            .boxed())
    }

    fn dial(&self, seed: &str) -> Result<Channel, String> {
        let stream = self.0.window;
        let connection = match self.0.is_per_stream.load(Ordering::Relaxed) {
            true => connection_window(stream),
            false => stream,
        };
        let dialled = dial_wan(
            seed,
            self.0.cache.certificates.clone(),
            (stream, connection),
            self.0.drains.clone(),
        );
        dialled.map_err(|error| format!("{seed} is not a valid address: {error}"))
    }

    /// Makes the next request open a new connection. Responses in progress on the old one continue.
    fn disconnect(&self, key: ConnectionKey) {
        self.0.channels.lock().remove(&key);
    }
}

/// The versions of the configuration that a member sends to an edge cache.
pub(crate) struct ConfigStream {
    /// Whether the group had a configuration for edge caches at the start; `None` if the member did not know.
    pub(crate) has_config: Option<bool>,
    versions: tonic::Streaming<proto::ConfigVersion>,
}

impl ConfigStream {
    pub(crate) async fn next(&mut self) -> Result<ConfigVersion, String> {
        let next = self.versions.message().await.map_err(|status| why(&status))?;
        let next = next.ok_or("the member has ended the watch")?;
        Ok(ConfigVersion {
            version: next.version,
            unix_ms: next.unix_ms,
            bytes: next.bytes,
        })
    }
}

fn late() -> String {
    format!("no response within {} s", RESPONSE_TIMEOUT.as_secs())
}

fn why(status: &Status) -> String {
    with_secret_hint(reason(status))
}

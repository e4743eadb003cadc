//! The way from a cache to the group that it follows.
//!
//! A cache is no member of that group. It is a group of its own with one member, which always leads, so that its service
//! works whatever the line does. It knows the followed group by seed addresses only, and asks the services there.
//!
//! The line may be slow, lose packets, and break for minutes. So its connections have more time than those between
//! members, and a question goes to the next seed when one does not answer.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;
use tracing::warn;
use uuid::Uuid;

use crate::bootstrap::plain;
use crate::founding::found;
use crate::identity::{DataDir, Identity};
use crate::member::Member;
use crate::raft::network::reason;
use crate::raft::peers::{MESSAGE_BYTES_MAX, connection_window, dial_far};
use crate::raft::proto::bootstrap_client::BootstrapClient;
use crate::raft::proto::{Introduction, Question};
use crate::tls::Certificates;
use crate::{AskError, Guest, Health, NodeId, NodeStatus, ReplyStream, Role, Seeds, StartError};

/// How long a member may take to begin its answer: the connection and its handshake, with some lost packets.
const ANSWER_MAX: Duration = Duration::from_secs(20);

/// The first half of the UUID of every cache's own group ("cache" in ASCII, and the version 8 of RFC 9562 §5.8). By it, a
/// data directory is known to be a cache's.
const CACHE: u64 = 0x6361_6368_6500_8000;

/// The part of the health report that says that the seeds lead to an unrelated group.
const FOLLOWED: &str = "followed group";

/// The line of one cache. Clones share their connections.
#[derive(Clone)]
pub struct Line(Arc<Shared>);

struct Shared {
    /// What the cache says of itself.
    guest: Guest,
    /// See [`Line::cache_id`].
    cache_id: NodeId,
    service: &'static str,
    seeds: Vec<String>,
    certificates: Option<Certificates>,
    /// Bytes that may be under way to the cache on each connection.
    window: u32,
    /// Whether `window` holds for each response instead: see [`Line::expect_small_messages`].
    is_per_stream: AtomicBool,
    /// The seed that is asked first: the one that answered last.
    at: AtomicUsize,
    /// Open connections, by seed and lane.
    channels: Mutex<BTreeMap<Place, Channel>>,
    data: DataDir,
    health: Health,
    /// The group whose files or keys the cache holds, if it is known.
    followed: Mutex<Option<Uuid>>,
}

/// A seed and a lane.
type Place = (usize, usize);

/// A member of the followed group, as it introduces itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// The member's configured name.
    pub name: String,
    /// `host:port` of its admin port.
    pub admin_address: String,
}

/// Whether this is the group of a cache.
pub(crate) fn is_cache(group: Uuid) -> bool {
    group.as_u64_pair().0 == CACHE
}

/// The id of the cache whose own group this is. Those of members are indexes of log entries, far below.
fn cache_id(group: Uuid) -> NodeId {
    group.as_u64_pair().1 | 1 << 63
}

/// What a cache says of itself: its own group is nobody else's business.
pub(crate) fn as_cache(status: NodeStatus) -> NodeStatus {
    NodeStatus {
        group_id: None,
        node_id: None,
        role: Role::Cache,
        leader: None,
        serving: false,
        cut_off: false,
        members: Vec::new(),
        ..status
    }
}

/// Makes this process a cache of the group at these seeds, if it is none yet.
pub(crate) async fn follow(
    member: &Arc<Member>,
    seeds: &Seeds,
    client_address: String,
    window: u32,
) -> Result<Line, StartError> {
    let own = match member.running().map(|running| running.identity) {
        Some(Identity { group_id, .. }) if is_cache(group_id) => group_id,
        Some(Identity { group_id, node_id }) => {
            return Err(StartError(format!(
                "{} holds the data of a member, node {node_id} of the group {group_id}: a cache needs a directory of \
                 its own",
                member.data.path().display()
            )));
        }
        None => {
            let group = Uuid::from_u64_pair(CACHE, Uuid::new_v4().as_u64_pair().1);
            let begun = found(member, group).await;
            begun.map_err(|error| StartError(format!("beginning as a cache: {error}")))?;
            group
        }
    };
    let guest = Guest {
        name: member.options.name.clone(),
        admin_address: member.options.admin_advertise.clone(),
        client_address,
        lacks: 0,
    };
    Ok(Line::new(member, seeds, (guest, cache_id(own)), window))
}

impl Line {
    fn new(member: &Member, seeds: &Seeds, (guest, cache_id): (Guest, NodeId), window: u32) -> Self {
        let seeds = seeds.addresses().to_vec();
        // Caches begin with different members, so that no single one has to answer all of them.
        let first = guest.name.bytes().map(usize::from).sum::<usize>() % seeds.len().max(1);
        Self(Arc::new(Shared {
            guest,
            cache_id,
            service: member.service,
            seeds,
            certificates: member.certificates.clone(),
            window,
            at: AtomicUsize::new(first),
            data: member.data.clone(),
            health: member.health.clone(),
            followed: Mutex::new(member.data.followed_group().unwrap_or_default()),
            is_per_stream: AtomicBool::default(),
            channels: Mutex::default(),
        }))
    }

    /// Prepares the line for long streams of small messages, thousands of which may arrive at once after a pause of the link.
    /// The window then limits each response, and no longer all responses of a connection together.
    pub fn expect_small_messages(&self) {
        self.0.is_per_stream.store(true, Ordering::Relaxed);
        self.channels().clear();
    }

    /// The id under which the followed group knows what this cache has written. It stays the same as long as the cache
    /// keeps its data, and no member and no other cache has it.
    #[must_use]
    pub fn cache_id(&self) -> NodeId {
        self.0.cache_id
    }

    /// Asks the service of a member, or of the next one if that does not answer. Questions on different lanes have
    /// connections of their own. With `lacks`, the bytes that the cache has yet to fetch, the member lists the cache.
    ///
    /// # Errors
    /// When no seed answers; the text says why, for each of them.
    pub async fn ask(
        &self,
        lane: usize,
        question: Bytes,
        lacks: Option<u64>,
    ) -> Result<ReplyStream, AskError> {
        let guest = lacks.map(|lacks| Guest {
            lacks,
            ..self.0.guest.clone()
        });
        let seeds = &self.0.seeds;
        let first = self.0.at.load(Ordering::Relaxed);
        let mut refusals = Vec::new();
        for at in (first..first + seeds.len()).map(|at| at % seeds.len()) {
            let question = Question {
                bytes: question.clone(),
                guest: guest.clone().map(Into::into),
            };
            match self.ask_at((at, lane), question).await {
                Ok(replies) => {
                    self.0.at.store(at, Ordering::Relaxed);
                    return Ok(replies);
                }
                Err(why) => refusals.push(format!("{}: {why}", seeds[at])),
            }
        }
        Err(AskError(refusals.join("; ")))
    }

    /// Asks the service of the member that has answered last, and no other one: for what must not be done twice.
    ///
    /// # Errors
    /// When it does not answer. It may have understood the question all the same.
    pub async fn ask_once(&self, lane: usize, question: Bytes) -> Result<ReplyStream, AskError> {
        let at = self.0.at.load(Ordering::Relaxed);
        let question = Question {
            bytes: question,
            guest: None,
        };
        let asked = self.ask_at((at, lane), question).await;
        asked.map_err(|why| AskError(format!("{}: {why}", self.0.seeds[at])))
    }

    /// A line to another cache, at this address.
    #[must_use]
    pub fn to(&self, address: String) -> Self {
        let Shared {
            guest,
            cache_id,
            service,
            certificates,
            window,
            ..
        } = &*self.0;
        Self(Arc::new(Shared {
            guest: guest.clone(),
            cache_id: *cache_id,
            service,
            seeds: vec![address],
            certificates: certificates.clone(),
            window: *window,
            at: AtomicUsize::new(0),
            data: self.0.data.clone(),
            health: self.0.health.clone(),
            followed: Mutex::default(),
            is_per_stream: AtomicBool::default(),
            channels: Mutex::default(),
        }))
    }

    /// Asks another member from now on: the present one has no use.
    pub fn turn(&self) {
        let next = (self.0.at.load(Ordering::Relaxed) + 1) % self.0.seeds.len();
        self.0.at.store(next, Ordering::Relaxed);
    }

    /// The group that was last given to [`Line::accept_group`], also in an earlier run.
    #[must_use]
    pub fn followed_group(&self) -> Option<Uuid> {
        *self.0.followed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that the cache takes files or keys from `group`, which older members do not name. Ends the alarm of
    /// [`Line::refuse_empty_group`].
    pub fn accept_group(&self, group: Option<Uuid>) {
        self.0.health.well(FOLLOWED);
        let former = self.followed_group();
        let Some(group) = group.filter(|group| Some(*group) != former) else {
            return;
        };
        if let Some(former) = former {
            warn!(%former, %group, "the seeds are in another group: this cache follows that one now");
        }
        *self.0.followed.lock().unwrap_or_else(PoisonError::into_inner) = Some(group);
        if let Err(error) = self.0.data.set_followed_group(group) {
            warn!(%error, "followed.json was not written");
        }
    }

    /// Raises the alarm that the seeds lead to an unrelated, empty group, and asks another member next. Returns the alarm.
    #[must_use]
    pub fn refuse_empty_group(&self) -> String {
        let alarm = "the seeds lead to an empty group that is not the one that this cache has copied: the cache keeps \
                     what it has until that group holds something for it";
        self.0.health.trouble(FOLLOWED, alarm);
        self.turn();
        alarm.to_owned()
    }

    /// Asks the member at a seed who it is.
    ///
    /// # Errors
    /// When it does not answer, or runs another service; in words for people.
    pub async fn introduce(&self, seed: &str) -> Result<Host, String> {
        let channel = self.dial(seed)?;
        let mut client = BootstrapClient::new(channel);
        let answer = timeout(ANSWER_MAX, client.introduce(Introduction::default()));
        let host = answer
            .await
            .map_err(|_| late())?
            .map_err(|status| why(&status))?
            .into_inner();
        if host.service != self.0.service {
            return Err(format!(
                "it runs the service {}, and this cache {}: is the port right?",
                host.service, self.0.service
            ));
        }
        Ok(Host {
            name: host.name,
            admin_address: host.admin_address,
        })
    }

    async fn ask_at(&self, place: Place, question: Question) -> Result<ReplyStream, String> {
        let channel = match self.channels().get(&place) {
            Some(channel) => channel.clone(),
            None => self.dial(&self.0.seeds[place.0])?,
        };
        let mut client = BootstrapClient::new(channel.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let answered = timeout(ANSWER_MAX, client.ask(question)).await;
        let answered = answered
            .map_err(|_| late())
            .and_then(|answered| answered.map_err(|status| why(&status)));
        let replies = answered.inspect_err(|_| self.hang_up(place))?.into_inner();
        self.channels().entry(place).or_insert(channel);
        let line = self.clone();
        Ok(replies
            .map(move |part| {
                part.map(|part| part.bytes).map_err(|status| {
                    line.hang_up(place);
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
        let dialled = dial_far(seed, self.0.certificates.clone(), (stream, connection));
        dialled.map_err(|error| format!("{seed} is no address: {error}"))
    }

    /// Uses a new connection from the next question on. Answers that still come on the old one go on.
    fn hang_up(&self, place: Place) {
        self.channels().remove(&place);
    }

    fn channels(&self) -> MutexGuard<'_, BTreeMap<Place, Channel>> {
        self.0.channels.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn late() -> String {
    format!("no answer within {} s", ANSWER_MAX.as_secs())
}

fn why(status: &Status) -> String {
    plain(reason(status))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caches_have_ids_of_their_own() {
        let group = |random| Uuid::from_u64_pair(CACHE, random);
        assert_eq!(cache_id(group(5)), 1 << 63 | 5);
        assert_ne!(
            cache_id(group(Uuid::new_v4().as_u64_pair().1)),
            cache_id(group(5))
        );
    }
}

//! The log format, timing and rank that members advertise in the metadata of appends.
//!
//! Members of one group differ during a rolling upgrade, and while `timing` is being changed. A follower states its
//! capabilities in each response to its leader, and the leader lists the log formats in each heartbeat.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;
use tracing::warn;

use crate::contract::eligibility::{Eligibility, Rank};
use crate::contract::formats::{FORMAT_FLOOR, LOG_FORMAT};
use crate::contract::group::NodeId;
use crate::raft::timers::Timers;

/// The gRPC metadata key under which a follower reports its [`LOG_FORMAT`] to the leader.
const FORMAT: &str = "quorate-format";
/// The gRPC metadata key under which a follower reports for how many milliseconds it promises to elect no other leader.
const PROMISE: &str = "quorate-promise-ms";
/// The gRPC metadata key under which a follower reports its [`Rank`].
const RANK: &str = "quorate-rank";

/// The capabilities of this member, and what it has learned about those of its peers.
#[derive(Debug)]
pub(crate) struct Capabilities {
    own_id: NodeId,
    own_promise: Duration,
    pub(crate) eligibility: Eligibility,
    peers: Mutex<PeerCapabilities>,
}

/// What the peers have reported about their log formats and timing. [`Capabilities::retain`] removes former members,
/// which bounds the size.
#[derive(Debug, Default)]
struct PeerCapabilities {
    formats: BTreeMap<NodeId, u32>,
    promises: BTreeMap<NodeId, Duration>,
    /// Each follower's rank, and when it last responded.
    ranks: BTreeMap<NodeId, (Rank, Instant)>,
}

impl Capabilities {
    pub(crate) fn new(own_id: NodeId, timers: &Timers, eligibility: Eligibility) -> Self {
        Self {
            own_id,
            own_promise: timers.promise(),
            eligibility,
            peers: Mutex::default(),
        }
    }

    /// Adds this member's capabilities to a response to its leader.
    pub(crate) fn write_response(&self, metadata: &mut MetadataMap) {
        let promise_ms = u64::try_from(self.own_promise.as_millis()).unwrap_or(u64::MAX);
        metadata.insert(FORMAT, LOG_FORMAT.into());
        metadata.insert(PROMISE, promise_ms.into());
        let rank = self.eligibility.rank().to_string().parse();
        metadata.insert(RANK, rank.expect("letters and digits are valid metadata"));
    }

    /// Records a follower's capabilities, and returns its log format; 0 if it states none. Call it before Raft counts the
    /// response, which renews the lease.
    pub(crate) fn read_response(&self, follower: NodeId, metadata: &MetadataMap) -> u32 {
        self.read_streamed(follower, metadata, text(metadata, RANK))
    }

    /// Like [`Capabilities::read_response`], for a response on a stream that was opened with `metadata`.
    pub(crate) fn read_streamed(&self, follower: NodeId, metadata: &MetadataMap, rank: &str) -> u32 {
        let format = text(metadata, FORMAT).parse().unwrap_or(0);
        let mut peers = self.peers.lock();
        peers.formats.insert(follower, format);
        let rank = rank.parse().unwrap_or_default();
        peers.ranks.insert(follower, (rank, Instant::now()));
        if let Ok(promise) = text(metadata, PROMISE).parse().map(Duration::from_millis)
            && peers.promises.insert(follower, promise) != Some(promise)
            && promise != self.own_promise
        {
            warn!(
                peer = follower,
                "this member and its peer differ in `timing`: set the same value on all members"
            );
        }
        format
    }

    /// The known formats, as heartbeats list them: `NODE=FORMAT,NODE=FORMAT`.
    pub(crate) fn formats(&self) -> String {
        let mut list = format!("{}={LOG_FORMAT}", self.own_id);
        for (id, format) in &self.peers.lock().formats {
            list += &format!(",{id}={format}");
        }
        list
    }

    /// Returns the format that `leader` states for itself in [`Capabilities::formats`]; 0 if it states none. Forgets the
    /// followers' formats, because they may change before this member leads again.
    pub(crate) fn read_formats(&self, leader: NodeId, list: &str) -> u32 {
        self.peers.lock().formats.clear();
        let mut pairs = list.split(',').filter_map(|pair| pair.split_once('='));
        let own = pairs.find(|(id, _)| id.parse() == Ok(leader));
        own.and_then(|(_, format)| format.parse().ok()).unwrap_or(0)
    }

    /// The format that `peer` has stated; `None` if it has not responded.
    pub(crate) fn format_of(&self, peer: NodeId) -> Option<u32> {
        self.peers.lock().formats.get(&peer).copied()
    }

    /// The newest format that all of these members are known to read. Only the leader knows more than the floor.
    pub(crate) fn common_format(&self, members: impl Iterator<Item = NodeId>) -> u32 {
        let peers = self.peers.lock();
        let others = members.filter(|id| *id != self.own_id);
        let formats = others.map(|id| peers.formats.get(&id).copied().unwrap_or(FORMAT_FLOOR));
        formats.fold(LOG_FORMAT, u32::min)
    }

    /// How long after each of its responses `voter` promises to elect no other leader. If the voter has not reported
    /// this time, the shortest one of any timing profile is assumed.
    pub(crate) fn promise_of(&self, voter: NodeId) -> Duration {
        if voter == self.own_id {
            return self.own_promise;
        }
        let stated = self.peers.lock().promises.get(&voter).copied();
        self.own_promise
            .min(stated.unwrap_or_else(Timers::shortest_promise))
    }

    /// The rank of a follower; `None` if it has not responded `within` that time, and so may be down.
    pub(crate) fn rank_of(&self, follower: NodeId, within: Duration) -> Option<Rank> {
        let (rank, at) = *self.peers.lock().ranks.get(&follower)?;
        (at.elapsed() <= within).then_some(rank)
    }

    /// Forgets the members that have left.
    pub(crate) fn retain(&self, keep: impl Fn(NodeId) -> bool) {
        let mut peers = self.peers.lock();
        peers.formats.retain(|id, _| keep(*id));
        peers.promises.retain(|id, _| keep(*id));
        peers.ranks.retain(|id, _| keep(*id));
    }
}

fn text<'a>(metadata: &'a MetadataMap, key: &str) -> &'a str {
    let value = metadata.get(key).and_then(|value| value.to_str().ok());
    value.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::timers::timers;
    use crate::{Candidacy, Health, Timing};

    fn member(id: NodeId, timing: Timing) -> Capabilities {
        Capabilities::new(id, &timers(timing), Eligibility::new(Health::default()))
    }

    fn response(from: &Capabilities) -> MetadataMap {
        let mut metadata = MetadataMap::new();
        from.write_response(&mut metadata);
        metadata
    }

    #[test]
    fn leader_and_follower_learn_each_others_format() {
        let (leader, follower) = (member(1, Timing::Lan), member(2, Timing::Lan));
        assert_eq!(leader.read_response(2, &response(&follower)), LOG_FORMAT);
        assert_eq!(leader.read_response(3, &MetadataMap::new()), 0);
        assert_eq!(leader.formats(), format!("1={LOG_FORMAT},2={LOG_FORMAT},3=0"));
        assert_eq!(
            [1..=2, 1..=3].map(|ids| leader.common_format(ids)),
            [LOG_FORMAT, 0]
        );
        assert_eq!(follower.read_formats(1, &leader.formats()), LOG_FORMAT);
        assert_eq!(follower.read_formats(1, "11=15,1=12"), 12);
        assert_eq!(follower.read_formats(1, ""), 0);
    }

    #[test]
    fn a_follower_that_states_no_rank_has_the_default_priority() {
        let (leader, witness) = (member(1, Timing::Edge), member(2, Timing::Edge));
        witness.eligibility.set_candidacy(Candidacy::Witness);
        assert_eq!(response(&witness).get(RANK).unwrap(), "witness");
        leader.read_response(2, &response(&witness));
        leader.read_response(3, &MetadataMap::new());
        let ranks: Vec<_> = leader
            .peers
            .lock()
            .ranks
            .values()
            .map(|(rank, _)| *rank)
            .collect();
        assert_eq!(ranks, [Rank::Witness, Rank::Able(100)]);
    }

    #[test]
    fn a_leader_relies_on_the_shorter_promise() {
        let promises = |timing| {
            let leader = member(1, timing);
            leader.read_response(2, &response(&member(2, Timing::Lan)));
            leader.read_response(3, &response(&member(3, Timing::Edge)));
            leader.read_response(4, &MetadataMap::new());
            [1, 2, 3, 4].map(|voter| leader.promise_of(voter).as_millis())
        };
        assert_eq!(promises(Timing::Edge), [600, 200, 600, 200]);
        assert_eq!(promises(Timing::Lan), [200; 4]);
    }
}

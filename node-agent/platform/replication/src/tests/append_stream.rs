//! What Quorate relies on in openraft's stream of appends. The test plays the follower, so it decides when a request is
//! read and when its response arrives.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _};
use openraft::alias::InstantOf;
use openraft::base::{BoxFuture, BoxStream};
use openraft::error::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::testing::log::StoreBuilder as _;
use openraft::{Config, Instant as _, Raft, RaftMetrics};
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use super::storage::Builder;
use crate::raft::state_machine::StateMachine;
use crate::storage::codec;
use crate::storage::snapshot::{Snapshot, SnapshotData};
use crate::storage::types::{LogId, MemberNode, TypeConfig, Vote};
use crate::transport::proto::Appended;

const DEADLINE: Duration = Duration::from_secs(60);

type Append = AppendEntriesRequest<TypeConfig>;
type Rpc<T> = Result<T, RPCError<TypeConfig>>;
type OpenStream = (BoxStream<'static, Append>, mpsc::Sender<Appended>);

/// Grants every vote, and hands each stream of appends to the test. Heartbeats have no sender, and get no response.
#[derive(Clone)]
struct Follower(Option<mpsc::Sender<OpenStream>>);

impl RaftNetworkFactory<TypeConfig> for Follower {
    type Network = Self;

    async fn new_client(&mut self, _: u64, _: &MemberNode) -> Self {
        self.clone()
    }

    async fn new_heartbeat_client(&mut self, _: u64, _: &MemberNode) -> Self {
        Self(None)
    }
}

impl RaftNetworkV2<TypeConfig> for Follower {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, _: Append, _: RPCOption) -> Rpc<Appended> {
        unreachable!("appends use the stream")
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<'s, Rpc<BoxStream<'s, Rpc<Appended>>>>
    where
        S: Stream<Item = Append> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            let (respond, responses) = mpsc::channel(8);
            if let Some(streams) = &self.0 {
                streams.send((input.boxed(), respond)).await.ok();
            }
            Ok(ReceiverStream::new(responses).map(Ok).boxed())
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Rpc<VoteResponse<TypeConfig>> {
        Ok(VoteResponse::new(request.vote, None, true))
    }

    async fn full_snapshot(
        &mut self,
        _: Vote,
        _: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        Err(cancel.await.into())
    }
}

/// Node 1, which replicates to node 2.
struct Leader {
    raft: Raft<TypeConfig, StateMachine>,
    streams: mpsc::Receiver<OpenStream>,
    open: Option<OpenStream>,
    _directory: TempDir,
}

impl Leader {
    async fn start(voters: &[u64]) -> Self {
        let (directory, log, state) = Builder.build().await.unwrap();
        let config = Config {
            // The lease outlasts the test.
            election_timeout_max: 600_000,
            enable_tick: false,
            enable_heartbeat: false,
            enable_elect: false,
            ..Config::default()
        };
        let (opened, streams) = mpsc::channel(1);
        let raft = Raft::new(1, Arc::new(config), Follower(Some(opened)), log, state)
            .await
            .unwrap();
        let voters = BTreeMap::from_iter(voters.iter().map(|id| (*id, MemberNode::default())));
        raft.initialize(voters).await.unwrap();
        Self {
            raft,
            streams,
            open: None,
            _directory: directory,
        }
    }

    async fn propose(&self) {
        let empty_line = codec::proposal(0, &[0]);
        self.raft.client_write_ff(empty_line, None).await.unwrap();
    }

    /// Reads the next request, which must continue the log without a gap. Returns the log id that it ends with.
    async fn next(&mut self) -> LogId {
        loop {
            if let Some((requests, _)) = &mut self.open
                && let Some(request) = timeout(DEADLINE, requests.next()).await.unwrap()
            {
                let next = request.prev_log_id.map_or(0, |prev| prev.index + 1);
                assert!(
                    request
                        .entries
                        .first()
                        .is_none_or(|first| first.log_id.index == next),
                    "{request}"
                );
                return request
                    .entries
                    .last()
                    .map(|entry| entry.log_id)
                    .or(request.prev_log_id)
                    .unwrap();
            }
            // openraft opens the next stream once the responses of this one have ended.
            self.open = None;
            self.open = timeout(DEADLINE, self.streams.recv()).await.unwrap();
        }
    }

    async fn acknowledge(&self, last: LogId) {
        self.open.as_ref().unwrap().1.send(Ok(Some(last))).await.unwrap();
    }

    /// Acknowledges requests until one ends at `index`, and returns that one's log id unacknowledged.
    async fn read_up_to(&mut self, index: u64) -> LogId {
        for _ in 0..100 {
            let last = self.next().await;
            if last.index == index {
                return last;
            }
            self.acknowledge(last).await;
        }
        panic!("the leader sends requests, but not entry {index}");
    }

    async fn until(
        &self,
        is_met: impl Fn(&RaftMetrics<TypeConfig>) -> bool + Send,
    ) -> RaftMetrics<TypeConfig> {
        self.raft
            .wait(Some(DEADLINE))
            .metrics(is_met, "the test's condition")
            .await
            .unwrap()
    }

    async fn applied(&self, index: u64) -> RaftMetrics<TypeConfig> {
        self.until(|metrics| metrics.last_applied.is_some_and(|id| id.index >= index))
            .await
    }
}

/// Otherwise a leader that was paused renews its lease with old responses, and serves stale values.
#[tokio::test]
async fn response_does_not_acknowledge_a_later_empty_request() {
    let mut leader = Leader::start(&[1, 2]).await;
    let blank = leader.read_up_to(1).await;
    leader.acknowledge(blank).await;
    leader.applied(1).await;
    leader.propose().await;
    let first = leader.read_up_to(2).await;
    leader.propose().await;
    let second = leader.read_up_to(3).await;
    let both_sent = InstantOf::<TypeConfig>::now();
    leader.acknowledge(first).await;
    // This request carries only the commit index.
    assert_eq!(leader.next().await, second);
    leader.acknowledge(second).await;
    let lease_start = leader.applied(3).await.last_quorum_acked.unwrap();
    assert!(*lease_start <= both_sent);
}

/// Otherwise the follower's log gets a gap, or the follower gets empty requests forever.
#[tokio::test]
async fn purge_keeps_the_entries_that_an_open_stream_still_needs() {
    let mut leader = Leader::start(&[1]).await;
    leader.applied(1).await;
    leader
        .raft
        .add_learner(2, MemberNode::default(), false)
        .await
        .unwrap();
    for index in [2, 3] {
        let last = leader.read_up_to(index).await;
        leader.acknowledge(last).await;
        leader.propose().await;
    }
    leader.propose().await;
    leader.applied(5).await;
    leader.raft.trigger().snapshot().await.unwrap();
    leader.until(|metrics| metrics.snapshot.is_some()).await;
    leader.raft.trigger().purge_log(4).await.unwrap();
    // Raft has handled the purge by the time it applies a later proposal.
    leader.propose().await;
    leader.applied(6).await;
    let last = leader.read_up_to(6).await;
    leader.acknowledge(last).await;
    leader
        .until(|metrics| metrics.purged.is_some_and(|id| id.index == 4))
        .await;
}

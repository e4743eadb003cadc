//! openraft's calls to other members, over gRPC. A late response counts, so openraft's own short deadlines are ignored.

use std::future::{Future, ready};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base::blocking;
use futures::{Stream, StreamExt as _, TryFutureExt as _, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Code, Status};
use tracing::warn;
use wal::Wal;

use crate::contract::group::NodeId;
use crate::contract::observer::{Observation, ObserverSlot};
use crate::raft::capabilities::Capabilities;
use crate::raft::delays::{Acknowledged, Delays, ReportedRoom};
use crate::raft::pacing::paced;
use crate::raft::pipeline::{APPEND_STALL, FirstKept, InFlight, NoResponse};
use crate::storage::snapshot::{Snapshot, SnapshotData};
use crate::storage::types::{MemberNode, TypeConfig, Vote, millis};
use crate::transport::dial::{Lane, SNAPSHOT_STALL, reason};
use crate::transport::exchange::{Exchange, exchange};
use crate::transport::peers::{Client, Peers};
use crate::transport::proto::{self, Appended};

/// The lowest assumed throughput of link and disk, in bytes per second. It sets the timeout after a snapshot's last
/// chunk, while the peer receives, verifies and stores the snapshot without reporting progress.
const SNAPSHOT_BYTES_PER_SECOND_MIN: u64 = 1 << 20;

/// The deadline of a heartbeat or a vote. Pings find a dead connection much sooner, so it only ends calls to a member
/// whose disk hangs.
const RESPONSE_MAX: Duration = Duration::from_secs(15);

type RpcError = RPCError<TypeConfig>;

/// Creates the connections that openraft requests.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) peers: Arc<Peers>,
    pub(crate) capabilities: Arc<Capabilities>,
    pub(crate) delays: Arc<Delays>,
    pub(crate) from: NodeId,
    pub(crate) first_kept: FirstKept,
    pub(crate) observer: ObserverSlot,
    pub(crate) wal: Wal,
}

impl Network {
    fn link(&self, target: NodeId, node: &MemberNode, lane: Lane) -> RaftConnection {
        RaftConnection {
            network: self.clone(),
            target,
            address: node.peer_address.clone(),
            lane,
            heartbeats: None,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = RaftConnection;

    async fn new_client(&mut self, target: NodeId, node: &MemberNode) -> RaftConnection {
        self.link(target, node, Lane::Log)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &MemberNode) -> RaftConnection {
        self.link(target, node, Lane::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, node: &MemberNode) -> RaftConnection {
        self.link(target, node, Lane::Snapshot)
    }
}

/// One of openraft's connections to one member.
pub(crate) struct RaftConnection {
    network: Network,
    target: NodeId,
    address: String,
    lane: Lane,
    heartbeats: Option<Exchange<proto::Heartbeat, proto::HeartbeatReply>>,
}

impl RaftConnection {
    async fn heartbeat(&mut self, append: proto::AppendRequest) -> Result<proto::HeartbeatReply, Status> {
        let (open, network) = (self.heartbeats.take(), &self.network);
        let client = network.peers.client(self.target, &self.address, self.lane);
        let mut client = client.map_err(|error| Status::unavailable(error.0))?;
        let pace = network.delays.pace(self.target);
        let heartbeat = proto::Heartbeat {
            promise_ms: millis(pace.promise),
            slack_ms: millis(pace.slack),
            append: Some(append),
            formats: network.capabilities.formats(),
        };
        let (open, response) = exchange(open, heartbeat, |requests| client.heartbeats(requests)).await?;
        let format = network
            .capabilities
            .read_streamed(self.target, &open.metadata, &response.rank);
        network.peers.admit_format(self.target, format)?;
        self.heartbeats = Some(open);
        Ok(response)
    }

    fn client(&self, lane: Lane) -> Result<Client, RpcError> {
        self.network
            .peers
            .client(self.target, &self.address, lane)
            .map_err(|error| Unreachable::new(&error).into())
    }

    /// Runs one call and converts its errors for openraft.
    async fn call<T>(
        &self,
        action: RPCTypes,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, RpcError> {
        let delays = &self.network.delays;
        let outcome = tokio::select! {
            biased;
            outcome = call => Some(outcome),
            () = self.overdue(delays.stretch(delays.timers.promise() / 2)) => None,
        };
        self.judge(outcome, &self.timed_out(action, RESPONSE_MAX))
    }

    async fn call_vote(
        &self,
        call: impl Future<Output = Result<tonic::Response<proto::VoteReply>, Status>>,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        #[cfg(simulation)]
        crate::platform::simulated::count_voting();
        let (sent, reply) = (Instant::now(), self.call(RPCTypes::Vote, call).await?);
        if reply.granted {
            self.network.delays.record_vote(sent.elapsed());
        }
        converted(VoteResponse::try_from(reply))
    }

    /// Reports the peer as away once a response takes longer than `expected`, and resolves at [`RESPONSE_MAX`].
    fn overdue(&self, expected: Duration) -> impl Future<Output = ()> + use<> {
        let (peers, observer, target) = (
            self.network.peers.clone(),
            self.network.observer.clone(),
            self.target,
        );
        async move {
            #[cfg(simulation)]
            if wal::planted::is_planted("late-answers-lost") {
                return tokio::time::sleep(Duration::from_millis(30)).await;
            }
            let began = Instant::now();
            while began.elapsed() < RESPONSE_MAX {
                tokio::time::sleep(expected).await;
                observer.record(Observation::Failed(target));
                peers.note_failure(
                    target,
                    true,
                    &format!("no response within {} ms", expected.as_millis()),
                );
            }
        }
    }

    /// Records whether the peer responded, and converts the error. `outcome` is `None` if the RPC timed out.
    fn judge<T>(
        &self,
        outcome: Option<Result<tonic::Response<T>, Status>>,
        timed_out: &Timeout<TypeConfig>,
    ) -> Result<T, RpcError> {
        if !matches!(outcome, Some(Ok(_))) {
            self.network.observer.record(Observation::Failed(self.target));
        }
        match outcome {
            Some(Ok(response)) => {
                self.network.peers.note_answer(self.target);
                Ok(response.into_inner())
            }
            Some(Err(status)) => {
                let is_away = status.code() == Code::Unavailable;
                self.network
                    .peers
                    .note_failure(self.target, is_away, &reason(&status));
                if status.code() == Code::PermissionDenied {
                    self.network.peers.reconnect(self.target);
                }
                Err(sort(&status))
            }
            None => {
                let why = format!("no response within {:?}", timed_out.timeout);
                self.network.peers.note_failure(self.target, true, &why);
                Err(timed_out.clone().into())
            }
        }
    }

    /// Returns a function that records bytes as sent to the peer.
    fn count_sent(&self) -> impl Fn(usize) + use<> {
        let (observer, target) = (self.network.observer.clone(), self.target);
        move |bytes| observer.record(Observation::Sent(target, bytes as u64))
    }

    fn timed_out(&self, action: RPCTypes, timeout: Duration) -> Timeout<TypeConfig> {
        Timeout {
            action,
            id: self.network.from,
            target: self.target,
            timeout,
        }
    }
}

/// Streams a snapshot: first the sender's vote, then the chunks. Chunks are small, so that progress is visible on a
/// slow link.
fn parts(
    vote: Vote,
    data: SnapshotData,
    moves: watch::Sender<()>,
) -> impl Stream<Item = proto::SnapshotPart> + Send + 'static {
    let first = proto::SnapshotPart {
        vote: Some((&vote).into()),
        ..proto::SnapshotPart::default()
    };
    let rest = stream::unfold((data, 0, moves), |(data, at, moves)| async move {
        // The connection polls for a chunk when it has room for one, which counts as progress.
        moves.send_replace(());
        let read = data.clone();
        let bytes = match blocking(move || read.part(at)).await.flatten() {
            Ok(bytes) => bytes,
            Err(error) => {
                // The peer notices that the rest is missing, and refuses the snapshot.
                warn!(%error, "cannot read the snapshot for a transfer to another member");
                return None;
            }
        };
        let next = at + bytes.len() as u64;
        (next != at).then_some((proto::SnapshotPart { vote: None, bytes }, (data, next, moves)))
    });
    stream::iter([first]).chain(rest)
}

/// Awaits `call` with a stall timeout that restarts whenever `moved` signals progress. Returns `None` on timeout.
/// `patience` creates the timer; its argument is true once `moved` has closed, so that no further progress can be
/// observed.
async fn while_it_moves<T, P: Future<Output = ()>>(
    call: impl Future<Output = T>,
    mut moved: watch::Receiver<()>,
    patience: impl Fn(bool) -> P,
) -> Option<T> {
    let mut call = pin!(call);
    let mut is_last = false;
    loop {
        tokio::select! {
            done = &mut call => return Some(done),
            ticked = moved.changed(), if !is_last => is_last = ticked.is_err(),
            () = patience(is_last) => return None,
        }
    }
}

/// Converts an RPC error for openraft, which backs off after `Unreachable` and retries at once after any other error.
fn sort(status: &Status) -> RpcError {
    match status.code() {
        Code::Unavailable | Code::FailedPrecondition | Code::ResourceExhausted | Code::PermissionDenied => {
            Unreachable::from_string(status).into()
        }
        _ => NetworkError::from_string(status).into(),
    }
}

fn converted<T>(value: Result<T, Status>) -> Result<T, RpcError> {
    value.map_err(|status| sort(&status))
}

impl RaftNetworkV2<TypeConfig> for RaftConnection {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<Appended, RpcError> {
        let last = rpc.entries.last().map(|entry| entry.log_id).or(rpc.prev_log_id);
        let (sent, term) = (Instant::now(), rpc.vote.leader_id.term);
        let paused = self.network.delays.pauses.total(sent);
        let overdue = self.overdue(self.network.delays.pace(self.target).promise / 2);
        let outcome = tokio::select! {
            biased;
            outcome = self.heartbeat(rpc.into()) => Some(outcome.map(tonic::Response::new)),
            () = overdue => None,
        };
        let response = self.judge(outcome, &self.timed_out(RPCTypes::AppendEntries, RESPONSE_MAX))?;
        self.network
            .observer
            .record(Observation::RoundTrip(self.target, sent.elapsed()));
        let appended = converted(Appended::try_from(response.reply.unwrap_or_default()))?;
        if appended.is_ok() {
            let [promise, flush] = [response.promise_ms, response.flush_ms].map(Duration::from_millis);
            let received = Instant::now();
            let acknowledged = Acknowledged {
                sent,
                received,
                promise,
                flush,
                paused: [paused, self.network.delays.pauses.total(received)],
                follower_paused: Duration::from_millis(response.paused_ms),
                room: response.room.map(|room| ReportedRoom {
                    room,
                    stored: last.map_or(0, |id| id.index),
                }),
            };
            self.network.delays.record(term, self.target, acknowledged);
        }
        // A success without a log id acknowledges the whole request.
        Ok(appended.map(|stored| stored.or(last)))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<Appended, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.lane == Lane::Heartbeat {
            // A heartbeat is one request: `append_entries` sends it on a stream that stays open.
            return stream_append_sequential(self, input, option);
        }
        Box::pin(async move {
            let mut client = self.client(self.lane)?;
            let in_flight = Arc::new(InFlight::new(self.network.peers.log_drains(self.target)));
            let (sent, kept, count) = (
                in_flight.clone(),
                self.network.first_kept.clone(),
                self.count_sent(),
            );
            let (peers, target, is_needed) =
                (self.network.peers.clone(), self.target, watch::Sender::new(true));
            let requests = paced(
                input.map(proto::AppendRequest::from),
                is_needed.subscribe(),
                move || peers.has_clients(target),
            )
            .take_while(move |request| ready(sent.admit(request, &kept)))
            .inspect(move |request| count(prost::Message::encoded_len(request)));
            let call = client.append_stream(requests).and_then(|response| {
                let format = self
                    .network
                    .capabilities
                    .read_response(self.target, response.metadata());
                ready(
                    self.network
                        .peers
                        .admit_format(self.target, format)
                        .map(|()| response),
                )
            });
            let replies = self.call(RPCTypes::AppendEntries, call).await?;
            let stalled = self.timed_out(RPCTypes::AppendEntries, APPEND_STALL);
            let replies = stream::unfold(Some((in_flight, replies)), move |under_way| {
                let stalled = stalled.clone();
                async move {
                    let (in_flight, mut replies) = under_way?;
                    let error = match in_flight.next_response(&mut replies).await {
                        Ok(answer) => return Some((Ok(answer), Some((in_flight, replies)))),
                        Err(NoResponse::Closed) => return None,
                        Err(NoResponse::Behind) => {
                            NetworkError::from_string("the follower needs a snapshot").into()
                        }
                        Err(NoResponse::Failed(status)) => sort(&status),
                        Err(NoResponse::Stalled) => stalled.into(),
                    };
                    Some((Err(error), None))
                }
            });
            let mut acknowledged = 0;
            let replies: BoxStream<'s, _> = Box::pin(replies.inspect(move |reply| {
                if let Ok(Ok(Some(stored))) = reply
                    && std::mem::replace(&mut acknowledged, stored.index) < stored.index
                {
                    let now = self
                        .network
                        .wal
                        .committed()
                        .is_none_or(|committed| committed.index < stored.index);
                    is_needed.send_if_modified(|before| std::mem::replace(before, now) != now);
                }
            }));
            Ok(replies)
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.call_vote(self.client(Lane::Heartbeat)?.vote(proto::VoteRequest::from(rpc)))
            .await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        self.call_vote(
            self.client(Lane::Heartbeat)?
                .pre_vote(proto::VoteRequest::from(rpc)),
        )
        .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        // Ignore openraft's timeout: it covers the whole transfer, and no fixed time suits snapshots of every size.
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut client = self.client(self.lane)?;
        let data = snapshot.snapshot;
        let length = data.length().unwrap_or_default();
        let installing = Duration::from_secs(length / SNAPSHOT_BYTES_PER_SECOND_MIN);
        let (moves, moved) = watch::channel(());
        let count = self.count_sent();
        let call = client.snapshot(parts(vote, data, moves).inspect(move |part| count(part.bytes.len())));
        let patience = |is_sent| {
            let rest = if is_sent { installing } else { Duration::ZERO };
            tokio::time::sleep(SNAPSHOT_STALL + rest)
        };
        let outcome = tokio::select! {
            closed = cancel => return Err(closed.into()),
            outcome = while_it_moves(call, moved, patience) => outcome,
        };
        let stalled = self.timed_out(RPCTypes::InstallSnapshot, SNAPSHOT_STALL);
        let reply = self.judge(outcome, &stalled)?;
        Ok(SnapshotResponse::new(reply.into()))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<openraft::raft::TransferLeaderResponse<TypeConfig>, RpcError> {
        let mut client = self.client(Lane::Heartbeat)?;
        let call = client.transfer_leader(proto::TransferRequest {
            from: Some(request.from_leader().into()),
            to: *request.to_node_id(),
            last: request.last_log_id().map(Into::into),
        });
        let reply = self.call(RPCTypes::TransferLeader, call).await?;
        if reply.refused.is_empty() {
            Ok(Ok(()))
        } else {
            // The error type does not matter here, because openraft only logs why the peer refused.
            Err(NetworkError::from_string(reply.refused).into())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// A call that signals progress three times and then completes. `patience` expires when there is no progress.
    #[tokio::test]
    async fn a_call_has_as_long_as_it_makes_progress() {
        let (moves, moved) = watch::channel(());
        let waits = AtomicU64::new(0);
        let patience = |is_last: bool| {
            let wait = waits.fetch_add(1, Ordering::Relaxed);
            // The stall timer expires only if no progress restarts it.
            async move {
                if is_last {
                    return std::future::pending().await;
                }
                for _ in 0..10 + wait {
                    tokio::task::yield_now().await;
                }
            }
        };
        let call = async {
            for _ in 0..3 {
                for _ in 0..5 {
                    tokio::task::yield_now().await;
                }
                moves.send_replace(());
            }
            drop(moves);
            "done"
        };
        assert_eq!(while_it_moves(call, moved, patience).await, Some("done"));
        let (_moves, moved) = watch::channel(());
        let stalled = while_it_moves(std::future::pending::<()>(), moved, |_| ready(()));
        assert_eq!(stalled.await, None);
    }
}

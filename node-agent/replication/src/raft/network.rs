//! openraft's calls to other members, over gRPC. Every call has a deadline.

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
use crate::raft::pacing::paced;
use crate::raft::pipeline::{APPEND_STALL, FirstKept, InFlight, NoResponse};
use crate::storage::snapshot::{Snapshot, SnapshotData};
use crate::storage::types::{MemberNode, TypeConfig, Vote};
use crate::transport::dial::{Lane, SNAPSHOT_STALL, reason};
use crate::transport::exchange::{Exchange, exchange};
use crate::transport::peers::{Client, Peers};
use crate::transport::proto::{self, Appended};

/// The lowest assumed throughput of link and disk, in bytes per second. It sets the timeout after a snapshot's last
/// chunk, while the peer receives, verifies and stores the snapshot without reporting progress.
const SNAPSHOT_BYTES_PER_SECOND_MIN: u64 = 1 << 20;

type RpcError = RPCError<TypeConfig>;

/// Creates the connections that openraft requests.
#[derive(Clone)]
pub(crate) struct Network {
    peers: Arc<Peers>,
    capabilities: Arc<Capabilities>,
    from: NodeId,
    first_kept: FirstKept,
    observer: ObserverSlot,
    wal: Wal,
}

impl Network {
    pub(crate) fn new(
        peers: Arc<Peers>,
        capabilities: Arc<Capabilities>,
        from: NodeId,
        first_kept: FirstKept,
        observer: ObserverSlot,
        wal: Wal,
    ) -> Self {
        Self {
            peers,
            capabilities,
            from,
            first_kept,
            observer,
            wal,
        }
    }

    fn link(&self, target: NodeId, node: &MemberNode, lane: Lane) -> RaftConnection {
        RaftConnection {
            peers: self.peers.clone(),
            capabilities: self.capabilities.clone(),
            from: self.from,
            first_kept: self.first_kept.clone(),
            observer: self.observer.clone(),
            wal: self.wal.clone(),
            target,
            address: node.peer_address.clone(),
            lane,
            heartbeats: None,
            is_older: false,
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
    peers: Arc<Peers>,
    capabilities: Arc<Capabilities>,
    from: NodeId,
    first_kept: FirstKept,
    observer: ObserverSlot,
    wal: Wal,
    target: NodeId,
    address: String,
    lane: Lane,
    heartbeats: Option<Exchange<proto::Heartbeat, proto::HeartbeatReply>>,
    /// Whether the peer takes heartbeats only as single calls. A failed call resets it: the peer may be upgrading.
    is_older: bool,
}

impl RaftConnection {
    async fn heartbeat(&mut self, append: proto::AppendRequest) -> Result<proto::AppendReply, Status> {
        let open = self.heartbeats.take();
        let was_older = std::mem::take(&mut self.is_older);
        let client = || {
            self.client()
                .map_err(|error| Status::unavailable(error.to_string()))
        };
        if !was_older {
            let heartbeat = proto::Heartbeat {
                append: Some(append.clone()),
                formats: self.capabilities.formats(),
            };
            match exchange(open, heartbeat, |requests| async move {
                client()?.heartbeats(requests).await
            })
            .await
            {
                Ok((open, response)) => {
                    self.capabilities
                        .read_streamed(self.target, &open.metadata, &response.rank);
                    self.heartbeats = Some(open);
                    return Ok(response.reply.unwrap_or_default());
                }
                Err(status) if status.code() == Code::Unimplemented => {}
                Err(status) => return Err(status),
            }
        }
        let mut request = tonic::Request::new(append);
        self.capabilities.write_heartbeat(request.metadata_mut());
        let response = Box::pin(client()?.append(request)).await?;
        self.capabilities.read_response(self.target, response.metadata());
        self.is_older = true;
        Ok(response.into_inner())
    }

    fn client(&self) -> Result<Client, RpcError> {
        self.peers
            .client(self.target, &self.address, self.lane)
            .map_err(|error| Unreachable::new(&error).into())
    }

    /// Runs one call under its deadline and converts its errors for openraft.
    async fn call<T>(
        &self,
        action: RPCTypes,
        deadline: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, RpcError> {
        let outcome = tokio::time::timeout(deadline, call).await;
        self.judge(outcome.ok(), &self.timed_out(action, deadline))
    }

    /// Like [`RaftConnection::call`], for an append: its response states the follower's capabilities.
    async fn call_append<T>(
        &self,
        deadline: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, RpcError> {
        let call =
            call.inspect_ok(|response| self.capabilities.read_response(self.target, response.metadata()));
        self.call(RPCTypes::AppendEntries, deadline, call).await
    }

    /// Records whether the peer responded, and converts the error. `outcome` is `None` if the RPC timed out.
    fn judge<T>(
        &self,
        outcome: Option<Result<tonic::Response<T>, Status>>,
        timed_out: &Timeout<TypeConfig>,
    ) -> Result<T, RpcError> {
        if !matches!(outcome, Some(Ok(_))) {
            self.observer.record(Observation::Failed(self.target));
        }
        match outcome {
            Some(Ok(response)) => {
                self.peers.note_answer(self.target);
                Ok(response.into_inner())
            }
            Some(Err(status)) => {
                let is_away = status.code() == Code::Unavailable;
                self.peers.note_failure(self.target, is_away, &reason(&status));
                if status.code() == Code::PermissionDenied {
                    self.peers.reconnect(self.target);
                }
                Err(sort(&status))
            }
            None => {
                let why = format!("no response within {:?}", timed_out.timeout);
                self.peers.note_failure(self.target, true, &why);
                Err(timed_out.clone().into())
            }
        }
    }

    /// Returns a function that records bytes as sent to the peer.
    fn count_sent(&self) -> impl Fn(usize) + use<> {
        let (observer, target) = (self.observer.clone(), self.target);
        move |bytes| observer.record(Observation::Sent(target, bytes as u64))
    }

    fn timed_out(&self, action: RPCTypes, timeout: Duration) -> Timeout<TypeConfig> {
        Timeout {
            action,
            id: self.from,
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
        option: RPCOption,
    ) -> Result<Appended, RpcError> {
        let last = rpc.entries.last().map(|entry| entry.log_id).or(rpc.prev_log_id);
        let (sent, deadline) = (Instant::now(), option.hard_ttl());
        let outcome =
            tokio::time::timeout(deadline, self.heartbeat(rpc.into()).map_ok(tonic::Response::new)).await;
        let reply = self.judge(outcome.ok(), &self.timed_out(RPCTypes::AppendEntries, deadline))?;
        self.observer
            .record(Observation::RoundTrip(self.target, sent.elapsed()));
        // A success without a log id acknowledges the whole request.
        Ok(converted(Appended::try_from(reply))?.map(|stored| stored.or(last)))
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
            let mut client = self.client()?;
            let in_flight = Arc::new(InFlight::default());
            let (sent, kept, count) = (in_flight.clone(), self.first_kept.clone(), self.count_sent());
            let (peers, target, is_needed) = (self.peers.clone(), self.target, watch::Sender::new(true));
            let requests = paced(
                input.map(proto::AppendRequest::from),
                is_needed.subscribe(),
                move || peers.has_clients(target),
            )
            .take_while(move |request| ready(sent.admit(request, &kept)))
            .inspect(move |request| count(prost::Message::encoded_len(request)));
            let call = client.append_stream(requests);
            let replies = self.call_append(APPEND_STALL, call).await?;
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
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        #[cfg(simulation)]
        crate::platform::simulated::count_voting();
        let mut client = self.client()?;
        let reply = self
            .call(
                RPCTypes::Vote,
                option.hard_ttl(),
                client.vote(proto::VoteRequest::from(rpc)),
            )
            .await?;
        converted(VoteResponse::try_from(reply))
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        #[cfg(simulation)]
        crate::platform::simulated::count_voting();
        let mut client = self.client()?;
        let call = client.pre_vote(proto::VoteRequest::from(rpc));
        converted(VoteResponse::try_from(
            self.call(RPCTypes::Vote, option.hard_ttl(), call).await?,
        ))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        // Ignore openraft's timeout: it covers the whole transfer, and no fixed time suits snapshots of every size.
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut client = self.client()?;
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
        option: RPCOption,
    ) -> Result<openraft::raft::TransferLeaderResponse<TypeConfig>, RpcError> {
        let mut client = self.client()?;
        let call = client.transfer_leader(proto::TransferRequest {
            from: Some(request.from_leader().into()),
            to: *request.to_node_id(),
            last: request.last_log_id().map(Into::into),
        });
        let reply = self
            .call(RPCTypes::TransferLeader, option.hard_ttl(), call)
            .await?;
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

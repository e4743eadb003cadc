//! The `Peer` gRPC service: checks that an RPC is addressed to this member, and passes it to Raft or to the service.
//!
//! No member accepts a call that is addressed to another group or member.

use std::sync::Arc;
use std::time::Duration;

use base::blocking;
use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use crate::contract::formats::below_floor;
use crate::contract::group::NodeId;
use crate::contract::messages::PeerMessage;
use crate::contract::observer::Observation;
use crate::contract::options::Seeds;
use crate::member::Member;
use crate::member::remains::Cause;
use crate::member::requests::{ReplyStreamOf, answer};
use crate::member::state_check;
use crate::membership::bootstrap::note_foreign_call;
use crate::membership::changes::promote;
use crate::raft::delays::Pace;
use crate::raft::detector::StreamGuard;
use crate::raft::running::Running;
use crate::raft::votes::{self, Round};
use crate::storage::snapshot::{IncomingSnapshot, Snapshot, SnapshotFile};
use crate::storage::types::{LogId, TypeConfig, Vote, millis};
use crate::transport::address_book::AddressSource;
use crate::transport::incoming::Caller;
use crate::transport::peers::{FROM, GROUP, TO};
use crate::transport::proto::{self, Appended, peer_server};

type Reply<T> = Result<Response<T>, Status>;

#[derive(Clone)]
pub(crate) struct PeerServer {
    member: Arc<Member>,
}

impl PeerServer {
    pub(crate) fn new(member: Arc<Member>) -> Self {
        Self { member }
    }

    /// Like [`PeerServer::identify`], and refuses a caller that is known to be below the format floor.
    fn accept<T>(&self, request: &Request<T>) -> Result<(&Running, NodeId), Status> {
        let (running, from) = self.identify(request)?;
        running.peers.admit(from).map_err(Status::failed_precondition)?;
        Ok((running, from))
    }

    /// Checks that an RPC is addressed to this member of this group. Returns the running Raft and the caller's node id.
    fn identify<T>(&self, request: &Request<T>) -> Result<(&Running, NodeId), Status> {
        let text = |key: &str| {
            request
                .metadata()
                .get(key)
                .and_then(|value| value.to_str().ok())
                .unwrap_or_default()
        };
        let note_foreign = || note_foreign_call(&self.member, text(GROUP), Caller::of(request).address);
        let Some(running) = self.member.running() else {
            note_foreign();
            return Err(Status::failed_precondition(
                "this member has not joined a group yet",
            ));
        };
        if let Some(reason) = &*self.member.faults.failure.borrow() {
            return Err(Status::unavailable(format!(
                "this member is shutting down: {reason}"
            )));
        }
        let identity = &running.identity;
        if text(GROUP) != identity.group_id.to_string() {
            note_foreign();
            let mut refusal = Status::permission_denied("the request is for another group");
            // The group's UUID lets the caller detect that disaster recovery has replaced its own group.
            if let Ok(group) = identity.group_id.to_string().parse() {
                refusal.metadata_mut().insert(GROUP, group);
            }
            return Err(refusal);
        }
        if text(TO) != identity.node_id.to_string() {
            return Err(Status::permission_denied(format!(
                "the request is for node {}, but this is node {}",
                text(TO),
                identity.node_id
            )));
        }
        let from = text(FROM)
            .parse()
            .map_err(|_| Status::invalid_argument("the caller's node id is not a number"))?;
        if let Some(address) = Caller::of(request).address {
            running.peers.heard(from, AddressSource::Call, address.ip());
        }
        Ok((running, from))
    }

    /// The messages of a stream, each after [`PeerServer::accept`].
    fn accept_each<T>(
        &self,
        request: Request<Streaming<T>>,
    ) -> impl Stream<Item = Result<T, Status>> + use<T> {
        let (metadata, extensions, messages) = request.into_parts();
        let (server, head) = (self.clone(), Request::from_parts(metadata, extensions, ()));
        messages.map(move |message| server.accept(&head).and(message))
    }

    /// Quarantines this member if its leader has another history. Raft would replace the log, and keep the state.
    fn expect_one_history(
        &self,
        running: &Running,
        leader: Vote,
        named: impl IntoIterator<Item = LogId>,
    ) -> Result<(), Status> {
        running.lost_commit(leader, named).map_or(Ok(()), |lost| {
            let (node, index) = (leader.leader_id.node_id, lost.index);
            let evidence = format!("its leader, node {node}, lacks the committed log entry {index}");
            let reason = self
                .member
                .quarantine(running.identity, Cause::Diverged, &evidence);
            Err(Status::failed_precondition(reason))
        })
    }

    async fn heartbeat(
        &self,
        running: &Running,
        request: proto::AppendRequest,
        pace: Pace,
    ) -> Result<proto::HeartbeatReply, Status> {
        running.detector.heard(Instant::now());
        let request = AppendEntriesRequest::try_from(request)?;
        self.expect_one_history(running, request.vote, log_ids(&request))?;
        let _answering = running.freshness().answering();
        running.hear_committed(&request);
        let promise = running.hear_leader(request.vote, pace.promise).await;
        let _reserved = running
            .space
            .reserve_entries(&request.entries)
            .ok_or_else(disk_full)?;
        let (acknowledged, leader) = (request.prev_log_id, request.vote.leader_id.node_id);
        let appended: Appended = match running.raft.append_entries(request).await.map_err(stopped)? {
            Ok(_) => {
                running.delays.follow(pace);
                Ok(None)
            }
            Err(higher @ AppendError::HigherVote(_)) => Err(higher),
            // A heartbeat names the last entry that this member has acknowledged to this leader. If the log lacks that
            // entry, the disk was rolled back.
            Err(AppendError::Conflict { .. }) => {
                let index = acknowledged.map_or(0, |id| id.index);
                let evidence = format!("its leader, node {leader}, expects it to have log entry {index}");
                let reason = self
                    .member
                    .quarantine(running.identity, Cause::RolledBack, &evidence);
                return Err(Status::failed_precondition(reason));
            }
        };
        if appended.is_ok() && running.confirm_log() {
            self.member.changed.send_replace(());
        }
        Ok(proto::HeartbeatReply {
            reply: Some(appended.into()),
            rank: running.capabilities.eligibility.rank().to_string(),
            promise_ms: millis(promise),
            flush_ms: millis(running.delays.flush()),
            paused_ms: millis(running.delays.pauses.total(Instant::now())),
            room: running.log_room(),
        })
    }

    async fn vote_in(&self, round: Round, request: Request<proto::VoteRequest>) -> Reply<proto::VoteReply> {
        let (running, _) = self.accept(&request)?;
        let request = request.into_inner().try_into()?;
        let response = votes::respond(running, request, round).await.map_err(stopped)?;
        #[cfg(simulation)]
        crate::platform::simulated::count_voting();
        Ok(Response::new(response.into()))
    }

    /// The report fills a packet. A link that loses full-sized packets carries heartbeats but neither entries nor files, so
    /// it must not pass for sound just because a report is short.
    fn own_report(&self, to: Caller) -> Result<proto::Message, Status> {
        let bytes = self.member.messages.report.borrow().clone();
        if bytes.is_empty() {
            return Err(Status::unavailable("this member is still starting"));
        }
        Ok(proto::Message {
            padding: vec![0; to.segment_bytes.saturating_sub(bytes.len())].into(),
            bytes,
            ..proto::Message::default()
        })
    }
}

/// The entries of the leader's log that a request names.
fn log_ids(request: &AppendEntriesRequest<TypeConfig>) -> impl Iterator<Item = LogId> {
    let entries = request.entries.iter().map(|entry| entry.log_id);
    entries.chain(request.prev_log_id).chain(request.leader_commit)
}

/// The error for a full disk. The leader retries until there is space.
fn disk_full() -> Status {
    Status::resource_exhausted("the disk of this member is full")
}

fn with_capabilities<T>(running: &Running, reply: T) -> Response<T> {
    let mut response = Response::new(reply);
    running.capabilities.write_response(response.metadata_mut());
    response
}

/// Writes one chunk of a snapshot.
async fn store(mut incoming: IncomingSnapshot, part: Bytes) -> Result<IncomingSnapshot, Status> {
    let stored = blocking(move || incoming.take(&part).map(|()| incoming));
    stored.await.flatten().map_err(unwritten)
}

fn unwritten(error: impl std::fmt::Display) -> Status {
    Status::resource_exhausted(format!("the snapshot cannot be written: {error}"))
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("this member is stopping: {error}"))
}

#[tonic::async_trait]
impl peer_server::Peer for PeerServer {
    async fn append(&self, request: Request<proto::AppendRequest>) -> Reply<proto::AppendReply> {
        let (running, leader) = self.identify(&request)?;
        running.peers.set_older(leader, true);
        Err(Status::failed_precondition(below_floor(&format!(
            "node {leader}"
        ))))
    }

    type HeartbeatsStream = ReplyStreamOf<proto::HeartbeatReply>;

    async fn heartbeats(
        &self,
        request: Request<Streaming<proto::Heartbeat>>,
    ) -> Reply<Self::HeartbeatsStream> {
        let (running, leader) = self.accept(&request)?;
        let (server, shared) = (self.clone(), Arc::new(running.clone()));
        let guard = StreamGuard(running.detector.clone());
        let replies = self.accept_each(request).and_then(move |heartbeat| {
            let _held = &guard;
            let (server, running) = (server.clone(), shared.clone());
            async move {
                let format = running.capabilities.read_formats(leader, &heartbeat.formats);
                running.peers.admit_format(leader, format)?;
                let [promise, slack] = [heartbeat.promise_ms, heartbeat.slack_ms].map(Duration::from_millis);
                server
                    .heartbeat(
                        &running,
                        heartbeat.append.unwrap_or_default(),
                        Pace { promise, slack },
                    )
                    .await
            }
        });
        Ok(with_capabilities(running, Box::pin(replies)))
    }

    type AppendStreamStream = ReplyStreamOf<proto::AppendReply>;

    async fn append_stream(
        &self,
        request: Request<Streaming<proto::AppendRequest>>,
    ) -> Reply<Self::AppendStreamStream> {
        let (running, leader) = self.accept(&request)?;
        let (checked, observer) = (running.clone(), self.member.hooks.observer.clone());
        let requests = request.into_inner().inspect(move |request| {
            let bytes = request.as_ref().map_or(0, prost::Message::encoded_len);
            observer.record(Observation::Received(leader, bytes as u64));
        });
        // Holds one space reservation for each request until its response. Raft bounds their number.
        let (reserve, reserved) = std::sync::mpsc::channel();
        // A request that is invalid or does not fit on the disk ends the stream. The leader then opens a new one.
        let requests = futures::stream::unfold((requests, self.clone()), move |(mut requests, server)| {
            let (checked, reserve) = (checked.clone(), reserve.clone());
            async move {
                let request = AppendEntriesRequest::try_from(requests.next().await?.ok()?).ok()?;
                checked.peers.admit(leader).ok()?;
                server
                    .expect_one_history(&checked, request.vote, log_ids(&request))
                    .ok()?;
                checked.hear_leader(request.vote, Duration::ZERO).await;
                reserve
                    .send(checked.space.reserve_entries(&request.entries)?)
                    .ok()?;
                Some((request, (requests, server)))
            }
        });
        let replies = running.raft.stream_append(requests);
        let replies = replies.inspect(move |_| drop(reserved.try_recv()));
        let confirmed = running.is_log_confirmed.subscribe();
        let replies = replies.then(move |reply| {
            let mut confirmed = confirmed.clone();
            async move {
                // Delay reporting a log conflict until a heartbeat has confirmed that the disk was not rolled back. A
                // leader must never see a conflict at an entry that this member had acknowledged.
                if matches!(reply, Ok(Err(AppendError::Conflict { .. }))) {
                    confirmed
                        .wait_for(|is_confirmed| *is_confirmed)
                        .await
                        .map_err(stopped)?;
                }
                reply.map(proto::AppendReply::from).map_err(stopped)
            }
        });
        Ok(with_capabilities(running, Box::pin(replies)))
    }

    async fn vote(&self, request: Request<proto::VoteRequest>) -> Reply<proto::VoteReply> {
        self.vote_in(Round::Vote, request).await
    }

    async fn pre_vote(&self, request: Request<proto::VoteRequest>) -> Reply<proto::VoteReply> {
        self.vote_in(Round::PreVote, request).await
    }

    async fn snapshot(&self, request: Request<Streaming<proto::SnapshotPart>>) -> Reply<proto::VoteValue> {
        let (running, leader) = self.accept(&request)?;
        let mut parts = request.into_inner();
        let first = parts
            .message()
            .await?
            .ok_or_else(|| Status::invalid_argument("the snapshot stream is empty"))?;
        let vote = first
            .vote
            .ok_or_else(|| Status::invalid_argument("the snapshot stream has no vote"))?;
        let file = SnapshotFile::new(self.member.data.path());
        let mut incoming = file.receive().map_err(unwritten)?;
        let mut next = Some(first);
        while let Some(part) = next {
            if !incoming.has_room_for(part.bytes.len()) {
                return Err(Status::out_of_range(
                    "the snapshot exceeds this member's size limit",
                ));
            }
            if !running.space.has_room_for(part.bytes.len() as u64) {
                return Err(disk_full());
            }
            self.member
                .hooks
                .observer
                .record(Observation::Received(leader, part.bytes.len() as u64));
            incoming = store(incoming, part.bytes).await?;
            next = parts.message().await?;
        }
        // Reject a corrupt or unsupported snapshot here, before Raft sees it. Beside a large state there is no room to decode it.
        let applied = self.member.applied.clone();
        let checked = blocking(move || {
            let snapshot = incoming.end().map_err(|error| error.to_string())?;
            if !applied.is_large() {
                snapshot.prepare(applied.prepare(&snapshot).map_err(|error| error.to_string())?);
            }
            Ok::<_, String>(snapshot)
        });
        let snapshot = checked.await.map_err(stopped)?.map_err(Status::data_loss)?;
        let snapshot = Snapshot {
            meta: snapshot.meta.clone(),
            snapshot,
        };
        self.expect_one_history(running, vote.into(), snapshot.meta.last_log_id)?;
        let index = snapshot.meta.last_log_id.map(|id| id.index);
        running.hear_leader(vote.into(), Duration::ZERO).await;
        let response = running
            .raft
            .install_full_snapshot(vote.into(), snapshot)
            .await
            .map_err(stopped)?;
        tracing::info!(index, "loaded the leader's snapshot");
        Ok(Response::new((&response.vote).into()))
    }

    async fn transfer_leader(&self, request: Request<proto::TransferRequest>) -> Reply<proto::TransferReply> {
        let (running, sender) = self.accept(&request)?;
        let request = request.into_inner();
        let from = request
            .from
            .ok_or_else(|| Status::invalid_argument("the leadership transfer request has no vote field"))?;
        running.promise.lock().await.release(from.into());
        // All voters are notified of a transfer, but only one of them is its target.
        if request.to == running.identity.node_id {
            self.member.note_handed_over(from.term, sender);
        }
        let request = TransferLeaderRequest::new(from.into(), request.to, request.last.map(Into::into));
        let answer = running
            .raft
            .handle_transfer_leader(request)
            .await
            .map_err(stopped)?;
        let refused = answer.err().map(|error| error.to_string()).unwrap_or_default();
        Ok(Response::new(proto::TransferReply { refused }))
    }

    async fn tell(&self, request: Request<Streaming<proto::Message>>) -> Reply<proto::Empty> {
        let (_, from) = self.accept(&request)?;
        let mut messages = request.into_inner();
        while let Some(message) = messages.message().await? {
            if !message.for_agent.is_empty() {
                // Sending fails if the agent does not listen.
                self.member.messages.agent_inbox.send(message.for_agent).ok();
                continue;
            }
            self.member.hear(PeerMessage {
                from,
                term: message.term,
                message: message.bytes,
            });
        }
        Ok(Response::new(proto::Empty {}))
    }

    type AskStream = ReplyStreamOf<proto::Message>;

    async fn ask(&self, request: Request<proto::Message>) -> Reply<Self::AskStream> {
        let (running, from) = self.accept(&request)?;
        running.peers.note_asked(from);
        let parts = answer(&self.member, request.into_inner().bytes).await?;
        Ok(Response::new(Box::pin(parts)))
    }

    async fn promote(&self, request: Request<proto::Empty>) -> Reply<proto::Empty> {
        let (running, from) = self.accept(&request)?;
        if self.member.bootstrap.get().is_none() {
            return Err(Status::failed_precondition(
                "this group does not use seeds: promote members through the admin API",
            ));
        }
        if running.voters() >= Seeds::MAX {
            return Err(Status::failed_precondition(format!(
                "the group already has the maximum of {} voters",
                Seeds::MAX
            )));
        }
        let promoted = promote(&self.member, from).await;
        promoted.map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(Response::new(proto::Empty {}))
    }

    type ReportsStream = ReplyStreamOf<proto::Message>;

    async fn reports(&self, request: Request<Streaming<proto::Empty>>) -> Reply<Self::ReportsStream> {
        self.accept(&request)?;
        let (server, caller) = (self.clone(), Caller::of(&request));
        Ok(Response::new(Box::pin(
            self.accept_each(request)
                .map(move |asked| asked.and(server.own_report(caller))),
        )))
    }

    type ChangeVolatileStream = ReplyStreamOf<proto::Empty>;

    async fn change_volatile(
        &self,
        request: Request<Streaming<proto::VolatileChange>>,
    ) -> Reply<Self::ChangeVolatileStream> {
        let (running, member) = (self.accept(&request)?.0.clone(), self.member.clone());
        Ok(Response::new(Box::pin(
            self.accept_each(request)
                .map(move |change| member.volatile.apply(&running, change?)),
        )))
    }

    async fn read_volatile(&self, request: Request<proto::Empty>) -> Reply<proto::VolatileChange> {
        self.accept(&request)?;
        Ok(Response::new(self.member.volatile.whole()))
    }

    type HashStateStream = ReplyStreamOf<proto::StateHash>;

    async fn hash_state(&self, request: Request<proto::HashRequest>) -> Reply<Self::HashStateStream> {
        self.accept(&request)?;
        let request = request.into_inner();
        if self.member.hooks.build.get() != Some(&request.build) {
            return Err(Status::failed_precondition("this member runs another build"));
        }
        let hash = futures::stream::once(state_check::hash_state(&self.member, request.at_next_blank));
        let hash = hash.map(|hash| hash.ok_or_else(|| Status::aborted("the state was not captured")));
        Ok(Response::new(Box::pin(hash)))
    }

    async fn diverged(&self, request: Request<proto::StateHash>) -> Reply<proto::Empty> {
        let (running, _) = self.accept(&request)?;
        state_check::diverged(&self.member, running, request.get_ref());
        Ok(Response::new(proto::Empty {}))
    }

    async fn hello(&self, request: Request<proto::Empty>) -> Reply<proto::Empty> {
        self.member.refuse_own_probe(&request)?;
        let (running, from) = self.identify(&request)?;
        // A member says hello when it starts, which may be after its upgrade.
        running.peers.set_older(from, false);
        let mut response = Response::new(proto::Empty {});
        self.member.write_clocks(response.metadata_mut());
        Ok(response)
    }
}

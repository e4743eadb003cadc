//! A voter's promise to its leader holds after a restart, too.

use std::sync::mpsc;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::raft::VoteRequest;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;
use crate::storage::types::{LeaderId, LogId, TypeConfig, Vote};
use crate::transport::dial::Lane;
use crate::transport::peers::Peers;
use crate::transport::proto;

#[tokio::test(flavor = "multi_thread")]
async fn followers_answer_heartbeats_while_their_disks_hang() {
    let group = Group::new().of_three().await;
    let leader = group.leader().await;
    let mut hanging = Vec::new();
    for member in group.members.values() {
        if member.replica.id() != leader.replica.id() {
            let (let_go, held) = mpsc::channel::<()>();
            let (began, begun) = oneshot::channel();
            let wal = &member.node.member.running().unwrap().wal;
            // Blocks the thread that writes the log until `let_go` is dropped.
            let hang = Box::new(move |_| {
                began.send(()).unwrap();
                held.recv().ok();
            });
            wal.flush_then(hang).unwrap();
            begun.await.unwrap();
            hanging.push(let_go);
        }
    }
    let mut late = JoinSet::new();
    let replica = leader.replica.clone();
    late.spawn(async move { replica.propose("late".to_owned()).await });
    // This is longer than the lease, which lasts 540 ms under `Timing::Edge` and which each response renews.
    let begun = Instant::now();
    let mut metrics = leader.node.member.running().unwrap().raft.metrics();
    within("answers to later heartbeats", async {
        loop {
            let acked = metrics.borrow_and_update().last_quorum_acked;
            if acked.is_some_and(|at| at.elapsed() + Duration::from_secs(2) < begun.elapsed()) {
                break;
            }
            metrics.changed().await.unwrap();
        }
    })
    .await;
    drop(hanging);
    // On a busy machine the proposal's outcome may be unknown.
    within("the end of the proposal", late.join_all())
        .await
        .remove(0)
        .ok();
    group.propose("after").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_voter_does_not_vote_before_its_promise_expires() {
    let mut group = Group::new().of_three().await;
    let leader = group.leader().await.replica.id();
    let mut others = group
        .members
        .iter()
        .filter(|(_, member)| member.replica.id() != leader);
    let (voter, candidate) = (*others.next().unwrap().0, others.next().unwrap().1.replica.id());
    let id = group.members[&voter].replica.id();
    // No leader is left, so the promise is the voter's only reason to refuse.
    let mut stopped = None;
    for number in [0, 1, 2] {
        let options = group.stop(number).await;
        if number == voter {
            stopped = Some(options);
        }
    }
    // The promise of the last run counts, not the shorter one of this run.
    let options = NodeOptions {
        timing: Timing::Lan,
        ..stopped.unwrap()
    };
    let address = options.peer_advertise.clone();
    let started = Instant::now();
    group.start_with(voter, options).await;
    // Otherwise it would also wait for the logs of the stopped voters.
    group.members[&voter].node.member.running().unwrap().confirm_log();
    let identity = Identity {
        group_id: group.group_id,
        node_id: candidate,
    };
    let peers = Peers::new(
        identity,
        None,
        tokio::runtime::Handle::current(),
        TaskTracker::new(),
        CancellationToken::new(),
    );
    let leader_id = LeaderId {
        term: 1_000,
        node_id: candidate,
    };
    let request = VoteRequest::<TypeConfig>::new(
        Vote {
            leader_id,
            committed: false,
        },
        Some(LogId::new(leader_id, 1_000)),
    );
    let mut client = peers.client(id, &address, Lane::Log).unwrap();
    let asked = client.vote(proto::VoteRequest::from(request));
    let reply = within("an answer", asked).await.unwrap().into_inner();
    assert!(reply.granted);
    // The old leader may serve for 600 ms after the voter's last response (`Timing::Edge`). This is only a lower bound.
    assert!(started.elapsed() >= Duration::from_millis(600));
}

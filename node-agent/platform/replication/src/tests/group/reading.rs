//! Readers of the state and of the log.

use std::sync::mpsc;

use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::tests::{LONG, LONG_BEGUN, LONG_ENDS};

/// Holds a read lock on a member's state until the sender is dropped. The task returns the number of lines that it saw.
async fn hold(member: &Member) -> (mpsc::Sender<()>, JoinHandle<usize>) {
    let (let_go, held) = mpsc::channel();
    let (began, begun) = oneshot::channel();
    let replica = member.replica.clone();
    let reading = tokio::task::spawn_blocking(move || {
        replica.local(|ledger| {
            began.send(()).unwrap();
            held.recv().ok();
            ledger.lines.len()
        })
    });
    begun.await.unwrap();
    (let_go, reading)
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_that_cannot_apply_keep_storing_entries() {
    let mut group = Group::new();
    group.durability = Durability::Relaxed;
    let group = group.of_three().await;
    let leader = group.leader().await.replica.id();
    let mut held = Vec::new();
    for member in group
        .members
        .values()
        .filter(|member| member.replica.id() != leader)
    {
        held.push(hold(member).await);
    }
    // This is more than openraft queues by default.
    for _ in 0..1500 {
        group.propose("line").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn who_reads_the_leaders_state_for_long_holds_up_neither_it_nor_its_followers() {
    let group = Group::new().of_three().await;
    let leader = group.leader().await;
    let leadership = leader.replica.leadership();
    let before = *leadership.borrow();
    let (let_go, reading) = hold(leader).await;
    // The leader can apply neither line while the state is locked. The second is committed while the first waits.
    let mut proposals = JoinSet::new();
    for line in ["one", "two"] {
        let replica = leader.replica.clone();
        proposals.spawn(async move { replica.propose(line.to_owned()).await });
        let id = leader.replica.id();
        group.has(line, |member| member.replica.id() != id).await;
    }
    assert_eq!(*leadership.borrow(), before);
    drop(let_go);
    assert_eq!(reading.await.unwrap(), 0);
    let outcomes = within("both proposals", proposals.join_all()).await;
    let mut lines: Vec<_> = outcomes.into_iter().map(Result::unwrap).collect();
    lines.sort_unstable();
    assert_eq!(lines, [1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_continue_while_a_long_entry_is_applied_and_a_request_waits_for_the_state() {
    let group = Group::new().of_three().await;
    let leader = group.leader().await.replica.clone();
    let (reader, may_read) = (leader.clone(), CancellationToken::new());
    let allowed = may_read.clone();
    leader.set_request_handler(Arc::new(move |_| {
        let (reader, allowed) = (reader.clone(), allowed.clone());
        let answer = async move {
            allowed.cancelled().await;
            Ok(reader.local(|ledger| ledger.lines.concat()).into())
        };
        futures::stream::once(answer).boxed()
    }));
    let mut members = group.members.values().map(|member| &member.replica);
    let follower = members.find(|replica| replica.id() != leader.id()).unwrap();
    let mut answer = follower.ask(leader.id(), Bytes::new()).await.unwrap();
    let meanwhile = async {
        let all_apply = async {
            LONG_BEGUN.acquire_many(3).await.unwrap().forget();
            may_read.cancel();
            // Catching up takes a round of heartbeats.
            leader.read_index(Duration::ZERO, Some(PATIENCE)).await
        };
        let confirmed = tokio::time::timeout(PATIENCE, all_apply).await;
        LONG_ENDS.close();
        confirmed
    };
    let (proposed, confirmed) = tokio::join!(leader.propose(LONG.to_owned()), meanwhile);
    proposed.unwrap();
    confirmed.expect("Raft's thread stalled").unwrap();
    assert_eq!(answer.next().await.unwrap().unwrap(), LONG);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_member_catches_up_with_what_it_had_not_seen() {
    let mut group = Group::new().of_three().await;
    for round in 0..5 {
        let leader = group.leader().await.options.name.clone();
        let number = (0..3)
            .find(|number| group.members[number].options.name != leader)
            .unwrap();
        let options = group.stop(number).await;
        let line = format!("line {round}");
        group.propose(&line).await;
        group.start_with(number, options).await;
        let replica = &group.members[&number].replica;
        within("catching up", replica.caught_up()).await;
        assert!(replica.local(|ledger| ledger.lines.contains(&line)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_member_summarises_its_newest_entries() {
    let group = Group::new().of_three().await;
    group.propose("one").await;
    group.propose("two").await;
    group.everyone_has("two").await;
    for member in group.members.values() {
        let recent = member.node.recent(2).await.unwrap();
        let said: Vec<_> = recent
            .iter()
            .map(|entry| (&*entry.words.what, &*entry.words.names))
            .collect();
        assert_eq!(said, [("line", "two"), ("line", "one")]);
        assert!(recent[0].index == recent[1].index + 1 && recent[0].unix_ms.is_some());
        let all = member.node.recent(1000).await.unwrap();
        let members = all.iter().find(|entry| entry.words.what == "members are");
        assert_eq!(members.unwrap().words.names.split(", ").count(), 3);
    }
}

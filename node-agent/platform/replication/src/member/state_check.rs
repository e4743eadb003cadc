//! Compares a hash of the members' states at one log index. A bug or bad memory can change a state without breaking any
//! checksum.
//!
//! The leader collects the hashes. In a busy group it first commits a blank entry, at which all members capture their
//! state. Only members of the leader's build take part, because another build may encode the same state differently.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use base::blocking;
use futures::future::join_all;
use sha2::{Digest as _, Sha256};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::contract::group::NodeId;
use crate::member::Member;
use crate::member::remains::Cause;
use crate::raft::running::Running;
use crate::storage::inventory::Roster;
use crate::storage::snapshot::StateView;
use crate::transport::dial::Lane;
use crate::transport::proto::{HashRequest, StateHash};

/// The shortest pause between two comparisons.
const PAUSE_MIN: Duration = Duration::from_secs(60);
/// The pause is this many times as long as the leader took to hash its state, which bounds the share of CPU time.
const PAUSE_PER_HASH: u32 = 500;
/// The longest pause between two comparisons.
const PAUSE_MAX: Duration = Duration::from_secs(60 * 60);
/// A group is idle if its log does not grow for this long.
const IDLE_AFTER: Duration = Duration::from_secs(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a member may take to apply the blank entry and hash its state.
const HASH_TIMEOUT: Duration = Duration::from_secs(120);
const HEALTH_PART: &str = "state check";

/// Compares the states periodically, while this member leads.
pub(crate) async fn keep_comparing(member: &Member) {
    let mut pause = PAUSE_MIN;
    loop {
        sleep(pause).await;
        let took = compare(member).await.unwrap_or_default();
        pause = (took * PAUSE_PER_HASH).clamp(PAUSE_MIN, PAUSE_MAX);
    }
}

/// Compares the states once, and quarantines the members that differ from a quorum. Returns how long this member took
/// to hash its state, or `None` if there was no comparison.
pub(crate) async fn compare(member: &Member) -> Option<Duration> {
    let (running, build) = member.running().zip(member.hooks.build.get())?;
    let (own, roster) = (running.identity.node_id, running.roster());
    if !member.leader.lease.is_valid() || roster.nodes.len() < 2 {
        member.health.well(HEALTH_PART);
        return None;
    }
    let (hashes, took) = collect(member, running, &roster, build).await?;
    let Some(agreed) = hash_of_quorum(&roster, &hashes) else {
        if hashes.values().any(|hash| *hash != hashes[&own]) {
            member.health.trouble(
                HEALTH_PART,
                "the members' states differ, and no quorum agrees on one: back up each member, compare the backups, and \
                 replace the members that are wrong",
            );
        }
        return Some(took);
    };
    member.health.well(HEALTH_PART);
    let differs = |id: &NodeId| hashes.get(id).is_some_and(|hash| hash != agreed);
    for (id, node) in roster.nodes.iter().filter(|(id, _)| *id != own && differs(id)) {
        if let Ok(mut client) = running.peers.client(*id, &node.peer_address, Lane::Bulk) {
            // The next comparison repeats a call that is lost.
            timeout(member.stretch(CALL_TIMEOUT), client.diverged(agreed.clone()))
                .await
                .ok();
        }
    }
    if differs(&own) {
        diverged(member, running, agreed);
    }
    Some(took)
}

/// Takes this member out of service, because a quorum has another state.
pub(crate) fn diverged(member: &Member, running: &Running, agreed: &StateHash) {
    member.quarantine(
        running.identity,
        Cause::Diverged,
        &format!("at log entry {}", agreed.index),
    );
}

/// The hashes of the members that have captured their state at the same index as this one.
async fn collect(
    member: &Member,
    running: &Running,
    roster: &Roster,
    build: &str,
) -> Option<(BTreeMap<NodeId, StateHash>, Duration)> {
    let last = running.wal.last();
    sleep(IDLE_AFTER).await;
    let at_next_blank = running.wal.last() != last;
    let others = roster
        .nodes
        .iter()
        .filter(|(id, _)| *id != running.identity.node_id);
    let asked = Vec::from_iter(others.map(|(id, node)| async move {
        let mut client = running.peers.client(*id, &node.peer_address, Lane::Bulk).ok()?;
        let call = client.hash_state(HashRequest {
            build: build.to_owned(),
            at_next_blank,
        });
        Some((
            *id,
            timeout(member.stretch(CALL_TIMEOUT), call)
                .await
                .ok()?
                .ok()?
                .into_inner(),
        ))
    }));
    let (asked, own) = (join_all(asked).await, hash_state(member, at_next_blank));
    if at_next_blank {
        // On a full disk, the log's reserve is needed for elections.
        let _reserved = running.reserve_command(0)?;
        timeout(member.stretch(CALL_TIMEOUT), running.raft.write_blank())
            .await
            .ok()?
            .ok()?;
    }
    let began = Instant::now();
    let (own, took) = (own.await?, began.elapsed());
    let responses = Vec::from_iter(asked.into_iter().flatten().map(|(id, mut response)| async move {
        Some((id, timeout(HASH_TIMEOUT, response.message()).await.ok()?.ok()??))
    }));
    let mut hashes = BTreeMap::from_iter(join_all(responses).await.into_iter().flatten());
    hashes.retain(|_, hash| hash.index == own.index);
    hashes.insert(running.identity.node_id, own);
    Some((hashes, took))
}

fn hash_of_quorum<'a>(roster: &Roster, hashes: &'a BTreeMap<NodeId, StateHash>) -> Option<&'a StateHash> {
    // During a change of the voters, two majorities could disagree.
    let mut candidates = hashes.values().filter(|_| roster.voters.len() == 1);
    candidates.find(|hash| roster.has_majority(|id| hashes.get(&id) == Some(hash)))
}

/// Hashes the current state, or the state at the first blank entry that is applied after this call returns.
pub(crate) fn hash_state(
    member: &Member,
    at_next_blank: bool,
) -> impl Future<Output = Option<StateHash>> + use<> {
    let applied = Arc::clone(&member.applied);
    let captured = at_next_blank.then(|| {
        let (sender, receiver) = oneshot::channel();
        *applied.at_next_blank() = Some(sender);
        receiver
    });
    async move {
        let view = match captured {
            Some(captured) => Some(timeout(HASH_TIMEOUT, captured).await.ok()?.ok()?),
            None => None,
        };
        blocking(move || hash(&view.unwrap_or_else(|| applied.view())))
            .await
            .flatten()
            .ok()
    }
}

fn hash(view: &StateView) -> io::Result<StateHash> {
    let config =
        postcard::to_allocvec(&(view.config.versions(), view.config.keys())).map_err(io::Error::other)?;
    let mut hasher = Hasher(Sha256::new_with_prefix(config));
    (view.state)(&mut hasher)?;
    Ok(StateHash {
        index: view.meta.last_log_id.map_or(0, |id| id.index),
        sha256: hasher.0.finalize().to_vec().into(),
    })
}

struct Hasher(Sha256);

impl io::Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

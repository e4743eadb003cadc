//! Election timeouts and heartbeats.
//!
//! openraft's own timers for both are disabled. On busy CPUs they changed the leader although no member had failed:
//!
//! - A follower that had not been scheduled for a while campaigned before it read the heartbeats waiting in its
//!   sockets.
//! - A heartbeat response counted only if it arrived before the next heartbeat was due.
//! - A leader without responses stopped sending heartbeats as soon as its lease expired, which guaranteed its
//!   replacement.
//! - The election timeout was fixed, however irregularly the heartbeats had arrived.

use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::info;

use crate::contract::eligibility::Rank;
use crate::raft::running::Running;
use crate::raft::timers::PROMISE_MAX;
use crate::raft::votes::{self, OrStopped, caught_up};

/// How long after the end of its heartbeat stream a leader's port is probed.
const PORT_CLOSE_DELAY: Duration = Duration::from_millis(10);

/// A log counts as idle when it has not grown for this long.
const IDLE_AFTER: Duration = Duration::from_secs(2);

/// How often failed elections double the pause before the next: to 13 s at most with `lan`.
const DOUBLINGS_MAX: u32 = 6;

/// Campaigns whenever the election timeout expires. Returns when Raft shuts down.
pub(crate) async fn campaign(running: Running) -> OrStopped<()> {
    let (timers, mut role) = (running.delays.timers, running.raft.server_metrics());
    let (mut pause, mut backoff, mut logged) = (timers.pause(), Backoff::default(), None);
    loop {
        if role.borrow_and_update().state.is_leader() {
            if role.changed().await.is_err() {
                return Ok(());
            }
            continue;
        }
        let mut left = time_left(&running, pause, &mut backoff).await?;
        if left.is_zero() {
            caught_up().await;
            left = time_left(&running, pause, &mut backoff).await?;
        }
        if left.is_zero() {
            // A member that is cut off repeats its pre-vote several times a second.
            let (vote, heard) = (running.vote(), *running.heard_leader.lock());
            if logged.replace((vote, heard)) != Some((vote, heard)) {
                log_campaign(
                    &running,
                    if vote.committed {
                        "the leader's heartbeats have stopped"
                    } else {
                        "the last election has produced no leader"
                    },
                );
            }
            votes::campaign(&running).await?;
            // A repeated pre-vote changes no term, and the responses to the earlier ones still count.
            pause = timers.pause();
            left = pause;
        }
        // A new leader may shorten the timeout meanwhile.
        sleep(left.min(timers.promise() + pause)).await;
    }
}

fn log_campaign(running: &Running, reason: &str) {
    let (term, promise) = (running.vote().leader_id.term, running.delays.promise());
    info!(reason, term, unheard_for = ?running.since_leader_contact(), ?promise, "this member asks for an election");
}

/// The time until this member campaigns, unless a heartbeat arrives first. `pause` is the random part.
async fn time_left(running: &Running, pause: Duration, backoff: &mut Backoff) -> OrStopped<Duration> {
    let (timers, detector) = (&running.delays.timers, &running.detector);
    let state = running.raft.with_raft_state(|state| {
        (
            *state.vote_ref(),
            state.vote_last_modified(),
            state.local_committed().map(|id| id.leader_id),
        )
    });
    let (vote, heard, committed_by) = state.await?;
    let pause = pause * backoff.factor(vote.leader_id.term, committed_by.map_or(0, |leader| leader.term));
    let promise = running.promise.lock().await;
    let mut patience = match vote.committed {
        true => detector.election_timeout(pause, timers),
        false => pause.max(detector.suspicious()),
    };
    if committed_by != Some(vote.leader_id) || promise.is_released {
        // An election is under way, and takes several flushes and round trips.
        patience = running.delays.stretch(patience);
    }
    // A member that cannot serve waits until every member that can has had its turn. It must campaign eventually,
    // because it may be the only one with all committed entries.
    let turns = match running.capabilities.eligibility.rank() {
        Rank::Able(_) => 0,
        Rank::Unable => 1,
        Rank::Witness => 2,
    };
    let delay = Duration::from_millis(timers.election_max) * turns;
    let silent = heard.map_or(Duration::ZERO, |at| {
        (patience + delay).saturating_sub(at.elapsed())
    });
    Ok(silent.max(promise.until + pause.saturating_sub(timers.pause_min()) + delay - Instant::now()))
}

/// Counts the elections since a leader last committed an entry.
#[derive(Debug, Default)]
struct Backoff {
    term: u64,
    committed_term: u64,
    elections: u32,
}

impl Backoff {
    /// The factor for the pause before a campaign: 1 in the first election, and twice as much in each further one.
    fn factor(&mut self, term: u64, committed_term: u64) -> u32 {
        if std::mem::replace(&mut self.committed_term, committed_term) != committed_term {
            self.elections = 0;
        }
        if std::mem::replace(&mut self.term, term) != term && term > committed_term {
            self.elections = (self.elections + 1).min(DOUBLINGS_MAX + 1);
        }
        1 << self.elections.saturating_sub(1)
    }
}

/// Campaigns as soon as the voters' promises end, if the leader's process is known to have ended. The rest of the election
/// timeout only guards against suspecting a slow leader. Returns when Raft shuts down.
pub(crate) async fn replace_dead_leader(running: Running) -> OrStopped<()> {
    let timers = running.delays.timers;
    loop {
        running.detector.stream_ended().await;
        // The kernel closes a process's sockets one by one.
        sleep(PORT_CLOSE_DELAY).await;
        let vote = running.vote();
        let leader = vote.leader_id.node_id;
        let Some(node) = running
            .node(leader)
            .filter(|_| vote.committed && leader != running.identity.node_id)
        else {
            continue;
        };
        let probe = running.peers.is_port_closed(leader, &node.peer_address);
        if timeout(running.delays.stretch(timers.promise()), probe).await != Ok(true) {
            continue;
        }
        let end = running.promise.lock().await.until;
        sleep_until(end + timers.pause() / 20).await;
        if running.capabilities.eligibility.rank().is_able() && running.vote() == vote {
            log_campaign(&running, "the leader's process has ended");
            votes::campaign(&running).await?;
        }
    }
}

/// Sends heartbeats while this member is the leader. Steps down if it has given up its lease and no member takes over.
/// Returns when Raft shuts down.
pub(crate) async fn lead(running: Running, rests_when_idle: bool) -> OrStopped<()> {
    let (raft, delays, timers) = (&running.raft, &running.delays, running.delays.timers);
    let mut role = raft.server_metrics();
    let (mut in_office, mut grown) = (Instant::now(), (None, Instant::now()));
    loop {
        if !role.borrow_and_update().state.is_leader() {
            if role.changed().await.is_err() {
                return Ok(());
            }
            in_office = Instant::now();
            continue;
        }
        running.detector.leads();
        let term = running.vote().leader_id.term;
        if !running.lease.is_revoked(term) {
            in_office = Instant::now();
        } else if in_office.elapsed() >= delays.contact_timeout() {
            votes::step_down(&running, term).await?;
        }
        let (members, me) = (
            role.borrow_watched().membership_config.clone(),
            running.identity.node_id,
        );
        let others = members.membership().voter_ids().filter(|voter| *voter != me);
        let has_successor =
            has_successor(others.filter_map(|voter| running.capabilities.rank_of(voter, PROMISE_MAX)));
        delays.adapt(
            (term, me),
            members.membership().get_joint_config(),
            has_successor,
            Instant::now(),
        );
        let unheard = delays.unheard_for(&raft.metrics().borrow_watched());
        if sends_heartbeats(unheard, delays.contact_timeout()) {
            raft.trigger().heartbeat().await?;
        } else {
            // Raft publishes its metrics after each message, and their watchers must notice that time has passed.
            raft.with_raft_state(|_| ()).await?;
        }
        let voters = members.membership().voter_ids();
        let promises = voters.map(|voter| running.capabilities.promise_of(voter));
        let shortest = promises.fold(timers.promise(), Duration::min);
        let last = raft.metrics().borrow_watched().last_log_index;
        if grown.0 != last {
            grown = (last, Instant::now());
        }
        // Three heartbeats must still fit into the lease, and a late acknowledgement ends the rest.
        let (regular, resting) = (timers.heartbeat_within(shortest), shortest * 3 / 10);
        let rests = rests_when_idle && grown.1.elapsed() >= IDLE_AFTER && unheard < resting + regular;
        sleep(if rests { regular.max(resting) } else { regular }).await;
    }
}

/// A leader that no quorum has answered for `unheard` sends and pauses in turns of one `phase`. Without the pauses, it
/// would keep the few voters that it reaches from electing another leader.
fn sends_heartbeats(unheard: Duration, phase: Duration) -> bool {
    (unheard.as_nanos() / phase.as_nanos()).is_multiple_of(2)
}

/// Whether the group could do better without a leader that pauses, by the ranks of the other voters. If one of them is unable too,
/// the cause is rather a load that any leader would meet, and each further election would only add to it.
fn has_successor(ranks: impl Iterator<Item = Rank>) -> bool {
    let ranks = Vec::from_iter(ranks);
    ranks.iter().any(|rank| rank.is_able()) && !ranks.contains(&Rank::Unable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_without_responses_pauses_its_heartbeats_periodically() {
        let speaks_after = |ms| sends_heartbeats(Duration::from_millis(ms), Duration::from_secs(1));
        assert!(speaks_after(0) && speaks_after(999));
        assert!(!speaks_after(1000) && !speaks_after(1999));
        assert!(speaks_after(2000));
    }

    #[test]
    fn each_failed_election_doubles_the_pause_until_a_leader_commits() {
        let mut backoff = Backoff::default();
        let factors = [5, 6, 6, 7, 7, 40, 41, 42, 43, 44, 45].map(|term| backoff.factor(term, 5));
        assert_eq!(factors, [1, 1, 1, 2, 2, 4, 8, 16, 32, 64, 64]);
        assert_eq!([45, 46, 47].map(|term| backoff.factor(term, 45)), [1, 1, 2]);
    }

    #[test]
    fn pausing_leader_makes_way_only_while_no_other_voter_is_unable() {
        for (others, expected) in [
            ([Rank::FIRST, Rank::Witness], true),
            ([Rank::LAST, Rank::LAST], true),
            ([Rank::FIRST, Rank::Unable], false),
            ([Rank::Witness, Rank::Witness], false),
        ] {
            assert_eq!(has_successor(others.into_iter()), expected, "{others:?}");
        }
    }
}

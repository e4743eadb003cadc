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

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::error::Fatal;
use openraft::{Instant as _, Raft, RaftMetrics, ServerState};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::contract::eligibility::{Eligibility, Rank};
use crate::raft::capabilities::Capabilities;
use crate::raft::log_floor::LogFloor;
use crate::raft::promise::Promise;
use crate::raft::state_machine::StateMachine;
use crate::raft::timers::Timers;
use crate::storage::types::TypeConfig;
use crate::transport::peers::Peers;

type Core = Raft<TypeConfig, StateMachine>;
type Ended = Result<(), Fatal<TypeConfig>>;

/// How many times a member yields to other tasks before it acts on an election timeout. A heartbeat passes four tasks
/// between the socket and Raft, and each wakes the next.
const TURNS: usize = 8;

/// A leader that hears from no quorum stops sending heartbeats after this many lease periods. It then pauses and sends
/// in turns of the same length. Without the pauses, a leader that can send but not receive would prevent elections for
/// ever.
const UNHEARD_MAX: u32 = 5;

/// How long after the end of its heartbeat stream a leader's port is probed.
const PORT_CLOSE_DELAY: Duration = Duration::from_millis(10);

/// A log counts as idle when it has not grown for this long.
const IDLE_AFTER: Duration = Duration::from_secs(2);

/// Yields until this member has processed the messages that arrived while it was not scheduled.
pub(crate) async fn caught_up() {
    for _ in 0..TURNS {
        // Tokio polls the sockets before it resumes a task that has yielded.
        tokio::task::yield_now().await;
    }
}

/// A phi accrual failure detector: it extends the election timeout when the leader's heartbeats arrive irregularly.
#[derive(Debug, Clone)]
pub(crate) struct FailureDetector(Arc<Mutex<Intervals>>, Arc<Notify>);

/// Belongs to a stream of heartbeats. Dropping it makes [`replace_dead_leader`] probe the leader.
pub(crate) struct StreamGuard(pub(crate) FailureDetector);

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.0.1.notify_one();
    }
}

/// Exponential moving averages of the intervals between heartbeats, in seconds. Each new interval has the weight
/// [`Intervals::SHARE`].
#[derive(Debug)]
struct Intervals {
    last: Option<Instant>,
    mean: f64,
    mean_square: f64,
    /// Intervals are capped at this length, because a past outage does not predict the next interval.
    longest: f64,
}

impl Intervals {
    /// The weight of each new interval in the moving averages. They cover about 15 seconds of heartbeats, yet react
    /// within a second when the CPUs get busy.
    const SHARE: f64 = 1.0 / 500.0;
    /// The leader is suspected after an interval this many standard deviations above the mean. That is phi = 8: one
    /// interval in 10^8 would be longer if they were normally distributed.
    const DEVIATIONS: f64 = 5.6;

    fn add(&mut self, now: Instant) {
        if let Some(last) = self.last.replace(now) {
            let gap = (now - last).as_secs_f64().min(self.longest);
            self.mean += (gap - self.mean) * Self::SHARE;
            self.mean_square += (gap * gap - self.mean_square) * Self::SHARE;
        }
    }

    fn suspicious(&self) -> f64 {
        let variance = (self.mean_square - self.mean * self.mean).max(0.0);
        (self.mean + Self::DEVIATIONS * variance.sqrt()).min(self.longest)
    }
}

impl FailureDetector {
    /// Creates a detector that initially assumes regular heartbeats.
    pub(crate) fn new(timers: &Timers) -> Self {
        let regular = timers.heartbeat().as_secs_f64();
        Self(
            Arc::new(Mutex::new(Intervals {
                last: None,
                mean: regular,
                mean_square: regular * regular,
                longest: timers.patience_max().as_secs_f64(),
            })),
            Arc::default(),
        )
    }

    fn gaps(&self) -> MutexGuard<'_, Intervals> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the arrival of a heartbeat.
    pub(crate) fn heard(&self, now: Instant) {
        self.gaps().add(now);
    }

    /// Records that this member has become the leader. The time until it next receives a heartbeat does not count as an
    /// interval.
    pub(crate) fn leads(&self) {
        self.gaps().last = None;
    }

    /// The time without heartbeats after which the leader is suspected.
    fn suspicious(&self) -> Duration {
        Duration::from_secs_f64(self.gaps().suspicious())
    }

    /// The time without heartbeats after which this member campaigns. `pause` is the randomised part of the timeout.
    pub(crate) fn election_timeout(&self, pause: Duration, timers: &Timers) -> Duration {
        let apart = pause.saturating_sub(timers.pause_min());
        (timers.promise() + pause).max(self.suspicious() + apart)
    }
}

/// Campaigns whenever the election timeout expires. Returns when Raft shuts down.
///
/// A restarted member first waits out its [`Promise`], plus a random delay. Members that started together would
/// otherwise campaign at the same moment and split the vote.
pub(crate) async fn campaign(
    raft: Core,
    (promise, floor): (Promise, LogFloor),
    detector: FailureDetector,
    timers: Timers,
    eligibility: Eligibility,
) -> Ended {
    if promise.is_binding() {
        promise.is_over().await;
        sleep(timers.pause().saturating_sub(timers.pause_min())).await;
    }
    let mut role = raft.server_metrics();
    let mut attempt = CampaignTimer {
        pause: timers.pause(),
        last: None,
    };
    loop {
        if role.borrow_and_update().state == ServerState::Leader {
            if role.changed().await.is_err() {
                return Ok(());
            }
            continue;
        }
        let mut left = attempt
            .left(&raft, &detector, &timers, eligibility.rank())
            .await?;
        if left.is_zero() {
            caught_up().await;
            left = attempt
                .left(&raft, &detector, &timers, eligibility.rank())
                .await?;
        }
        if left.is_zero() {
            if floor.admits(
                raft.with_raft_state(|state| state.log_ids.last().copied())
                    .await?,
            ) {
                raft.trigger().elect(true).await?;
            }
            attempt = CampaignTimer {
                pause: timers.pause(),
                last: Some(Instant::now()),
            };
        } else {
            sleep(left).await;
        }
    }
}

/// Campaigns as soon as the voters' promises end, if the leader's process is known to have ended. The rest of the election
/// timeout only guards against suspecting a slow leader. Returns when Raft shuts down.
pub(crate) async fn replace_dead_leader(
    raft: Core,
    peers: Arc<Peers>,
    detector: FailureDetector,
    floor: LogFloor,
    timers: Timers,
    eligibility: Eligibility,
) -> Ended {
    let me = raft.metrics().borrow_watched().id;
    let last_contact = || {
        raft.with_raft_state(move |state| {
            let vote =
                Some(state.vote_ref()).filter(|vote| vote.committed && vote.leader_id.node_id != me)?;
            let leader = state
                .membership_state
                .effective()
                .get_node(&vote.leader_id.node_id)?;
            Some((
                state.vote_last_modified()?,
                vote.leader_id.node_id,
                leader.peer_address.clone(),
                state.log_ids.last().copied(),
            ))
        })
    };
    loop {
        detector.1.notified().await;
        // The kernel closes a process's sockets one by one.
        sleep(PORT_CLOSE_DELAY).await;
        let contact = last_contact().await?;
        let Some((at, leader, address, last)) = &contact else {
            continue;
        };
        if timeout(timers.promise(), peers.is_port_closed(*leader, address)).await != Ok(true) {
            continue;
        }
        // The other voters may have heard the leader a little later.
        sleep((timers.promise() + timers.pause() / 20).saturating_sub(at.elapsed())).await;
        if eligibility.rank().is_able() && floor.admits(*last) && last_contact().await? == contact {
            raft.trigger().elect(true).await?;
        }
    }
}

/// The timer for a member's next campaign.
struct CampaignTimer {
    /// The randomised wait after the leader's lease has expired, and after the last campaign.
    pause: Duration,
    last: Option<Instant>,
}

impl CampaignTimer {
    /// The time left until the member campaigns, unless a heartbeat arrives first.
    async fn left(
        &self,
        raft: &Core,
        detector: &FailureDetector,
        timers: &Timers,
        rank: Rank,
    ) -> Result<Duration, Fatal<TypeConfig>> {
        // A member that cannot serve waits until every member that can has had its turn. It must campaign eventually,
        // because it may be the only one with all committed entries.
        let turns = match rank {
            Rank::Able(_) => 0,
            Rank::Unable => 1,
            Rank::Witness => 2,
        };
        let delay = Duration::from_millis(timers.election_max) * turns;
        let heard = raft.with_raft_state(|state| {
            let has_leader = state.vote_ref().committed;
            state.vote_last_modified().map(|at| (at.elapsed(), has_leader))
        });
        let since_last = self
            .last
            .map_or(Duration::ZERO, |last| self.pause.saturating_sub(last.elapsed()));
        let since_heard = match heard.await? {
            None => Duration::ZERO,
            // This member has voted in an election. Give the candidate time to become the leader, and more time on a
            // slow system.
            Some((silence, false)) => (self.pause.max(detector.suspicious()) + delay).saturating_sub(silence),
            Some((silence, true)) => {
                (detector.election_timeout(self.pause, timers) + delay).saturating_sub(silence)
            }
        };
        Ok(since_heard.max(since_last))
    }
}

/// Sends heartbeats while this member is the leader. Returns when Raft shuts down.
pub(crate) async fn lead(
    raft: Core,
    detector: FailureDetector,
    timers: Timers,
    capabilities: Arc<Capabilities>,
    rests_when_idle: bool,
) -> Ended {
    let mut role = raft.server_metrics();
    let (mut since, mut grown) = (None, (None, Instant::now()));
    loop {
        if role.borrow_and_update().state != ServerState::Leader {
            since = None;
            if role.changed().await.is_err() {
                return Ok(());
            }
            continue;
        }
        if since.is_none() {
            detector.leads();
        }
        let led_for = since.get_or_insert_with(Instant::now).elapsed();
        let unheard = unheard_for(&raft.metrics().borrow_watched()).unwrap_or(led_for);
        if sends_heartbeats(unheard, timers.promise()) {
            raft.trigger().heartbeat().await?;
        } else {
            // Raft publishes its metrics after each message, and their watchers must notice that time has passed.
            raft.with_raft_state(|_| ()).await?;
        }
        let members = role.borrow_watched().membership_config.clone();
        let voters = members.membership().voter_ids();
        let promises = voters.map(|voter| capabilities.promise_of(voter));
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

/// Time since a quorum last responded to this leader; `None` before the first response.
fn unheard_for(metrics: &RaftMetrics<TypeConfig>) -> Option<Duration> {
    let membership = metrics.membership_config.membership();
    if membership.voter_ids().eq([metrics.id]) {
        return Some(Duration::ZERO);
    }
    metrics.last_quorum_acked.as_ref().map(|at| at.elapsed())
}

/// Whether a leader sends heartbeats when no quorum has responded for `unheard`; see [`UNHEARD_MAX`].
fn sends_heartbeats(unheard: Duration, promise: Duration) -> bool {
    let phase = promise * UNHEARD_MAX;
    (unheard.as_nanos() / phase.as_nanos()).is_multiple_of(2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timing;
    use crate::raft::timers::timers;

    #[test]
    fn a_leader_without_responses_pauses_its_heartbeats_periodically() {
        let speaks_after = |ms| sends_heartbeats(Duration::from_millis(ms), Duration::from_millis(200));
        assert!(speaks_after(0) && speaks_after(999));
        assert!(!speaks_after(1000) && !speaks_after(1999));
        assert!(speaks_after(2000));
    }

    #[test]
    fn the_election_timeout_adapts_to_irregular_heartbeats() {
        let timers = timers(Timing::Lan);
        let detector = FailureDetector::new(&timers);
        let mut now = Instant::now();
        let mut hear = |gaps_ms: &[u64]| {
            for gap in gaps_ms {
                now += Duration::from_millis(*gap);
                detector.heard(now);
            }
            detector.suspicious()
        };
        let free_to_vote = timers.promise();
        assert!(hear(&[30; 1000]) < free_to_vote);
        // One long gap, as in an election or an outage, does not change the timeout.
        assert!(hear(&[30, 60_000, 30]) < timers.promise() + timers.pause_min());
        // Busy CPUs delay the heartbeats.
        let busy = hear(&[30, 20, 250, 10, 40, 150, 30, 10].repeat(50));
        assert!(
            busy > Duration::from_millis(400) && busy <= timers.patience_max(),
            "{busy:?}"
        );
        assert!(hear(&[30; 5000]) < free_to_vote);
    }

    #[test]
    fn a_member_that_has_led_is_as_patient_as_before() {
        let timers = timers(Timing::Lan);
        let detector = FailureDetector::new(&timers);
        let mut now = Instant::now();
        for _ in 0..20 {
            detector.heard(now);
            detector.leads();
            now += Duration::from_secs(60);
        }
        detector.heard(now);
        assert!(detector.suspicious() < timers.promise());
    }
}

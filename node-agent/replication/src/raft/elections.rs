//! When a member stands for election, and the heartbeats that keep the others from it.
//!
//! openraft has timers for both, which stay off. On busy processors they moved leadership although nobody had
//! died:
//!
//! - A follower that had not run for a while stood before it read the heartbeats that waited in its sockets.
//! - An answer to a heartbeat counted only if it came before the next heartbeat was due.
//! - A leader without answers fell silent as soon as its lease was over, and so made sure that it was replaced.
//! - A silence was judged by the clock alone, however irregularly the heartbeats had come before it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::error::Fatal;
use openraft::{Instant as _, Raft, RaftMetrics, ServerState};
use tokio::time::{Instant, sleep};

use crate::raft::capabilities::Capabilities;
use crate::raft::promise::Promise;
use crate::raft::state_machine::StateMachine;
use crate::raft::timers::Timers;
use crate::storage::types::TypeConfig;

type Core = Raft<TypeConfig, StateMachine>;
type Ended = Result<(), Fatal<TypeConfig>>;

/// How often a member lets everything run that is ready before it judges a silence. A heartbeat goes from the
/// socket to Raft through four tasks, each of which wakes the next one.
const TURNS: usize = 8;

/// A leader without a quorum falls silent after this many promises, for as long, and so on in turn. If it never
/// did, a leader that is heard but hears nobody would keep the others from electing.
const UNHEARD_MAX: u32 = 5;

/// Resolves once this member has read what came while it did not run.
pub(crate) async fn caught_up() {
    for _ in 0..TURNS {
        // tokio looks at the sockets before it goes on with a task that has yielded.
        tokio::task::yield_now().await;
    }
}

/// How regularly this member hears its leader: what a silence is judged by (phi accrual).
#[derive(Debug, Clone)]
pub(crate) struct Rhythm(Arc<Mutex<Gaps>>);

/// The gaps between heartbeats, in seconds. Each new one counts for [`Gaps::SHARE`] of both means.
#[derive(Debug)]
struct Gaps {
    last: Option<Instant>,
    mean: f64,
    mean_square: f64,
    /// Longer ones count as this long: an outage is over, and says nothing about the next silence.
    longest: f64,
}

impl Gaps {
    /// Some 15 seconds of heartbeats shape the judgement. It changes within a second when processors get busy.
    const SHARE: f64 = 1.0 / 500.0;
    /// A silence this many standard deviations above the mean is suspicious: phi is 8 then, so one in 10^8
    /// would be longer if gaps were distributed normally.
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

impl Rhythm {
    /// Assumes regular heartbeats until others are heard.
    pub(crate) fn new(timers: &Timers) -> Self {
        let regular = timers.heartbeat().as_secs_f64();
        Self(Arc::new(Mutex::new(Gaps {
            last: None,
            mean: regular,
            mean_square: regular * regular,
            longest: timers.patience_max().as_secs_f64(),
        })))
    }

    fn gaps(&self) -> MutexGuard<'_, Gaps> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a heartbeat came.
    pub(crate) fn heard(&self, now: Instant) {
        self.gaps().add(now);
    }

    /// Notes that this member leads from now on. The time until it hears another leader is no silence.
    pub(crate) fn leads(&self) {
        self.gaps().last = None;
    }

    /// The length from which a silence is suspicious.
    fn suspicious(&self) -> Duration {
        Duration::from_secs_f64(self.gaps().suspicious())
    }

    /// The silence of its leader after which a member stands for election, if `pause` is its random part.
    pub(crate) fn bearable(&self, pause: Duration, timers: &Timers) -> Duration {
        let apart = pause.saturating_sub(timers.pause_min());
        (timers.promise() + pause).max(self.suspicious() + apart)
    }
}

/// Stands for election whenever the leader's silence is suspicious. Ends with Raft.
///
/// The first time is when the promise of the last run is over, and a random pause later: members that were started
/// together would else stand at the same moment, and each would vote for itself.
pub(crate) async fn stand(raft: Core, promise: Promise, rhythm: Rhythm, timers: Timers) -> Ended {
    if promise.is_binding() {
        promise.is_over().await;
        sleep(timers.pause().saturating_sub(timers.pause_min())).await;
    }
    let mut role = raft.server_metrics();
    let mut attempt = Attempt {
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
        let mut left = attempt.left(&raft, &rhythm, &timers).await?;
        if left.is_zero() {
            caught_up().await;
            left = attempt.left(&raft, &rhythm, &timers).await?;
        }
        if left.is_zero() {
            raft.trigger().elect(true).await?;
            attempt = Attempt {
                pause: timers.pause(),
                last: Some(Instant::now()),
            };
        } else {
            sleep(left).await;
        }
    }
}

/// The next time that a member stands for election.
struct Attempt {
    /// How long it waits once its promise is over, and after its last attempt.
    pause: Duration,
    last: Option<Instant>,
}

impl Attempt {
    /// How much longer the member has to wait, as far as it knows now.
    async fn left(
        &self,
        raft: &Core,
        rhythm: &Rhythm,
        timers: &Timers,
    ) -> Result<Duration, Fatal<TypeConfig>> {
        let heard = raft.with_raft_state(|state| {
            let has_leader = state.vote_ref().committed;
            state.vote_last_modified().map(|at| (at.elapsed(), has_leader))
        });
        let since_last = self
            .last
            .map_or(Duration::ZERO, |last| self.pause.saturating_sub(last.elapsed()));
        let since_heard = match heard.await? {
            None => Duration::ZERO,
            // It has voted. The candidate needs time to become leader, and more of it where all is slow.
            Some((silence, false)) => self.pause.max(rhythm.suspicious()).saturating_sub(silence),
            Some((silence, true)) => rhythm.bearable(self.pause, timers).saturating_sub(silence),
        };
        Ok(since_heard.max(since_last))
    }
}

/// Sends heartbeats while this member leads. Ends with Raft.
pub(crate) async fn lead(
    raft: Core,
    rhythm: Rhythm,
    timers: Timers,
    capabilities: Arc<Capabilities>,
) -> Ended {
    let mut role = raft.server_metrics();
    let mut since = None;
    loop {
        if role.borrow_and_update().state != ServerState::Leader {
            since = None;
            if role.changed().await.is_err() {
                return Ok(());
            }
            continue;
        }
        if since.is_none() {
            rhythm.leads();
        }
        let led_for = since.get_or_insert_with(Instant::now).elapsed();
        let unheard = unheard_for(&raft.metrics().borrow_watched()).unwrap_or(led_for);
        if speaks(unheard, timers.promise()) {
            raft.trigger().heartbeat().await?;
        }
        let members = role.borrow_watched().membership_config.clone();
        let voters = members.membership().voter_ids();
        let promises = voters.map(|voter| capabilities.promise_of(voter));
        let shortest = promises.fold(timers.promise(), Duration::min);
        sleep(timers.heartbeat_within(shortest)).await;
    }
}

/// Time since a quorum last answered this leader; none before the first answer.
fn unheard_for(metrics: &RaftMetrics<TypeConfig>) -> Option<Duration> {
    let membership = metrics.membership_config.membership();
    if membership.voter_ids().eq([metrics.id]) {
        return Some(Duration::ZERO);
    }
    metrics.last_quorum_acked.as_ref().map(|at| at.elapsed())
}

/// Whether a leader sends heartbeats when no quorum has answered it for this long.
fn speaks(unheard: Duration, promise: Duration) -> bool {
    let phase = promise * UNHEARD_MAX;
    (unheard.as_nanos() / phase.as_nanos()).is_multiple_of(2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timing;
    use crate::raft::timers::timers;

    #[test]
    fn a_leader_that_nobody_answers_falls_silent_in_turn() {
        let speaks_after = |ms| speaks(Duration::from_millis(ms), Duration::from_millis(200));
        assert!(speaks_after(0) && speaks_after(999));
        assert!(!speaks_after(1000) && !speaks_after(1999));
        assert!(speaks_after(2000));
    }

    #[test]
    fn a_silence_is_judged_by_those_before_it() {
        let timers = timers(Timing::Lan);
        let rhythm = Rhythm::new(&timers);
        let mut now = Instant::now();
        let mut hear = |gaps_ms: &[u64]| {
            for gap in gaps_ms {
                now += Duration::from_millis(*gap);
                rhythm.heard(now);
            }
            rhythm.suspicious()
        };
        let free_to_vote = timers.promise();
        assert!(hear(&[30; 1000]) < free_to_vote);
        // One long silence, such as that of an election or an outage, changes nothing.
        assert!(hear(&[30, 60_000, 30]) < timers.promise() + timers.pause_min());
        // Busy processors.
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
        let rhythm = Rhythm::new(&timers);
        let mut now = Instant::now();
        for _ in 0..20 {
            rhythm.heard(now);
            rhythm.leads();
            now += Duration::from_secs(60);
        }
        rhythm.heard(now);
        assert!(rhythm.suspicious() < timers.promise());
    }
}

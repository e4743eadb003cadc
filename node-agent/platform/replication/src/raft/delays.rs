//! Measures how slow the group is. Leases and timeouts grow with the result, so timing decides how fast a quorum serves,
//! and not whether.
//!
//! The leader times its heartbeats, and followers report their flushes. Each heartbeat then asks its follower for a
//! [promise](super::promise) that outlasts the next response, and carries the *slack*, which every member adds to its
//! timeouts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::{Instant as _, RaftMetrics};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::contract::group::{NodeId, Slowness};
use crate::raft::timers::{LEASE_MARGIN, PROMISE_MAX, Timers};
use crate::storage::progress::{LastingDelay, Progress};
use crate::storage::types::{TypeConfig, quorum_value};

/// A promise that is longer than necessary halves in this time.
const HALF_LIFE: Duration = Duration::from_secs(5);
/// The round trips and flushes that the slack allows for. A follower's first write takes that many.
const SLACK_STEPS: u32 = 4;
const SLACK_MAX: Duration = Duration::from_secs(20);
/// Contact counts as lost after this many of the profile's promises, plus the slack. An election takes less.
const CONTACT_PROMISES: u32 = 5;
/// A promise grows to more than this many of the profile's only after three late responses, so no single outage is named.
const BURSTS_PROMISES: u32 = 4;

/// One member's measurements.
#[derive(Debug)]
pub(crate) struct Delays {
    pub(crate) timers: Timers,
    progress: Arc<Progress>,
    state: Mutex<State>,
}

/// What a heartbeat asks of a follower.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Pace {
    pub(crate) promise: Duration,
    pub(crate) slack: Duration,
}

/// A heartbeat that a follower has accepted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Acknowledged {
    pub(crate) sent: Instant,
    pub(crate) received: Instant,
    /// The follower's promise and flush time.
    pub(crate) promise: Duration,
    pub(crate) flush: Duration,
}

#[derive(Debug)]
struct State {
    /// The group's slack, and the last promise that a leader asked of this member. A new leader starts from both.
    pace: Pace,
    /// The last term that this member led, and since when.
    led: (u64, Instant),
    /// The followers that have responded in that term.
    links: BTreeMap<NodeId, Link>,
}

#[derive(Debug)]
struct Link {
    last: Acknowledged,
    /// The promise to ask for next.
    promise: Duration,
    round_trip: LastingDelay,
}

impl Link {
    /// The lease must last from the sending of one heartbeat to the response to the next. The promise at most doubles
    /// with each response, so that one outage does not delay the next failover by its own length.
    fn record(&mut self, next: Acknowledged, shortest: Duration) {
        let needed = (next.received - self.last.sent) * 3 / 2;
        let half_lives = (next.received - self.last.received).div_duration_f64(HALF_LIFE);
        let decayed = self.promise.mul_f64(0.5_f64.powf(half_lives));
        self.promise = needed
            .min(self.promise * 2)
            .max(decayed)
            .clamp(shortest, PROMISE_MAX);
        self.round_trip.record(next.received - next.sent);
        self.last = next;
    }
}

impl State {
    fn responding(&self) -> impl Iterator<Item = (NodeId, &Link)> {
        let links = self.links.iter().map(|(id, link)| (*id, link));
        links.filter(|(_, link)| link.last.received.elapsed() <= link.promise * CONTACT_PROMISES)
    }
}

impl Delays {
    pub(crate) fn new(timers: Timers, progress: Arc<Progress>) -> Self {
        let state = State {
            pace: Pace::default(),
            led: (0, Instant::now()),
            links: BTreeMap::new(),
        };
        Self {
            timers,
            progress,
            state: Mutex::new(state),
        }
    }

    fn leading(&self, term: u64) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        if state.led.0 < term {
            state.led = (term, Instant::now());
            state.links.clear();
        }
        state
    }

    /// How long this member's disk takes to store an entry or a vote.
    pub(crate) fn flush(&self) -> Duration {
        self.progress.flush_time()
    }

    /// Extends a timeout that suits a quiet LAN to the group as it is now.
    pub(crate) fn stretch(&self, timeout: Duration) -> Duration {
        let group = self.state.lock().pace.slack;
        timeout + group.max(self.flush() * SLACK_STEPS).min(SLACK_MAX)
    }

    /// The silence after which a follower has lost its leader, and a leader its quorum.
    pub(crate) fn contact_timeout(&self) -> Duration {
        self.stretch(self.timers.promise() * CONTACT_PROMISES)
    }

    /// Adopts the pace of the leader's heartbeat.
    pub(crate) fn follow(&self, pace: Pace) {
        let mut state = self.state.lock();
        state.pace = pace;
        state.links.clear();
    }

    /// Records how long a vote took, which stands in for the measurements of heartbeats until there is a leader.
    pub(crate) fn record_vote(&self, took: Duration) {
        let slack = &mut self.state.lock().pace.slack;
        *slack = (*slack).max(took * SLACK_STEPS);
    }

    /// The pace for the next heartbeat to `follower`.
    pub(crate) fn pace(&self, follower: NodeId) -> Pace {
        let (slack, state) = (self.stretch(Duration::ZERO), self.state.lock());
        let promise = state
            .links
            .get(&follower)
            .map_or(state.pace.promise, |link| link.promise);
        Pace {
            promise: promise.max(self.timers.promise()),
            slack,
        }
    }

    /// Records the response to a heartbeat of `term`.
    pub(crate) fn record(&self, term: u64, follower: NodeId, last: Acknowledged) {
        let (shortest, mut state) = (self.timers.promise(), self.leading(term));
        if state.led.0 > term {
            return;
        }
        let first = Link {
            last,
            promise: state.pace.promise.max(shortest),
            round_trip: LastingDelay::default(),
        };
        state
            .links
            .entry(follower)
            .or_insert(first)
            .record(last, shortest);
        // The grown part of a promise stands for the delays that come in bursts, as on starved CPUs.
        let slacks = state.responding().map(|(_, link)| {
            (link.round_trip.get() + link.last.flush) * SLACK_STEPS + (link.promise - shortest) * 2
        });
        state.pace.slack = slacks.max().unwrap_or_default();
    }

    /// Until when the leader of `term` may rely on the promise in `voter`'s last response to a heartbeat.
    pub(crate) fn bound_until(&self, term: u64, voter: NodeId) -> Option<Instant> {
        let state = self.leading(term);
        let last = state.links.get(&voter).filter(|_| state.led.0 == term)?.last;
        Some(last.sent + last.promise.mul_f64(LEASE_MARGIN))
    }

    /// On a leader: the time since a quorum last responded, or else since its election.
    pub(crate) fn unheard_for(&self, metrics: &RaftMetrics<TypeConfig>) -> Duration {
        let (state, now) = (self.leading(metrics.current_term), Instant::now());
        let heard = quorum_value(
            metrics.membership_config.membership().get_joint_config(),
            |voter| {
                let received = state.links.get(&voter).map(|link| link.last.received);
                (voter == metrics.id).then_some(now).or(received)
            },
        );
        let appended = metrics
            .last_quorum_acked
            .map_or(Duration::MAX, |sent| sent.elapsed());
        (now - heard.unwrap_or(state.led.1)).min(appended)
    }

    /// Whether this member leads, and has lost contact with its quorum.
    pub(crate) fn is_isolated(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        metrics.state.is_leader() && self.unheard_for(metrics) >= self.contact_timeout()
    }

    /// On a leader: the round trip to its nearest follower.
    pub(crate) fn round_trip(&self) -> Duration {
        let state = self.state.lock();
        state
            .responding()
            .map(|(_, link)| link.round_trip.get())
            .min()
            .unwrap_or_default()
    }

    /// On a leader: whether `follower` responds, with a round trip below `limit`.
    pub(crate) fn responds_within(&self, follower: NodeId, limit: Duration) -> bool {
        let state = self.state.lock();
        state
            .responding()
            .any(|(id, link)| id == follower && link.round_trip.get() < limit)
    }

    /// The disks and links that take more than half of the profile's promise. A follower knows only its own disk.
    pub(crate) fn slow_parts(&self, me: NodeId) -> Vec<(NodeId, Slowness)> {
        let mut parts = vec![(me, Slowness::Disk(self.flush()))];
        for (id, link) in self.state.lock().responding() {
            // A starved CPU responds quickly between its pauses, so only the promise shows it. That spans three round trips.
            let bursts = Some(link.promise).filter(|grown| *grown > self.timers.promise() * BURSTS_PROMISES);
            let round_trip = link.round_trip.get().max(bursts.unwrap_or_default() / 3);
            parts.extend([
                (id, Slowness::Disk(link.last.flush)),
                (id, Slowness::Link(round_trip)),
            ]);
        }
        parts.retain(|(_, Slowness::Disk(time) | Slowness::Link(time))| *time > self.timers.promise() / 2);
        parts
    }

    /// Forgets the members that have left.
    pub(crate) fn retain(&self, keep: impl Fn(NodeId) -> bool) {
        self.state.lock().links.retain(|id, _| keep(*id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timing;
    use crate::raft::timers::timers;

    /// A leader and its follower 2, which promises what it is asked for.
    struct Model(Delays, Instant);

    impl Model {
        fn new() -> Self {
            Self(Delays::new(timers(Timing::Lan), Arc::default()), Instant::now())
        }

        /// Sends one heartbeat after the other. Returns how often the lease ended before a response.
        fn lapses(&mut self, round_trips_ms: &[u64]) -> usize {
            let Self(delays, now) = self;
            let round_trips = round_trips_ms.iter().map(|ms| Duration::from_millis(*ms));
            let lapses = round_trips.filter(|round_trip| {
                let (sent, received, promise) = (*now, *now + *round_trip, delays.pace(2).promise);
                let has_lapsed = delays.bound_until(1, 2) <= Some(received);
                delays.record(
                    1,
                    2,
                    Acknowledged {
                        sent,
                        received,
                        promise,
                        flush: Duration::ZERO,
                    },
                );
                assert!(delays.bound_until(1, 2) < Some(sent + promise));
                *now = received.max(sent + delays.timers.heartbeat());
                has_lapsed
            });
            lapses.count()
        }
    }

    #[test]
    fn lease_grows_until_it_covers_any_lasting_delay_and_shrinks_afterwards() {
        for delay in (1..2000).step_by(37) {
            for pattern in [&[delay][..], &[1, 1, 1, delay], &[delay / 2, delay, delay / 3]] {
                let mut model = Model::new();
                model.lapses(&pattern.repeat(8));
                assert_eq!(model.lapses(&pattern.repeat(20)), 0, "{pattern:?}");
                assert!(model.0.stretch(Duration::from_millis(200)) > Duration::from_millis(delay));
                assert_eq!(model.lapses(&[1; 1000]), 0);
                assert_eq!(model.0.pace(2).promise, Duration::from_millis(200));
            }
        }
    }

    #[test]
    fn one_outage_only_doubles_the_promise_and_only_a_lasting_delay_is_named() {
        let mut model = Model::new();
        model.lapses(&[1, 60_000]);
        assert_eq!(model.0.pace(2).promise, Duration::from_millis(400));
        assert_eq!(model.0.slow_parts(1), []);
        model.lapses(&[120; 3]);
        assert_eq!(
            model.0.slow_parts(1),
            [(2, Slowness::Link(Duration::from_millis(120)))]
        );
    }

    #[test]
    fn follower_that_responds_in_bursts_is_named_until_it_is_steady_again() {
        let mut model = Model::new();
        model.lapses(&[900, 1, 1, 1].repeat(5));
        assert!(matches!(model.0.slow_parts(1)[..], [(2, Slowness::Link(_))]));
        model.lapses(&[1; 200]);
        assert_eq!(model.0.slow_parts(1), []);
    }

    #[test]
    fn response_of_an_earlier_term_gives_no_lease() {
        let mut model = Model::new();
        for _ in 0..2 {
            model.lapses(&[1]);
            assert_eq!(model.0.bound_until(2, 2), None);
        }
    }
}

//! Measures how slow the group is. Leases and timeouts grow with the result, so timing decides how fast a quorum serves,
//! and not whether.
//!
//! The leader times its heartbeats, and followers report their flushes. Each heartbeat then asks its follower for a
//! [promise](super::promise) that outlasts the next response, and carries the *slack*, which every member adds to its
//! timeouts.
//!
//! Both cover only the *healthiest majority*, so that one sick member slows no other. That majority need not include the
//! leader: if the others would do better without its own pauses, their promises end during those, and they replace it.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::{Instant as _, RaftMetrics};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::contract::group::{NodeId, Slowness};
use crate::raft::pauses::Pauses;
use crate::raft::timers::{LEASE_MARGIN, PROMISE_MAX, Timers};
use crate::storage::progress::{LastingDelay, Progress};
use crate::storage::types::{TypeConfig, quorum_value};
use crate::transport::proto::LogRoom;

/// A promise that is longer than necessary halves in this time.
const HALF_LIFE: Duration = Duration::from_secs(5);
/// The round trips and flushes that the slack allows for. A follower's first write takes that many.
const SLACK_STEPS: u32 = 4;
const SLACK_MAX: Duration = Duration::from_secs(20);
/// Contact counts as lost after this many of the profile's promises, plus the slack. An election takes less.
const CONTACT_PROMISES: u32 = 5;
/// A promise grows to more than this many of the profile's only after three late responses, so no single outage is named.
const BURSTS_PROMISES: u32 = 4;
/// A member is cut off after this many contact timeouts, which allows for a second round of an election.
const CUT_OFF_TIMEOUTS: u32 = 2;
/// How much longer a starting member waits for that, because the others may be starting too.
const START_GRACE: Duration = Duration::from_secs(5);

/// One member's measurements.
#[derive(Debug)]
pub(crate) struct Delays {
    pub(crate) timers: Timers,
    pub(crate) pauses: Pauses,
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
    /// The leader's [`Pauses::total`] at `sent` and at `received`.
    pub(crate) paused: [Duration; 2],
    /// The follower's.
    pub(crate) follower_paused: Duration,
    pub(crate) room: Option<ReportedRoom>,
}

/// What a follower has said about a log that cannot grow.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReportedRoom {
    pub(crate) room: LogRoom,
    /// The log had all entries up to this index then.
    pub(crate) stored: u64,
}

#[derive(Debug)]
struct State {
    /// This member's slack, and the last promise that a leader asked of it. A new leader starts from both.
    pace: Pace,
    majority: Majority,
    /// When this member last heard a leader, or a quorum as the leader.
    contact: Instant,
    /// The last term that this member led, and since when.
    led: (u64, Instant),
    /// The followers that have responded in that term.
    links: BTreeMap<NodeId, Link>,
    /// Whether one of them has responded since the slack was computed.
    has_news: bool,
}

/// What a leader's healthiest majority needs.
#[derive(Debug, Clone, Copy)]
struct Majority {
    /// The promise for the best majority that has this leader.
    with_leader: Duration,
    /// The promise for the best one without it, if that has a member that could lead.
    without_leader: Duration,
    slack: Duration,
}

impl Majority {
    const fn unknown(slack: Duration) -> Self {
        Self {
            with_leader: PROMISE_MAX,
            without_leader: PROMISE_MAX,
            slack,
        }
    }

    /// The longest promise to ask for.
    fn promise(&self) -> Duration {
        self.with_leader.min(self.without_leader)
    }
}

#[derive(Debug)]
struct Link {
    last: Acknowledged,
    /// The promise with which the lease could rely on this follower.
    promise: Duration,
    /// The same for a leader that never pauses.
    own_promise: Duration,
    round_trip: LastingDelay,
}

impl Link {
    /// The lease must last from the sending of one heartbeat to the response to the next. The promise at most doubles
    /// with each response, so that one outage does not delay the next failover by its own length.
    fn record(&mut self, next: Acknowledged, shortest: Duration) {
        let half_lives = (next.received - self.last.received).div_duration_f64(HALF_LIFE);
        let adapted = |promise: Duration, needed: Duration| {
            let decayed = promise.mul_f64(0.5_f64.powf(half_lives));
            needed.min(promise * 2).max(decayed).clamp(shortest, PROMISE_MAX)
        };
        let [needed, own] = self.needed_at(next.received, next.paused[1]);
        // A pause of the whole host is the follower's too.
        let paused = next.follower_paused.saturating_sub(self.last.follower_paused);
        self.promise = adapted(self.promise, needed);
        self.own_promise = adapted(self.own_promise, own.max(paused * 3 / 2));
        let in_flight = next.paused[1].saturating_sub(next.paused[0]);
        self.round_trip
            .record((next.received - next.sent).saturating_sub(in_flight));
        self.last = next;
    }

    /// The promise that a response at `now` needs, with and without the leader's pauses. Those add up to `paused` then.
    fn needed_at(&self, now: Instant, paused: Duration) -> [Duration; 2] {
        let gap = now - self.last.sent;
        [
            gap,
            gap.saturating_sub(paused.saturating_sub(self.last.paused[0])),
        ]
        .map(|gap| gap * 3 / 2)
    }

    /// The slack for this follower's lasting delays.
    fn slack(&self) -> Duration {
        (self.round_trip.get() + self.last.flush) * SLACK_STEPS
    }

    fn responds(&self, now: Instant) -> bool {
        now - self.last.received <= self.promise * CONTACT_PROMISES
    }
}

impl State {
    fn responding(&self) -> impl Iterator<Item = (NodeId, &Link)> {
        let links = self.links.iter().map(|(id, link)| (*id, link));
        links.filter(|(_, link)| link.responds(Instant::now()))
    }
}

impl Delays {
    pub(crate) fn new(timers: Timers, progress: Arc<Progress>) -> Self {
        let state = State {
            pace: Pace::default(),
            majority: Majority::unknown(Duration::ZERO),
            contact: Instant::now() + START_GRACE,
            has_news: false,
            led: (0, Instant::now()),
            links: BTreeMap::new(),
        };
        Self {
            timers,
            pauses: Pauses::new(timers.promise()),
            progress,
            state: Mutex::new(state),
        }
    }

    fn leading(&self, term: u64) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        if state.led.0 < term {
            state.led = (term, Instant::now());
            state.majority = Majority::unknown(state.pace.slack);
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

    /// Whether this member has had no leader with a quorum for longer than an election takes.
    pub(crate) fn is_cut_off(&self) -> bool {
        let contact = self.state.lock().contact;
        contact.elapsed() >= self.contact_timeout() * CUT_OFF_TIMEOUTS
    }

    /// Adopts the pace of the leader's heartbeat.
    pub(crate) fn follow(&self, pace: Pace) {
        let mut state = self.state.lock();
        (state.pace, state.majority) = (pace, Majority::unknown(pace.slack));
        state.contact = Instant::now();
        state.links.clear();
    }

    /// Records how long a vote took, which stands in for the measurements of heartbeats until there is a leader.
    pub(crate) fn record_vote(&self, took: Duration) {
        let slack = &mut self.state.lock().pace.slack;
        *slack = (*slack).max(took * SLACK_STEPS);
    }

    /// The pace for the next heartbeat to `follower`.
    pub(crate) fn pace(&self, follower: NodeId) -> Pace {
        let (flush, state) = (self.flush(), self.state.lock());
        let link = state.links.get(&follower);
        let promise = link.map_or(state.pace.promise, |link| link.promise);
        // A slow follower's own requests need their time, whatever the majority needs.
        let slack = link.map_or(state.pace.slack, |link| link.slack().max(state.majority.slack));
        Pace {
            promise: promise.min(state.majority.promise()).max(self.timers.promise()),
            slack: slack.max(flush * SLACK_STEPS).min(SLACK_MAX),
        }
    }

    /// The longest promise that this member asks for as the leader, or else the last one that it was asked for.
    pub(crate) fn promise(&self) -> Duration {
        let state = self.state.lock();
        let longest = state.responding().map(|(_, link)| link.promise).max();
        let asked = longest.map_or(state.pace.promise, |longest| {
            longest.min(state.majority.promise())
        });
        asked.max(self.timers.promise())
    }

    /// Finds the healthiest majority of the `voters`, for the leader `me` of `term`. `has_successor` says whether another
    /// voter could serve as the leader.
    pub(crate) fn adapt(
        &self,
        (term, me): (u64, NodeId),
        voters: &[BTreeSet<NodeId>],
        has_successor: bool,
        now: Instant,
    ) {
        let (paused, shortest) = (self.pauses.total(now), self.timers.promise());
        let state = &mut *self.leading(term);
        let least = |own: Option<Duration>, of: &dyn Fn(&Link) -> Option<Duration>| {
            let value = |voter| {
                if voter == me {
                    own
                } else {
                    of(state.links.get(&voter)?)
                }
            };
            quorum_value(voters, |voter| value(voter).map(Reverse)).map(|Reverse(least)| least)
        };
        // A follower that has fallen silent must not pass for a quick one.
        let with_leader = least(Some(shortest), &|link| {
            Some(link.promise.max(link.needed_at(now, paused)[0]))
        });
        let without_leader = least(None, &|link| {
            Some(link.own_promise.max(link.needed_at(now, paused)[1]))
        });
        let mut majority = Majority {
            with_leader: with_leader.unwrap_or(PROMISE_MAX),
            without_leader: without_leader.filter(|_| has_successor).unwrap_or(PROMISE_MAX),
            slack: state.majority.slack,
        };
        #[cfg(simulation)]
        if wal::planted::is_planted("promise-of-sickest") {
            majority = Majority::unknown(majority.slack);
        }
        // The grown part of a promise stands for the delays that come in bursts, as on starved CPUs.
        let slack = least(Some(Duration::ZERO), &|link| {
            let bursts = link.promise.min(majority.promise()).saturating_sub(shortest) * 2;
            link.responds(now).then(|| link.slack() + bursts)
        });
        let silence = least(Some(Duration::ZERO), &|link| Some(now - link.last.received));
        // Silence must not raise the slack, or an isolated leader would put off its own timeout.
        if let Some(slack) = slack.filter(|_| std::mem::take(&mut state.has_news)) {
            let slowest = state
                .links
                .values()
                .filter(|link| link.responds(now))
                .map(Link::slack);
            (majority.slack, state.pace.slack) = (slack, slowest.fold(slack, Duration::max));
        }
        state.majority = majority;
        state.contact = silence
            .and_then(|silence| now.checked_sub(silence))
            .unwrap_or(state.led.1);
    }

    /// On a leader: whether it keeps pausing, and a majority without it would be clearly quicker.
    pub(crate) fn holds_group_back(&self, now: Instant) -> bool {
        let majority = self.state.lock().majority;
        self.pauses.recurring(now).is_some() && majority.with_leader >= majority.without_leader * 3 / 2
    }

    /// On a leader: whether `follower` keeps responding much later than the healthiest majority does.
    pub(crate) fn lags_in_bursts(&self, follower: NodeId) -> bool {
        let state = self.state.lock();
        let link = state.links.get(&follower);
        link.is_some_and(|link| link.own_promise > state.majority.promise() * BURSTS_PROMISES)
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
            own_promise: state.pace.promise.max(shortest),
            round_trip: LastingDelay::default(),
        };
        state
            .links
            .entry(follower)
            .or_insert(first)
            .record(last, shortest);
        state.has_news = true;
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

    /// On a leader: the room of each follower that responds. Empty while all their logs can grow.
    pub(crate) fn rooms(&self) -> Vec<(NodeId, Option<ReportedRoom>)> {
        let state = self.state.lock();
        if state.links.values().all(|link| link.last.room.is_none()) {
            return Vec::new();
        }
        state
            .responding()
            .map(|(id, link)| (id, link.last.room))
            .collect()
    }

    /// The disks, links and pauses that take more than half of the profile's promise. A follower knows only its own disk.
    pub(crate) fn slow_parts(&self, me: NodeId) -> Vec<(NodeId, Slowness)> {
        let mut parts = vec![(me, Slowness::Disk(self.flush()))];
        let state = self.state.lock();
        let is_late = |link: &Link| link.promise > self.timers.promise() * BURSTS_PROMISES;
        let pause = self
            .pauses
            .recurring(Instant::now())
            .filter(|_| state.links.values().any(is_late));
        parts.extend(pause.map(|pause| (me, Slowness::Pauses(pause))));
        for (id, link) in state.responding() {
            // A starved CPU responds quickly between its pauses, so only the promise shows it. That spans three round trips.
            let bursts =
                Some(link.own_promise).filter(|grown| *grown > self.timers.promise() * BURSTS_PROMISES);
            let round_trip = link.round_trip.get().max(bursts.unwrap_or_default() / 3);
            parts.extend([
                (id, Slowness::Disk(link.last.flush)),
                (id, Slowness::Link(round_trip)),
            ]);
        }
        parts.retain(
            |(_, Slowness::Disk(time) | Slowness::Link(time) | Slowness::Pauses(time))| {
                *time > self.timers.promise() / 2
            },
        );
        parts
    }

    /// Forgets the members that have left.
    pub(crate) fn retain(&self, keep: impl Fn(NodeId) -> bool) {
        self.state.lock().links.retain(|id, _| keep(*id));
    }
}

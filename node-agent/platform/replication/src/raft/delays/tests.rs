use super::*;
use crate::Timing;
use crate::raft::timers::timers;

const LEADER: NodeId = 1;
const SHORTEST: Duration = Duration::from_millis(200);

/// A leader and its followers 2 and so on, which promise what they are asked for.
struct Model {
    delays: Delays,
    now: Instant,
    voters: BTreeSet<NodeId>,
    has_successor: bool,
    followers_paused: Duration,
}

impl Model {
    fn new(followers: u64) -> Self {
        Self {
            delays: Delays::new(timers(Timing::Lan), Arc::default()),
            now: Instant::now(),
            voters: (LEADER..=LEADER + followers).collect(),
            has_successor: true,
            followers_paused: Duration::ZERO,
        }
    }

    /// Lets time pass while the leader runs.
    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now = end.min(self.now + SHORTEST / 2);
            self.delays.pauses.total(self.now);
        }
    }

    /// Sends a heartbeat to these `followers`, which respond after `round_trip`.
    fn beat(&mut self, followers: &[NodeId], round_trip: Duration) {
        let voters = [self.voters.clone()];
        self.delays
            .adapt((1, LEADER), &voters, self.has_successor, self.now);
        let (sent, paused) = (self.now, self.delays.pauses.total(self.now));
        self.run(round_trip);
        for &follower in followers {
            let response = Acknowledged {
                sent,
                received: self.now,
                promise: self.delays.pace(follower).promise,
                flush: Duration::ZERO,
                paused: [paused; 2],
                follower_paused: self.followers_paused,
                room: None,
            };
            self.delays.record(1, follower, response);
            assert!(self.delays.bound_until(1, follower) < Some(sent + response.promise));
        }
        self.run(self.delays.timers.heartbeat().saturating_sub(round_trip));
    }

    /// Sends heartbeats for about `ms`, to which only these `followers` respond.
    fn beat_for(&mut self, ms: u64, followers: &[NodeId]) {
        (0..ms / 30).for_each(|_| self.beat(followers, Duration::from_millis(1)));
    }

    /// Sends follower 2 one heartbeat after the other. Returns how often the lease ended before a response.
    fn lapses(&mut self, round_trips_ms: &[u64]) -> usize {
        let round_trips = round_trips_ms.iter().map(|ms| Duration::from_millis(*ms));
        let lapses = round_trips.filter(|round_trip| {
            let has_lapsed = self.delays.bound_until(1, 2) <= Some(self.now + *round_trip);
            self.beat(&[2], *round_trip);
            has_lapsed
        });
        lapses.count()
    }

    /// Pauses the leader of followers 2 and 3 eight times for a second; with `is_shared`, them too.
    fn keep_pausing(&mut self, is_shared: bool) {
        for _ in 0..8 {
            self.beat_for(150, &[2, 3]);
            self.now += Duration::from_secs(1);
            self.followers_paused += Duration::from_secs(is_shared.into());
        }
        self.beat_for(60, &[2, 3]);
    }
}

#[test]
fn flapping_follower_lengthens_no_promise_until_the_majority_needs_it() {
    for (healthy, sick) in [(vec![2], 3), (vec![2, 3, 4], 5)] {
        let (mut model, all) = (Model::new(sick - 1), Vec::from_iter(2..=sick));
        for _ in 0..6 {
            model.beat_for(3000, &healthy);
            model.beat_for(90, &all);
        }
        for &follower in &all {
            let Pace { promise, slack } = model.delays.pace(follower);
            assert!(promise == SHORTEST && slack < SHORTEST, "{promise:?} {slack:?}");
            assert_eq!(model.delays.lags_in_bursts(follower), follower == sick);
        }
        assert!(model.delays.contact_timeout() < 6 * SHORTEST);
        model.beat_for(1500, &all[all.len() / 2..]);
        assert!(model.delays.pace(sick).promise > Duration::from_secs(1));
    }
}

#[test]
fn leader_asks_for_no_promise_that_covers_only_its_own_pauses() {
    for (has_successor, is_shared, is_covered) in
        [(true, false, false), (false, false, true), (true, true, true)]
    {
        let mut model = Model::new(2);
        model.has_successor = has_successor;
        model.keep_pausing(is_shared);
        let promise = model.delays.pace(2).promise;
        assert_eq!(promise > Duration::from_secs(1), is_covered, "{promise:?}");
        assert_eq!(promise == SHORTEST, !is_covered, "{promise:?}");
        assert_eq!(model.delays.holds_group_back(model.now), !is_covered);
        let named = Vec::from_iter(model.delays.slow_parts(LEADER).into_iter().map(|(id, _)| id));
        assert_eq!(named, if is_shared { &[1, 2, 3][..] } else { &[1] });
    }
}

#[test]
fn single_pause_costs_no_leader_its_office() {
    let mut model = Model::new(2);
    model.beat_for(300, &[2, 3]);
    model.now += Duration::from_secs(1);
    model.beat_for(60, &[2, 3]);
    assert!(!model.delays.holds_group_back(model.now));
    assert_eq!(model.delays.slow_parts(LEADER), []);
}

#[test]
fn isolated_leader_does_not_put_off_its_timeout() {
    let mut model = Model::new(2);
    for _ in 0..6 {
        model.beat_for(3000, &[2]);
        model.beat_for(90, &[2, 3]);
    }
    model.beat_for(5000, &[]);
    assert!(model.delays.contact_timeout() < 6 * SHORTEST);
}

#[test]
fn lease_grows_until_it_covers_any_lasting_delay_and_shrinks_afterwards() {
    for delay in (1..2000).step_by(37) {
        for pattern in [&[delay][..], &[1, 1, 1, delay], &[delay / 2, delay, delay / 3]] {
            let mut model = Model::new(1);
            model.lapses(&pattern.repeat(8));
            assert_eq!(model.lapses(&pattern.repeat(20)), 0, "{pattern:?}");
            assert!(model.delays.stretch(Duration::from_millis(200)) > Duration::from_millis(delay));
            assert_eq!(model.lapses(&[1; 1000]), 0);
            assert_eq!(model.delays.pace(2).promise, Duration::from_millis(200));
        }
    }
}

#[test]
fn one_outage_only_doubles_the_promise_and_only_a_lasting_delay_is_named() {
    let mut model = Model::new(1);
    model.lapses(&[1, 60_000]);
    model.beat(&[], Duration::ZERO);
    assert_eq!(model.delays.pace(2).promise, Duration::from_millis(400));
    assert_eq!(model.delays.slow_parts(1), []);
    model.lapses(&[120; 3]);
    assert_eq!(
        model.delays.slow_parts(1),
        [(2, Slowness::Link(Duration::from_millis(120)))]
    );
}

#[test]
fn follower_that_responds_in_bursts_is_named_until_it_is_steady_again() {
    let mut model = Model::new(1);
    model.lapses(&[900, 1, 1, 1].repeat(5));
    assert!(matches!(model.delays.slow_parts(1)[..], [(2, Slowness::Link(_))]));
    model.lapses(&[1; 200]);
    assert_eq!(model.delays.slow_parts(1), []);
}

#[test]
fn response_of_an_earlier_term_gives_no_lease() {
    let mut model = Model::new(1);
    for _ in 0..2 {
        model.lapses(&[1]);
        assert_eq!(model.delays.bound_until(2, 2), None);
    }
}

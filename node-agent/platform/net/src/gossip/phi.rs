//! Phi accrual failure detection (Hayashibara et al. 2004). Pure.
//!
//! Phi is the negative decimal logarithm of the probability that a live member sends no heartbeat for this long. At phi
//! 3, one in a thousand such gaps is a false alarm.
//!
//! Heartbeat intervals are modelled as normally distributed, as in the paper. An exponential distribution would use
//! only their mean, which falls as members are added. The longest interval does not fall, because it depends on the
//! gossip interval. The standard deviation captures that difference.

use std::collections::VecDeque;
use std::time::Duration;

/// Heartbeat arrival history of one member.
pub(crate) struct Arrivals {
    /// Latest time at which the member is known to have been alive.
    last: Duration,
    recent: VecDeque<Interval>,
    /// Sums over `recent`: the intervals in microseconds, their squares, and the increments of the heartbeat counter.
    sums: [u64; 3],
}

struct Interval {
    micros: u64,
    beats: u64,
}

impl Interval {
    fn sums(&self) -> [u64; 3] {
        [self.micros, self.micros * self.micros, self.beats]
    }
}

impl Arrivals {
    /// Starts a history whose first heartbeat arrived at `now`.
    pub(crate) fn new(now: Duration) -> Self {
        let mut arrivals = Self {
            last: now,
            recent: VecDeque::new(),
            sums: [0; 3],
        };
        for micros in MICROS_AT_FIRST {
            arrivals.note(Interval { micros, beats: 1 });
        }
        arrivals
    }

    /// Records that the heartbeat counter grew by `beats` at `now`.
    ///
    /// Other members relay heartbeats even after their sender has died. If the counter grew only a little over a long
    /// interval, the member is therefore not taken to be alive at `now`. It is credited only with the time that so many
    /// increments usually take.
    pub(crate) fn heard(&mut self, now: Duration, beats: u64) {
        let beats = beats.min(BEATS_MAX);
        let [micros, _, usual_beats] = self.sums;
        let proven = Duration::from_micros(micros / usual_beats * beats).mul_f64(BEAT_WORTH);
        let interval = now.saturating_sub(self.last);
        self.last = now.min(self.last + proven);
        if interval <= INTERVAL_MAX {
            let micros = u64::try_from(interval.as_micros()).unwrap_or(u64::MAX);
            self.note(Interval { micros, beats });
        }
    }

    fn note(&mut self, interval: Interval) {
        if self.recent.len() == INTERVALS_MAX
            && let Some(oldest) = self.recent.pop_front()
        {
            for (sum, part) in self.sums.iter_mut().zip(oldest.sums()) {
                *sum -= part;
            }
        }
        for (sum, part) in self.sums.iter_mut().zip(interval.sums()) {
            *sum += part;
        }
        self.recent.push_back(interval);
    }

    /// Latest time at which the member is known to have been alive.
    pub(crate) fn last(&self) -> Duration {
        self.last
    }

    /// Returns the suspicion level at `now`.
    pub(crate) fn phi(&self, now: Duration) -> f64 {
        let (mean, deviation) = self.normal();
        let silence = now.saturating_sub(self.last).as_secs_f64();
        let deviations = (silence - PAUSE - mean) / deviation;
        // The logarithm of the odds that an interval is shorter than this, by the usual logistic approximation of
        // the normal distribution. Its tail is too thin beyond 4 deviations, where phi is above 4 anyway.
        let odds = deviations * (1.5976 + 0.070_566 * deviations * deviations);
        let phi = if odds > EXP_MAX { odds } else { odds.exp().ln_1p() };
        phi / std::f64::consts::LN_10
    }

    /// Mean and standard deviation of the intervals, in seconds.
    #[expect(
        clippy::cast_precision_loss,
        reason = "the sums have at most 50 bits: 100 squares of 3 seconds"
    )]
    fn normal(&self) -> (f64, f64) {
        let count = self.recent.len() as f64;
        let [sum, squares, _] = self.sums.map(|sum| sum as f64);
        let mean = sum / count;
        let variance = (squares / count - mean * mean).max(0.0);
        (mean / 1e6, (variance.sqrt() / 1e6).max(DEVIATION_MIN))
    }
}

/// Size of the sliding window of intervals. In a group of five, heartbeats arrive about ten times a second, so it
/// covers ten seconds: recent, yet long enough to include a few lost datagrams.
const INTERVALS_MAX: usize = 100;

/// Initial intervals, used until real ones are measured. They are typical of a group of two.
const MICROS_AT_FIRST: [u64; 8] = [50_000, 450_000, 50_000, 450_000, 50_000, 450_000, 50_000, 450_000];

/// Longer intervals are outages, and are left out of the statistics.
const INTERVAL_MAX: Duration = Duration::from_secs(3);

/// Each increment of a member's heartbeat counter proves it alive for this many times the usual interval per increment.
/// The margin is needed because the counter grows irregularly, once per datagram. Tuned with the simulation in the
/// tests.
const BEAT_WORTH: f64 = 1.5;

/// Upper limit on the heartbeat increments counted per interval: more than a member produces in [`INTERVAL_MAX`].
const BEATS_MAX: u64 = 100_000;

/// Acceptable heartbeat pause in seconds. A live process may stall this long because of a slow disk or a busy machine.
const PAUSE: f64 = 0.25;

/// Minimum standard deviation in seconds, so that very regular heartbeats do not make a small delay suspicious.
const DEVIATION_MIN: f64 = 0.15;

/// For `x` above this value, `ln(1 + exp(x))` equals `x` within the precision of an `f64`.
const EXP_MAX: f64 = 40.0;

#[cfg(test)]
mod tests {
    use super::*;

    fn regular(interval: Duration) -> Arrivals {
        let mut arrivals = Arrivals::new(Duration::ZERO);
        for count in 1..=200 {
            arrivals.heard(interval * count, 1);
        }
        arrivals
    }

    #[test]
    fn phi_is_the_logarithm_of_the_probability_of_such_a_silence() {
        let arrivals = regular(Duration::from_secs(1));
        // Probabilities from the table of the normal distribution.
        for (deviations, probability) in [(0.0, 0.5), (1.0, 0.158_655), (2.0, 0.022_750), (3.0, 0.001_350)] {
            let silence = Duration::from_secs_f64(1.0 + PAUSE + DEVIATION_MIN * deviations);
            let phi = arrivals.phi(arrivals.last() + silence);
            assert!(
                (phi + f64::log10(probability)).abs() < 0.05,
                "{phi} after {silence:?}"
            );
        }
    }

    #[test]
    fn phi_grows_with_silence_and_stays_a_number() {
        let arrivals = regular(Duration::from_millis(100));
        let phis = [0, 300, 600, 900, 3_000, 86_400_000]
            .map(|silence| arrivals.phi(arrivals.last() + Duration::from_millis(silence)));
        assert!(phis.is_sorted() && phis[0] < 0.1, "{phis:?}");
        assert!(phis[5].is_finite(), "{phis:?}");
    }

    #[test]
    fn an_absence_does_not_make_the_next_one_less_suspicious() {
        let mut arrivals = regular(Duration::from_millis(100));
        let before = arrivals.phi(arrivals.last() + Duration::from_secs(1));
        arrivals.heard(arrivals.last() + Duration::from_secs(60), 600);
        let after = arrivals.phi(arrivals.last() + Duration::from_secs(1));
        assert!((before - after).abs() < 1e-9, "{before} {after}");
    }

    #[test]
    fn old_news_proves_little() {
        let mut arrivals = regular(Duration::from_millis(100));
        let death = arrivals.last();
        // A second later, another member relays two heartbeats that this member had missed.
        arrivals.heard(death + Duration::from_secs(1), 2);
        assert_eq!(arrivals.last(), death + Duration::from_millis(300));
    }
}

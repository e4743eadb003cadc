//! Decides when a follower suspects its leader.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::raft::timers::Timers;

/// A phi accrual failure detector: it extends the election timeout when the leader's heartbeats arrive irregularly.
#[derive(Debug, Clone)]
pub(crate) struct FailureDetector(Arc<Mutex<Intervals>>, Arc<Notify>);

/// Belongs to a stream of heartbeats. Dropping it wakes [`FailureDetector::stream_ended`].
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

    /// Waits until a stream of heartbeats has ended.
    pub(crate) async fn stream_ended(&self) {
        self.1.notified().await;
    }

    /// Records the arrival of a heartbeat.
    pub(crate) fn heard(&self, now: Instant) {
        self.0.lock().add(now);
    }

    /// Records that this member is the leader. The time until it next receives a heartbeat does not count as an
    /// interval.
    pub(crate) fn leads(&self) {
        self.0.lock().last = None;
    }

    /// The time without heartbeats after which the leader is suspected.
    pub(crate) fn suspicious(&self) -> Duration {
        Duration::from_secs_f64(self.0.lock().suspicious())
    }

    /// The time without heartbeats after which this member campaigns. `pause` is the randomised part of the timeout.
    pub(crate) fn election_timeout(&self, pause: Duration, timers: &Timers) -> Duration {
        let apart = pause.saturating_sub(timers.pause_min());
        (timers.promise() + pause).max(self.suspicious() + apart)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timing;
    use crate::raft::timers::timers;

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

//! The log's clock, with which the leader timestamps entries.
//!
//! Leases and TTLs expire by this clock, so it must advance at the rate of real time. Wall clocks jump, and differ
//! between members. A member therefore reads its wall clock once at startup, and then advances with the machine's
//! monotonic uptime.
//!
//! - The member's time is slewed towards the wall clock by at most 1 % of the elapsed time. A lease holder has to allow
//!   for that much drift anyway.
//! - If the wall clock is off by more than [`FAR_OFF`] for [`FAR_OFF_FOR`], the member's time is stepped to it. This
//!   happens when the member started with an unset clock or in the wrong time zone; slewing would take weeks or longer.
//! - If the log's timestamps are ahead of this member's time, because an earlier leader's clock was, the clock
//!   continues from them slightly slower than real time until both meet. It never stops.
//! - Time also passes during an outage. A service whose clients renew leases gives them a grace period before it lets
//!   the log's time advance ([`Replica::propose_until`](crate::Replica::propose_until)).

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Limits gradual clock corrections: entry timestamps advance at most 1 % (one part in 100) faster or slower than real
/// time.
const CORRECTION: u32 = 100;
/// The wall clock is compared with the member's time at most this often.
const SLEW_INTERVAL: Duration = Duration::from_secs(1);
/// One clock correction accounts for at most this much elapsed time, so that a long idle period causes no large jump.
const SLEW_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// If the wall clock differs from the member's time by more than this, the cause is not drift: the wall clock is set
/// wrong, or was wrong at startup.
const FAR_OFF: Duration = Duration::from_secs(600);
/// How long the offset must exceed [`FAR_OFF`] before the member's time is stepped to the wall clock.
const FAR_OFF_FOR: Duration = Duration::from_secs(600);

/// The clock from which a member takes the timestamps of new log entries.
#[derive(Debug, Default)]
pub(crate) struct Clock(Mutex<ClockState>);

#[derive(Debug, Default)]
struct ClockState {
    /// This member's time since the Unix epoch, and the uptime at which it was sampled.
    own: Option<(Duration, Duration)>,
    /// The last time stamp of the log that was ahead of this member's time, and the uptime when it was seen.
    log: Option<(Duration, Duration)>,
    /// The uptime since which the wall clock's offset has exceeded [`FAR_OFF`]; `None` while it does not.
    far_off: Option<Duration>,
}

impl Clock {
    /// The timestamp for an entry that is proposed now, in milliseconds since the Unix epoch. `now` is the machine's
    /// uptime, `wall_ms` its wall clock, and `log_ms` the timestamp of the last applied entry.
    pub(crate) fn unix_ms(&self, now: Duration, wall_ms: u64, log_ms: u64) -> u64 {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let own = known.own(now, Duration::from_millis(wall_ms));
        let log = known.log(now, Duration::from_millis(log_ms), own);
        u64::try_from(own.max(log).as_millis()).unwrap_or(u64::MAX)
    }
}

impl ClockState {
    fn own(&mut self, now: Duration, wall: Duration) -> Duration {
        let (time, at) = *self.own.get_or_insert((wall, now));
        let passed = now.saturating_sub(at);
        let time = time + passed;
        if passed < SLEW_INTERVAL {
            return time;
        }
        let is_far_off = wall.abs_diff(time) > FAR_OFF;
        self.far_off = is_far_off.then(|| self.far_off.unwrap_or(now));
        let is_believed = self
            .far_off
            .is_some_and(|since| now.saturating_sub(since) >= FAR_OFF_FOR);
        let most = passed.min(SLEW_INTERVAL_MAX) / CORRECTION;
        let time = if is_believed {
            wall
        } else {
            wall.clamp(time.saturating_sub(most), time + most)
        };
        self.own = Some((time, now));
        time
    }

    fn log(&mut self, now: Duration, applied: Duration, own: Duration) -> Duration {
        let advance = |(time, at): (Duration, Duration)| {
            let passed = now.saturating_sub(at);
            time + passed - passed / CORRECTION
        };
        let log = self.log.map_or(Duration::ZERO, advance);
        if applied > own.max(log) {
            self.log = Some((applied, now));
            return applied;
        }
        log
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const DAY: u64 = 24 * HOUR;

    /// The clock's reading after each step, in milliseconds since the start of the test. A step is the elapsed time and
    /// the wall clock's offset after it, both in milliseconds.
    fn times(steps: &[(u64, i64)], log_ms: u64) -> Vec<u64> {
        let (clock, begin) = (Clock::default(), 100 * DAY);
        let mut passed = 0;
        let after = |(later, ahead): &(u64, i64)| {
            passed += later;
            let wall = (begin + passed).saturating_add_signed(*ahead);
            let time = clock.unix_ms(Duration::from_millis(passed), wall, log_ms);
            time.saturating_sub(begin)
        };
        steps.iter().map(after).collect()
    }

    #[test]
    fn a_wall_clock_that_jumps_changes_next_to_nothing() {
        let hour = HOUR.cast_signed();
        let steps = [
            (0, 0),
            (1000, hour),
            (1000, hour),
            (1000, 0),
            (1000, -hour),
            (500, 0),
        ];
        assert_eq!(times(&steps, 0), [0, 1010, 2020, 3010, 4000, 4500]);
    }

    #[test]
    fn time_continues_from_a_log_that_is_ahead_until_both_meet() {
        let ahead = 100 * DAY + 60_000;
        let steps = [(0, 0), (10_000, 0), (90_000, 0), (DAY, 0)];
        assert_eq!(times(&steps, ahead), [60_000, 69_900, 159_000, DAY + 100_000]);
    }

    #[test]
    fn a_date_that_was_set_late_is_taken_once_it_stays() {
        let days = (5 * DAY).cast_signed();
        let steps = [(0, -days), (2000, 0), (300_000, 0), (300_000, 0), (1000, 0)];
        assert_eq!(times(&steps, 0), [0, 0, 0, 602_000, 603_000]);
    }

    #[test]
    fn time_is_not_lost_between_many_entries() {
        let clock = Clock::default();
        let at = |micros| clock.unix_ms(Duration::from_micros(micros), DAY, 2 * DAY);
        let last = (0..=1_000_000).step_by(300).map(at).last();
        assert_eq!(last, Some(2 * DAY + 989));
    }
}

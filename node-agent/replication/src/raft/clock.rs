//! The time of the log: what the leader stamps entries with.
//!
//! Leases and lifetimes end by this time, so it has to pass as fast as real time does, whatever wall clocks
//! say: they jump, and those of two members differ. A member therefore reads its wall clock once, when it
//! starts, and counts on from there by the time since its machine was booted, which never jumps.
//!
//! - The member's time follows the wall clock, but is corrected by at most 1 % of the time that passes.
//!   Whoever holds a lease has to allow for that much anyway.
//! - A wall clock that is off by more than [`FAR_OFF`] for [`FAR_OFF_FOR`] is believed: it was set right
//!   after the member had started without a date, or with that of another time zone. At 1 % the date would be
//!   wrong for weeks, or for ever.
//! - Where the log is ahead of this member's time (another leader's was), it goes on from there, a little
//!   slower than real time, until both meet. It never stands still.
//! - An outage is real time, too. A service whose clients renew what they hold gives them time to do so
//!   before it lets the time go on ([`Replica::propose_until`](crate::Replica::propose_until)).

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The log's time may be faster or slower than real time by one part in this many.
const CORRECTION: u32 = 100;
/// The wall clock is compared with the member's time at most this often.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// After a longer pause, the correction is reckoned as if only this much time had passed.
const LOOK_EVERY_MAX: Duration = Duration::from_secs(10);
/// A wall clock that differs by more than this has not drifted: it is set wrong, or was at the start.
const FAR_OFF: Duration = Duration::from_secs(600);
/// How long the wall clock must stay that far off before it is believed.
const FAR_OFF_FOR: Duration = Duration::from_secs(600);

/// A member's reckoning of the log's time.
#[derive(Debug, Default)]
pub(crate) struct Clock(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    /// This member's time since the Unix epoch, and the uptime of that moment.
    own: Option<(Duration, Duration)>,
    /// The last time stamp of the log that was ahead of this member's time, and the uptime when it was seen.
    log: Option<(Duration, Duration)>,
    /// The uptime at which the wall clock was first seen to be far off; none while it is not.
    far_off: Option<Duration>,
}

impl Clock {
    /// The time of an entry that is ordered now, in milliseconds since the Unix epoch. `now` is the time
    /// since the machine was booted, `wall_ms` what its wall clock says, `log_ms` the time of the last entry
    /// that is applied.
    pub(crate) fn unix_ms(&self, now: Duration, wall_ms: u64, log_ms: u64) -> u64 {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let own = known.own(now, Duration::from_millis(wall_ms));
        let log = known.log(now, Duration::from_millis(log_ms), own);
        u64::try_from(own.max(log).as_millis()).unwrap_or(u64::MAX)
    }
}

impl Known {
    fn own(&mut self, now: Duration, wall: Duration) -> Duration {
        let (time, at) = *self.own.get_or_insert((wall, now));
        let passed = now.saturating_sub(at);
        let time = time + passed;
        if passed < LOOK_EVERY {
            return time;
        }
        let is_far_off = wall.abs_diff(time) > FAR_OFF;
        self.far_off = is_far_off.then(|| self.far_off.unwrap_or(now));
        let is_believed = self
            .far_off
            .is_some_and(|since| now.saturating_sub(since) >= FAR_OFF_FOR);
        let most = passed.min(LOOK_EVERY_MAX) / CORRECTION;
        let time = if is_believed {
            wall
        } else {
            wall.clamp(time.saturating_sub(most), time + most)
        };
        self.own = Some((time, now));
        time
    }

    fn log(&mut self, now: Duration, applied: Duration, own: Duration) -> Duration {
        let goes_on = |(time, at): (Duration, Duration)| {
            let passed = now.saturating_sub(at);
            time + passed - passed / CORRECTION
        };
        let log = self.log.map_or(Duration::ZERO, goes_on);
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

    /// What the clock says after each step, in milliseconds since the test began. A step is how many
    /// milliseconds pass, and how many the wall clock is ahead then.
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
    fn time_goes_on_from_a_log_that_is_ahead_until_both_meet() {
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

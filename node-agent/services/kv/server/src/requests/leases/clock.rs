//! The clock of the leader's lease timers, which stops while the leader has no quorum. Pure.
//!
//! Clients cannot renew leases during such a pause, so it must not use up their TTLs. After each contact with a quorum the
//! clock runs for a limited time, which follows the intervals between the contacts. So it keeps real time on a link of any
//! speed. It never runs faster than real time, and a pause delays it by its own length at most.

/// How long the clock runs after a contact, at least. It is a quarter of the shortest TTL.
const RUN_MS_MIN: u64 = 250;

/// Converts milliseconds of a monotonic clock into milliseconds with a quorum.
#[derive(Debug, Default)]
pub(crate) struct LeaseClock {
    /// The real time of the last contact.
    contact_at: u64,
    /// This clock's time at that moment.
    counted: u64,
    /// How long it runs from there without another contact.
    run_ms: u64,
}

impl LeaseClock {
    /// This clock's time at the real time `now`.
    pub(crate) fn read(&self, now: u64) -> u64 {
        self.counted + now.saturating_sub(self.contact_at).min(self.run_ms)
    }

    /// Notes that the leader has a quorum at the real time `now`.
    pub(crate) fn contact(&mut self, now: u64) {
        let counted = self.read(now);
        // The limit shrinks slowly, because short and long intervals alternate on a busy link.
        let run_ms = (2 * (counted - self.counted))
            .max(self.run_ms - self.run_ms / 8)
            .max(RUN_MS_MIN);
        *self = Self {
            contact_at: now,
            counted,
            run_ms,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets intervals pass, each of which ends with a contact. Returns the time that the clock has counted.
    fn count(clock: &mut LeaseClock, intervals: &[u64]) -> u64 {
        let before = clock.counted;
        for interval in intervals {
            let now = clock.contact_at + interval;
            let read = clock.read(now);
            clock.contact(now);
            assert_eq!(clock.read(now), read, "the clock jumps");
        }
        clock.counted - before
    }

    #[test]
    fn pauses_in_any_order_delay_the_clock_by_their_own_length_at_most() {
        const PAUSES: [u64; 4] = [0, 400, 3000, 80_000];
        for order in 0..PAUSES.len().pow(6) {
            let mut clock = LeaseClock::default();
            clock.contact(0);
            for pause in (0..6).map(|place| PAUSES[order >> (2 * place) & 3]) {
                let counted = count(&mut clock, &[100 + pause]);
                assert!((100..=100 + pause).contains(&counted), "order {order}: {counted}");
            }
        }
    }

    #[test]
    fn clock_keeps_real_time_on_a_link_of_any_speed() {
        for intervals in [[100; 3], [600; 3], [100, 100, 1600], [20_000; 3]] {
            let mut clock = LeaseClock::default();
            count(&mut clock, &intervals.repeat(8));
            assert_eq!(count(&mut clock, &intervals), intervals.iter().sum::<u64>());
        }
    }

    #[test]
    fn outages_use_up_little_of_a_ttl_once_the_link_is_fast_again() {
        let mut clock = LeaseClock::default();
        count(&mut clock, &[[2000; 30], [100; 30]].concat());
        assert_eq!(count(&mut clock, &[80_000, 80_000]), 3 * RUN_MS_MIN);
    }
}

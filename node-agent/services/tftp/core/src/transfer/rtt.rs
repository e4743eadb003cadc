//! The adaptive retransmission timeout of RFC 6298, which RFC 1123 §4.2.3.2 requires for TFTP.

use std::time::Duration;

/// The timeout before the first measurement (RFC 6298 §2).
const INITIAL: Duration = Duration::from_secs(1);
/// The minimum timeout: 200 ms as in Linux TCP, instead of RFC 6298's 1 s. A loss on a LAN is then barely noticeable,
/// and any reasonable client still has time to write a block.
const MIN: Duration = Duration::from_millis(200);
/// The maximum timeout. It is below the time after which the least patient client gives up (UEFI: 4 s × 6).
const MAX: Duration = Duration::from_secs(8);

/// The retransmission timeout and the round-trip estimates that it is computed from.
#[derive(Debug, Clone)]
pub(super) struct RetransmitTimer {
    smoothed: Option<Duration>,
    variation: Duration,
    timeout: Duration,
    /// The timeout that the client requested (RFC 2349).
    agreed: Option<Duration>,
    max: Duration,
}

impl RetransmitTimer {
    /// Creates a timer. `agreed` is the timeout that the client requested (RFC 2349), if any.
    ///
    /// The first retransmission still follows the measured round trip. A timeout nearly always means a lost packet, and
    /// curl (which requests 6 s) and U-Boot (5 s) would otherwise stall that long after each loss. Later
    /// retransmissions use the requested timeout.
    pub(super) fn new(agreed: Option<Duration>) -> Self {
        let max = agreed.unwrap_or(MAX).max(MIN);
        Self {
            smoothed: None,
            variation: Duration::ZERO,
            timeout: INITIAL.min(max),
            agreed,
            max,
        }
    }

    /// Lowers the current timeout to at most `timeout`.
    pub(super) fn hurry(&mut self, timeout: Duration) {
        self.timeout = self.timeout.min(timeout);
    }

    /// The current retransmission timeout.
    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The smoothed round trip, once measured.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.smoothed
    }

    /// Adds a round-trip sample (RFC 6298 §2.2 and §2.3). Samples of retransmitted blocks are ambiguous and must not be
    /// passed (Karn's algorithm).
    pub(super) fn measured(&mut self, sample: Duration) {
        let smoothed = match self.smoothed {
            None => {
                self.variation = sample / 2;
                sample
            }
            Some(smoothed) => {
                self.variation = (self.variation * 3 + smoothed.abs_diff(sample)) / 4;
                (smoothed * 7 + sample) / 8
            }
        };
        self.smoothed = Some(smoothed);
        self.timeout = (smoothed + self.variation * 4).clamp(MIN, self.max);
    }

    /// Backs off after a timeout, until the next sample: to the requested timeout if there is one, otherwise by
    /// doubling (RFC 6298 §5.5).
    pub(super) fn back_off(&mut self) {
        self.timeout = self.agreed.unwrap_or(self.timeout * 2).min(self.max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn time_out_follows_rfc_6298() {
        let mut timer = RetransmitTimer::new(None);
        assert_eq!(timer.timeout(), ms(1000));
        timer.measured(ms(100));
        assert_eq!(timer.timeout(), ms(300)); // 100 + 4 * 50
        timer.measured(ms(180));
        assert_eq!(timer.timeout(), ms(340)); // 7/8 * 100 + 1/8 * 180 + 4 * (3/4 * 50 + 1/4 * 80)
        timer.measured(ms(0));
        assert!(timer.timeout() < ms(500));
    }

    #[test]
    fn time_out_backs_off_between_its_bounds() {
        let mut timer = RetransmitTimer::new(None);
        timer.measured(ms(1));
        assert_eq!(timer.timeout(), ms(200));
        let waits: Vec<_> = (0..7)
            .map(|_| {
                timer.back_off();
                timer.timeout().as_millis()
            })
            .collect();
        assert_eq!(waits, [400, 800, 1600, 3200, 6400, 8000, 8000]);
        timer.measured(ms(1));
        assert_eq!(timer.timeout(), ms(200));
    }

    #[test]
    fn agreed_interval_counts_after_the_first_time_out() {
        for seconds in [1, 3, 20] {
            let mut timer = RetransmitTimer::new(Some(Duration::from_secs(seconds)));
            assert_eq!(timer.timeout(), ms(1000));
            timer.measured(ms(1));
            assert_eq!(timer.timeout(), ms(200));
            for _ in 0..3 {
                timer.back_off();
                assert_eq!(timer.timeout(), ms(seconds * 1000));
            }
        }
    }
}

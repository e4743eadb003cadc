//! Detects that this process was paused. Datagrams that queued in its socket meanwhile are stale, and their clients may
//! be gone.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How often the clock is sampled.
const TICK: Duration = Duration::from_millis(250);
/// A gap longer than this between two clock samples means that the process was paused. Scheduling delays are shorter,
/// even on a busy machine.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Detects pauses of this process. Clones share the state.
#[derive(Clone)]
pub(super) struct PauseDetector(Arc<Mutex<Ticks>>);

struct Ticks {
    last: Instant,
    stale_until: Instant,
}

impl Ticks {
    /// Records a clock sample. Returns whether the process has just resumed from a pause.
    fn observe(&mut self, now: Instant) -> bool {
        if now.saturating_duration_since(self.last) > PAUSE_MIN {
            self.stale_until = now + TICK;
        }
        self.last = now;
        now < self.stale_until
    }
}

impl PauseDetector {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self(Arc::new(Mutex::new(Ticks {
            last: now,
            stale_until: now,
        })))
    }

    /// Whether datagrams received now may have been queued during a pause.
    pub(super) fn was_just_paused(&self) -> bool {
        self.0.lock().observe(Instant::now())
    }

    /// Samples the clock regularly, so that idle time is not mistaken for a pause. Never returns.
    pub(super) async fn run(self) {
        let mut interval = tokio::time::interval(TICK);
        loop {
            interval.tick().await;
            self.was_just_paused();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queued_datagrams_are_stale_just_after_a_pause() {
        let begin = Instant::now();
        let mut ticks = Ticks {
            last: begin,
            stale_until: begin,
        };
        let after = |ms| begin + Duration::from_millis(ms);
        assert!(!ticks.observe(after(250)));
        assert!(!ticks.observe(after(1250)), "late, but no pause");
        assert!(ticks.observe(after(3000)));
        assert!(
            ticks.observe(after(3200)),
            "the queue is read in more than one go"
        );
        assert!(!ticks.observe(after(3250)));
    }
}

//! Measures for how long this process did not run, as under swapping or a busy hypervisor. A leader needs that to tell its own
//! delays from its followers'.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A member *keeps pausing* while it has had this many pauses within [`RECENT`].
const REPEATS: usize = 3;
const RECENT: Duration = Duration::from_secs(15);

/// The pauses of Raft's threads. Only they may call [`Pauses::total`] and [`Pauses::last_end`], because each call proves that
/// its thread runs.
#[derive(Debug)]
pub(crate) struct Pauses {
    /// A shorter gap between two calls is no pause.
    shortest: Duration,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    ran: Instant,
    total: Duration,
    /// The end and the length of the last pauses, newest first.
    last: [Option<(Instant, Duration)>; REPEATS],
}

impl Pauses {
    pub(crate) fn new(shortest: Duration) -> Self {
        let state = State {
            ran: Instant::now(),
            total: Duration::ZERO,
            last: [None; REPEATS],
        };
        Self {
            shortest,
            state: Mutex::new(state),
        }
    }

    /// The sum of all pauses until `now`.
    pub(crate) fn total(&self, now: Instant) -> Duration {
        let mut state = self.state.lock();
        let gap = now.saturating_duration_since(state.ran);
        state.ran = state.ran.max(now);
        if gap > self.shortest {
            state.total += gap;
            state.last.rotate_right(1);
            state.last[0] = Some((now, gap));
        }
        state.total
    }

    /// The shortest of the recent pauses, if this member keeps pausing.
    pub(crate) fn recurring(&self, now: Instant) -> Option<Duration> {
        let recent = |pause: Option<(Instant, Duration)>| pause.filter(|(end, _)| now - *end <= RECENT);
        let lengths = self.state.lock().last.map(|pause| Some(recent(pause)?.1));
        lengths.into_iter().min()?
    }

    /// When the last pause ended. That is `now` if the caller is the first task to run after it.
    pub(crate) fn last_end(&self, now: Instant) -> Option<Instant> {
        self.total(now);
        self.state.lock().last[0].map(|(end, _)| end)
    }

    /// Keeps an idle member from counting as paused. Never returns.
    pub(crate) async fn watch(&self) {
        loop {
            base::next_tick(self.shortest / 2).await;
            self.total(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_task_to_run_after_a_pause_sees_it() {
        let pauses = Pauses::new(Duration::from_secs(100));
        let resumed = Instant::now() + Duration::from_secs(200);
        assert_eq!(pauses.last_end(Instant::now()), None);
        assert_eq!(pauses.last_end(resumed), Some(resumed));
    }
}

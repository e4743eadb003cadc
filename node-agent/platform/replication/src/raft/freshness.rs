//! Tracks whether a follower's state is up to date. Receiving heartbeats is not enough: the follower may be a new
//! member that has no data yet, or have a full disk.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

/// A follower counts as up to date while it has applied everything that was committed this long ago. The time is longer
/// than an election takes.
const LAG_MAX: Duration = Duration::from_secs(3);

/// A follower is stuck if it hears its leader, and lacks what was committed this long ago.
const STUCK_AFTER: Duration = Duration::from_secs(10);

/// Compares the applied index with the commit indexes in the leader's heartbeats.
#[derive(Debug, Default)]
pub(crate) struct Freshness {
    /// A commit index that has not been applied yet, and when it was received.
    awaited: Option<(u64, Instant)>,
    /// Everything that was committed at this time is applied.
    complete_at: Option<Instant>,
    heard_at: Option<Instant>,
    /// When each heartbeat arrived that is still being handled.
    unanswered: Vec<Weak<Instant>>,
}

impl Freshness {
    /// Records the commit index of a heartbeat.
    pub(crate) fn hear(&mut self, committed: u64, applied: u64, now: Instant) {
        self.heard_at = Some(now);
        match self.awaited {
            Some((index, _)) if applied < index => return,
            Some((_, came)) => self.complete_at = Some(came),
            None => {}
        }
        self.awaited = (applied < committed).then_some((committed, now));
        if self.awaited.is_none() {
            self.complete_at = Some(now);
        }
    }

    /// Records a heartbeat's arrival. Keep the result until the response: a vote that waits for a stalled disk blocks
    /// that heartbeat, and hides the later ones.
    pub(crate) fn answering(&mut self) -> Arc<Instant> {
        let came = Arc::new(Instant::now());
        self.unanswered.retain(|came| came.strong_count() > 0);
        self.unanswered.push(Arc::downgrade(&came));
        came
    }

    /// Whether the follower has been up to date at any time since its start.
    pub(crate) const fn has_been_current(&self) -> bool {
        self.complete_at.is_some()
    }

    /// Whether a quorum has long gone on without this follower, and still does.
    pub(crate) fn is_stuck(&self, slack: Duration) -> bool {
        let lag = self.awaited.zip(self.heard_at);
        let mut unanswered = self.unanswered.iter().filter_map(Weak::upgrade);
        unanswered.any(|came| came.elapsed() >= STUCK_AFTER + slack)
            || lag.is_some_and(|((_, came), heard)| {
                heard - came >= STUCK_AFTER + slack && heard.elapsed() < LAG_MAX + slack
            })
    }

    pub(crate) fn is_current(&self, now: Instant, slack: Duration) -> bool {
        self.complete_at
            .is_some_and(|at| now.duration_since(at) < LAG_MAX + slack)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_follower_is_current_and_an_empty_or_stuck_one_is_not() {
        let (mut freshness, start) = (Freshness::default(), Instant::now());
        for (second, committed, applied, is_current) in [
            (0, 100, 0, false),
            (1, 110, 50, false),
            (2, 120, 115, true),
            (3, 130, 125, true),
            (4, 140, 135, true),
            (7, 150, 135, false),
            (9, 160, 145, false),
            (10, 160, 160, true),
        ] {
            let now = start + Duration::from_secs(second);
            freshness.hear(committed, applied, now);
            assert_eq!(
                freshness.is_current(now, Duration::ZERO),
                is_current,
                "at {second} s"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn follower_is_stuck_only_while_it_hears_a_leader_and_lags_far_behind() {
        let mut freshness = Freshness::default();
        for (seconds, applied, is_stuck) in [
            (0, Some(0), false),
            (9, Some(0), false),
            (1, Some(0), true),
            (3, None, false),
            (1, Some(0), true),
            (1, Some(5), false),
        ] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            if let Some(applied) = applied {
                freshness.hear(5, applied, Instant::now());
            }
            assert_eq!(freshness.is_stuck(Duration::ZERO), is_stuck);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn follower_is_stuck_while_it_cannot_answer_a_heartbeat() {
        let mut freshness = Freshness::default();
        let answering = freshness.answering();
        assert!(!freshness.is_stuck(Duration::ZERO));
        tokio::time::advance(STUCK_AFTER).await;
        assert!(freshness.is_stuck(Duration::ZERO));
        drop(answering);
        assert!(!freshness.is_stuck(Duration::ZERO));
    }
}

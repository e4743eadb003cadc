//! The leader's timers: when the loop must wake up, and which downloads are due.

use std::cmp::Reverse;
use std::time::Duration;

use tftp_core::transfer::End;

use super::Leader;

impl Leader {
    /// Fires the timers of the downloads that are due.
    pub(super) fn fire(&mut self) {
        let now = self.now();
        while let Some(Reverse((at, id))) = self.timers.peek().copied()
            && at <= now
        {
            self.timers.pop();
            let Some(key) = self.keys.get(&id).copied() else {
                continue;
            };
            let Some(session) = self.sessions.get_mut(&key) else {
                continue;
            };
            if session.scheduled != at {
                continue;
            }
            session.scheduled = Duration::MAX;
            if session.fire(now) {
                self.end(key, End::Idle);
            } else {
                self.drain_outputs(key);
            }
        }
    }

    /// The time at which the loop must wake up even if no packet arrives.
    pub(super) fn next_wake(&mut self) -> Duration {
        // The timer of a download that has ended would wake the loop for nothing.
        while let Some(Reverse((_, id))) = self.timers.peek()
            && !self.keys.contains_key(id)
        {
            self.timers.pop();
        }
        let timer = self
            .timers
            .peek()
            .map_or(Duration::from_secs(3600), |Reverse((at, _))| *at);
        let publish = if self.unpublished.is_empty() {
            Duration::MAX
        } else {
            self.next_publish_at()
        };
        let close = if self.closing.is_empty() || self.close_runs {
            Duration::MAX
        } else {
            self.close_at
        };
        timer
            .min(publish)
            .min(close)
            .min(self.incoming.deadline.unwrap_or(Duration::MAX))
    }
}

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
            if let Some(&key) = self.keys.get(&id)
                && let Some(session) = self.sessions.get_mut(&key)
                && session.scheduled == at
            {
                session.scheduled = Duration::MAX;
                match session.fire(now) {
                    true => self.end(key, End::Idle),
                    false => self.drain_outputs(key),
                }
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
        let timer = self.timers.peek().map(|Reverse((at, _))| *at);
        let publish = (!self.unpublished.is_empty()).then(|| self.next_publish_at());
        let close = (!self.closing.is_empty() && !self.close_runs).then_some(self.close_at);
        let others = [publish, close, self.incoming.deadline].into_iter().flatten();
        others.fold(timer.unwrap_or(Duration::from_secs(3600)), Duration::min)
    }
}

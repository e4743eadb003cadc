//! A voter's promise to elect no other leader for a while. A leader's [`Lease`](super::leadership::Lease) lasts while a
//! quorum is bound by it.
//!
//! Each message of a leader renews the promise, for as long as the leader asks. A restarted voter does not know what it
//! promised last, so it waits for its *limit*, which it never exceeds in a response. A limit above that of the timing
//! profiles is stored before it is used.
//!
//! The lease is 90 % of the promise, counted from the *sending* of the heartbeat.

use std::sync::Arc;
use std::time::Duration;

use base::blocking;
use tokio::sync::{Mutex, MutexGuard, Notify};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use crate::contract::group::NodeId;
use crate::raft::timers::{PROMISE_MAX, Timers};
use crate::storage::data_dir::DataDir;
use crate::storage::types::Vote;

/// The stored limit shrinks to the longest promise of an interval of this length. It exceeds [`PROMISE_MAX`].
const LIMIT_INTERVAL: Duration = Duration::from_secs(15);

/// This member's promise. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Promise {
    given: Arc<Mutex<Given>>,
    exceeds_limit: Arc<Notify>,
}

/// What this member has promised, and to whom.
#[derive(Debug)]
pub(crate) struct Given {
    /// `None` until a leader has called since the start.
    to: Option<Vote>,
    pub(crate) until: Instant,
    /// Whether that leader has given up its lease in a leadership transfer.
    pub(crate) is_released: bool,
    limit: Duration,
    /// The longest promise in the current [`LIMIT_INTERVAL`].
    longest: Duration,
}

impl Given {
    fn after_restart(limit: Duration, until: Instant) -> Self {
        Self {
            to: None,
            until,
            is_released: false,
            limit,
            longest: Duration::ZERO,
        }
    }

    /// Whether this member must refuse `candidate`. A leader that campaigns has given up its own lease.
    pub(crate) fn excludes(&self, candidate: NodeId, now: Instant) -> bool {
        now < self.until && !self.is_released && self.to.is_none_or(|to| to.leader_id.node_id != candidate)
    }

    /// Ends the promise at the request of `leader`.
    pub(crate) fn release(&mut self, leader: Vote) {
        self.is_released |= self.to == Some(leader);
    }

    fn renew(&mut self, leader: Vote, length: Duration, now: Instant) -> Duration {
        match self.to {
            Some(to) if leader < to => return Duration::ZERO,
            // The election of a later leader proves that the former one's lease is over.
            Some(to) if to < leader => (self.until, self.is_released) = (now, false),
            _ => {}
        }
        self.to = Some(leader);
        self.until = self.until.max(now + length);
        self.longest = self.longest.max(length);
        length.min(self.limit)
    }

    /// Returns the limit to store. A lower one applies at once, and a higher one only when it is stored.
    fn next_limit(&mut self, now: Instant) -> Duration {
        let needed = std::mem::take(&mut self.longest).max(self.until - now);
        let mut limit = Timers::longest_promise();
        while limit < needed {
            limit *= 2;
        }
        self.limit = self.limit.min(limit);
        limit
    }
}

impl Promise {
    /// Assumes that this member promised its limit just before its former run had `ended`, if the group `has_other_voters`.
    pub(crate) fn of_former_run(data: &DataDir, ended: Instant, has_other_voters: bool) -> Self {
        let stored = data.promise_limit().unwrap_or(Some(PROMISE_MAX));
        let limit = stored.unwrap_or_else(Timers::longest_promise).min(PROMISE_MAX);
        let wait = if has_other_voters { limit } else { Duration::ZERO };
        #[cfg(simulation)]
        let wait = crate::platform::simulated::remembered(wait);
        Self {
            given: Arc::new(Mutex::new(Given::after_restart(limit, ended + wait))),
            exceeds_limit: Arc::default(),
        }
    }

    /// Keeps leaders from renewing the promise. Hold the guard from the decision to vote until Raft has the vote.
    pub(crate) async fn lock(&self) -> MutexGuard<'_, Given> {
        self.given.lock().await
    }

    /// Promises `length` from now. Returns the part that `leader` may rely on, because it would survive a restart.
    pub(crate) async fn renew(&self, leader: Vote, length: Duration) -> Duration {
        let (mut given, length) = (self.lock().await, length.min(PROMISE_MAX));
        if length > given.limit {
            self.exceeds_limit.notify_one();
        }
        given.renew(leader, length, Instant::now())
    }

    /// Keeps the stored limit just above what leaders ask for. Never returns.
    pub(crate) async fn store_limits(self, data: DataDir) {
        let mut stored = Some(self.lock().await.limit);
        loop {
            timeout(LIMIT_INTERVAL, self.exceeds_limit.notified()).await.ok();
            let (limit, data) = (self.lock().await.next_limit(Instant::now()), data.clone());
            if stored.replace(limit) == Some(limit) {
                continue;
            }
            let raised = Some(limit).filter(|limit| *limit > Timers::longest_promise());
            match blocking(move || data.set_promise_limit(raised)).await.flatten() {
                Ok(()) => self.lock().await.limit = limit,
                Err(error) => {
                    warn!(%error, "cannot store promise.json, so the leader's lease cannot grow");
                    stored = None;
                    sleep(LIMIT_INTERVAL).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn promise_of_the_former_run_passes_while_the_state_loads() {
        let directory = tempfile::tempdir().unwrap();
        let (data, ended) = (DataDir::open(directory.path()).unwrap(), Instant::now());
        for is_bound in [true, false] {
            tokio::time::advance(Timers::longest_promise() * 2 / 3).await;
            let promise = Promise::of_former_run(&data, ended, true);
            assert_eq!(promise.lock().await.excludes(3, Instant::now()), is_bound);
        }
    }

    /// Tries every sequence of six events.
    #[test]
    fn voter_refuses_rivals_while_its_leader_relies_on_it_whatever_restarts_and_limits_intervene() {
        const EVENTS: u32 = 8;
        let ms = Duration::from_millis;
        for sequence in 0..EVENTS.pow(6) {
            let (mut now, mut stored, mut storing) = (Instant::now(), Timers::longest_promise(), None);
            let (mut given, mut relied) = (Given::after_restart(stored, now), now);
            let (leader, former) = (Vote::new_committed(2, 1), Vote::new_committed(1, 2));
            for place in 0..6 {
                match sequence / EVENTS.pow(place) % EVENTS {
                    0 => relied = relied.max(now + given.renew(leader, ms(200), now)),
                    1 => relied = relied.max(now + given.renew(leader, ms(3000), now)),
                    2 => now += ms(700),
                    3 => storing = storing.or_else(|| Some(given.next_limit(now))),
                    4 => {
                        stored = storing
                            .take()
                            .inspect(|limit| given.limit = *limit)
                            .unwrap_or(stored)
                    }
                    5 => stored = storing.unwrap_or(stored),
                    6 => given.release(former),
                    _ => (given, storing) = (Given::after_restart(stored, now + stored), None),
                }
                assert!(relied <= now || given.excludes(3, relied - ms(1)), "{sequence:o}");
                assert!(!given.excludes(3, now + PROMISE_MAX), "{sequence:o}");
            }
        }
    }

    #[tokio::test]
    async fn restarted_voter_waits_for_its_stored_limit_and_the_longest_if_that_is_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let (data, path) = (
            DataDir::open(directory.path()).unwrap(),
            directory.path().join("promise.json"),
        );
        let limit = async || {
            Promise::of_former_run(&data, Instant::now(), true)
                .lock()
                .await
                .limit
                .as_millis()
        };
        assert_eq!(limit().await, 600);
        data.set_promise_limit(Some(Duration::from_millis(2400))).unwrap();
        assert_eq!(limit().await, 2400);
        let text = std::fs::read_to_string(&path).unwrap();
        let crc = crc32c::crc32c(br#"{"limitMs":2400}"#);
        assert_eq!(
            text.replace(char::is_whitespace, ""),
            format!(r#"{{"limitMs":2400,"crc":{crc}}}"#)
        );
        std::fs::write(&path, text.replace("2400", "1400")).unwrap();
        assert_eq!(limit().await, PROMISE_MAX.as_millis());
    }
}

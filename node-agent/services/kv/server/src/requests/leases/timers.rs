//! The leader's timers for leader-timed leases. Pure.
//!
//! They exist only in memory. A new leader starts each at its full TTL, which ends later than any renewal that an earlier
//! leader has acknowledged. After a planned transfer, it shortens them to what was left at its predecessor. Times are milliseconds of the clock in `clock.rs`.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::{KvState, LeaseStart, Owner};

use crate::requests::peer::{LeaseQuery, LeaseStatus};

/// Timers of revoked leases are dropped once they outnumber the others by this many.
const STALE_TIMERS_MAX: usize = 1024;
/// Maximum number of leases that one log entry expires.
const EXPIRED_AT_ONCE: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct LeaseTimers {
    /// The Raft term that the timers belong to.
    term: u64,
    /// Leases that started before this log index have a timer, or are expiring.
    next_index: u64,
    ends: BTreeMap<LeaseStart, u64>,
    /// The same timers by their ends.
    due: BTreeSet<(u64, LeaseStart)>,
    /// The leases whose expiry may be in the log. They can no longer be renewed.
    expiring: BTreeSet<LeaseStart>,
    /// The leases that were renewed in this term, until [`LeaseTimers::inherit`] has been called.
    renewed: Option<BTreeSet<LeaseStart>>,
    is_handed_over: bool,
}

/// Leases, each with the milliseconds that it has left.
pub(crate) type TimeLeft = Vec<(LeaseStart, u64)>;

impl LeaseTimers {
    /// Starts the timers of new leases. Call it before the methods below.
    pub(crate) fn follow(&mut self, state: &KvState, term: u64, now: u64) {
        if term != self.term {
            *self = Self {
                term,
                renewed: Some(BTreeSet::new()),
                ..Self::default()
            };
        }
        if self.ends.len() > 2 * state.leader_timed_leases() + STALE_TIMERS_MAX {
            self.ends.retain(|start, _| exists(state, *start));
            self.due.retain(|(_, start)| exists(state, *start));
        }
        for start in state.leases_started_from(self.next_index) {
            self.next_index = start.index + 1;
            self.set(state, start, now);
        }
    }

    fn set(&mut self, state: &KvState, start: LeaseStart, now: u64) {
        self.end_at(
            start,
            now.saturating_add(state.lease_ttl(start.lease).unwrap_or_default()),
        );
    }

    fn end_at(&mut self, start: LeaseStart, ends: u64) {
        if let Some(before) = self.ends.insert(start, ends) {
            self.due.remove(&(before, start));
        }
        self.due.insert((ends, start));
    }

    /// Answers a query, and renews the lease if the query asks for that.
    pub(crate) fn answer(&mut self, state: &KvState, query: LeaseQuery, now: u64) -> LeaseStatus {
        let Some(ttl_ms) = state.lease_ttl(query.lease) else {
            return LeaseStatus::Missing;
        };
        if query.owner != Owner::NONE && state.is_foreign_lease(query.lease, query.owner) {
            return LeaseStatus::Foreign;
        }
        let Some(start) = state.lease_start(query.lease) else {
            return LeaseStatus::LogTimed;
        };
        if query.renews && self.ends.contains_key(&start) {
            self.set(state, start, now);
            if let Some(renewed) = &mut self.renewed {
                renewed.insert(start);
            }
        }
        match self.ends.get(&start) {
            Some(ends) => LeaseStatus::Running {
                ttl_ms,
                remaining_ms: ends.saturating_sub(now),
            },
            None => LeaseStatus::Expiring,
        }
    }

    /// The leases to expire now. They are returned again until the state no longer has them.
    pub(crate) fn expiring(&mut self, state: &KvState, now: u64) -> Vec<LeaseStart> {
        self.expiring.retain(|start| exists(state, *start));
        while self.expiring.len() < EXPIRED_AT_ONCE
            && self.next_end().is_some_and(|ends| ends < now)
            && let Some((_, start)) = self.due.pop_first()
        {
            self.ends.remove(&start);
            self.expiring
                .extend(Some(start).filter(|start| exists(state, *start)));
        }
        self.expiring.iter().copied().collect()
    }

    /// Gives the timers of `term` to the next leader.
    pub(crate) fn hand_over(&mut self, term: u64, now: u64) -> TimeLeft {
        if term != self.term {
            return Vec::new();
        }
        self.is_handed_over = true;
        let running = self
            .ends
            .iter()
            .map(|(start, ends)| (*start, ends.saturating_sub(now)));
        running
            .chain(self.expiring.iter().map(|start| (*start, 0)))
            .collect()
    }

    /// Whether the next leader has these timers, and would not know of another renewal.
    pub(crate) const fn is_handed_over(&self) -> bool {
        self.is_handed_over
    }

    /// Continues the previous leader's timers in `term`. Only the first call of a term has an effect.
    pub(crate) fn inherit(&mut self, term: u64, timers: TimeLeft, now: u64) {
        let Some(renewed) = self.renewed.take_if(|_| term == self.term) else {
            return;
        };
        for (start, left) in timers {
            let ends = now.saturating_add(left);
            if !renewed.contains(&start) && self.ends.get(&start).is_some_and(|own| ends < *own) {
                self.end_at(start, ends);
            }
        }
    }

    /// When the next timer ends.
    pub(crate) fn next_end(&self) -> Option<u64> {
        self.due.first().map(|(ends, _)| *ends)
    }
}

fn exists(state: &KvState, start: LeaseStart) -> bool {
    state.lease_start(start.lease) == Some(start)
}

#[cfg(test)]
mod tests {
    use kv_core::{Change, Command, NewLease, Request};
    use replication::{LogTime, State as _};

    use super::*;

    const RENEW: LeaseQuery = LeaseQuery {
        lease: 7,
        owner: Owner::NONE,
        renews: true,
    };
    const GRANT: Change = Change::OpenLease(NewLease {
        lease: 7,
        above: 0,
        ttl_ms: 100,
    });

    fn apply(state: &mut KvState, index: u64, change: Change) {
        let request = Request {
            session: 0,
            seq: 0,
            floor: 0,
            change,
        };
        state.apply(LogTime { unix_ms: 0, index }, Command::Batch(vec![request]));
    }

    fn granted() -> (KvState, LeaseTimers) {
        let (mut state, mut timers) = (KvState::default(), LeaseTimers::default());
        apply(&mut state, 1, GRANT);
        timers.follow(&state, 1, 0);
        (state, timers)
    }

    #[test]
    fn lease_whose_expiry_may_be_in_the_log_is_not_renewed() {
        let (state, mut timers) = granted();
        timers.answer(&state, RENEW, 90);
        assert_eq!(timers.expiring(&state, 190), []);
        assert_eq!(timers.expiring(&state, 191).len(), 1);
        timers.follow(&state, 1, 192);
        assert_eq!(timers.answer(&state, RENEW, 192), LeaseStatus::Expiring);

        // In a later term, that entry has been applied or is lost.
        timers.follow(&state, 2, 500);
        assert_eq!(timers.expiring(&state, 600), []);
        assert_eq!(timers.expiring(&state, 601).len(), 1);
    }

    #[test]
    fn lease_keeps_its_end_through_a_transfer_unless_it_was_renewed_meanwhile() {
        for (is_renewed, ends) in [(false, 1035), (true, 1102)] {
            let ((state, mut old), mut new) = (granted(), LeaseTimers::default());
            new.follow(&state, 2, 1000);
            if is_renewed {
                new.answer(&state, RENEW, 1002);
            }
            assert_eq!((old.hand_over(3, 70), old.is_handed_over()), (vec![], false));
            new.inherit(2, old.hand_over(1, 70), 1005);
            assert_eq!((new.next_end(), old.is_handed_over()), (Some(ends), true));
            new.inherit(2, old.hand_over(1, 99), 1006);
            assert_eq!(new.next_end(), Some(ends));
        }
    }

    #[test]
    fn expiry_spares_a_lease_that_the_log_has_restarted_meanwhile() {
        for restart in [
            vec![Change::KeepAlive { lease: 7 }],
            vec![Change::Revoke { lease: 7 }, GRANT],
        ] {
            let (mut state, mut timers) = granted();
            let due = timers.expiring(&state, 101);
            restart
                .into_iter()
                .for_each(|change| apply(&mut state, 2, change));
            apply(&mut state, 3, Change::ExpireLeases(due));
            timers.follow(&state, 1, 110);
            assert_eq!((state.leases(), timers.expiring(&state, 210)), (1, vec![]));
        }
    }

    #[test]
    fn timers_of_revoked_leases_do_not_pile_up() {
        let (mut state, mut timers) = granted();
        for index in 2..5000 {
            apply(&mut state, index, Change::Revoke { lease: 7 });
            apply(&mut state, index, GRANT);
            timers.follow(&state, 1, 0);
        }
        assert!(timers.due.len() < 2 * STALE_TIMERS_MAX);
    }
}

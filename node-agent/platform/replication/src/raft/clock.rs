//! A group's two clocks, as one member knows them. No I/O.
//!
//! **The log's clock counts elapsed time,** and drives TTLs. It advances with the leader's uptime, and the other members
//! follow the leader. A member that starts takes it from the first of these sources that exists:
//!
//! 1. a member that has kept counting;
//! 2. its machine's uptime, if the last leader ran on this machine since it was booted;
//! 3. the time that a majority's wall clocks have reached, because no machine has measured the outage;
//! 4. the last entry, which can only make TTLs longer.
//!
//! **The group's wall time is the log's clock plus an offset.** The offset changes only as far as a majority's wall clocks
//! contradict it, in either direction.
//!
//! A clock is kept as its *base*: its reading minus this machine's uptime, in microseconds.

use std::collections::{BTreeMap, BTreeSet};

use crate::contract::group::NodeId;
use crate::storage::facts::{BootId, Facts, Stamp};

/// Clocks that differ by no more than this agree. NTP keeps machines well within it, so their offset stays zero.
const AGREED_US: u64 = 100_000;
/// A member's wall clock is reported as wrong if it is further than this from the group's wall time.
const WRONG_US: u64 = 5_000_000;
/// Wall clocks are read in whole milliseconds.
const MS: i64 = 1000;

/// This machine's clocks at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Now {
    pub(crate) wall_us: i64,
    pub(crate) uptime_us: i64,
    pub(crate) boot: Option<BootId>,
}

/// What a member says about its clocks, in microseconds since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Reading {
    pub(crate) wall_us: i64,
    /// The log's clock, unless the member only estimates it.
    pub(crate) log_us: Option<i64>,
}

/// The bounds of another machine's base. They are a round trip apart.
#[derive(Debug, Clone, Copy)]
struct Bounds {
    low: i64,
    high: i64,
}

/// One member's knowledge of the group's clocks.
#[derive(Debug, Default)]
pub(crate) struct Clock {
    /// The applied facts, and the log's clock at the last applied command.
    facts: Facts,
    applied_ms: u64,
    /// The base of the log's clock. Until `is_set`, it is only a lower bound.
    base: i64,
    is_set: bool,
    own_id: NodeId,
    voters: BTreeSet<NodeId>,
    /// The wall clocks of the other members that respond.
    walls: BTreeMap<NodeId, Bounds>,
}

impl Now {
    const fn wall_base(self) -> i64 {
        self.wall_us - self.uptime_us
    }
}

impl Bounds {
    fn contains(self, base: i64) -> bool {
        (self.low..=self.high).contains(&base)
    }
}

impl Clock {
    /// Follows the applied log.
    pub(crate) const fn set_applied(&mut self, clock_ms: u64, facts: Facts) {
        (self.applied_ms, self.facts) = (clock_ms, facts);
    }

    /// Follows the membership.
    pub(crate) fn set_voters(&mut self, own_id: NodeId, voters: BTreeSet<NodeId>) {
        (self.own_id, self.voters) = (own_id, voters);
    }

    /// Forgets the wall clocks of the members that have left or do not respond.
    pub(crate) fn retain(&mut self, keep: impl Fn(NodeId) -> bool) {
        self.walls.retain(|id, _| keep(*id));
    }

    /// Whether this member counts the log's time, and no longer estimates it.
    pub(crate) const fn is_set(&self) -> bool {
        self.is_set
    }

    /// Makes the estimate final. A leader does so before its first command, whose TTL a better estimate would shorten.
    pub(crate) fn settle(&mut self, now: Now) {
        (self.base, self.is_set) = (self.log_base(now), true);
    }

    /// What this member tells another.
    pub(crate) fn reading(&mut self, now: Now) -> Reading {
        let is_measured = self.is_set || self.base_by_boot(now).is_some();
        Reading {
            wall_us: now.wall_us,
            log_us: is_measured.then(|| self.log_base(now).saturating_add(now.uptime_us)),
        }
    }

    /// Records the response of `peer` to a request that was sent at the uptime `sent_us`.
    pub(crate) fn hear(&mut self, now: Now, sent_us: i64, (peer, leads): (NodeId, bool), reading: Reading) {
        let bounds = |read_us: i64| Bounds {
            low: read_us.saturating_sub(now.uptime_us + MS),
            high: read_us.saturating_sub(sent_us - MS),
        };
        self.walls.insert(peer, bounds(reading.wall_us));
        if let Some(log) = reading.log_us.map(bounds).filter(|_| leads || !self.is_set) {
            // Always taking the lower bound would lose a message's delay at each failover.
            let own = [
                self.log_base(now),
                now.wall_base().saturating_sub(self.offset_us()),
            ];
            self.base = own.into_iter().find(|own| log.contains(*own)).unwrap_or(log.low);
            self.is_set = true;
        }
    }

    /// The log's clock.
    pub(crate) fn log_ms(&mut self, now: Now) -> u64 {
        u64::try_from(self.log_base(now).saturating_add(now.uptime_us) / MS).unwrap_or_default()
    }

    /// The group's wall time.
    pub(crate) fn wall_ms(&mut self, now: Now) -> u64 {
        Stamp::new(self.log_ms(now), self.wall_offset_ms(now)).wall_ms
    }

    /// The times of a command that may advance the log's clock to `latest_ms` at most.
    pub(crate) fn stamp(&mut self, now: Now, latest_ms: u64) -> Stamp {
        let clock_ms = self.log_ms(now).min(latest_ms).max(self.applied_ms);
        // Until the log has facts, a member may read only commands with one time.
        let has_facts = self.facts != Facts::default();
        Stamp::new(clock_ms, if has_facts { self.wall_offset_ms(now) } else { 0 })
    }

    /// The facts that a leader whose members read `format` must commit; `None` if the log has them.
    pub(crate) fn new_facts(&mut self, now: Now, format: u32) -> Option<Facts> {
        let base = self.log_base(now);
        let logged = self
            .base_by_boot(now)
            .filter(|logged| logged.abs_diff(base) <= AGREED_US);
        let facts = Facts {
            format,
            wall_offset_ms: self.wall_offset_ms(now),
            boot: now.boot.map(|boot| (boot, logged.unwrap_or(base))),
        };
        (facts != self.facts).then_some(facts)
    }

    /// The members whose wall clocks are wrong, and by how many milliseconds they are ahead at least.
    pub(crate) fn wrong_clocks(&mut self, now: Now) -> Vec<(NodeId, i64)> {
        let group = self.group_wall_base(now);
        let errors = self
            .all_walls(now)
            .map(|(id, wall)| (id, group.clamp(wall.low, wall.high).saturating_sub(group)));
        let wrong = errors.filter(|(_, ahead)| ahead.unsigned_abs() > WRONG_US);
        wrong.map(|(id, ahead)| (id, ahead / MS)).collect()
    }

    fn log_base(&mut self, now: Now) -> i64 {
        let applied_us = self.applied_ms.cast_signed().saturating_mul(MS);
        self.base = self.base.max(applied_us.saturating_sub(now.uptime_us));
        if self.is_set {
            return self.base;
        }
        let estimate = self.base_by_boot(now).or_else(|| self.base_by_walls(now));
        self.base.max(estimate.unwrap_or(self.base))
    }

    fn base_by_boot(&self, now: Now) -> Option<i64> {
        let (boot, base) = self.facts.boot?;
        (Some(boot) == now.boot).then_some(base)
    }

    fn base_by_walls(&self, now: Now) -> Option<i64> {
        let own = now.wall_base();
        let reached = self
            .majority(now, |wall| wall.low)
            .zip(self.majority(now, |wall| wall.high));
        let wall = match reached {
            Some((low, high)) if !(low..=high).contains(&own) => low,
            None if self.applied_ms > 0 => return None,
            // A majority confirms this machine's clock, or the log has no TTL yet.
            _ => own,
        };
        Some(wall.saturating_sub(self.offset_us()))
    }

    fn group_wall_base(&mut self, now: Now) -> i64 {
        let logged = self.log_base(now).saturating_add(self.offset_us());
        let not_passed = self
            .majority(now, |wall| wall.high.saturating_neg())
            .map(i64::saturating_neg);
        match self.majority(now, |wall| wall.low).zip(not_passed) {
            Some((reached, not_passed)) => self.nearest_voter(now, logged.max(reached).min(not_passed)),
            None if self.is_set => logged,
            None => now.wall_base(),
        }
    }

    /// The voter's wall clock that is nearest to `base`. If the voters that respond disagree, no majority tells which of them
    /// is right, but a time between them is wrong.
    fn nearest_voter(&self, now: Now, base: i64) -> i64 {
        let voting = self.all_walls(now).filter(|(id, _)| self.voters.contains(id));
        let nearest = voting.map(|(_, wall)| base.clamp(wall.low, wall.high));
        nearest.min_by_key(|wall| wall.abs_diff(base)).unwrap_or(base)
    }

    fn wall_offset_ms(&mut self, now: Now) -> i64 {
        let exact = self.group_wall_base(now).saturating_sub(self.log_base(now));
        let mut known = [0, self.offset_us()].into_iter();
        known
            .find(|known| known.abs_diff(exact) <= AGREED_US)
            .unwrap_or(exact)
            / MS
    }

    const fn offset_us(&self) -> i64 {
        self.facts.wall_offset_ms.saturating_mul(MS)
    }

    /// The greatest `value` that the wall clocks of a majority of the voters reach; `None` if no majority responds.
    fn majority(&self, now: Now, value: fn(Bounds) -> i64) -> Option<i64> {
        let voting = self.all_walls(now).filter(|(id, _)| self.voters.contains(id));
        let mut values = Vec::from_iter(voting.map(|(_, wall)| value(wall)));
        values.sort_unstable();
        values.into_iter().nth_back(self.voters.len() / 2)
    }

    fn all_walls(&self, now: Now) -> impl Iterator<Item = (NodeId, Bounds)> {
        let (low, high) = (now.wall_base(), now.wall_base());
        let others = self.walls.iter().map(|(id, wall)| (*id, *wall));
        others.chain([(self.own_id, Bounds { low, high })])
    }
}

#[cfg(test)]
mod tests;

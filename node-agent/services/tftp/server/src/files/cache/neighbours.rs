//! Shares downloads among the edge caches of one site, so that each blob crosses the WAN link once.
//!
//! Rendezvous hashing ranks the caches for each blob. The first reachable cache fetches it from upstream. The others
//! wait while that cache makes progress, then copy the blob from it.

use std::time::Duration;

use parking_lot::Mutex;
use tftp_core::state::ContentHash;
use tokio::time::Instant;

use crate::files::list::{START, hash};

/// How long to wait for the cache that is responsible for a blob (ranked first by rendezvous hashing) to start fetching
/// it.
const START_MAX: Duration = Duration::from_secs(3);
/// How long another cache's download may stall before this cache fetches the blob itself.
const STALL_MAX: Duration = Duration::from_secs(60);
/// How long an unreachable cache is skipped.
const UNREACHABLE_FOR: Duration = Duration::from_secs(30);

/// The edge caches at this site.
pub(super) struct Neighbours<L> {
    /// This cache's address as the other caches know it.
    own: String,
    others: Vec<Neighbour<L>>,
}

/// Another edge cache at the same site.
pub(super) struct Neighbour<L> {
    address: String,
    pub(super) link: L,
    unreachable_until: Mutex<Option<Instant>>,
}

/// Tracks a higher-ranked cache's progress on one blob, to decide how long to wait for it.
pub(super) struct NeighbourWait {
    bytes: u64,
    since: Instant,
}

impl<L> Neighbours<L> {
    pub(super) fn new(own: String, others: Vec<(String, L)>) -> Self {
        let others = others.into_iter().filter(|(address, _)| *address != own);
        Self {
            others: others
                .map(|(address, link)| Neighbour {
                    address,
                    link,
                    unreachable_until: Mutex::default(),
                })
                .collect(),
            own,
        }
    }

    /// Returns the other reachable caches in rank order for `content`, each with whether it ranks before this cache.
    pub(super) fn in_order(&self, content: &ContentHash) -> Vec<(&Neighbour<L>, bool)> {
        let rank = |address: &str| hash(hash(START, address.as_bytes()), &content.0);
        let now = Instant::now();
        let own = rank(&self.own);
        let mut others: Vec<_> = self
            .others
            .iter()
            .filter(|other| !other.is_unreachable(now))
            .map(|other| (rank(&other.address), other))
            .collect();
        others.sort_by_key(|(rank, _)| *rank);
        others
            .into_iter()
            .map(|(rank, other)| (other, rank < own))
            .collect()
    }
}

impl<L> Neighbour<L> {
    fn is_unreachable(&self, now: Instant) -> bool {
        let unreachable_until = self.unreachable_until.lock();
        unreachable_until.is_some_and(|until| now < until)
    }

    /// Marks this neighbour as unreachable for [`UNREACHABLE_FOR`].
    pub(super) fn mark_unreachable(&self) {
        let mut unreachable_until = self.unreachable_until.lock();
        *unreachable_until = Some(Instant::now() + UNREACHABLE_FOR);
    }
}

impl NeighbourWait {
    pub(super) fn new(now: Instant) -> Self {
        Self { bytes: 0, since: now }
    }

    /// Whether to keep waiting for a neighbour that has fetched `bytes` of the blob so far.
    pub(super) fn should_wait(&mut self, bytes: u64, now: Instant) -> bool {
        if bytes > self.bytes {
            *self = Self { bytes, since: now };
        }
        let most = if self.bytes == 0 { START_MAX } else { STALL_MAX };
        now - self.since < most
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_cache_has_the_first_turn_and_all_agree_on_it() {
        let names = ["a:1", "b:1", "c:1"];
        let near =
            |own: &str| Neighbours::new(own.to_owned(), names.map(|name| (name.to_owned(), ())).into());
        let mut turns = [0; 3];
        for byte in 0..=255 {
            let is_first = |own: &&str| {
                let near = near(own);
                let order = near.in_order(&ContentHash([byte; 32]));
                assert_eq!(order.len(), 2);
                order.iter().all(|(_, is_before)| !is_before)
            };
            let first: Vec<_> = (0..3).filter(|at| is_first(&names[*at])).collect();
            assert_eq!(first.len(), 1);
            turns[first[0]] += 1;
        }
        assert!(turns.iter().all(|turns| *turns > 50), "{turns:?}");
        let near = near("a:1");
        near.others[0].mark_unreachable();
        assert_eq!(near.in_order(&ContentHash([0; 32])).len(), 1);
    }

    #[test]
    fn wait_ends_when_a_neighbour_makes_no_progress() {
        let (now, seconds) = (Instant::now(), Duration::from_secs);
        let mut wait = NeighbourWait::new(now);
        assert!(wait.should_wait(0, now + seconds(2)));
        assert!(!wait.should_wait(0, now + seconds(3)));
        assert!(wait.should_wait(5, now + seconds(3)));
        assert!(wait.should_wait(5, now + seconds(62)));
        assert!(!wait.should_wait(5, now + seconds(63)));
    }
}

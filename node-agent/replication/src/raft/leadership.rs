//! Decides which member may serve clients. Derives [`Leadership`] from Raft's metrics, and the [`Lease`] that fences a
//! deposed leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{Instant as _, ServerState};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::contract::group::{Leadership, NodeId};
use crate::raft::capabilities::Capabilities;
use crate::storage::types::TypeConfig;

type Metrics = openraft::RaftMetrics<TypeConfig>;

/// The leader's lease is this fraction of the time for which voters promise to elect no other leader. The rest allows
/// for clock drift.
const LEASE_MARGIN: f64 = 0.9;

/// The leader's lease: whether this member may serve clients right now. Checking it is cheap, and necessary before each
/// response, because a process that was paused still believes that it is the leader.
#[derive(Clone)]
pub struct Lease {
    epoch: Instant,
    /// Until when a quorum has promised not to elect another leader, in microseconds after the instant `epoch`. 0 if
    /// this member has no lease.
    until_us: Arc<AtomicU64>,
    /// The term that this member leads, or led last.
    term: Arc<AtomicU64>,
    /// The last term in which this member started a leadership transfer. It serves no more clients in that term, even
    /// if the transfer fails, because Raft cannot cancel one.
    revoked_term: Arc<AtomicU64>,
}

impl Lease {
    /// How much longer the lease lasts without a further response.
    #[cfg(test)]
    pub(crate) fn remaining(&self) -> Duration {
        Duration::from_micros(self.until_us.load(Ordering::Acquire)).saturating_sub(self.epoch.elapsed())
    }

    pub(crate) fn new() -> Self {
        Self {
            epoch: Instant::now(),
            until_us: Arc::default(),
            term: Arc::default(),
            revoked_term: Arc::default(),
        }
    }

    /// Whether this member is the leader, is in contact with a quorum, and has not started a leadership transfer.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let until = self.until_us.load(Ordering::Acquire);
        until != 0
            && self.revoked_term.load(Ordering::Acquire) < self.term.load(Ordering::Acquire)
            && micros(self.epoch.elapsed()) < until
    }

    /// Revokes the lease for all terms up to and including `term`. Later terms are not affected, so this need not be
    /// undone.
    pub(crate) fn revoke(&self, term: u64) {
        self.revoked_term.store(term, Ordering::Release);
    }

    /// Sets when the lease for `term` expires; `None` if this member may not serve.
    fn set_until(&self, until: Option<Instant>, term: u64) {
        let until = until.map_or(0, |until| {
            micros(until.saturating_duration_since(self.epoch)).max(1)
        });
        if until != 0 {
            // Store the term before the expiry time, so that a thread that reads the new time never pairs it with an
            // older term.
            self.term.store(term, Ordering::Release);
        }
        self.until_us.store(until, Ordering::Release);
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// When this member's lease expires; `None` if it is not the leader.
///
/// Raft's `Leader` state is not enough. An entry of the member's own term must be applied, which implies that all
/// writes acknowledged by earlier leaders are applied. And a quorum must have promised to elect no other leader.
fn serves_until(metrics: &Metrics, capabilities: &Capabilities, now: Instant) -> Option<Instant> {
    let own_term = metrics
        .last_applied
        .is_some_and(|id| id.leader_id.node_id == metrics.id && id.leader_id.term == metrics.current_term);
    if metrics.state != ServerState::Leader || !own_term {
        return None;
    }
    let alone = metrics
        .membership_config
        .membership()
        .voter_ids()
        .eq([metrics.id]);
    if alone {
        // The only voter is a quorum by itself.
        return Some(now + Duration::from_secs(24 * 3600));
    }
    let acked = metrics.heartbeat.as_ref()?;
    let bound_until = |voter: NodeId| {
        let age = acked.get(&voter)?.as_ref()?.elapsed();
        (now + capabilities.promise_of(voter).mul_f64(LEASE_MARGIN)).checked_sub(age)
    };
    let voter_sets = metrics.membership_config.membership().get_joint_config();
    quorum_bound_until(voter_sets, bound_until)
}

/// The time until which a majority of the voters has promised to elect no other leader. During a membership change,
/// this must hold for both the old and the new voters.
fn quorum_bound_until<T: Ord>(
    voter_sets: &[BTreeSet<NodeId>],
    bound_until: impl Fn(NodeId) -> Option<T>,
) -> Option<T> {
    let majority = |voters: &BTreeSet<NodeId>| {
        let mut ends: Vec<Option<T>> = voters.iter().map(|voter| bound_until(*voter)).collect();
        ends.sort_unstable();
        ends.into_iter().nth_back(voters.len() / 2)?
    };
    voter_sets.iter().map(majority).min()?
}

/// Updates `lease` and `leadership` from Raft's metrics, until `stop` is cancelled.
pub(crate) async fn follow(
    mut metrics: openraft::alias::WatchReceiverOf<TypeConfig, Metrics>,
    capabilities: Arc<Capabilities>,
    lease: Lease,
    leadership: watch::Sender<Leadership>,
    stop: CancellationToken,
) {
    loop {
        let now = Instant::now();
        let (until, term, leader) = {
            let metrics = metrics.borrow_and_update();
            let until = serves_until(&metrics, &capabilities, now);
            let leader: Option<NodeId> = metrics.current_leader.filter(|leader| *leader != metrics.id);
            lease.set_until(until, metrics.current_term);
            (until, metrics.current_term, leader)
        };
        leadership.send_if_modified(|current| {
            // Check the lease inside this closure. A transfer revokes the lease and then publishes `Follower`, which
            // must not be overwritten here.
            let state = match until {
                Some(_) if lease.is_valid() && !capabilities.eligibility.is_witness() => {
                    Leadership::Leader { term }
                }
                _ => Leadership::Follower { leader },
            };
            std::mem::replace(current, state) != state
        });
        let until = until.filter(|until| *until > now);
        let expiry = async {
            match until {
                Some(until) => tokio::time::sleep_until(until).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = stop.cancelled() => return,
            changed = metrics.changed() => if changed.is_err() { return },
            () = expiry => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lease_ends_when_no_majority_is_bound() {
        let until = |sets: &[&[NodeId]]| {
            let sets: Vec<_> = sets.iter().map(|set| set.iter().copied().collect()).collect();
            // Voter 9 has never responded; the others are bound until their id.
            quorum_bound_until(&sets, |voter| (voter != 9).then_some(voter))
        };
        assert_eq!(until(&[&[1, 2, 3]]), Some(2));
        assert_eq!(until(&[&[1, 2, 3, 4]]), Some(2));
        assert_eq!(until(&[&[2, 3, 9]]), Some(2));
        assert_eq!(until(&[&[3, 9]]), None);
        assert_eq!(until(&[&[4, 5, 6], &[1, 2, 6]]), Some(2));
    }

    #[test]
    fn a_term_that_was_given_away_is_not_served_again_and_a_later_one_is() {
        let lease = Lease::new();
        let soon = Some(Instant::now() + Duration::from_secs(3600));
        lease.set_until(soon, 5);
        assert!(lease.is_valid());
        lease.revoke(5);
        assert!(!lease.is_valid());
        // Late responses from a quorum must not renew the lease.
        lease.set_until(soon, 5);
        assert!(!lease.is_valid());
        lease.set_until(None, 6);
        lease.set_until(soon, 7);
        assert!(lease.is_valid());
    }
}

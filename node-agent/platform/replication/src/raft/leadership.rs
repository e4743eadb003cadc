//! Decides which member may serve clients. Derives [`Leadership`] from Raft's metrics, and the [`Lease`] that fences a
//! deposed leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::contract::formats::FORMAT_FLOOR;
use crate::contract::group::{Leadership, NodeId};
use crate::raft::capabilities::Capabilities;
use crate::raft::delays::Delays;
use crate::raft::state_machine::Machine;
use crate::raft::timers::LEASE_MARGIN;
use crate::storage::types::{TypeConfig, quorum_value};

type Metrics = openraft::RaftMetrics<TypeConfig>;

/// How long the leader counts as bound itself, which only matters if it is the only voter.
const OWN_PROMISE: Duration = Duration::from_hours(24);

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
    /// The last term in which this member gave up its lease, as for a leadership transfer. It serves no more clients in
    /// that term, even if the transfer fails, because the voters are released from their promises.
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
        self.is_unexpired() == Some(true)
    }

    /// Whether the lease has expired although this member still leads. A late response then renews it.
    #[must_use]
    pub fn has_lapsed(&self) -> bool {
        self.is_unexpired() == Some(false)
    }

    /// `None` without a lease.
    fn is_unexpired(&self) -> Option<bool> {
        let until = self.until_us.load(Ordering::Acquire);
        let has_lease = until != 0 && !self.is_revoked(self.term.load(Ordering::Acquire));
        has_lease.then(|| micros(self.epoch.elapsed()) < until)
    }

    /// Revokes the lease for all terms up to and including `term`. Later terms are not affected, so this need not be
    /// undone.
    pub(crate) fn revoke(&self, term: u64) {
        self.revoked_term.fetch_max(term, Ordering::AcqRel);
    }

    pub(crate) fn is_revoked(&self, term: u64) -> bool {
        self.revoked_term.load(Ordering::Acquire) >= term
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

/// Raft's `Leader` state is not enough to serve. An entry of the member's own term must be applied, which implies that all
/// writes acknowledged by earlier leaders are applied.
pub(crate) fn has_taken_office(metrics: &Metrics) -> bool {
    let applied = metrics.last_applied.map(|id| id.leader_id);
    metrics.state.is_leader() && applied == Some(metrics.vote.leader_id)
}

/// Until when a quorum has promised to elect no other leader than this member.
fn promised_until(
    metrics: &Metrics,
    capabilities: &Capabilities,
    delays: &Delays,
    now: Instant,
) -> Option<Instant> {
    // Each response implies the promise of the voter's timing profile.
    let implied = |voter: NodeId| {
        let age = metrics.heartbeat.as_ref()?.get(&voter)?.as_ref()?.elapsed();
        (now + capabilities.promise_of(voter).mul_f64(LEASE_MARGIN)).checked_sub(age)
    };
    let voter_sets = metrics.membership_config.membership().get_joint_config();
    quorum_value(voter_sets, |voter| match voter == metrics.id {
        // A leader revokes its lease before it votes.
        true => Some(now + OWN_PROMISE),
        false => implied(voter).max(delays.bound_until(metrics.current_term, voter)),
    })
}

/// Updates the lease and the two views of leadership from Raft's metrics: `office` needs contact with a quorum and a
/// log at [`FORMAT_FLOOR`], and `leadership` also needs the lease. Returns when Raft shuts down.
pub(crate) async fn follow(
    mut metrics: openraft::alias::WatchReceiverOf<TypeConfig, Metrics>,
    (capabilities, delays): (Arc<Capabilities>, Arc<Delays>),
    applied: Arc<dyn Machine>,
    lease: Lease,
    [office, leadership]: [watch::Sender<Leadership>; 2],
) {
    loop {
        let now = Instant::now();
        let (in_office, until, term, leader) = {
            let metrics = metrics.borrow_and_update();
            let in_office = has_taken_office(&metrics)
                && applied.format() >= FORMAT_FLOOR
                && !delays.is_isolated(&metrics);
            let until = in_office.then(|| promised_until(&metrics, &capabilities, &delays, now));
            let leader = metrics.current_leader.filter(|leader| *leader != metrics.id);
            (in_office, until.flatten(), metrics.current_term, leader)
        };
        lease.set_until(until, term);
        let may_serve = !lease.is_revoked(term) && !capabilities.eligibility.is_witness();
        for (view, leads) in [(&office, in_office), (&leadership, lease.is_valid())] {
            let state = match leads && may_serve {
                true => Leadership::Leader { term },
                false => Leadership::Follower { leader },
            };
            view.send_if_modified(|current| std::mem::replace(current, state) != state);
        }
        let until = until.filter(|until| *until > now);
        let expiry = async {
            match until {
                Some(until) => tokio::time::sleep_until(until).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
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
            quorum_value(&sets, |voter| (voter != 9).then_some(voter))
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

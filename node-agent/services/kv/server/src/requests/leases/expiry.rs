//! The leader's task that expires leases and keys with a TTL.
//!
//! Leader-timed leases expire by `timers.rs`. Keys with a TTL and log-timed leases follow the timestamps of the Raft log
//! entries. Clients cannot renew leases while the group has no leader.
//! So, as in etcd, a new leader renews every lease for its full TTL before it lets those timestamps advance.

use std::sync::Arc;
use std::time::Duration;

use kv_core::{Change, Command, KvState, Request};
use replication::{Leadership, Replica};

use crate::requests::consensus::batcher::Batcher;
use crate::requests::consensus::leader::LeaderClient;
use crate::requests::leases::timers::LeaseTimers;
use crate::requests::legacy;

/// How often the leader checks for expired keys and leases. A key that is written between two checks cannot become due
/// before the next check, because the shortest TTL is one second.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// How often the leader tells the clock of its lease timers that it has a quorum.
const CONTACT_EVERY: Duration = Duration::from_millis(100);
/// The shortest wait for a lease timer, whose clock may have stopped just before its end.
const TIMER_WAIT_MIN: Duration = Duration::from_millis(10);
/// How far the timestamps of log entries may advance between two expiry checks. If a check comes later than that, the
/// leader was paused or had no quorum, and it renews all log-timed leases first.
const LOOK_AHEAD_MS: u64 = 2000;

/// Expires leases and keys while this member is the leader.
pub(crate) struct Expiry {
    replica: Replica<KvState>,
    leader: Arc<LeaderClient>,
    batcher: Batcher,
}

impl Expiry {
    pub(crate) fn new(leader: Arc<LeaderClient>, batcher: Batcher) -> Self {
        Self {
            replica: leader.replica.clone(),
            leader,
            batcher,
        }
    }

    /// Runs the expiry checks whenever this member is the leader. Never returns.
    pub(crate) async fn run(&self) {
        let replica = &self.replica;
        let mut office = replica.office();
        loop {
            let held = *office.borrow_and_update();
            let Leadership::Leader { term } = held else {
                self.leader.let_time_pass_until(0);
                if office.changed().await.is_err() {
                    return std::future::pending().await;
                }
                continue;
            };
            tokio::select! {
                () = self.run_clock() => {}
                () = self.check_log_timed() => {}
                () = self.check_leader_timed(term) => {}
                _ = office.changed() => {}
            }
        }
    }

    /// Runs beside the checks, so that a slow commit does not stop the clock.
    async fn run_clock(&self) {
        loop {
            self.await_quorum().await;
            self.leader.note_quorum_contact();
            tokio::time::sleep(CONTACT_EVERY).await;
        }
    }

    /// Waits until clients can renew their leases, if there are any. A valid leader lease only saves the round trip.
    async fn await_quorum(&self) {
        while !self.replica.lease().is_valid()
            && self.replica.local(KvState::leases) > 0
            && self.leader.index_here(Duration::ZERO).await.is_err()
        {
            tokio::time::sleep(CONTACT_EVERY).await;
        }
    }

    async fn check_log_timed(&self) {
        loop {
            self.check().await;
        }
    }

    /// Expires leader-timed leases. A leader that has been deposed unawares cannot commit that.
    async fn check_leader_timed(&self, term: u64) {
        self.leader.inherit_timers(term).await;
        let mut applied = self.replica.applied();
        loop {
            applied.mark_unchanged();
            let check = |timers: &mut LeaseTimers, state: &KvState, now| {
                let expiring = timers.expiring(state, now);
                (
                    expiring,
                    timers
                        .next_end()
                        .map(|ends| ends.saturating_sub(now).saturating_add(1)),
                )
            };
            let pause = match self.leader.with_timers(check) {
                Some((due, _)) if !due.is_empty() => {
                    let expired = self
                        .leader
                        .order_here(internal([Change::ExpireLeases(due)]))
                        .await;
                    if expired.is_ok() {
                        Duration::ZERO
                    } else {
                        CHECK_EVERY
                    }
                }
                Some((_, Some(left_ms))) => {
                    Duration::from_millis(left_ms).clamp(TIMER_WAIT_MIN, 2 * CHECK_EVERY)
                }
                Some((_, None)) => {
                    // Fails only at shutdown.
                    applied.changed().await.ok();
                    CHECK_EVERY
                }
                None => CHECK_EVERY,
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Expires what is due by the log's time, then waits until the next check.
    async fn check(&self) {
        let replica = &self.replica;
        let mut applied = replica.applied();
        applied.mark_unchanged();
        // The log's time must not run on while there is no quorum.
        let limit = self.leader.time_may_pass_until();
        self.leader
            .let_time_pass_until(limit.min(replica.unix_ms() + LOOK_AHEAD_MS));
        self.await_quorum().await;
        if replica.unix_ms() > self.leader.time_may_pass_until()
            && legacy::renew_leases(&self.leader).await.is_err()
        {
            return tokio::time::sleep(CHECK_EVERY).await;
        }
        let (now, due) = (replica.unix_ms(), replica.local(KvState::first_due));
        self.leader.let_time_pass_until(match due {
            None => u64::MAX,
            Some(_) => now + LOOK_AHEAD_MS,
        });
        match due.map(|due| due.saturating_sub(now)) {
            None => {
                // Fails only at shutdown.
                applied.changed().await.ok();
                tokio::time::sleep(CHECK_EVERY).await;
            }
            Some(0) => {
                self.batcher.propose_internal(Change::Expire).await.ok();
                // The proposal may have failed, so do not retry in a tight loop.
                if replica.local(KvState::first_due) == due {
                    tokio::time::sleep(CHECK_EVERY).await;
                }
            }
            Some(left) => tokio::time::sleep(Duration::from_millis(left).min(CHECK_EVERY)).await,
        }
    }
}

/// A command with changes of the leader itself. They have no request IDs.
pub(crate) fn internal(changes: impl IntoIterator<Item = Change>) -> Command {
    let requests = changes.into_iter().map(|change| Request {
        session: 0,
        seq: 0,
        floor: 0,
        change,
    });
    Command::Batch(requests.collect())
}

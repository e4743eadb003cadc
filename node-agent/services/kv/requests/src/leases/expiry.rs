//! The leader's task that expires leases and keys with a TTL.
//!
//! Expiry follows the timestamps of the Raft log entries. Clients cannot renew leases while the group has no leader.
//! So, as in etcd, a new leader renews every lease for its full TTL before it lets those timestamps advance.

use std::sync::Arc;
use std::time::Duration;

use kv_store::{Change, Command, KvState, Request};
use replication::{Leadership, Replica};

use crate::consensus::batcher::Batcher;
use crate::consensus::leader::{LeaderClient, NoOutcome};

/// How often the leader checks for expired keys and leases. A key that is written between two checks cannot become due
/// before the next check, because the shortest TTL is one second.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// How far the timestamps of log entries may advance between two expiry checks. If a check comes later than that, the
/// leader was paused or had no quorum, and it renews all leases first.
const LOOK_AHEAD_MS: u64 = 2000;
/// Number of leases renewed by one log entry.
const RENEWED_AT_ONCE: usize = 1024;
/// Maximum number of log entries that a new leader spends on renewing leases after an outage. The leader replays the
/// outage in steps, and renews all leases each time the shortest one would expire. If the entries run out first, leases
/// that are shorter than the rest of the outage expire.
const RENEWALS_MAX: usize = 1000;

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
        let mut leadership = replica.leadership();
        loop {
            let leads = matches!(*leadership.borrow_and_update(), Leadership::Leader { .. });
            if !leads {
                self.leader.let_time_pass_until(0);
                if leadership.changed().await.is_err() {
                    return std::future::pending().await;
                }
                continue;
            }
            tokio::select! {
                () = self.check() => {}
                _ = leadership.changed() => {}
            }
        }
    }

    /// Expires what is due, then waits until the next check.
    async fn check(&self) {
        let replica = &self.replica;
        let mut applied = replica.applied();
        applied.mark_unchanged();
        if replica.unix_ms() > self.leader.time_may_pass_until() && self.renew_leases().await.is_err() {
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

    /// Renews every lease for its full TTL, repeatedly, until the timestamps of the log entries have caught up with the
    /// wall clock. The timestamps advance in steps, so that no lease expires in between.
    async fn renew_leases(&self) -> Result<(), NoOutcome> {
        let replica = &self.replica;
        let mut entries = 0;
        while let Some(first_end) = replica.local(KvState::first_lease_end) {
            let now = replica.unix_ms();
            let until = match entries < RENEWALS_MAX {
                true => now.min(first_end.saturating_sub(1)),
                false => now,
            };
            self.leader.let_time_pass_until(until);
            for some in replica.local(KvState::lease_ids).chunks(RENEWED_AT_ONCE) {
                let renewals = some.iter().map(|lease| Request {
                    session: 0,
                    seq: 0,
                    floor: 0,
                    change: Change::KeepAlive { lease: *lease },
                });
                let command = Command::Batch(renewals.collect());
                self.leader.order_here(command).await?;
                entries += 1;
            }
            if until == now {
                break;
            }
        }
        Ok(())
    }
}

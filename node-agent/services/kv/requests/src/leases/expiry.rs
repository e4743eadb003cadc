//! The leader's task that expires leases and keys with a TTL.
//!
//! Clients cannot renew leases while the group has no leader. So, as in etcd, a new leader renews every lease for its
//! full TTL before it lets the log's time advance.

use std::sync::Arc;
use std::time::Duration;

use kv_store::{Change, Command, KvState, Request};
use replication::{Leadership, Replica};

use crate::consensus::batcher::Batcher;
use crate::consensus::leader::{LeaderClient, NoOutcome};

/// How often the leader checks for expired items. A key written in between may expire before all others, but not before
/// the next check: the shortest TTL is one second.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// How far the log's time may advance between two checks. A leader that checks later than that was paused or had no
/// quorum, and renews all leases first.
const LOOK_AHEAD_MS: u64 = 2000;
/// Number of leases renewed by one log entry.
const RENEWED_AT_ONCE: usize = 1024;
/// Maximum number of log entries that a new leader spends on renewals. All leases are renewed each time the shortest
/// one would have expired. If an outage was so long that this takes more entries, leases shorter than its remainder
/// expire.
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

    /// Never returns.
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

    /// Renews every lease for its full TTL while the log's time catches up with the clock. The time advances in steps,
    /// so that no lease expires in between.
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

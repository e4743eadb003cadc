//! Serves what only earlier releases stored: log-timed leases, and offline writes without an owner.

use kv_core::{Change, KvState, Owner};
use replication::NodeId;
use tracing::warn;

use crate::requests::consensus::leader::{LeaderClient, NoOutcome};
use crate::requests::leases::expiry::internal;

/// Number of leases renewed by one log entry.
const RENEWED_AT_ONCE: usize = 1024;

/// Maximum number of log entries that a new leader spends on renewing leases after an outage. The leader replays the
/// outage in steps, and renews all leases each time the shortest one would expire. If the entries run out first, leases
/// that are shorter than the rest of the outage expire.
const RENEWALS_MAX: usize = 1000;

/// Renews every log-timed lease for its full TTL, repeatedly, until the timestamps of the log entries have caught up with the
/// wall clock. The timestamps advance in steps, so that no lease expires in between.
pub(crate) async fn renew_leases(leader: &LeaderClient) -> Result<(), NoOutcome> {
    let replica = &leader.replica;
    let mut entries = 0;
    while let Some(first_end) = replica.local(KvState::first_lease_end) {
        let now = replica.unix_ms();
        let until = match entries < RENEWALS_MAX {
            true => now.min(first_end.saturating_sub(1)),
            false => now,
        };
        leader.let_time_pass_until(until);
        let leases: Vec<u64> = replica.local(|state| state.log_timed_leases().collect());
        for some in leases.chunks(RENEWED_AT_ONCE) {
            let renewals = some.iter().map(|lease| Change::KeepAlive { lease: *lease });
            leader.order_here(internal(renewals)).await?;
            entries += 1;
        }
        if until == now {
            break;
        }
    }
    Ok(())
}

/// Whether an offline write was queued without its owner. Such a write was acknowledged, most likely to a valid token, so it
/// is merged without an access check.
pub(crate) fn is_unowned(owner: Owner) -> bool {
    owner == Owner::NONE
}

/// Logs that this many `writes` were merged although they are unowned.
pub(crate) fn report_unowned(sender: NodeId, writes: usize) {
    if writes > 0 {
        warn!(
            sender,
            writes,
            "merging offline writes without an access check: an older version queued them without their tokens"
        );
    }
}

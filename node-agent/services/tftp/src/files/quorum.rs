//! Replicates content to a majority of the voters before a log entry references it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use replication::{Leadership, NodeId, ProposeError};
use tokio::time::sleep;

use super::{FilesOf, Group, PutError, lock, pins};
use crate::state::ContentHash;

/// Base timeout for a quorum to store content. It covers several elections and the restart of a member.
const HOLD_TIMEOUT: Duration = Duration::from_secs(15);

/// The slowest link speed assumed, in bytes per second. It extends the timeout for large files.
const HOLD_BYTES_PER_SECOND: u64 = 1 << 20;

/// Delay before a failed request to store content (`Hold`) is sent to a member again.
const HOLD_RETRY: Duration = Duration::from_millis(500);

/// Interval at which a member that already stores the content is asked again to keep it (`Hold`), while slower members
/// catch up. Each request restarts the grace period ([`pins::GRACE`]) after which the member would delete the
/// unreferenced content.
const HOLD_REFRESH: Duration = Duration::from_secs(pins::GRACE.as_secs() / 3);

/// The last error of each member that does not have the content yet.
type Failures = Mutex<BTreeMap<NodeId, String>>;

impl<G: Group> FilesOf<G> {
    /// Returns once a majority of the voters, this member included, has the content on disk.
    pub(super) async fn replicate(&self, content: ContentHash, size: u64) -> Result<(), PutError> {
        let group = &self.inner.group;
        let mut holders = BTreeSet::from([group.id()]);
        if group.is_quorum(&holders) {
            return Ok(());
        }
        let failures = Failures::default();
        let request = |peer, pause| self.hold_at(peer, content, size, pause, &failures);
        let voters = group.peers().into_iter().filter(|peer| peer.voter);
        let mut requests: FuturesUnordered<_> = voters.map(|peer| request(peer.id, Duration::ZERO)).collect();
        let held = async {
            while let Some(id) = requests.next().await {
                holders.insert(id);
                if group.is_quorum(&holders) {
                    return true;
                }
                requests.push(request(id, HOLD_REFRESH));
            }
            false
        };
        let time = HOLD_TIMEOUT + Duration::from_secs(size / HOLD_BYTES_PER_SECOND);
        tokio::select! {
            done = held => if done { return Ok(()) },
            leadership_lost = self.leadership_lost() => return Err(leadership_lost),
            () = sleep(time) => {}
        }
        drop(requests);
        let failures = failures.into_inner().unwrap_or_else(PoisonError::into_inner);
        let failures = failures
            .iter()
            .map(|(id, reason)| format!("member {id}: {reason}"))
            .collect::<Vec<_>>();
        Err(PutError::NoQuorum {
            holders,
            failures: failures.join("; "),
        })
    }

    /// Waits for `pause`, then asks `peer` to store the content, and retries until that succeeds.
    async fn hold_at(
        &self,
        peer: NodeId,
        content: ContentHash,
        size: u64,
        pause: Duration,
        failures: &Failures,
    ) -> NodeId {
        if !pause.is_zero() {
            sleep(pause).await;
        }
        while let Err(reason) = self.request_hold(peer, content, size).await {
            tracing::debug!(peer, %content, reason, "member does not hold content yet");
            lock(failures).insert(peer, reason);
            sleep(HOLD_RETRY).await;
        }
        peer
    }

    /// Waits until this member loses leadership, and returns the error for the pending put.
    async fn leadership_lost(&self) -> PutError {
        let mut leadership = self.inner.group.leadership();
        let changed = leadership.wait_for(|role| !matches!(role, Leadership::Leader { .. }));
        // Copy the value, because `wait_for` returns a read guard on the channel. Holding it while the role is read
        // again would deadlock with a waiting sender.
        let role = changed.await.map(|role| *role);
        PutError::Propose(match role {
            Ok(Leadership::Follower { leader }) => ProposeError::NotLeader { leader },
            Ok(Leadership::Leader { .. }) | Err(_) => ProposeError::Stopping,
        })
    }
}

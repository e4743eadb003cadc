//! Having a majority of the voters hold content before the log names it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use replication::{Leadership, NodeId, ProposeError};
use tokio::time::sleep;

use super::{FilesOf, Group, PutError, lock, pins};
use crate::state::ContentHash;

/// How long a put waits for a quorum to hold a small file: several elections and a restart of a member.
const HOLD_TIMEOUT: Duration = Duration::from_secs(15);

/// A put waits longer for a large file: as if the slowest link carried this much.
const HOLD_BYTES_PER_SECOND: u64 = 1 << 20;

/// How long to wait before a member that could not hold content is asked again.
const HOLD_RETRY: Duration = Duration::from_millis(500);

/// How often a member that holds content already is asked again while the quorum waits for slower ones. It
/// deletes what nothing names after [`pins::GRACE`], and each question begins that time anew.
const HOLD_REFRESH: Duration = Duration::from_secs(pins::GRACE.as_secs() / 3);

/// The last answer of each member that does not hold the content yet.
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

    /// After a pause, asks a member to hold content, again and again, until it does.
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

    /// Waits until this member leads no more, and returns the error for whoever puts a file then.
    async fn leadership_lost(&self) -> PutError {
        let mut leadership = self.inner.group.leadership();
        let changed = leadership.wait_for(|role| !matches!(role, Leadership::Leader { .. }));
        // Copied, because `wait_for` returns a lock on the channel. If it were kept while somebody asks for
        // the role again, both would wait for ever, and the sender between them too.
        let role = changed.await.map(|role| *role);
        PutError::Propose(match role {
            Ok(Leadership::Follower { leader }) => ProposeError::NotLeader { leader },
            Ok(Leadership::Leader { .. }) | Err(_) => ProposeError::Stopping,
        })
    }
}

//! Replicates content to a majority of the voters before a log entry references it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::stream::{self, FuturesUnordered};
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use replication::{Leadership, NodeId, ProposeError};
use tftp_core::state::{ContentHash, NewFile, TftpState};
use tokio::time::{sleep, timeout};

use super::{FilesOf, Group, PutError, pins};
use crate::content::CHUNK_BYTES;

/// Base timeout for a quorum to store content while none of it is sent. It covers several elections and the restart of a
/// member.
const HOLD_TIMEOUT: Duration = Duration::from_secs(15);

/// The slowest disk speed assumed, in bytes per second. It extends the timeout for large files.
const HOLD_BYTES_PER_SECOND: u64 = 1 << 20;

/// Sending counts as progress until this many copies have left, because a member may fail and start over forever.
const COPIES_SENT_MAX: u64 = 16;

/// Delay before a failed request to store content (`Hold`) is sent to a member again.
const HOLD_RETRY: Duration = Duration::from_millis(500);

/// Interval at which a member that already stores the content is asked again to keep it (`Hold`), while slower members
/// catch up. Each request restarts the grace period ([`pins::GRACE`]) after which the member would delete the
/// unreferenced content.
const HOLD_REFRESH: Duration = Duration::from_secs(pins::GRACE.as_secs() / 3);

/// Maximum number of concurrent requests for small content, and for content that is stored already.
pub(super) const CONCURRENT_HOLDS_MAX: usize = 16;

/// Content up to this size is replicated concurrently. All of it crosses the slowest link well within [`HOLD_TIMEOUT`].
const SMALL_BYTES_MAX: u64 = 256 << 10;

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
        tokio::select! {
            done = held => if done { return Ok(()) },
            leadership_lost = self.leadership_lost() => return Err(leadership_lost),
            () = self.stalled(content, size) => {}
        }
        drop(requests);
        let failures = failures.into_inner();
        let failures = failures
            .iter()
            .map(|(id, reason)| format!("member {id}: {reason}"))
            .collect::<Vec<_>>();
        Err(PutError::NoQuorum {
            holders,
            failures: failures.join("; "),
        })
    }

    /// Resolves when the members have stopped fetching the content from this one. A thin link may take any time.
    async fn stalled(&self, content: ContentHash, size: u64) {
        let time = HOLD_TIMEOUT + Duration::from_secs(size / HOLD_BYTES_PER_SECOND);
        let mut sent = self.inner.sent.subscribe();
        for _ in 0..=size.div_ceil(CHUNK_BYTES) * COPIES_SENT_MAX {
            let next = async { while sent.recv().await != Ok(content) {} };
            if timeout(time, next).await.is_err() {
                return;
            }
        }
        sleep(time).await;
    }

    /// Like [`Self::replicate`] for all `files`. That can take longer than the grace period, so the members are
    /// regularly asked to keep the content that they have received so far.
    pub(super) async fn replicate_all(&self, files: &[NewFile]) -> Result<(), PutError> {
        self.replicate_by_size(files.iter().map(|file| (file.size, file.content)).collect())
            .await
    }

    /// Returns once a majority has the content that this member has restored, so that no change is acknowledged before.
    pub(super) async fn replicate_restored(&self) -> Result<(), ProposeError> {
        let mut is_only_copy = self.inner.store.is_only_copy().await;
        if *is_only_copy {
            let by_size = |state: &TftpState| state.referenced().map(|(hash, size)| (size, hash)).collect();
            match self.replicate_by_size(self.local(by_size)).await {
                Ok(()) => *is_only_copy = false,
                Err(PutError::Propose(error)) => return Err(error),
                Err(_) => return Err(ProposeError::NotLeader { leader: None }),
            }
        }
        Ok(())
    }

    async fn replicate_by_size(&self, by_size: BTreeSet<(u64, ContentHash)>) -> Result<(), PutError> {
        let contents = Vec::from_iter(by_size);
        let small = contents.partition_point(|(size, _)| *size <= SMALL_BYTES_MAX);
        let replicate = |index: usize| self.replicate(contents[index].1, contents[index].0);
        let done = AtomicUsize::new(0);
        let send = async {
            // Large content goes one at a time, so that each keeps moving on a thin link.
            for (indexes, at_once) in [(0..small, CONCURRENT_HOLDS_MAX), (small..contents.len(), 1)] {
                let mut sent = stream::iter(indexes).map(replicate).buffered(at_once);
                while sent.try_next().await?.is_some() {
                    done.fetch_add(1, Ordering::Relaxed);
                }
            }
            Ok(())
        };
        let refresh = async {
            loop {
                sleep(HOLD_REFRESH).await;
                let stored = stream::iter(0..done.load(Ordering::Relaxed)).map(replicate);
                let kept = stored.buffer_unordered(CONCURRENT_HOLDS_MAX).try_collect::<()>();
                if let Err(error) = kept.await {
                    return error;
                }
            }
        };
        tokio::select! {
            sent = send => sent,
            error = refresh => Err(error),
        }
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
            failures.lock().insert(peer, reason);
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

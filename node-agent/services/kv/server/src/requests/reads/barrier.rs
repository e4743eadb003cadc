//! Waits until this member's state is fresh enough for a read.
//!
//! For linearizable reads, one read-index request to the leader serves all waiting readers. A local read returns what
//! this member has applied. Even after a restart, it never returns older data than an earlier local read did.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_core::{Change, KvState};
use net::front::PerThread;
use replication::Replica;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_util::task::TaskTracker;

use crate::requests::RequestError;
use crate::requests::budget::{Budget, Reserved};
use crate::requests::consensus::batcher::Batcher;
use crate::requests::consensus::leader::{LeaderClient, wait_before_retry};
use crate::requests::deadline::{Deadline, reached};
use crate::requests::outbox::Outbox;
use crate::requests::peer::NotOrdered;

/// Maximum number of readers queued for the next read-index request; further readers wait.
const QUEUE_MAX: usize = 4096;
/// Maximum number of read-index requests in flight.
const IN_FLIGHT_MAX: usize = 2;

type Reader = oneshot::Sender<Result<u64, NotOrdered>>;

/// The result of a read, with the memory reserved for its response.
pub struct Fetched<T> {
    /// What was read.
    pub value: T,
    /// The store's revision at the time of the read.
    pub revision: u64,
    /// The reservation in the response budget, to be held until the response is sent.
    pub reserved: Reserved,
}

impl<T, E> Fetched<Result<T, E>> {
    /// Turns a `Fetched` that holds a `Result` into a `Result` that holds a `Fetched`.
    pub(crate) fn transpose(self) -> Result<Fetched<T>, E> {
        let Self {
            value,
            revision,
            reserved,
        } = self;
        value.map(|value| Fetched {
            value,
            revision,
            reserved,
        })
    }
}

/// Runs closures on the store once it satisfies a consistency level.
pub struct ReadBarrier {
    pub(crate) replica: Replica<KvState>,
    queue: PerThread<mpsc::Sender<Reader>>,
    batcher: Batcher,
    outbox: Outbox,
    pub(super) responses: Budget,
    /// Up to this revision, this member's disk holds all changes and the fact that they are committed.
    durable: AtomicU64,
}

impl ReadBarrier {
    /// Starts the tasks that send each thread's read-index requests. They run until the barrier is dropped.
    pub(crate) fn start(
        leader: Arc<LeaderClient>,
        batcher: Batcher,
        outbox: Outbox,
        responses: Budget,
        tasks: &TaskTracker,
    ) -> Arc<Self> {
        let (replica, tasks) = (leader.replica.clone(), tasks.clone());
        let queue = PerThread::new(move || {
            let (queue, readers) = mpsc::channel(QUEUE_MAX);
            tasks.spawn(request_read_indexes(leader.clone(), readers, tasks.clone()));
            queue
        });
        Arc::new(Self {
            replica,
            queue,
            batcher,
            outbox,
            responses,
            durable: AtomicU64::new(0),
        })
    }

    /// Waits until this member has replayed its log after a restart. Returns `false` if the deadline passes first.
    pub async fn recovered(&self, deadline: Deadline) -> bool {
        let mut applied = self.replica.applied();
        while !self.replica.has_recovered() {
            tokio::select! {
                // A member that joins its group applies a first entry, which wakes this loop.
                _ = applied.changed() => {}
                () = reached(deadline.at) => return false,
            }
        }
        true
    }

    /// A linearizable read, after this member's offline writes are merged; `None` if the deadline passes first.
    pub async fn linearizable<T>(&self, deadline: Deadline, read: impl Fn(&KvState) -> T) -> Option<T> {
        let reading = async {
            self.outbox.merged().await;
            loop {
                match self.read_index().await {
                    Ok(index) => {
                        self.replica.applied_to(index).await;
                        // The entries up to `index` may have revoked the reader's token.
                        if self.replica.await_rules().await.is_ok() {
                            return self.replica.local(&read);
                        }
                        wait_before_retry(&self.replica, deadline.at).await;
                    }
                    Err(_) => wait_before_retry(&self.replica, deadline.at).await,
                }
            }
        };
        tokio::select! {
            biased;
            read = reading => Some(read),
            () = reached(deadline.at) => None,
        }
    }

    /// The reason that `find` has to refuse a request. This member may lag, so a linearizable read must confirm the reason,
    /// unless the deadline passes first.
    pub(crate) async fn objection<T>(
        &self,
        deadline: Deadline,
        find: impl Fn(&KvState) -> Option<T>,
    ) -> Option<T> {
        let local = self.replica.local(&find)?;
        Box::pin(self.linearizable(deadline, find))
            .await
            .unwrap_or(Some(local))
    }

    /// A linearizable read that never returns expired keys or leases. The closure `read` returns its result and the
    /// earliest expiry time in it. If that time has passed by this member's clock, the leader is asked to expire what
    /// is due, and the read is repeated.
    pub(crate) async fn unexpired<T>(
        &self,
        deadline: Deadline,
        read: impl Fn(&KvState) -> (T, Option<u64>),
    ) -> Option<T> {
        let (value, expires) = self.linearizable(deadline, &read).await?;
        if expires.is_none_or(|expires| expires > self.replica.unix_ms()) {
            return Some(value);
        }
        tokio::select! {
            // The outcome does not matter: the state is read again.
            _ = self.batcher.propose_internal(Change::Expire) => {}
            () = reached(deadline.at) => return None,
        }
        self.linearizable(deadline, &read).await.map(|(value, _)| value)
    }

    /// A linearizable read that first has all overdue keys and leases expired.
    ///
    /// # Errors
    /// When no quorum responds in time.
    pub async fn current<T>(
        &self,
        deadline: Deadline,
        read: impl Fn(&KvState) -> T,
    ) -> Result<T, RequestError> {
        let read = |state: &KvState| (read(state), state.first_due());
        self.unexpired(deadline, read).await.ok_or(RequestError::Timeout)
    }

    /// Like [`ReadBarrier::current`], and reserves `memory` bytes of the response budget for the result.
    ///
    /// # Errors
    /// When no quorum responds, or no memory becomes available, in time.
    pub async fn fetch<T>(
        &self,
        deadline: Deadline,
        read: impl Fn(&KvState) -> T,
        memory: impl Fn(&T) -> usize,
    ) -> Result<Fetched<T>, RequestError> {
        let claim = self.responses.claim();
        let fitting = |state: &KvState| {
            let value = read(state);
            claim.covers(memory(&value)).then(|| (value, state.revision()))
        };
        loop {
            match self.current(deadline, &fitting).await? {
                Some((value, revision)) => {
                    return Ok(Fetched {
                        value,
                        revision,
                        reserved: claim.reserved(),
                    });
                }
                None => claim.wait(deadline.at).await?,
            }
        }
    }

    /// Like [`ReadBarrier::fetch`], for a local read. `read` also returns the store's revision.
    pub(crate) async fn fetch_local<T>(
        &self,
        deadline: Deadline,
        read: impl Fn() -> (T, u64),
        memory: impl Fn(&T) -> usize,
    ) -> Result<Fetched<T>, RequestError> {
        let claim = self.responses.claim();
        loop {
            let fitting = Some(read()).filter(|(value, _)| claim.covers(memory(value)));
            if let Some((value, revision)) = fitting {
                self.make_durable(revision).await;
                return Ok(Fetched {
                    value,
                    revision,
                    reserved: claim.reserved(),
                });
            }
            claim.wait(deadline.at).await?;
        }
    }

    /// Makes `revision` durable before a local read returns it, so that local reads never go backwards. After a restart
    /// without a quorum, a member serves only what its disk records as committed. The disk is synced only if the store
    /// has changed.
    pub(crate) async fn make_durable(&self, revision: u64) {
        if revision <= self.durable.load(Ordering::Relaxed) {
            return;
        }
        let current = self.replica.local(KvState::revision);
        // If the disk is full, the read is returned anyway.
        if self.replica.keep_applied().await.is_ok() {
            self.durable.fetch_max(current, Ordering::Relaxed);
        }
    }

    /// The log index that this member must have applied to see every write acknowledged before the call.
    async fn read_index(&self) -> Result<u64, NotOrdered> {
        let (reader, index) = oneshot::channel();
        // Fails only at shutdown.
        self.queue
            .get()
            .send(reader)
            .await
            .map_err(|_| NotOrdered::Stopping)?;
        index.await.unwrap_or(Err(NotOrdered::Stopping))
    }
}

async fn request_read_indexes(
    leader: Arc<LeaderClient>,
    mut readers: mpsc::Receiver<Reader>,
    tasks: TaskTracker,
) {
    let slots = Arc::new(Semaphore::new(IN_FLIGHT_MAX));
    while let Some(first) = readers.recv().await {
        let slot = slots.clone().acquire_owned().await;
        let slot = slot.expect("the semaphore is never closed");
        let mut waiting = vec![first];
        while waiting.len() < QUEUE_MAX
            && let Ok(reader) = readers.try_recv()
        {
            waiting.push(reader);
        }
        let leader = leader.clone();
        tasks.spawn(async move {
            // The request is sent after all of these readers arrived, so its index is valid for each of them.
            let index = leader.read_index().await;
            for reader in waiting {
                // Fails if the reader has stopped waiting.
                reader.send(index.clone()).ok();
            }
            drop(slot);
        });
    }
}

//! Locks and elections, compatible with etcd's: contenders queue as keys with a common prefix, and the key with the
//! lowest creation revision holds the lock or is the election's leader.

mod queue;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use kv_api::{KEY_BYTES_MAX, Refusal, RequestOptions};
use kv_core::etcd::{Pair, Span, Txn, TxnDone};
use kv_core::{Change, Key, KvState, NewLease, Outcome, Value};
use replication::{Replica, Shutdown};
use tokio::runtime::Handle;
use tokio_util::task::TaskTracker;

use crate::requests::access::{Authenticator, Grant, Level, ended_by};
use crate::requests::deadline::Deadline;
use crate::requests::reads::{Fetched, ReadBarrier};
use crate::requests::watches::index::WatchIndex;
use crate::requests::watches::signal::ChangeSignal;
use crate::requests::writes::Writes;
use crate::requests::{RequestError, RequestLimits, Requester};
pub use queue::Contender;
use queue::{Arrival, delete, first, last_before, put};

/// TTL of the lease that is granted to a contender without one, as in etcd.
const DEFAULT_LEASE_MS: u64 = 60_000;
/// Maximum length of a lock's name. Its keys add a slash and the lease ID in up to 16 hex digits.
const NAME_BYTES_MAX: usize = KEY_BYTES_MAX - 17;
/// Timeout for removing the key of a contender that has disconnected.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(7);

/// Serves locks and elections.
pub struct Locks {
    replica: Replica<KvState>,
    barrier: Arc<ReadBarrier>,
    index: Arc<WatchIndex>,
    writes: Arc<Writes>,
    authenticator: Authenticator,
    limits: RequestLimits,
    tasks: TaskTracker,
    /// The service's runtime, for cleanups that start in a destructor.
    runtime: Handle,
}

/// Why a lock operation failed.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    /// A read or write failed.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The contender's key was deleted, usually with its lease, before it reached the head of the queue.
    #[error("the contender's lease has expired: request the lock or leadership again with a new lease")]
    LeaseExpired,
    /// The contender's key no longer exists.
    #[error("the contender does not hold the lock")]
    NotHolder,
    /// This member is shutting down.
    #[error("this member is stopping")]
    Stopping,
    /// The store returned an outcome that the change cannot have. This is a bug.
    #[error("internal error: unexpected outcome {0:?}")]
    Unexpected(Box<Outcome>),
}

/// Removes a contender from the queue if its client disconnects while waiting.
struct QueueGuard<'a> {
    locks: &'a Arc<Locks>,
    cleanup: Option<Txn>,
}

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        let Some(txn) = self.cleanup.take() else {
            return;
        };
        let locks = self.locks.clone();
        let cleanup = async move {
            let (terms, grant) = (RequestOptions::default(), Grant::of_member());
            let member = Requester {
                terms: &terms,
                grant: &grant,
                deadline: Deadline::new(CLEANUP_TIMEOUT, locks.limits.doubt()),
                awaits_apply: false,
            };
            // If the cleanup fails, the contender's key is removed when its lease expires.
            locks.transact(txn, member).await.ok();
        };
        self.locks.tasks.spawn_on(cleanup, &self.locks.runtime);
    }
}

impl Locks {
    pub(crate) fn new(
        (barrier, index): (Arc<ReadBarrier>, Arc<WatchIndex>),
        writes: Arc<Writes>,
        authenticator: Authenticator,
        limits: RequestLimits,
        tasks: TaskTracker,
    ) -> Self {
        Self {
            replica: barrier.replica.clone(),
            barrier,
            index,
            writes,
            authenticator,
            limits,
            tasks,
            runtime: Handle::current(),
        }
    }

    /// Joins the queue of the lock `name`, and waits until all earlier contenders have left. Returns the contender and
    /// the store's revision. A `lease` of 0 grants a new one.
    ///
    /// The deadline limits only the join. Dropping the future leaves the queue, unless a retry has adopted the key.
    ///
    /// # Errors
    /// When the join fails, the lease expires, the client loses its rights, or this member stops.
    pub async fn acquire(
        self: &Arc<Self>,
        name: &[u8],
        (lease, value): (u64, Value),
        requester: Requester<'_>,
        until: &Shutdown,
    ) -> Result<(Contender, u64), LockError> {
        let prefix = queue_prefix(name)?;
        let may_write = may_use(Level::Write, &prefix);
        may_write(requester.grant).map_err(RequestError::Denied)?;
        let lease = match lease {
            0 => self.grant_lease(requester).await?,
            lease => lease,
        };
        let (arrival, join) = self
            .replica
            .local(|state| Arrival::new(state, &prefix, lease, value));
        let (done, revision) = self.transact(join, requester).await?;
        let (contender, cleanup) = arrival.joined(&done, revision);
        let mut guard = QueueGuard { locks: self, cleanup };
        let revoked = self.authenticator.right_lost(requester.grant, may_write);
        let acquired = tokio::select! {
            biased;
            refusal = revoked => return Err(RequestError::Denied(refusal).into()),
            () = until.requested() => return Err(LockError::Stopping),
            acquired = self.await_turn(&prefix, &contender) => acquired,
        };
        guard.cleanup = None;
        Ok((contender, acquired?))
    }

    /// Waits until no earlier contender is left, and returns the store's revision. Only the contender's own key and the
    /// one directly ahead of it wake this task.
    async fn await_turn(&self, prefix: &[u8], contender: &Contender) -> Result<u64, LockError> {
        let signal = |ahead: Option<&Key>| {
            ChangeSignal::new(
                &self.index,
                ahead.into_iter().chain([&contender.key]).cloned().map(Span::one),
            )
        };
        let (mut ahead, mut changes) = (None::<(Key, u64)>, signal(None));
        loop {
            changes.changed().await;
            let watched = ahead.as_ref().map(|(key, _)| key.clone());
            let decided = self.replica.local(|state| {
                if state.revision() < contender.created {
                    // This member has not yet applied the write that created the contender's key.
                    return None;
                }
                if !exists(state, &contender.key, contender.created) {
                    return Some(Err(LockError::LeaseExpired));
                }
                if !ahead
                    .as_ref()
                    .is_some_and(|(key, created)| exists(state, key, *created))
                {
                    ahead = last_before(state, prefix, contender.created);
                }
                ahead.is_none().then_some(Ok(()))
            });
            if let Some(decided) = decided {
                decided?;
                #[cfg(simulation)]
                if replication::simulation::is_planted("lock-without-barrier") {
                    return Ok(contender.created);
                }
                // This member may still be catching up, and the key may have gone since. No key can come before it again.
                let holds = |state: &KvState| {
                    exists(state, &contender.key, contender.created).then(|| state.revision())
                };
                return self
                    .barrier
                    .current(Deadline::NONE, holds)
                    .await?
                    .ok_or(LockError::LeaseExpired);
            }
            let key = ahead.as_ref().map(|(key, _)| key);
            if key != watched.as_ref() {
                changes = signal(key);
            }
        }
    }

    /// Deletes a contender's key, whichever client created it. Returns the store's revision.
    ///
    /// # Errors
    /// Those of [`Writes::submit`].
    pub async fn release(&self, key: Key, requester: Requester<'_>) -> Result<u64, LockError> {
        let txn = Txn {
            then: vec![delete(key)],
            ..Txn::default()
        };
        Ok(self.transact(txn, requester).await?.1)
    }

    /// Deletes a contender's key, unless it has been created again since. Returns the store's revision.
    ///
    /// # Errors
    /// Those of [`Writes::submit`].
    pub async fn resign(&self, contender: &Contender, requester: Requester<'_>) -> Result<u64, LockError> {
        let txn = contender.if_queued(delete(contender.key.clone()));
        Ok(self.transact(txn, requester).await?.1)
    }

    /// Replaces a contender's value without changing its position. Returns the store's revision.
    ///
    /// # Errors
    /// Those of [`Writes::submit`], and when the contender's key no longer exists.
    pub async fn proclaim(
        &self,
        contender: &Contender,
        value: Value,
        requester: Requester<'_>,
    ) -> Result<u64, LockError> {
        let txn = contender.if_queued(put(contender.key.clone(), value, contender.lease));
        let (done, revision) = self.transact(txn, requester).await?;
        done.holds.then_some(revision).ok_or(LockError::NotHolder)
    }

    /// The key that holds the lock `name`; the value is `None` if the queue is empty.
    ///
    /// # Errors
    /// When the name is invalid, the client may not read the queue, or the deadline passes.
    pub async fn holder(
        &self,
        name: &[u8],
        requester: Requester<'_>,
    ) -> Result<Fetched<Option<Pair>>, RequestError> {
        let prefix = queue_prefix(name)?;
        may_use(Level::Read, &prefix)(requester.grant).map_err(RequestError::Denied)?;
        let memory = |holder: &Option<Pair>| holder.as_ref().map_or(0, Pair::memory);
        let holder = self
            .barrier
            .fetch(requester.deadline, |state| first(state, &prefix), memory)
            .await?;
        let confirmed = self
            .authenticator
            .confirm(requester.grant, may_use(Level::Read, &prefix));
        confirmed.map(|()| holder).map_err(RequestError::Denied)
    }

    /// Streams the holder of the lock `name` each time it or its value changes. The stream ends with an error when the
    /// client loses its rights.
    ///
    /// # Errors
    /// Those of [`Locks::holder`].
    pub async fn observe(
        self: &Arc<Self>,
        name: &[u8],
        requester: Requester<'_>,
        until: Shutdown,
    ) -> Result<BoxStream<'static, Result<Fetched<Pair>, RequestError>>, RequestError> {
        let prefix = queue_prefix(name)?;
        let may_read = may_use(Level::Read, &prefix);
        may_read(requester.grant).map_err(RequestError::Denied)?;
        // The first item must reflect every write acknowledged before this call.
        self.barrier.current(requester.deadline, |_| ()).await?;
        let observer = Observer {
            locks: self.clone(),
            changes: ChangeSignal::new(&self.index, [Span::of_prefix(&prefix)]),
            prefix,
            last_modified: 0,
            until,
        };
        let holders = stream::unfold(observer, |mut observer| async move {
            let holder = observer.next().await?;
            Some((Ok(holder), observer))
        });
        let (authenticator, grant) = (self.authenticator.clone(), requester.grant.for_stream());
        let confirm = authenticator.confirming(&grant, may_read.clone());
        let holders = holders.map(move |holder| confirm().map_err(RequestError::Denied).and(holder));
        Ok(ended_by(holders.boxed(), async move {
            Err(RequestError::Denied(
                authenticator.revoked(&grant, may_read).await,
            ))
        }))
    }

    async fn grant_lease(&self, requester: Requester<'_>) -> Result<u64, LockError> {
        let grant = Change::OpenLease(NewLease {
            lease: 0,
            above: crate::requests::leases::ETCD_IDS_ABOVE,
            ttl_ms: DEFAULT_LEASE_MS,
        });
        match self.writes.submit(&grant, requester).await? {
            Outcome::Leased { lease, .. } => Ok(lease),
            other => Err(LockError::Unexpected(Box::new(other))),
        }
    }

    async fn transact(&self, txn: Txn, requester: Requester<'_>) -> Result<(TxnDone, u64), LockError> {
        match self.writes.submit(&Change::Txn(Box::new(txn)), requester).await? {
            Outcome::Txn { done, revision } => Ok((done, revision)),
            other => Err(LockError::Unexpected(Box::new(other))),
        }
    }
}

/// The state of one stream of [`Locks::observe`].
struct Observer {
    locks: Arc<Locks>,
    prefix: Vec<u8>,
    changes: ChangeSignal,
    /// Modification revision of the holder that was sent last.
    last_modified: u64,
    until: Shutdown,
}

impl Observer {
    async fn next(&mut self) -> Option<Fetched<Pair>> {
        loop {
            tokio::select! {
                () = self.changes.changed() => {}
                () = self.until.requested() => return None,
            }
            let read = |state: &KvState| (first(state, &self.prefix), state.revision());
            let (holder, revision) = self.locks.replica.local(read);
            if let Some(holder) = holder.filter(|holder| holder.record.modified != self.last_modified) {
                self.last_modified = holder.record.modified;
                let reserved = self.locks.limits.responses.take(holder.memory()).await;
                return Some(Fetched {
                    value: holder,
                    revision,
                    reserved,
                });
            }
        }
    }
}

fn exists(state: &KvState, key: &Key, created: u64) -> bool {
    state.record(key).is_some_and(|record| record.created == created)
}

/// The common prefix of a lock's keys: `NAME/`.
fn queue_prefix(name: &[u8]) -> Result<Vec<u8>, RequestError> {
    match name.len() {
        0 => Err(RequestError::EmptyKey),
        1..=NAME_BYTES_MAX => Ok([name, b"/"].concat()),
        _ => Err(RequestError::TooLarge {
            bytes_max: NAME_BYTES_MAX,
        }),
    }
}

/// Builds the check that a grant covers all keys with a prefix.
fn may_use(level: Level, prefix: &[u8]) -> impl Fn(&Grant) -> Result<(), Refusal> + Clone + use<> {
    let span = Span::of_prefix(prefix);
    move |grant| grant.check_span(level, &span)
}

//! Reads of keys and journals, on any member. They are linearizable unless the client asks for a local read.

pub(crate) mod barrier;
mod journal;
mod overlay;

use std::sync::Arc;

use base::blocking;
use kv_api::{ApiResponse, Refusal};
use kv_core::etcd::{Declined, Found, Range, Txn, TxnDone};
use kv_core::{KvState, Span, View};
use replication::Replica;
use tokio::sync::Semaphore;

use crate::requests::access::{Authenticator, Grant, Level};
use crate::requests::deadline::Deadline;
use crate::requests::outbox::Outbox;
use crate::requests::outbox::queue::PendingItem;
use crate::requests::rows::{self, StoredRow, found, timeout};
use crate::requests::{RequestError, Requester};
pub use barrier::{Fetched, ReadBarrier};

/// A page of keys ends once its keys and values reach this size.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// The same for a piece of a streamed range. The simulation's few keys must need several pieces.
const PIECE_BYTES_MAX: usize = if cfg!(simulation) { 100 } else { PAGE_BYTES_MAX };

/// Serves reads.
pub struct Reads {
    replica: Replica<KvState>,
    barrier: Arc<ReadBarrier>,
    outbox: Outbox,
    authenticator: Authenticator,
    /// Allows one hash or long range at a time: each needs memory for a list of all its keys.
    long_reads: Arc<Semaphore>,
}

/// A checksum of all keys.
#[derive(Debug, Clone, Copy)]
pub struct StoreHash {
    /// The checksum.
    pub hash: u32,
    /// The store's current revision.
    pub revision: u64,
    /// The revision to which clients have compacted the store; 0 if none has.
    pub compacted: u64,
}

impl Reads {
    pub(crate) fn new(barrier: Arc<ReadBarrier>, outbox: Outbox, authenticator: Authenticator) -> Self {
        Self {
            replica: barrier.replica.clone(),
            barrier,
            outbox,
            authenticator,
            long_reads: Arc::new(Semaphore::new(1)),
        }
    }

    /// The read barrier, for callers that need a kind of read that this type does not offer. The barrier checks no
    /// access rights.
    #[must_use]
    pub fn barrier(&self) -> &ReadBarrier {
        &self.barrier
    }

    /// Reads one key. The caller has checked the client's rights.
    pub async fn get(&self, key: &str, requester: Requester<'_>) -> ApiResponse {
        let deadline = requester.deadline;
        if requester.terms.local {
            return self.get_local(key, deadline).await;
        }
        let read = |state: &KvState| (state.get(key).cloned(), state.ends(key));
        match self.barrier.unexpired(deadline, read).await {
            Some(item) => found(item).await,
            None => timeout(),
        }
    }

    /// The newest value that this member knows, including queued offline writes. The response names no revision of the
    /// store, so it can omit a key whose own TTL has passed.
    async fn get_local(&self, key: &str, deadline: Deadline) -> ApiResponse {
        if !self.barrier.recovered(deadline).await {
            return timeout();
        }
        match self.outbox.shows(key) {
            (Some(PendingItem(item)), _) => ApiResponse {
                revision: None,
                remembered: true,
                ..found(item).await
            },
            (None, item) => {
                let now = self.replica.unix_ms();
                let read = |state: &KvState| (state.is_past_own_ttl(key.as_bytes(), now), state.revision());
                let (is_overdue, revision) = self.replica.local(read);
                self.barrier
                    .make_durable(item.as_ref().map_or(revision, |item| item.revision))
                    .await;
                found(item.filter(|_| !is_overdue)).await
            }
        }
    }

    /// Lists up to `limit` keys with a prefix that sort after `after`. The caller has checked the client's rights.
    pub async fn list(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: usize,
        requester: Requester<'_>,
    ) -> ApiResponse {
        if requester.terms.local {
            if !self.barrier.recovered(requester.deadline).await {
                return timeout();
            }
            let (rows, revision) = overlay::list(&self.replica, &self.outbox, (prefix, after), limit);
            self.barrier.make_durable(revision).await;
            return Page::of(rows.into_values(), limit, revision).response().await;
        }
        let read = |state: &KvState| {
            let items = state.scan(&Span::page(prefix, after)).map(rows::pair);
            let page = Page::of(items, limit, state.revision());
            let keys = page.0.iter().filter_map(|(row, _)| row.key.as_deref());
            let expires = keys.filter_map(|key| state.ends(key)).min();
            (page, expires)
        };
        match self.barrier.unexpired(requester.deadline, read).await {
            Some(page) => page.response().await,
            None => timeout(),
        }
    }

    /// Reads up to `limit` entries of a journal, starting at index `from`. The caller has checked the client's rights.
    ///
    /// # Errors
    /// When the journal no longer has the entry `from`.
    pub async fn entries(
        &self,
        journal: &str,
        from: Option<u64>,
        limit: usize,
        requester: Requester<'_>,
    ) -> Result<ApiResponse, Refusal> {
        let read = |state: &KvState| journal::page(state, journal, from, limit);
        let read = if requester.terms.local {
            match self.barrier.recovered(requester.deadline).await {
                true => Some(self.replica.local(read)),
                false => None,
            }
        } else {
            self.barrier.linearizable(requester.deadline, read).await
        };
        let Some((response, rows)) = read.transpose()? else {
            return Ok(timeout());
        };
        Ok(ApiResponse {
            entries: response.valid.then_some(rows::loaded(rows).await),
            ..response
        })
    }

    /// Reads a key range, at the current or an older revision.
    ///
    /// # Errors
    /// When the client may not read the range, the revision is not available, or the deadline passes.
    pub async fn range(
        &self,
        range: &Range,
        requester: Requester<'_>,
    ) -> Result<Fetched<Found>, RequestError> {
        // A view lacks the queued offline writes, which a local read must see.
        let needs_overlay =
            || requester.terms.local && !self.outbox.keys(|key| range.span.has(key.as_bytes())).is_empty();
        if self.replica.local(|state| state.is_long_read(range)) && !needs_overlay() {
            let (check, own) = (
                |grant: &Grant| grant.check_span(Level::Read, &range.span),
                range.clone(),
            );
            let read = move |view: &View| view.find(&own).map_err(RequestError::Declined);
            return Box::pin(self.read_apart(requester, check, read, Found::memory)).await;
        }
        let local = || overlay::range(&self.replica, &self.outbox, range);
        self.fetch_keys(range, requester, |state| state.find(range), local)
            .await
    }

    /// Evaluates `read` on a view, on another thread, so that it holds up no other request.
    async fn read_apart<T: Send + 'static>(
        &self,
        requester: Requester<'_>,
        check: impl Fn(&Grant) -> Result<(), Refusal>,
        read: impl Fn(&View) -> Result<T, RequestError> + Clone + Send + 'static,
        memory: fn(&T) -> usize,
    ) -> Result<Fetched<T>, RequestError> {
        check(requester.grant).map_err(RequestError::Denied)?;
        let claim = self.barrier.responses.claim();
        loop {
            let permit = tokio::select! {
                permit = self.long_reads.clone().acquire_owned() => permit,
                () = crate::requests::deadline::reached(requester.deadline.at) => return Err(RequestError::Timeout),
            };
            let view = if requester.terms.local {
                let view = self.replica.local(KvState::view);
                self.barrier.make_durable(view.revision()).await;
                view
            } else {
                self.barrier.current(requester.deadline, KvState::view).await?
            };
            self.authenticator
                .confirm(requester.grant, &check)
                .map_err(RequestError::Denied)?;
            let read = read.clone();
            // The thread owns the permit, because it continues if the client disconnects.
            let read = blocking(move || (read(&view), view.revision(), drop(permit))).await;
            let (value, revision, ()) = read.map_err(|_| RequestError::Timeout)?;
            let value = value?;
            if claim.covers(memory(&value)) {
                let reserved = claim.reserved();
                return Ok(Fetched {
                    value,
                    revision,
                    reserved,
                });
            }
            drop(value);
            claim.wait(requester.deadline.at).await?;
        }
    }

    /// Reads one page of a key range; see [`KvState::page`]. A local read does not see queued offline writes.
    ///
    /// # Errors
    /// Those of [`Reads::range`].
    pub async fn page(
        &self,
        range: &Range,
        requester: Requester<'_>,
    ) -> Result<Fetched<Found>, RequestError> {
        let read = |state: &KvState| state.page(range, PIECE_BYTES_MAX);
        let local = || self.replica.local(|state| (read(state), state.revision()));
        self.fetch_keys(range, requester, read, local).await
    }

    /// Checks the client's rights to a range, and reads it with `read`, or with `local` if the client needs no quorum.
    async fn fetch_keys(
        &self,
        range: &Range,
        requester: Requester<'_>,
        read: impl Fn(&KvState) -> Result<Found, Declined>,
        local: impl Fn() -> (Result<Found, Declined>, u64),
    ) -> Result<Fetched<Found>, RequestError> {
        let check = |grant: &Grant| grant.check_span(Level::Read, &range.span);
        check(requester.grant).map_err(RequestError::Denied)?;
        let memory = |found: &Result<Found, Declined>| found.as_ref().map_or(0, Found::memory);
        let fetched = if requester.terms.local {
            self.barrier
                .fetch_local(requester.deadline, local, memory)
                .await?
        } else {
            self.barrier.fetch(requester.deadline, read, memory).await?
        };
        self.authenticator
            .confirm(requester.grant, check)
            .map_err(RequestError::Denied)?;
        fetched.transpose().map_err(RequestError::Declined)
    }

    /// Evaluates a transaction that only reads.
    ///
    /// # Errors
    /// Those of [`Reads::range`], and when the transaction reads too much.
    pub async fn txn(&self, txn: &Txn, requester: Requester<'_>) -> Result<Fetched<TxnDone>, RequestError> {
        if self.replica.local(|state| state.may_read_disk(txn)) {
            let (check, own) = (|grant: &Grant| grant.check_txn(txn), Arc::new(txn.clone()));
            let read = move |view: &View| {
                let done = view.answer_txn(&own).ok_or(RequestError::ReadsTooMuch)?;
                done.map_err(RequestError::Declined)
            };
            return Box::pin(self.read_apart(requester, check, read, TxnDone::memory)).await;
        }
        requester.grant.check_txn(txn).map_err(RequestError::Denied)?;
        let read = |state: &KvState| {
            state.response_bytes(txn).ok_or(RequestError::ReadsTooMuch)?;
            state.answer_txn(txn).map_err(RequestError::Declined)
        };
        let memory = |done: &Result<TxnDone, RequestError>| done.as_ref().map_or(0, TxnDone::memory);
        let fetched = if requester.terms.local {
            let read = || self.replica.local(|state| (read(state), state.revision()));
            self.barrier.fetch_local(requester.deadline, read, memory).await?
        } else {
            self.barrier.fetch(requester.deadline, read, memory).await?
        };
        let confirmed = self
            .authenticator
            .confirm(requester.grant, |grant| grant.check_txn(txn));
        confirmed.map_err(RequestError::Denied)?;
        fetched.transpose()
    }

    /// Hashes all keys of this member at a revision; 0 means the current one. Gigabytes take seconds, so the work holds
    /// neither the state's lock nor the service's thread.
    ///
    /// # Errors
    /// The outer error says that the hashing thread failed, the inner one that the revision is not available.
    pub async fn hash(&self, at: u64) -> std::io::Result<Result<StoreHash, Declined>> {
        let permit = self.long_reads.clone().acquire_owned().await;
        let read = |state: &KvState| (state.view(), state.compacted());
        let (view, compacted) = self.replica.local(read);
        blocking(move || {
            // The hashing thread continues even if the client disconnects, so the thread must own the permit.
            let _permit = permit;
            view.hash(at).map(|hash| StoreHash {
                hash,
                revision: view.revision(),
                compacted,
            })
        })
        .await
    }
}

/// The rows of a list, whether there are more, and the store's revision.
struct Page(Vec<StoredRow>, bool, u64);

impl Page {
    /// Takes as many rows as `limit` and [`PAGE_BYTES_MAX`] allow.
    fn of(rows: impl Iterator<Item = StoredRow>, limit: usize, revision: u64) -> Self {
        let (mut items, mut bytes) = (Vec::new(), 0);
        for (row, value) in rows {
            if items.len() == limit || bytes >= PAGE_BYTES_MAX {
                return Self(items, true, revision);
            }
            bytes += value.len() + row.key.as_ref().map_or(0, |key| key.len());
            items.push((row, value));
        }
        Self(items, false, revision)
    }

    async fn response(self) -> ApiResponse {
        let Self(rows, more, revision) = self;
        ApiResponse {
            valid: true,
            revision: Some(revision),
            items: Some(rows::loaded(rows).await),
            more,
            ..ApiResponse::default()
        }
    }
}

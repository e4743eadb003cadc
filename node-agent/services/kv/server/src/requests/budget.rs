//! Memory budgets: one for request bodies, one for responses.
//!
//! A budget has two pools, so that large transfers never block small ones. A request takes a [`Reservation`] from one
//! pool, or waits for it. While a request waits, slow clients in the same pool are evicted (`transfer.rs`).

mod backlog;
mod claim;
mod transfer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use kv_api::Refusal;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::requests::deadline::{now, reached};
use crate::requests::metrics::BudgetMetrics;
pub use backlog::{Backlog, BacklogSender};
pub use claim::ResponseClaim;
pub use transfer::{EvictionSignal, MeteredTransfer, ReservationHold};

/// Base size of the budget for request bodies. A body uses about three times its size until it is in the log.
const BODIES_BYTES: usize = 48 << 20;
/// Base size of the budget for responses. Values shared with the store count too, because a response keeps them alive
/// after the store has dropped them.
const RESPONSES_BYTES: usize = 72 << 20;
/// A request body up to this size needs no memory reservation, because the connection's own buffers are already this
/// large.
pub const FREE_BODY_BYTES: usize = 64 << 10;
/// A response up to this size needs no memory reservation, because the headers of a request may already be this large.
pub(crate) const FREE_RESPONSE_BYTES: usize = 16 << 10;
/// The budgets grow with the storage quota: each is its base size times `quota / QUOTA_BYTES_PER_SCALE`. That factor is
/// at least 1 and at most [`SCALE_MAX`].
const QUOTA_BYTES_PER_SCALE: u64 = 512 << 20;
const SCALE_MAX: u64 = 8;
/// The largest reservation in the pool for small transfers. A value of the default `valueBytesMax` fits.
const SMALL_BYTES_MAX: usize = 2 << 20;
/// Maximum number of requests that wait in one pool. Further ones are refused at once.
const WAITING_MAX: usize = 1024;
/// Maximum wait for a reservation.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// How often a waiting request checks for slow clients to evict.
const EVICT_EVERY: Duration = Duration::from_millis(250);

/// A memory budget that all transfers in one direction share. Clones share the budget.
#[derive(Clone)]
pub struct Budget {
    free_bytes: usize,
    small: Arc<Pool>,
    large: Arc<Pool>,
}

/// Bytes reserved in a budget. Dropping this releases them.
pub struct Reservation {
    pool: Arc<Pool>,
    bytes: usize,
}

/// A transfer's reservation, which several clients may share; `None` if the transfer is too small to need one.
pub type Reserved = Option<Arc<Reservation>>;

/// No memory became available in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "other large requests are using this member's memory budget: nothing was changed; retry, or use another member"
)]
pub struct BudgetExhausted;

struct Pool {
    bytes_max: usize,
    /// Whether the smallest waiting request is served first. Otherwise the oldest is.
    smallest_first: bool,
    metrics: BudgetMetrics,
    ledger: Mutex<Ledger>,
}

#[derive(Default)]
struct Ledger {
    used: usize,
    /// The last ID given to a waiting request or a hold.
    last: u64,
    /// The waiting requests by rank and ID, with the bytes that each needs.
    waiting: BTreeMap<(usize, u64), (usize, oneshot::Sender<Reservation>)>,
    /// The transfers that hold reservations, by the ID of their [`ReservationHold`].
    holders: BTreeMap<u64, Arc<MeteredTransfer>>,
    /// The earliest time for the next check for slow holders.
    evict_at: Option<Instant>,
}

/// Removes a request from the queue when it stops waiting.
struct Queued<'a> {
    pool: &'a Arc<Pool>,
    place: (usize, u64),
}

impl Budget {
    /// Creates the budget for request bodies of a store with this quota.
    pub(crate) fn of_bodies(quota_bytes: u64, metrics: BudgetMetrics) -> Self {
        Self::new(FREE_BODY_BYTES, BODIES_BYTES * scale(quota_bytes), metrics)
    }

    /// Creates the budget for responses of a store with this quota.
    pub fn of_responses(quota_bytes: u64, metrics: BudgetMetrics) -> Self {
        Self::new(FREE_RESPONSE_BYTES, RESPONSES_BYTES * scale(quota_bytes), metrics)
    }

    fn new(free_bytes: usize, bytes_max: usize, metrics: BudgetMetrics) -> Self {
        metrics.bytes_max.set(gauged(bytes_max));
        let pool = |bytes_max, smallest_first| {
            Arc::new(Pool {
                bytes_max,
                smallest_first,
                metrics: metrics.clone(),
                ledger: Mutex::default(),
            })
        };
        Self {
            free_bytes,
            small: pool(bytes_max / 3, true),
            large: pool(bytes_max - bytes_max / 3, false),
        }
    }

    /// Bytes that are currently reserved.
    #[must_use]
    pub fn used(&self) -> usize {
        self.small.metrics.bytes.get().try_into().unwrap_or_default()
    }

    /// The pool for a transfer of this size and the bytes to reserve; `None` if it needs no reservation. A large
    /// transfer is charged at most two thirds of its pool. So a store of any size can be listed, one request at a time,
    /// without blocking all others.
    fn charge(&self, bytes: usize) -> Option<(&Arc<Pool>, usize)> {
        if bytes <= self.free_bytes {
            None
        } else if bytes <= SMALL_BYTES_MAX {
            Some((&self.small, bytes))
        } else {
            Some((&self.large, bytes.min(self.large.bytes_max / 3 * 2)))
        }
    }

    /// Reserves memory if it is available and no waiting request has priority.
    pub fn try_take(&self, bytes: usize) -> Result<Reserved, BudgetExhausted> {
        let Some((pool, bytes)) = self.charge(bytes) else {
            return Ok(None);
        };
        let mut ledger = pool.ledger.lock();
        let first = ledger.waiting.first_key_value();
        let is_first = first.is_none_or(|((rank, _), _)| pool.rank(bytes) < *rank);
        if is_first && ledger.used + bytes <= pool.bytes_max {
            return Ok(Some(Arc::new(pool.take(&mut ledger, bytes))));
        }
        drop(ledger);
        pool.evict_slow();
        Err(BudgetExhausted)
    }

    /// Reserves memory that is already in use, even beyond the budget. Other requests then wait longer.
    pub fn overdraw(&self, bytes: usize) -> Reserved {
        let (pool, bytes) = self.charge(bytes)?;
        Some(Arc::new(pool.take(&mut pool.ledger.lock(), bytes)))
    }

    /// Waits for a reservation until `deadline`, and for at most 30 s.
    pub async fn take_by(
        &self,
        bytes: usize,
        deadline: Option<Instant>,
    ) -> Result<Reserved, BudgetExhausted> {
        let Some((pool, _)) = self.charge(bytes) else {
            return Ok(None);
        };
        if pool.ledger.lock().waiting.len() < WAITING_MAX {
            let latest = now() + WAIT_MAX;
            tokio::select! {
                biased;
                // Boxed, so that the future of every request does not include a timer that few need.
                taken = Box::pin(self.take(bytes)) => return Ok(taken),
                () = Box::pin(reached(Some(deadline.map_or(latest, |at| at.min(latest))))) => {}
            }
        }
        pool.metrics.refused.inc();
        Err(BudgetExhausted)
    }

    /// Waits for a reservation without a timeout. For streams, whose next message cannot be refused.
    pub async fn take(&self, bytes: usize) -> Reserved {
        let (pool, bytes) = self.charge(bytes)?;
        let (sender, mut granted) = oneshot::channel();
        let _queued = pool.enqueue(bytes, sender);
        pool.grant();
        loop {
            tokio::select! {
                biased;
                reserved = &mut granted => return Some(Arc::new(reserved.expect("the queue keeps the sender"))),
                () = sleep(EVICT_EVERY) => pool.evict_slow(),
            }
        }
    }
}

impl Pool {
    const fn rank(&self, bytes: usize) -> usize {
        if self.smallest_first { bytes } else { 0 }
    }

    fn take(self: &Arc<Self>, ledger: &mut Ledger, bytes: usize) -> Reservation {
        ledger.used += bytes;
        self.metrics.bytes.add(gauged(bytes));
        let pool = self.clone();
        Reservation { pool, bytes }
    }

    fn enqueue<'a>(self: &'a Arc<Self>, bytes: usize, sender: oneshot::Sender<Reservation>) -> Queued<'a> {
        let mut ledger = self.ledger.lock();
        ledger.last += 1;
        let place = (self.rank(bytes), ledger.last);
        ledger.waiting.insert(place, (bytes, sender));
        self.metrics.waiting.inc();
        Queued { pool: self, place }
    }

    /// Grants reservations to the waiting requests in order, as long as they fit.
    fn grant(self: &Arc<Self>) {
        let (mut ledger, mut granted) = (self.ledger.lock(), Vec::new());
        loop {
            let left = self.bytes_max.saturating_sub(ledger.used);
            let Some(first) = ledger.waiting.first_entry().filter(|first| first.get().0 <= left) else {
                break;
            };
            let (bytes, sender) = first.remove();
            granted.push((sender, self.take(&mut ledger, bytes)));
        }
        // Unlock the ledger before sending. If the request has stopped waiting, `send` drops the reservation, and that
        // drop locks the ledger again.
        drop(ledger);
        for (sender, reserved) in granted {
            sender.send(reserved).ok();
        }
    }

    /// Evicts the slow transfers that hold reservations in this pool.
    fn evict_slow(&self) {
        let (mut ledger, now) = (self.ledger.lock(), now());
        if ledger.evict_at.is_some_and(|at| now < at) {
            return;
        }
        ledger.evict_at = Some(now + EVICT_EVERY);
        let slow = ledger.holders.extract_if(.., |_, transfer| transfer.is_late(now));
        let slow: Vec<_> = slow.collect();
        drop(ledger);
        for (_, transfer) in slow {
            if transfer.evict() {
                self.metrics.evicted.inc();
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.pool.ledger.lock().used -= self.bytes;
        self.pool.metrics.bytes.sub(gauged(self.bytes));
        self.pool.grant();
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.pool.ledger.lock().waiting.remove(&self.place);
        self.pool.metrics.waiting.dec();
        // The next waiting request may be small enough to fit.
        self.pool.grant();
    }
}

impl std::fmt::Debug for Reservation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Room({})", self.bytes)
    }
}

/// Lets messages that carry a reservation derive `PartialEq`.
impl PartialEq for Reservation {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Reservation {}

impl From<BudgetExhausted> for Refusal {
    fn from(busy: BudgetExhausted) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, busy.to_string())
    }
}

fn scale(quota_bytes: u64) -> usize {
    usize::try_from((quota_bytes / QUOTA_BYTES_PER_SCALE).clamp(1, SCALE_MAX)).unwrap_or(1)
}

fn gauged(bytes: usize) -> i64 {
    bytes.try_into().unwrap_or(i64::MAX)
}

#[cfg(test)]
pub(crate) mod tests;

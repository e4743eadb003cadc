//! Tracks the throughput of clients that hold reservations. A slow client is evicted only when another request needs
//! its memory.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Reservation;
use crate::requests::deadline::now;

/// How long a transfer may stall while other requests wait for memory. This is longer than a few TCP retransmissions,
/// and shorter than the 7 s timeout of etcd's API.
pub(super) const STALL_MAX: Duration = Duration::from_secs(3);
/// The minimum throughput of a transfer while other requests wait for memory.
const BYTES_PER_SECOND_MIN: u64 = 1 << 20;

/// Signals that a slow client must be evicted to free its memory. For a response, eviction closes the connection.
/// Nothing else would free the memory, because hyper does not poll a body that the client does not read.
#[derive(Clone, Default)]
pub struct EvictionSignal(Arc<CancellationToken>);

/// One request body, response or stream in transit.
pub struct MeteredTransfer {
    pace: Mutex<Pace>,
    end: Box<dyn Fn() + Send + Sync>,
}

struct Pace {
    holds: usize,
    /// When the transfer counts as too slow, unless it makes progress.
    due: Instant,
    is_evicted: bool,
}

/// Ties a memory reservation to a transfer, so that evicting a slow transfer frees the memory.
pub struct ReservationHold {
    reserved: Arc<Reservation>,
    transfer: Arc<MeteredTransfer>,
    number: u64,
}

impl EvictionSignal {
    /// Creates a transfer whose eviction triggers this signal.
    pub fn transfer(&self) -> Arc<MeteredTransfer> {
        let signal = self.0.clone();
        MeteredTransfer::new(move || signal.cancel())
    }

    /// Holds the reservation of a single response.
    pub fn hold(&self, reserved: Arc<Reservation>) -> ReservationHold {
        self.transfer().hold(reserved)
    }

    /// Waits until one of this signal's transfers is evicted.
    pub async fn evicted(&self) {
        self.0.cancelled().await;
    }
}

impl MeteredTransfer {
    /// Creates a transfer. `end` is called at most once, on eviction, and must cause all of the transfer's reservations
    /// to be dropped.
    pub(super) fn new(end: impl Fn() + Send + Sync + 'static) -> Arc<Self> {
        let pace = Pace {
            holds: 0,
            due: now(),
            is_evicted: false,
        };
        Arc::new(Self {
            pace: Mutex::new(pace),
            end: Box::new(end),
        })
    }

    /// Keeps the reservation until the returned hold is dropped.
    pub fn hold(self: &Arc<Self>, reserved: Arc<Reservation>) -> ReservationHold {
        let mut pace = self.pace.lock();
        if pace.holds == 0 {
            pace.due = now() + STALL_MAX;
        }
        pace.holds += 1;
        drop(pace);
        let mut ledger = reserved.pool.ledger.lock();
        ledger.last += 1;
        let number = ledger.last;
        ledger.holders.insert(number, self.clone());
        drop(ledger);
        let transfer = self.clone();
        ReservationHold {
            reserved,
            transfer,
            number,
        }
    }

    /// Records that `bytes` were transferred, which postpones the time at which the transfer counts as too slow. That
    /// time is at most [`STALL_MAX`] ahead, because the kernel's buffers accept the first megabytes at once even from a
    /// slow client.
    pub(super) fn moved(&self, bytes: usize) {
        let earned = Duration::from_micros(bytes as u64 * 1_000_000 / BYTES_PER_SECOND_MIN);
        let mut pace = self.pace.lock();
        pace.due = (pace.due + earned).min(now() + STALL_MAX);
    }

    pub(super) fn is_late(&self, now: Instant) -> bool {
        self.pace.lock().due < now
    }

    /// Evicts the transfer. Returns `false` if it was already evicted.
    pub(super) fn evict(&self) -> bool {
        let was_running = !std::mem::replace(&mut self.pace.lock().is_evicted, true);
        if was_running {
            (self.end)();
        }
        was_running
    }
}

impl ReservationHold {
    pub(super) fn bytes(&self) -> usize {
        self.reserved.bytes
    }

    /// Records that the client has sent or received `bytes` more bytes.
    pub fn moved(&self, bytes: usize) {
        self.transfer.moved(bytes);
    }
}

impl Drop for ReservationHold {
    fn drop(&mut self) {
        self.reserved.pool.ledger.lock().holders.remove(&self.number);
        self.transfer.pace.lock().holds -= 1;
    }
}

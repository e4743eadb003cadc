//! The pace of clients that hold room in a budget. A slow client keeps its room until another request needs it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Room;
use crate::deadline::now;

/// How long a transfer may stall while other requests wait for its room: longer than a few retransmissions take, and shorter
/// than the 7 s that a request of etcd's API waits.
pub(super) const STALL_MAX: Duration = Duration::from_secs(3);
/// The rate that a transfer must keep up meanwhile.
const BYTES_PER_SECOND_MIN: u64 = 1 << 20;

/// The signal to give up on a slow client. For a response that means closing its connection: hyper does not poll a body that
/// the client does not read, so nothing else would free it.
#[derive(Clone, Default)]
pub struct Cutoff(Arc<CancellationToken>);

/// One body, response or stream, on its way from or to a client.
pub struct Transfer {
    pace: Mutex<Pace>,
    end: Box<dyn Fn() + Send + Sync>,
}

struct Pace {
    holds: usize,
    /// When the transfer is too slow, unless it moves further bytes.
    due: Instant,
    is_evicted: bool,
}

/// Keeps room taken for a transfer, which may be ended for it.
pub struct Hold {
    room: Arc<Room>,
    transfer: Arc<Transfer>,
    number: u64,
}

impl Cutoff {
    /// A transfer whose eviction gives the signal.
    pub fn transfer(&self) -> Arc<Transfer> {
        let signal = self.0.clone();
        Transfer::new(move || signal.cancel())
    }

    /// Holds the room of a single response.
    pub fn hold(&self, room: Arc<Room>) -> Hold {
        self.transfer().hold(room)
    }

    /// Returns once a transfer was evicted.
    pub async fn evicted(&self) {
        self.0.cancelled().await;
    }
}

impl Transfer {
    /// `end` must lead to all holds of the transfer being dropped. It is called once at most.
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

    /// Keeps the room taken until the hold is dropped.
    pub fn hold(self: &Arc<Self>, room: Arc<Room>) -> Hold {
        let mut pace = self.pace();
        if pace.holds == 0 {
            pace.due = now() + STALL_MAX;
        }
        pace.holds += 1;
        drop(pace);
        let mut ledger = room.pool.ledger();
        ledger.last += 1;
        let number = ledger.last;
        ledger.holders.insert(number, self.clone());
        drop(ledger);
        let transfer = self.clone();
        Hold {
            room,
            transfer,
            number,
        }
    }

    /// Notes progress. A fast beginning earns no more than [`STALL_MAX`]: the kernel's buffers take megabytes at once.
    pub(super) fn moved(&self, bytes: usize) {
        let earned = Duration::from_micros(bytes as u64 * 1_000_000 / BYTES_PER_SECOND_MIN);
        let mut pace = self.pace();
        pace.due = (pace.due + earned).min(now() + STALL_MAX);
    }

    pub(super) fn is_late(&self, now: Instant) -> bool {
        self.pace().due < now
    }

    /// Ends the transfer. Returns whether it was still running.
    pub(super) fn evict(&self) -> bool {
        let was_running = !std::mem::replace(&mut self.pace().is_evicted, true);
        if was_running {
            (self.end)();
        }
        was_running
    }

    fn pace(&self) -> MutexGuard<'_, Pace> {
        self.pace.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Hold {
    pub(super) fn bytes(&self) -> usize {
        self.room.bytes
    }

    /// Notes that the client has sent or taken so many further bytes.
    pub fn moved(&self, bytes: usize) {
        self.transfer.moved(bytes);
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.room.pool.ledger().holders.remove(&self.number);
        self.transfer.pace().holds -= 1;
    }
}

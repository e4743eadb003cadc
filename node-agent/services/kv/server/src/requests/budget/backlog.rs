//! A bounded queue for a stream whose events are pushed. Its entries hold reservations in the memory budget; an
//! eviction empties and closes the queue.

use std::future::poll_fn;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::{MeteredTransfer, ReservationHold, Reserved};

type Entries<T> = Mutex<mpsc::Receiver<(T, Option<ReservationHold>)>>;

/// The receiving end of the queue.
pub struct Backlog<T>(Arc<Entries<T>>);

/// The sending end of the queue. Dropping it ends the stream after the queued entries.
pub struct BacklogSender<T> {
    entries: mpsc::Sender<(T, Option<ReservationHold>)>,
    transfer: Arc<MeteredTransfer>,
}

impl<T: Send + 'static> Backlog<T> {
    /// Creates a queue for up to `entries_max` entries.
    pub fn new(entries_max: usize) -> (BacklogSender<T>, Self) {
        let (entries, receiver) = mpsc::channel(entries_max);
        let receiver = Arc::new(Mutex::new(receiver));
        let queue = Arc::downgrade(&receiver);
        let transfer = MeteredTransfer::new(move || {
            if let Some(queue) = queue.upgrade() {
                let mut queue = queue.lock();
                queue.close();
                // A sender on another thread may be just about to add its entry.
                while !matches!(queue.try_recv(), Err(mpsc::error::TryRecvError::Disconnected)) {}
            }
        });
        (BacklogSender { entries, transfer }, Self(receiver))
    }

    /// The next entry; `None` once the queue is closed. Cancel-safe.
    pub async fn next(&self) -> Option<T> {
        let (entry, hold) = poll_fn(|context| self.0.lock().poll_recv(context)).await?;
        if let Some(hold) = hold {
            hold.moved(hold.bytes());
        }
        Some(entry)
    }
}

impl<T> BacklogSender<T> {
    /// Appends an entry with its reservation. Returns `false` if the queue is full or closed.
    pub fn push(&self, entry: T, reserved: Reserved) -> bool {
        let hold = reserved.map(|reserved| self.transfer.hold(reserved));
        self.entries.try_send((entry, hold)).is_ok()
    }

    /// Waits until the queue is closed.
    pub async fn closed(&self) {
        self.entries.closed().await;
    }
}

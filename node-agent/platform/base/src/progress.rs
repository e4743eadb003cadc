//! Counts the bytes that this process transfers, for a command's progress line. A process has only one terminal, so the
//! count is global.

use std::sync::atomic::{AtomicU64, Ordering};

static DONE: AtomicU64 = AtomicU64::new(0);
static TOTAL: AtomicU64 = AtomicU64::new(0);

/// Counts transferred bytes.
pub fn advance(bytes: usize) {
    DONE.fetch_add(bytes as u64, Ordering::Relaxed);
}

/// Says that the command transfers at least `bytes` in all.
pub fn expect(bytes: u64) {
    TOTAL.fetch_max(bytes, Ordering::Relaxed);
}

/// The bytes transferred so far, and the total if it is known. Retries count again, and make the total unknown.
#[must_use]
pub fn read() -> (u64, Option<u64>) {
    let done = DONE.load(Ordering::Relaxed);
    (
        done,
        Some(TOTAL.load(Ordering::Relaxed)).filter(|total| *total >= done.max(1)),
    )
}

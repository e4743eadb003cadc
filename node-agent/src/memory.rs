//! Keeps a member small: memory that it has freed goes back to the machine.

use std::time::Duration;

use base::blocking;
use replication::Node;

use crate::telemetry::resident_bytes;

/// How often a member that is in use gives memory back.
const PACE: Duration = Duration::from_secs(15);
/// A member with more memory than this keeps what it has freed: looking through it would hold up its threads for too
/// long, and there it matters less.
const RESIDENT_BYTES_MAX: u64 = 512 << 20;

/// Gives memory back from time to time, while the member's log grows. Never returns.
pub(crate) async fn give_back(node: Node) {
    let mut seen = 0;
    loop {
        tokio::time::sleep(PACE).await;
        let applied = node.status().applied_index;
        if applied != std::mem::replace(&mut seen, applied) && resident_bytes() <= RESIDENT_BYTES_MAX {
            // An error is a panic, of which there is none, or the end of the process.
            blocking(heap::give_back).await.ok();
        }
    }
}

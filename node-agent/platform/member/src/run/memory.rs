//! Periodically returns a member's freed memory to the operating system.

use std::time::Duration;

use base::blocking;
use replication::Node;

use crate::telemetry::resident_bytes;

/// Interval at which an active member returns freed memory.
const PACE: Duration = Duration::from_secs(15);
/// Above this resident size, freed memory is not returned to the operating system. Trimming so large a heap would block
/// the member's threads for too long, and would free a smaller share of it.
const RESIDENT_BYTES_MAX: u64 = 512 << 20;

/// Returns large blocks to the operating system at once, and other freed memory periodically, as long as the Raft log keeps
/// growing. Runs forever.
pub(crate) async fn give_back(node: Node) {
    heap::give_large_blocks_back();
    let mut seen = 0;
    loop {
        tokio::time::sleep(PACE).await;
        let applied = node.status().applied_index;
        if applied != std::mem::replace(&mut seen, applied) && resident_bytes() <= RESIDENT_BYTES_MAX {
            // This fails only on a panic or at process exit.
            blocking(heap::give_back).await.ok();
        }
    }
}

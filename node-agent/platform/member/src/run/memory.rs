//! Periodically returns a member's freed memory to the operating system.

use std::time::Duration;

use base::blocking;
use replication::Node;

use crate::telemetry::resident_bytes;

/// Interval at which an active member returns freed memory.
const PACE: Duration = Duration::from_secs(15);
/// Trimming blocks the threads that allocate, for longer in a larger heap. So the interval grows by [`PACE`] for each
/// multiple of this resident size.
const RESIDENT_BYTES_PER_PACE: u64 = 512 << 20;

/// Returns large blocks to the operating system at once, and other freed memory periodically, as long as the Raft log keeps
/// growing. Runs forever.
pub(crate) async fn give_back(node: Node) {
    heap::give_large_blocks_back();
    let mut seen = 0;
    loop {
        let paces = u32::try_from(resident_bytes() / RESIDENT_BYTES_PER_PACE).unwrap_or(u32::MAX);
        tokio::time::sleep(PACE * paces.max(1)).await;
        let applied = node.status().applied_index;
        if applied != std::mem::replace(&mut seen, applied) {
            // This fails only on a panic or at process exit.
            blocking(heap::give_back).await.ok();
        }
    }
}

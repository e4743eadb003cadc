//! The memory budget of responses that are built for one client: rendered templates and listings.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// Total budget in bytes: enough for four responses of the maximum size.
const BYTES_MAX: usize = 64 << 20;
/// Responses up to this size do not count against the memory budget, so that slow downloads of large responses cannot
/// block small ones, such as an IP phone's configuration. The limits on connections and requests bound their total.
const UNCOUNTED_BYTES_MAX: usize = 16 << 10;
/// How long a rendered file waits for room in the memory budget. Its template worker takes no other job meanwhile.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Accounts for responses in memory until they have been sent.
#[derive(Debug)]
pub struct ResponseMemory(Arc<Semaphore>);

/// A response body that counts against the budget until it is dropped.
struct Counted {
    bytes: Vec<u8>,
    _room: OwnedSemaphorePermit,
}

impl Default for ResponseMemory {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(BYTES_MAX)))
    }
}

impl ResponseMemory {
    /// Charges `bytes` to the memory budget until the result is dropped. `None` if the budget has no room now.
    pub fn try_hold(&self, mut bytes: Vec<u8>) -> Option<Bytes> {
        bytes.shrink_to_fit();
        let room = self.0.clone().try_acquire_many_owned(cost(bytes.len())).ok()?;
        Some(Bytes::from_owner(Counted { bytes, _room: room }))
    }

    /// Charges `bytes` to the memory budget until the result is dropped. `None` if the budget has no room within
    /// [`WAIT_MAX`].
    pub(super) async fn hold(&self, bytes: Vec<u8>) -> Option<Bytes> {
        let room = self.0.clone().acquire_many_owned(cost(bytes.len()));
        let room = timeout(WAIT_MAX, room).await.ok()?.ok()?;
        Some(Bytes::from_owner(Counted { bytes, _room: room }))
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn cost(bytes: usize) -> u32 {
    if bytes <= UNCOUNTED_BYTES_MAX {
        return 0;
    }
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn large_responses_share_the_budget_and_small_ones_always_pass() {
        let memory = ResponseMemory::default();
        let all = memory.hold(vec![0; BYTES_MAX]).await.unwrap();
        assert!(memory.try_hold(vec![0; UNCOUNTED_BYTES_MAX + 1]).is_none());
        assert!(memory.hold(vec![0; UNCOUNTED_BYTES_MAX]).await.is_some());
        drop(all);
        assert!(memory.try_hold(vec![0; BYTES_MAX]).is_some());
    }
}

//! The storage quota. A change that frees space is never refused.

use kv_core::{Change, KvState};
use operator_api::Bytes;

use crate::requests::limits::quota_limit;

/// Describes by how much a change would exceed the quota; `None` if it fits.
pub(super) fn excess(state: &KvState, change: &Change, quota: u64, configured: Bytes) -> Option<String> {
    let (used, growth) = (state.used(), state.growth(change));
    if growth == 0 || used.saturating_add(growth) <= quota {
        return None;
    }
    let limit = quota_limit(quota, configured);
    Some(format!(
        "storage quota exceeded: the store holds {used} of {quota} bytes, and this write needs {growth} more; delete data, \
         or raise {limit}"
    ))
}

//! The storage quota. A change that frees space is never refused.

use kv_core::{Change, KvState};

/// Describes by how much a change would exceed the quota; `None` if it fits.
pub(super) fn excess(state: &KvState, change: &Change, quota: u64) -> Option<String> {
    let (used, growth) = (state.used(), state.growth(change));
    if growth == 0 || used.saturating_add(growth) <= quota {
        return None;
    }
    Some(format!(
        "storage quota exceeded: the store holds {used} of {quota} bytes (storageBytesMax), and this write needs \
         {growth} more; delete data, or raise the quota"
    ))
}

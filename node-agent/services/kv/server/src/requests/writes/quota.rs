//! The storage quota. A change that frees space is never refused.

use kv_core::{Change, KvState};
use operator_api::Bytes;
use operator_api::config::KV_STORAGE_BYTES_MAX;

/// Describes by how much a change would exceed the quota; `None` if it fits.
///
/// `quota` is less than the `configured` one on a member that lacks the memory for that.
pub(super) fn excess(state: &KvState, change: &Change, quota: u64, configured: Bytes) -> Option<String> {
    let (used, growth) = (state.used(), state.growth(change));
    if growth == 0 || used.saturating_add(growth) <= quota {
        return None;
    }
    let (cause, remedy) = match quota < configured.min(KV_STORAGE_BYTES_MAX).0 {
        true => ("what this member's memory limit allows", "that limit"),
        false => ("storageBytesMax", "the quota"),
    };
    Some(format!(
        "storage quota exceeded: the store holds {used} of {quota} bytes ({cause}), and this write needs \
         {growth} more; delete data, or raise {remedy}"
    ))
}

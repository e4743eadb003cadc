//! An edge cache is a group of its own with one member. The UUID of that group marks it as a cache.

use uuid::Uuid;

use crate::contract::group::{NodeId, NodeStatus, Role};

/// The first half of the UUID of every cache's own group ("cache" in ASCII, and the version 8 of RFC 9562 §5.8). By it, a
/// data directory is known to be a cache's.
pub(crate) const CACHE: u64 = 0x6361_6368_6500_8000;

/// Whether this is the group of a cache.
pub(crate) fn is_cache(group: Uuid) -> bool {
    group.as_u64_pair().0 == CACHE
}

/// The id of the cache whose own group this is. Those of members are indexes of log entries, far below.
pub(crate) fn cache_id(group: Uuid) -> NodeId {
    group.as_u64_pair().1 | 1 << 63
}

/// What a cache says of itself: its own group is nobody else's business.
pub(crate) fn as_cache(status: NodeStatus) -> NodeStatus {
    NodeStatus {
        group_id: None,
        node_id: None,
        role: Role::Cache,
        leader: None,
        serving: false,
        cut_off: false,
        members: Vec::new(),
        ..status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caches_have_ids_of_their_own() {
        let group = |random| Uuid::from_u64_pair(CACHE, random);
        assert_eq!(cache_id(group(5)), 1 << 63 | 5);
        assert_ne!(
            cache_id(group(Uuid::new_v4().as_u64_pair().1)),
            cache_id(group(5))
        );
    }
}

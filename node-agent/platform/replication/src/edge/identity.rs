//! Identifies edge caches. Internally, each cache runs its own Raft group with one member, and a prefix in that group's
//! UUID marks it as a cache.

use uuid::Uuid;

use crate::contract::group::{NodeId, NodeStatus, Role};

/// The upper half of the UUID of every edge cache's own group: "cache" in ASCII, and version 8 (RFC 9562 §5.8). It
/// identifies a data directory as that of an edge cache.
pub(crate) const CACHE: u64 = 0x6361_6368_6500_8000;

/// Whether `group` is an edge cache's own group.
pub(crate) fn is_cache(group: Uuid) -> bool {
    group.as_u64_pair().0 == CACHE
}

/// Derives an edge cache's id from the UUID of its internal one-member group. The id cannot collide with node ids,
/// which are log indexes and far smaller.
pub(crate) fn cache_id(group: Uuid) -> NodeId {
    group.as_u64_pair().1 | 1 << 63
}

/// Converts a status to that of an edge cache, hiding the cache's internal one-member group.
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

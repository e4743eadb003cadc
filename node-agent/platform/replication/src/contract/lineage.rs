//! A lineage is a group and all groups that were restored from its backups or recovered from a surviving member.
//!
//! Each group has its own UUID, so members of different groups never mix. The UUIDs of a lineage share their last 6
//! bytes, which are random in version 4 (RFC 9562 §5.4). A backup archive can thus distinguish a restored group from an
//! unrelated one.

use uuid::{Builder, Uuid, Version};

use crate::contract::group::Identity;

/// A new random UUID for a group that is restored or recovered from `predecessor`.
///
/// State that comes from no group (the nil UUID, as in an imported etcd snapshot) starts a new lineage.
#[must_use]
pub fn successor_id(predecessor: Uuid) -> Uuid {
    in_lineage_of(predecessor, Uuid::new_v4())
}

/// Whether two groups are the same, or descend from the same group.
#[must_use]
pub fn same_lineage(a: Uuid, b: Uuid) -> bool {
    a.as_bytes()[LINEAGE_AT..] == b.as_bytes()[LINEAGE_AT..]
}

/// Marks `id` as a descendant of the group `predecessor`, by copying the last 6 bytes of that group's UUID into it.
pub(crate) fn in_lineage_of(predecessor: Uuid, id: Uuid) -> Uuid {
    if predecessor.is_nil() {
        return id;
    }
    let mut bytes = id.into_bytes();
    bytes[LINEAGE_AT..].copy_from_slice(&predecessor.as_bytes()[LINEAGE_AT..]);
    Uuid::from_bytes(bytes)
}

/// Offset of the 6 bytes that the UUID of a restored or recovered group shares with the UUID of the original group.
const LINEAGE_AT: usize = 10;

/// Log indexes and node IDs from this value on identify a restored or recovered group, whose log starts at the Unix time in
/// microseconds. The value is September 2001. A group that was bootstrapped empty would need 30 years at a million entries
/// a second to reach it.
pub const RESTORED_INDEX_MIN: u64 = 1_000_000_000_000_000;

/// Whether disaster recovery has made this group.
#[must_use]
pub fn is_recovered(group: Uuid) -> bool {
    group.get_version() == Some(Version::SortRand)
}

/// Whether disaster recovery has replaced the group of `member` by `group`, directly or over several recoveries.
#[must_use]
pub fn replaces(group: Uuid, member: Identity) -> bool {
    let start_ms = group.as_u64_pair().0 >> 16;
    is_recovered(group)
        && group != member.group_id
        && same_lineage(group, member.group_id)
        && member.node_id < start_ms * 1000
}

/// The UUID of a group that is recovered from `predecessor` and whose log starts at index `start_ms * 1000`.
pub(crate) fn recovered_id(predecessor: Uuid, start_ms: u64) -> Uuid {
    let [_, _, _, _, _, _, random @ ..] = successor_id(predecessor).into_bytes();
    Builder::from_unix_timestamp_millis(start_ms, &random).into_uuid()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successors_share_the_lineage_and_not_the_id() {
        let first = Uuid::from_u128(0x1111_1111_2222_4333_8444_5555_6666_7777);
        let third = successor_id(successor_id(first));
        assert!(third != first && same_lineage(first, third));
        assert!(third.to_string().ends_with("-555566667777"), "{third}");
        assert!(!same_lineage(first, Uuid::from_u128(first.as_u128() ^ (1 << 47))));
    }

    #[test]
    fn imports_are_not_related_to_each_other() {
        assert!(!same_lineage(
            successor_id(Uuid::nil()),
            successor_id(Uuid::nil())
        ));
    }

    const NOW_MS: u64 = 1_800_000_000_000;

    #[test]
    fn recovered_group_replaces_all_earlier_groups_of_its_lineage_and_no_others() {
        let member = |group_id, node_id| Identity { group_id, node_id };
        let first = Uuid::new_v4();
        let second = recovered_id(first, NOW_MS);
        let third = recovered_id(second, NOW_MS + 1);
        let (of_first, of_second) = (member(first, 3), member(second, NOW_MS * 1000 + 1));
        assert!(replaces(second, of_first) && replaces(third, of_first) && replaces(third, of_second));
        assert!(!replaces(second, of_second) && !replaces(first, of_second));
        assert!(!replaces(second, member(third, NOW_MS * 1000 + 1001)));
        assert!(!replaces(second, member(Uuid::new_v4(), 3)));
        // A trial restore of a backup must not shut down the group that the backup came from.
        let restored = successor_id(third);
        assert!(!replaces(restored, of_first) && !replaces(restored, of_second));
        assert!(!replaces(third, member(restored, NOW_MS * 1000 + 5000)));
    }
}

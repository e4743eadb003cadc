//! Lineage: a group, and the groups that began with its backups or with a surviving member's state.
//!
//! Each of them has a UUID of its own, so their members never mix. They share its last 6 bytes, which are random in a UUID
//! of version 4 (RFC 9562 §5.4), so an archive can tell a restored group from an unrelated one.

use uuid::Uuid;

/// A new random UUID for a group that begins with the state of `predecessor`.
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

/// `id` with the lineage of `predecessor`.
pub(crate) fn in_lineage_of(predecessor: Uuid, id: Uuid) -> Uuid {
    if predecessor.is_nil() {
        return id;
    }
    let mut bytes = id.into_bytes();
    bytes[LINEAGE_AT..].copy_from_slice(&predecessor.as_bytes()[LINEAGE_AT..]);
    Uuid::from_bytes(bytes)
}

/// Offset of the bytes that a lineage shares: the last group of digits in a UUID's text.
const LINEAGE_AT: usize = 10;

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
}

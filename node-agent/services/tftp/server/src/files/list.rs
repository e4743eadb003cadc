//! Incremental sync of the file list to an edge cache. Pure.
//!
//! The list is hashed into buckets ([`Part`]). The cache sends a digest of each of its buckets, and the member responds
//! with the buckets whose digests differ from its own. Members keep no state per cache, so any member can respond.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tftp_core::path::FilePath;
use tftp_core::state::ContentHash;

/// Maximum number of buckets. With 100,000 files, one change then transfers about 400 entries.
pub(super) const PARTS_MAX: usize = 256;
/// Minimum number of buckets. A cache with an empty list receives the whole list in this many messages.
const PARTS_MIN: usize = 8;

/// The entry of one file in the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Listed {
    /// SHA-256 of the file's bytes.
    pub(super) content: ContentHash,
    /// Size of the file in bytes.
    pub(super) size: u64,
}

/// The files of a group, keyed by path.
pub(super) type List = BTreeMap<FilePath, Listed>;

/// One bucket of the file list. Different versions exchange it in postcard encoding, so the layout is fixed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Part {
    pub(super) number: u32,
    pub(super) files: Vec<(FilePath, Listed)>,
}

/// The number of buckets for a list of `files` entries: about the square root.
pub(super) fn parts(files: usize) -> usize {
    files.isqrt().next_power_of_two().clamp(PARTS_MIN, PARTS_MAX)
}

/// Computes the digest of each of the `parts` buckets.
pub(super) fn digests(list: &List, parts: usize) -> Vec<u64> {
    let mut digests = vec![0_u64; parts];
    for (path, file) in list {
        let name = hash(START, path.as_str().as_bytes());
        // The digest is a sum, so it does not depend on the order of the files.
        let digest = &mut digests[part_of(name, parts)];
        *digest = digest.wrapping_add(hash(name, &file.content.0));
    }
    digests
}

/// Returns the buckets of `list` whose digests differ from `known`.
pub(super) fn differing(list: &List, known: &[u64]) -> Vec<Part> {
    let own = digests(list, known.len());
    let numbers = (0..).zip(own.iter().zip(known));
    let mut differing: BTreeMap<u32, Vec<_>> = numbers
        .filter(|(_, (own, known))| own != known)
        .map(|(number, _)| (number, Vec::new()))
        .collect();
    if differing.is_empty() {
        return Vec::new();
    }
    for (path, file) in list {
        let number = part_of(hash(START, path.as_str().as_bytes()), known.len());
        let part = u32::try_from(number)
            .ok()
            .and_then(|number| differing.get_mut(&number));
        if let Some(files) = part {
            files.push((path.clone(), *file));
        }
    }
    differing
        .into_iter()
        .map(|(number, files)| Part { number, files })
        .collect()
}

/// Replaces one bucket of `list`, which is divided into `parts` buckets.
pub(super) fn replace(list: &mut List, part: Part, parts: usize) {
    list.retain(|path, _| {
        let number = part_of(hash(START, path.as_str().as_bytes()), parts);
        u32::try_from(number) != Ok(part.number)
    });
    list.extend(part.files);
}

fn part_of(name: u64, parts: usize) -> usize {
    // Use the high bits: the low bits of FNV depend mostly on the last byte of the name.
    usize::try_from(name >> 40).unwrap_or_default() % parts
}

/// FNV-1a (<http://www.isthe.com/chongo/tech/comp/fnv/>), continued from `hash`. It is part of the wire protocol and
/// must never change.
pub(super) fn hash(hash: u64, bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(hash, step)
}

/// The FNV offset basis: the initial value for [`hash`].
pub(super) const START: u64 = 0xcbf2_9ce4_8422_2325;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn list(files: &[(u16, u8)]) -> List {
        let file = |(name, byte): &(u16, u8)| {
            let content = ContentHash([*byte; 32]);
            (
                FilePath::try_new(&format!("f{name}")).unwrap(),
                Listed { content, size: 1 },
            )
        };
        files.iter().map(file).collect()
    }

    /// Members and edge caches of different versions must compute the same digests.
    #[test]
    fn digests_stay() {
        assert_eq!(hash(START, b"foobar"), 0x8594_4171_f739_67e8);
        let digests = digests(&list(&[(1, 1), (2, 2)]), 2);
        assert_eq!(digests, [0xce03_2380_d06f_8b51, 0x8a05_91ad_4ecf_8818]);
        let part = Part {
            number: 3,
            files: list(&[(1, 0xaa)]).into_iter().collect(),
        };
        let bytes = postcard::to_stdvec(&part).unwrap();
        assert_eq!(hex::encode(bytes), format!("0301026631{}01", "aa".repeat(32)));
    }

    #[test]
    fn one_change_among_many_costs_little() {
        let many: Vec<_> = (0..10_000).map(|name| (name, 1)).collect();
        let (old, mut new) = (list(&many), list(&many));
        new.extend(list(&[(7, 2)]));
        let parts = differing(&new, &digests(&old, parts(old.len())));
        assert_eq!(parts.len(), 1);
        assert!(parts[0].files.len() < 250, "{}", parts[0].files.len());
    }

    proptest! {
        #[test]
        fn any_list_becomes_any_other(
            old in prop::collection::vec((0_u16..300, 0_u8..3), 0..300),
            new in prop::collection::vec((0_u16..300, 0_u8..3), 0..300),
        ) {
            let (mut old, new) = (list(&old), list(&new));
            let parts = parts(old.len());
            for part in differing(&new, &digests(&old, parts)) {
                replace(&mut old, part, parts);
            }
            prop_assert_eq!(&old, &new);
            prop_assert!(differing(&new, &digests(&old, parts)).is_empty());
        }
    }
}

//! Where keys were deleted in the part of the history that has been evicted.
//!
//! A quiet watch may resume from an evicted revision if none of its keys has changed since. Puts show in the revisions of
//! the keys that exist. Deletions leave nothing, so they are recorded here, in bounded space: neighbouring keys are merged
//! into ranges. A merged range may end a watch needlessly, but never hides a deletion.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{End, Key, Span};

/// Maximum number of ranges. Beyond it, half of them are merged with a neighbour.
const RANGES_MAX: usize = if cfg!(test) { 8 } else { 8192 };
/// Keys are recorded up to this length.
const KEY_BYTES_MAX: usize = if cfg!(test) { 3 } else { 128 };

/// The evicted deletions. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Deletions {
    /// Deletions before this revision may be missing.
    complete_from: u64,
    /// Disjoint ranges by their first key, each with its last key and the revision of its latest deletion.
    ranges: BTreeMap<Key, (Key, u64)>,
}

impl Deletions {
    pub(crate) const fn new(complete_from: u64) -> Self {
        Self {
            complete_from,
            ranges: BTreeMap::new(),
        }
    }

    /// Records a deletion. Revisions must not decrease.
    pub(crate) fn record(&mut self, key: &[u8], revision: u64) {
        let key = cut(key);
        match self.ranges.range_mut(..=key.clone()).next_back() {
            Some((_, (last, latest))) if *last >= key => *latest = revision,
            _ => drop(self.ranges.insert(key.clone(), (key, revision))),
        }
        if self.ranges.len() > RANGES_MAX {
            self.merge();
        }
    }

    /// Whether a key of the span may have been deleted at or after `revision`.
    pub(crate) fn may_have(&self, span: &Span, revision: u64) -> bool {
        let start = cut(&span.key);
        let reaching_in = self.ranges.range(..=start.clone()).next_back();
        let from = reaching_in.map_or(&start, |(first, _)| first).clone();
        let mut near = self
            .ranges
            .range(from..)
            .take_while(|(first, _)| match &span.end {
                End::Here => **first <= start,
                End::Before(end) => *first < end,
                End::Nowhere => true,
            });
        revision < self.complete_from || near.any(|(_, (last, latest))| *last >= start && *latest >= revision)
    }

    /// Merges the neighbours with the longest common prefixes, so that a busy folder does not swallow a quiet one.
    fn merge(&mut self) {
        let ranges: Vec<_> = std::mem::take(&mut self.ranges).into_iter().collect();
        let shared = |place: &usize| {
            let ((_, (last, _)), (first, _)) = (&ranges[place - 1], &ranges[*place]);
            last.iter()
                .zip(first.iter())
                .take_while(|(one, other)| one == other)
                .count()
        };
        let mut joined: Vec<usize> = (1..ranges.len()).collect();
        joined.sort_by_cached_key(|place| Reverse(shared(place)));
        joined.truncate(ranges.len() / 2);
        joined.sort_unstable();
        for (place, (first, (last, latest))) in ranges.into_iter().enumerate() {
            match self.ranges.values_mut().next_back() {
                Some(before) if joined.binary_search(&place).is_ok() => {
                    *before = (last, latest.max(before.1))
                }
                _ => drop(self.ranges.insert(first, (last, latest))),
            }
        }
    }
}

fn cut(key: &[u8]) -> Key {
    Key::from(&key[..key.len().min(KEY_BYTES_MAX)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_folder_does_not_swallow_a_quiet_one() {
        let mut deletions = Deletions::new(1);
        deletions.record(b"a/1", 1);
        deletions.record(b"z/1", 2);
        for number in 0..=u8::MAX {
            deletions.record(&[b'm', b'/', number], 3 + u64::from(number));
        }
        assert!(deletions.ranges.len() <= RANGES_MAX);
        assert!(deletions.may_have(&Span::of_prefix(b"m/"), 3));
        assert!(deletions.may_have(&Span::of_prefix(b"z/"), 2));
        for quiet in [b"a/", b"b/", b"z/"] {
            assert!(!deletions.may_have(&Span::of_prefix(quiet), 3));
        }
    }
}

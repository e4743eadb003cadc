//! One member's copy of the volatile table. Pure.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::contract::group::NodeId;
use crate::transport::proto::{VolatileChange, VolatileRow};

/// A follower that is more changes behind than this gets the whole table.
const RECENT_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct TableCopy {
    /// 0 until a leader has sent this process the whole table.
    pub(crate) term: u64,
    pub(crate) version: u64,
    pub(crate) voters: Vec<NodeId>,
    pub(crate) rows: BTreeMap<u64, Bytes>,
    /// The total size of the values.
    pub(crate) bytes: usize,
    /// On the leader: the keys of the last changes, the newest first.
    recent: VecDeque<u64>,
}

impl TableCopy {
    fn store(&mut self, key: u64, value: Option<Bytes>) {
        self.bytes -= self.rows.remove(&key).map_or(0, |old| old.len());
        self.bytes += value.as_ref().map_or(0, Bytes::len);
        self.rows.extend(value.map(|value| (key, value)));
    }

    /// Sets or removes a row on the leader, and returns the new version.
    pub(crate) fn set(&mut self, key: u64, value: Option<Bytes>) -> u64 {
        self.store(key, value);
        self.recent.truncate(RECENT_MAX - 1);
        self.recent.push_front(key);
        self.version += 1;
        self.version
    }

    pub(crate) fn set_voters(&mut self, voters: Vec<NodeId>) {
        (self.voters, self.version, self.recent) = (voters, self.version + 1, VecDeque::new());
    }

    /// What a follower lacks that has the version `known` of this term.
    pub(crate) fn since(&self, known: Option<u64>) -> VolatileChange {
        let behind = known.and_then(|known| usize::try_from(self.version.checked_sub(known)?).ok());
        let behind = behind.filter(|behind| *behind <= self.recent.len());
        let mut keys = match behind {
            Some(behind) => Vec::from_iter(self.recent.range(..behind)),
            None => self.rows.keys().collect(),
        };
        keys.sort_unstable();
        keys.dedup();
        VolatileChange {
            term: self.term,
            version: self.version,
            after: behind.and(known),
            voters: self.voters.clone(),
            rows: keys
                .into_iter()
                .map(|key| VolatileRow {
                    key: *key,
                    value: self.rows.get(key).cloned(),
                })
                .collect(),
        }
    }

    /// Returns false, and changes nothing, if the change is older than this copy or leaves a gap.
    pub(crate) fn apply(&mut self, change: VolatileChange) -> bool {
        match change.after {
            Some(after) if (change.term, after) == (self.term, self.version) => {}
            None if (change.term, change.version) >= (self.term, self.version) => *self = Self::default(),
            _ => return false,
        }
        (self.term, self.version, self.voters) = (change.term, change.version, change.voters);
        for row in change.rows {
            // A slice would keep the connection's whole buffer.
            self.store(row.key, row.value.map(|value| Bytes::copy_from_slice(&value)));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follower_gets_the_leaders_rows_however_far_behind_and_refuses_gaps_and_older_copies() {
        let (mut leader, mut follower) = (
            TableCopy {
                term: 1,
                ..TableCopy::default()
            },
            TableCopy::default(),
        );
        let first = leader.since(None);
        assert!(follower.apply(first.clone()));
        for behind in [1, 7, RECENT_MAX, RECENT_MAX + 1] {
            for number in 0..behind {
                leader.set(
                    leader.version % 5000,
                    (number % 3 < 2).then(|| number.to_string().into()),
                );
            }
            let change = leader.since(Some(follower.version));
            assert_eq!(
                TableCopy::default().apply(change.clone()),
                behind > RECENT_MAX,
                "after a restart"
            );
            assert!(follower.apply(change) && !follower.apply(first.clone()));
            assert_eq!(
                (&follower.rows, follower.bytes),
                (&leader.rows, leader.rows.values().map(Bytes::len).sum())
            );
        }
    }
}

//! An edge cache's mirror of its upstream group: the items with their original revisions, and which keys are covered.
//!
//! A key outside the covered [`Extent`] may exist upstream, so the cache must never report it as absent.

use replication::NodeId;
use serde::{Deserialize, Serialize};

use crate::history::History;
use crate::{Event, Item, Key, KvState, Outcome};

/// One update of an edge cache's mirror. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirrored {
    /// The keys that the mirror covers after this update.
    pub extent: Extent,
    /// The store's revision after this update. The mirror reflects all changes up to it.
    pub revision: u64,
    /// The upstream state of these keys: in key order during a [`Walk`], otherwise in revision order.
    pub copies: Vec<(Key, Copied)>,
    /// Set if the upstream group has merged more of this cache's offline writes.
    pub merged: Option<Merged>,
}

/// The keys of the upstream group that an edge cache's mirror covers. Stored on disk, so its encoding must stay
/// compatible.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// UUID of the upstream group.
    pub group: u128,
    /// The mirrored key prefixes, sorted. None of them is a prefix of another.
    pub prefixes: Vec<Key>,
    /// Exclusive upper bound of the mirrored keys; `None` if there is no bound.
    pub border: Option<Key>,
    /// The full scan that is in progress, if any.
    pub walk: Option<Walk>,
}

/// Progress of a full scan of the upstream group, in key order, which fills or resynchronizes a mirror. A stored
/// format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Walk {
    /// The upstream revision at the start of the scan; 0 until the first response. Later changes are fetched after the
    /// scan.
    pub begun: u64,
    /// The key at which the scan continues.
    pub next: Key,
    /// Which keys the mirror already had when the scan started: those before this key, or all if `None`. This is the
    /// [`Extent::border`] of that time.
    pub known_to: Option<Key>,
}

/// The upstream state of one key. Stored on disk and sent to peers: variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Copied {
    /// The key has this item.
    Item(Item),
    /// The key was deleted at this revision. 0 means that it is only evicted from the mirror.
    Removed(u64),
    /// The key still has the item of this revision, which the cache already holds. Sent in responses, never stored.
    Known(u64),
}

/// Which offline writes of an edge cache the upstream group has merged. Stored on disk and sent to peers, so its
/// encoding must stay compatible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merged {
    /// The node ID under which the cache numbers its writes.
    pub member: NodeId,
    /// Sequence number of the last merged write.
    pub number: u64,
    /// Sequence numbers of the merged writes that lost a conflict.
    pub dropped: Vec<u64>,
}

impl Extent {
    /// Whether the mirror covers a key.
    #[must_use]
    pub fn holds(&self, key: impl AsRef<[u8]>) -> bool {
        let key = key.as_ref();
        let is_before = |border: &Key| *key < **border;
        self.border.as_ref().is_none_or(is_before)
            && self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// Whether the mirror covers all keys with the prefix `wanted`.
    #[must_use]
    pub fn holds_all(&self, wanted: impl AsRef<[u8]>) -> bool {
        let wanted = wanted.as_ref();
        let is_before = |border: &Key| *wanted < **border && !border.starts_with(wanted);
        self.border.as_ref().is_none_or(is_before)
            && self.prefixes.iter().any(|prefix| wanted.starts_with(prefix))
    }

    /// Whether changing to the extent `later` lowers the upper bound, and so may evict keys.
    fn shrinks_to(&self, later: &Self) -> bool {
        match (&self.border, &later.border) {
            (_, None) => false,
            (None, Some(_)) => true,
            (Some(before), Some(later)) => later < before,
        }
    }
}

impl KvState {
    /// The keys that this edge cache's mirror covers. `None` on members, and on a cache before its first update.
    #[must_use]
    pub fn extent(&self) -> Option<&Extent> {
        self.extent.as_ref()
    }

    /// Applies an update from the upstream group. Applying it twice has no further effect.
    pub(crate) fn apply_mirrored(&mut self, update: Mirrored) -> Outcome {
        let Mirrored {
            extent,
            revision,
            copies,
            merged,
        } = update;
        let before = self.revision;
        let former = self.extent.as_ref();
        let shrinks = former.is_some_and(|former| former.shrinks_to(&extent));
        let walks = extent.walk.is_some() || former.is_none_or(|former| former.walk.is_some());
        for (key, copied) in copies {
            let (at, item) = match copied {
                Copied::Item(item) => (item.revision, Some(item)),
                Copied::Removed(at) => (at, None),
                Copied::Known(_) => continue,
            };
            let value = item.as_ref().map(|item| item.value.clone());
            let is_change = match item {
                Some(item) => {
                    self.keyspace.upsert(key.clone(), |_| item);
                    true
                }
                None => self.keyspace.remove(&key).is_some(),
            };
            // A full scan produces no events: it arrives in key order, but watchers need revision order.
            if is_change && !walks && at > before {
                self.history.push(Event {
                    revision: at,
                    key,
                    value,
                    trace: None,
                });
            }
        }
        self.revision = revision;
        // Restart the history, which makes watchers read the keys again. They have missed the changes that the full
        // scan brought in, or would miss future changes of evicted keys.
        if shrinks || (walks && extent.walk.is_none() && revision != before) {
            self.history = History::after(revision);
        }
        self.extent = Some(extent);
        if let Some(merged) = merged {
            self.merges.advance(&merged);
        }
        Outcome::Done { revision }
    }
}

//! What a cache's state holds of the group that it follows: copies of its items under their own revisions, and how far
//! these copies reach. A key that they do not reach may exist: nobody is told that it does not.

use replication::NodeId;
use serde::{Deserialize, Serialize};

use crate::history::History;
use crate::{Event, Item, Key, KvState, Outcome};

/// What a cache takes in at once. A stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirrored {
    /// How far the copy reaches from now on.
    pub extent: Extent,
    /// The store's revision from now on: the copy shows all changes up to it.
    pub revision: u64,
    /// What the group holds for these keys; in the order of their revisions, unless the cache walks through all keys.
    pub copies: Vec<(Key, Copied)>,
    /// Which of the cache's remembered writes the copy shows now, if there are further ones.
    pub merged: Option<Merged>,
}

/// How far a cache's copy of its group reaches. A stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// UUID of the followed group.
    pub group: u128,
    /// How the keys begin that are held: in order, and none of them begins with another one.
    pub prefixes: Vec<Key>,
    /// From this key on nothing is held; none if there is no such border.
    pub border: Option<Key>,
    /// The walk through the keys of the group that is under way.
    pub walk: Option<Walk>,
}

/// A walk through the keys of a group, in their order. A stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Walk {
    /// The group's revision when the walk began; 0 before the first answer. Later changes are asked for afterwards.
    pub begun: u64,
    /// The keys before this one are done.
    pub next: Key,
    /// The copy had the keys before this one when the walk began; none if it had all.
    pub known_to: Option<Key>,
}

/// What a group holds for a key. A stored format, and one between members: variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Copied {
    /// This item.
    Item(Item),
    /// Nothing: the key was removed at this revision; 0 if it only leaves the copy.
    Removed(u64),
    /// The item that was written at this revision, which the cache has already. Only in answers.
    Known(u64),
}

/// The writes of a cache that its group has merged. A stored format, and one between members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merged {
    /// The id under which the cache numbers its writes.
    pub member: NodeId,
    /// Number of the last one that was merged.
    pub number: u64,
    /// Numbers of those among them that lost a conflict.
    pub dropped: Vec<u64>,
}

impl Extent {
    /// Whether the copy reaches a key.
    #[must_use]
    pub fn holds(&self, key: impl AsRef<[u8]>) -> bool {
        let key = key.as_ref();
        let is_before = |border: &Key| *key < **border;
        self.border.as_ref().is_none_or(is_before)
            && self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// Whether the copy reaches all keys that begin so.
    #[must_use]
    pub fn holds_all(&self, wanted: impl AsRef<[u8]>) -> bool {
        let wanted = wanted.as_ref();
        let is_before = |border: &Key| *wanted < **border && !border.starts_with(wanted);
        self.border.as_ref().is_none_or(is_before)
            && self.prefixes.iter().any(|prefix| wanted.starts_with(prefix))
    }

    /// Whether keys may leave the copy when `later` follows this one.
    fn shrinks_to(&self, later: &Self) -> bool {
        match (&self.border, &later.border) {
            (_, None) => false,
            (None, Some(_)) => true,
            (Some(before), Some(later)) => later < before,
        }
    }
}

impl KvState {
    /// How far the copy reaches that a cache has of its group; none for members, and before the cache has heard of it.
    #[must_use]
    pub fn extent(&self) -> Option<&Extent> {
        self.extent.as_ref()
    }

    /// Takes in a part of the copy. A part that comes twice changes nothing more.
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
            // A walk comes in the order of keys, and watchers are told changes in that of revisions.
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
        // Whoever watches has missed what the walk brought, or will miss what is not held any more.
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

//! How a cache learns what its group holds: the question, and what a member makes of it.
//!
//! A cache that knows the group's state at some revision asks for the changes after it, and is told them as they come. If
//! the member has forgotten some of these, the cache walks through all keys instead. What it has already comes without its
//! value then, so that a long outage costs little more than what has changed.

use kv_store::{Copied, Key, KvState, Merged};
use replication::NodeId;
use serde::{Deserialize, Serialize};

/// Bytes of keys and values in one part of an answer, beyond which nothing is added: a quarter of a second on a line of a
/// megabit. What is under way when the line breaks comes twice.
const PART_BYTES: usize = 32 << 10;
/// Changes or keys that are looked at in one go, under the state's lock.
const LOOKED_AT_MAX: usize = 1024;
/// Bytes that a key counts besides itself and its value.
const KEY_BYTES: usize = 16;

/// What a cache asks of a member of its group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Follow {
    /// UUID of the group that the cache knows; 0 for none.
    pub group: u128,
    /// How the keys begin that it wants; at least one prefix, and none of them begins with another one.
    pub prefixes: Vec<Key>,
    /// The keys from this one on are not held by the cache; none if there is no such border.
    pub held_to: Option<Key>,
    /// The cache has seen the group's state at this revision. A member that lags behind it answers later.
    pub seen: u64,
    /// The id under which the cache numbers its writes.
    pub member: NodeId,
    /// Number of the last one that it knows to be merged.
    pub merged: u64,
    /// What is to be told.
    pub wanted: Wanted,
}

/// What a cache wants to be told.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wanted {
    /// The changes after the revision that it has seen, of the keys that it holds.
    Changes,
    /// All keys from this one on.
    Keys {
        /// The first key that may be told.
        from: Key,
        /// The cache has the items of this revision and of earlier ones, where it holds the key.
        known: u64,
    },
}

/// A part of the answer to a [`Follow`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Told {
    /// The member is in this group, and not in the one that the cache knows. Ends the answer.
    Group(u128),
    /// The member has forgotten some of the changes: the cache has to walk through the keys. Ends the answer.
    Forgotten,
    /// What the keys hold that have changed, in the order of revisions.
    Changes {
        /// All changes up to this revision have been told.
        revision: u64,
        /// The keys that have changed. One whose next change is still to be told may be left out.
        keys: Vec<(Key, Copied)>,
        /// Further writes of the cache that the group has merged. What has been told shows them.
        merged: Option<Merged>,
    },
    /// Keys, in their order.
    Keys {
        /// The group's revision when the member looked.
        revision: u64,
        /// All keys before this one have been told; none if there are no further ones. Then the answer ends.
        next: Option<Key>,
        /// The keys, and what they hold.
        keys: Vec<(Key, Copied)>,
    },
}

/// What a member does next for a cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// It tells this, and looks again.
    Tell(Told),
    /// It looks again.
    Look,
    /// It waits until its state has changed.
    Wait,
}

impl Told {
    /// Whether the answer ends with this part.
    #[must_use]
    pub const fn is_last(&self) -> bool {
        matches!(
            self,
            Self::Group(_) | Self::Forgotten | Self::Keys { next: None, .. }
        )
    }
}

impl Follow {
    /// What follows from a member's state. The question then asks for the rest.
    pub fn next(&mut self, state: &KvState) -> Next {
        if state.revision() < self.seen {
            return Next::Wait;
        }
        match &self.wanted {
            Wanted::Changes => self.changes(state),
            Wanted::Keys { from, known } => {
                let (told, next) = self.keys(state, from, *known);
                if let (Some(next), Wanted::Keys { from, .. }) = (next, &mut self.wanted) {
                    *from = next;
                }
                Next::Tell(told)
            }
        }
    }

    /// The end of an answer for which there was nothing more to tell.
    #[must_use]
    pub const fn nothing_more(&self) -> Told {
        Told::Changes {
            revision: self.seen,
            keys: Vec::new(),
            merged: None,
        }
    }

    fn changes(&mut self, state: &KvState) -> Next {
        let Ok(events) = state.changes(self.seen + 1) else {
            return Next::Tell(Told::Forgotten);
        };
        let (mut keys, mut bytes, mut is_cut) = (Vec::new(), 0, false);
        for (looked_at, event) in events.enumerate() {
            // Changes that were made together are told together.
            let begins_revision = event.revision > self.seen;
            if begins_revision && (looked_at >= LOOKED_AT_MAX || bytes >= PART_BYTES) {
                is_cut = true;
                break;
            }
            self.seen = event.revision;
            if !self.is_followed(&event.key) {
                continue;
            }
            let copied = match (state.get(&event.key), &event.value) {
                (Some(item), Some(_)) if item.revision == event.revision => Copied::Item(item.clone()),
                (None, None) => Copied::Removed(event.revision),
                // A later event tells what the key holds now.
                _ => continue,
            };
            bytes += event.bytes() + KEY_BYTES;
            keys.push((event.key.clone(), copied));
        }
        let merged = if is_cut {
            // The writes may be among what is still to be told.
            None
        } else {
            self.seen = state.revision();
            state.merged_after(self.member, self.merged)
        };
        if keys.is_empty() && merged.is_none() {
            return if is_cut { Next::Look } else { Next::Wait };
        }
        self.merged = merged.as_ref().map_or(self.merged, |merged| merged.number);
        Next::Tell(Told::Changes {
            revision: self.seen,
            keys,
            merged,
        })
    }

    fn is_followed(&self, key: &[u8]) -> bool {
        self.holds(key) && self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    fn holds(&self, key: &[u8]) -> bool {
        self.held_to.as_ref().is_none_or(|border| *key < **border)
    }

    /// The wanted keys from one on, and the first that is left for later.
    fn keys(&self, state: &KvState, from: &[u8], known: u64) -> (Told, Option<Key>) {
        let wanted = self.prefixes.iter().flat_map(|prefix| {
            let keys = state.range_from(from.max(&**prefix));
            keys.take_while(move |(key, _)| key.starts_with(prefix))
        });
        let (mut keys, mut bytes, mut next) = (Vec::new(), 0, None);
        for (key, item) in wanted {
            if keys.len() == LOOKED_AT_MAX || bytes >= PART_BYTES {
                next = Some(key.clone());
                break;
            }
            let is_known = item.revision <= known && self.holds(key);
            let (copied, value_bytes) = match is_known {
                true => (Copied::Known(item.revision), 0),
                false => (Copied::Item(item.clone()), item.value.len()),
            };
            bytes += key.len() + value_bytes + KEY_BYTES;
            keys.push((key.clone(), copied));
        }
        let told = Told::Keys {
            revision: state.revision(),
            next: next.clone(),
            keys,
        };
        (told, next)
    }
}

//! The feed that keeps an edge cache in sync: its request, and how a member computes the response.
//!
//! An edge cache that knows the group's state at some revision requests the changes after it, and receives them as they
//! happen. If some have been compacted, the cache scans all keys instead. Values that it already has are omitted, so
//! resynchronizing after a long outage costs little more than the changed data.

use kv_core::{Blob, Copied, Key, KvState, Merged};
use replication::NodeId;
use serde::{Deserialize, Serialize};

/// A part of a feed ends once its keys and values reach this size: a quarter of a second at 1 Mbit/s. A part that is in
/// flight when the WAN link fails is sent again.
const PART_BYTES: usize = 32 << 10;
/// Maximum number of changes or keys examined at a time under the state's lock.
const LOOKED_AT_MAX: usize = 1024;
/// Overhead that each key counts in addition to its name and value.
const KEY_BYTES: usize = 16;

/// An edge cache's request for a feed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedRequest {
    /// UUID of the group that the edge cache has copied; 0 for none.
    pub group: u128,
    /// The key prefixes to copy. There is at least one, and none is a prefix of another.
    pub prefixes: Vec<Key>,
    /// The edge cache holds only keys that sort before this one; `None` if there is no such limit.
    pub held_to: Option<Key>,
    /// The revision that the edge cache has seen. A member that lags behind it waits before it responds.
    pub seen: u64,
    /// The ID under which the edge cache numbers its offline writes.
    pub member: NodeId,
    /// Sequence number of the last offline write that the edge cache knows to be merged.
    pub merged: u64,
    /// Whether to send changes or all keys.
    pub wanted: FeedScope,
}

/// What a feed contains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedScope {
    /// The changes after the revision `seen`, for the keys that the edge cache holds.
    Changes,
    /// A scan of all keys, starting at `from`.
    Keys {
        /// The first key to send.
        from: Key,
        /// For the keys that it holds, the edge cache already has the values up to this revision.
        known: u64,
    },
}

/// One part of the response to a [`FeedRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedPart {
    /// The member belongs to this group, not to the one that the edge cache has copied. Ends the feed.
    Group(u128),
    /// Some of the changes are compacted, so the edge cache must scan all keys. Ends the feed.
    Forgotten,
    /// The current items of changed keys, in revision order.
    Changes {
        /// All changes up to this revision have been sent.
        revision: u64,
        /// The changed keys. A key may be omitted if a later change to it is still to be sent.
        keys: Vec<(Key, Copied)>,
        /// Further offline writes of the edge cache that the group has merged. The changes sent so far include them.
        merged: Option<Merged>,
    },
    /// A page of a scan, in key order.
    Keys {
        /// The group's revision when the member read the page.
        revision: u64,
        /// The first key of the next page; `None` on the last page, which ends the feed.
        next: Option<Key>,
        /// The keys and their items.
        keys: Vec<(Key, Copied)>,
    },
}

/// The member's next step in a feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FeedStep {
    /// Send this part, then continue.
    Tell(FeedPart),
    /// Continue; there is nothing to send yet.
    Look,
    /// Wait until the state changes.
    Wait,
}

impl FeedPart {
    /// The stored values in the part.
    pub(crate) fn values_mut(&mut self) -> Vec<&mut Blob> {
        let (Self::Changes { keys, .. } | Self::Keys { keys, .. }) = self else {
            return Vec::new();
        };
        let values = keys.iter_mut().filter_map(|(_, copied)| match copied {
            Copied::Item(item) => Some(&mut item.value),
            _ => None,
        });
        values.collect()
    }

    /// Whether this part ends the feed.
    #[must_use]
    pub const fn is_last(&self) -> bool {
        matches!(
            self,
            Self::Group(_) | Self::Forgotten | Self::Keys { next: None, .. }
        )
    }
}

impl FeedRequest {
    /// Computes the next step from a member's state, and advances the request past it.
    pub fn next(&mut self, state: &KvState) -> FeedStep {
        if state.revision() < self.seen {
            return FeedStep::Wait;
        }
        match &self.wanted {
            FeedScope::Changes => self.changes(state),
            FeedScope::Keys { from, known } => {
                let (received, next) = self.keys(state, from, *known);
                if let (Some(next), FeedScope::Keys { from, .. }) = (next, &mut self.wanted) {
                    *from = next;
                }
                FeedStep::Tell(received)
            }
        }
    }

    /// Builds the final part of a feed that has reached its time limit with no further changes to send.
    #[must_use]
    pub const fn nothing_more(&self) -> FeedPart {
        FeedPart::Changes {
            revision: self.seen,
            keys: Vec::new(),
            merged: None,
        }
    }

    fn changes(&mut self, state: &KvState) -> FeedStep {
        let Ok(events) = state.changes(self.seen + 1) else {
            return FeedStep::Tell(FeedPart::Forgotten);
        };
        let (mut keys, mut bytes, mut is_cut) = (Vec::new(), 0, false);
        for (looked_at, event) in events.enumerate() {
            // The changes of one revision are never split across parts.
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
                // A later event carries the key's current item.
                _ => continue,
            };
            bytes += event.bytes() + KEY_BYTES;
            keys.push((event.key.clone(), copied));
        }
        let merged = if is_cut {
            // Do not report merged offline writes yet: their changes may be among those that are still to be sent.
            None
        } else {
            self.seen = state.revision();
            state.merged_after(self.member, self.merged)
        };
        if keys.is_empty() && merged.is_none() {
            return if is_cut { FeedStep::Look } else { FeedStep::Wait };
        }
        self.merged = merged.as_ref().map_or(self.merged, |merged| merged.number);
        FeedStep::Tell(FeedPart::Changes {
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

    /// A page of the wanted keys starting at `from`, and the first key of the next page.
    fn keys(&self, state: &KvState, from: &[u8], known: u64) -> (FeedPart, Option<Key>) {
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
        let received = FeedPart::Keys {
            revision: state.revision(),
            next: next.clone(),
            keys,
        };
        (received, next)
    }
}

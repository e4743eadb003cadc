//! The edge cache's side of a feed ([`FeedRequest`]): what to request next, and how to apply each part of the response.
//! Pure.
//!
//! The cache holds keys in sorted order up to its size limit. It holds no key after the first one that does not fit.

use std::collections::BTreeMap;

use kv_core::{Copied, Extent, Item, Key, KvState, Merged, Mirrored, Walk, cost};
use replication::NodeId;

use crate::requests::peer::{FeedPart, FeedRequest, FeedScope};

/// A full cache requests the keys that did not fit again once `1 / FREED_PART` of its size limit has been freed.
const FREED_PART: u64 = 8;
/// Maximum number of keys that one log entry evicts. A key may be 1 KiB long, and the entry must stay below 8 MiB.
const LEAVING_MAX: usize = 4096;

/// The volatile state of an edge cache's synchronization. It is safe to lose in a restart.
#[derive(Debug)]
pub struct CacheSync {
    pub(crate) member: NodeId,
    prefixes: Vec<Key>,
    bytes_max: u64,
    /// The cache's size when it last ran out of space.
    full_at: u64,
    /// Whether the scan must fetch every value, even those that the cache should already have. Set when a cached item
    /// did not have the revision that the group expected.
    distrusts: bool,
}

/// The edge cache's next step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SyncStep {
    /// Send this request to a member.
    Ask(FeedRequest),
    /// Apply this update to the cache's state, then continue.
    Enter(Mirrored),
}

/// The result of processing one part of a feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncUpdate {
    /// The update to apply, if anything has changed.
    pub part: Option<Mirrored>,
    /// Whether to keep reading this feed. If not, the cache sends a new request.
    pub goes_on: bool,
}

impl CacheSync {
    /// Copies the keys with these prefixes, or all keys if there are none, up to a total of `bytes_max`
    /// ([`KvState::used`]). `member` is the ID under which the cache numbers its offline writes.
    #[must_use]
    pub fn new(member: NodeId, prefixes: &[String], bytes_max: u64) -> Self {
        let mut prefixes: Vec<Key> = prefixes.iter().map(|prefix| (&**prefix).into()).collect();
        if prefixes.is_empty() {
            prefixes.push("".into());
        }
        prefixes.sort();
        // After sorting, a prefix directly precedes its extensions.
        prefixes.dedup_by(|later, kept| later.starts_with(kept));
        Self {
            member,
            prefixes,
            bytes_max,
            full_at: bytes_max,
            distrusts: false,
        }
    }

    /// Computes the next step from the cache's state.
    #[must_use]
    pub fn step(&mut self, state: &KvState) -> SyncStep {
        let Some(extent) = state.extent() else {
            return SyncStep::Ask(self.ask(state, &Extent::default()));
        };
        if extent.prefixes != self.prefixes {
            let is_held = |prefix: &Key| extent.prefixes.iter().any(|held| prefix.starts_with(held));
            let border = match self.prefixes.iter().all(is_held) {
                true => extent.border.clone(),
                // Which keys exist under a new prefix is unknown until the scan reaches it.
                false => Some("".into()),
            };
            let known_to = match &extent.walk {
                Some(walk) => walk.known_to.clone(),
                None => extent.border.clone(),
            };
            return SyncStep::Enter(self.begin(state.revision(), extent.group, border, known_to));
        }
        if state.used() > self.bytes_max {
            let (part, _) = self.fitting(state, extent.clone(), state.revision(), Vec::new());
            return SyncStep::Enter(part);
        }
        if let (None, Some(border)) = (&extent.walk, &extent.border)
            && self.has_room(state.used())
        {
            let walk = Walk {
                begun: state.revision(),
                next: border.clone(),
                known_to: Some(border.clone()),
            };
            let extent = Extent {
                walk: Some(walk),
                ..extent.clone()
            };
            return SyncStep::Enter(unchanged(extent, state.revision()));
        }
        SyncStep::Ask(self.ask(state, extent))
    }

    /// Whether enough space has been freed to retry the keys that did not fit.
    fn has_room(&self, used: u64) -> bool {
        used.saturating_add(self.bytes_max / FREED_PART) < self.full_at
    }

    fn ask(&self, state: &KvState, extent: &Extent) -> FeedRequest {
        let revision = state.revision();
        let (held_to, seen, wanted) = match &extent.walk {
            None => (&extent.border, revision, FeedScope::Changes),
            Some(Walk {
                begun,
                next,
                known_to,
            }) => {
                let wanted = FeedScope::Keys {
                    from: next.clone(),
                    known: if self.distrusts { 0 } else { revision },
                };
                (known_to, revision.max(*begun), wanted)
            }
        };
        FeedRequest {
            group: extent.group,
            prefixes: self.prefixes.clone(),
            held_to: held_to.clone(),
            seen,
            member: self.member,
            merged: state.merged(self.member),
            wanted,
        }
    }

    /// Builds a request for the first keys of `group` that this cache would hold.
    #[must_use]
    pub fn first_keys(&self, group: u128) -> FeedRequest {
        FeedRequest {
            group,
            prefixes: self.prefixes.clone(),
            held_to: None,
            seen: 0,
            member: self.member,
            merged: 0,
            wanted: FeedScope::Keys {
                from: "".into(),
                known: 0,
            },
        }
    }

    /// Starts a scan of all of the group's keys. The cache already has the keys that sort before `known_to`. During the
    /// scan, it keeps serving the keys that sort before `border`.
    fn begin(&self, revision: u64, group: u128, border: Option<Key>, known_to: Option<Key>) -> Mirrored {
        let walk = Walk {
            known_to,
            ..Walk::default()
        };
        let extent = Extent {
            group,
            prefixes: self.prefixes.clone(),
            border,
            walk: Some(walk),
        };
        unchanged(extent, revision)
    }

    /// Processes one part of a feed.
    pub fn take(&mut self, state: &KvState, received: FeedPart) -> SyncUpdate {
        let known = state.extent().cloned().unwrap_or_default();
        match received {
            // Keys copied from the previous group say nothing about the new one.
            FeedPart::Group(group) => {
                let nothing = Some("".into());
                ended(self.begin(0, group, nothing.clone(), nothing))
            }
            FeedPart::Forgotten => {
                let border = known.border;
                ended(self.begin(state.revision(), known.group, border.clone(), border))
            }
            // The feed timed out because the member lagged, so the scan of all keys is still to be done.
            FeedPart::Changes { .. } if known.walk.is_some() => SyncUpdate {
                part: None,
                goes_on: false,
            },
            FeedPart::Changes {
                revision,
                keys,
                merged,
            } => self.take_changes(state, known, revision, keys, merged),
            FeedPart::Keys { revision, next, keys } => self.take_keys(state, known, revision, next, keys),
        }
    }

    fn take_changes(
        &mut self,
        state: &KvState,
        extent: Extent,
        revision: u64,
        mut keys: Vec<(Key, Copied)>,
        merged: Option<Merged>,
    ) -> SyncUpdate {
        keys.retain(|(key, _)| extent.holds(key));
        let border = extent.border.clone();
        let (mut part, used) = self.fitting(state, extent, revision, keys);
        part.merged = merged;
        let is_new = revision != state.revision() || part.merged.is_some();
        SyncUpdate {
            goes_on: part.extent.border == border && (border.is_none() || !self.has_room(used)),
            part: is_new.then_some(part),
        }
    }

    fn take_keys(
        &mut self,
        state: &KvState,
        extent: Extent,
        revision: u64,
        mut next: Option<Key>,
        mut keys: Vec<(Key, Copied)>,
    ) -> SyncUpdate {
        let nothing = SyncUpdate {
            part: None,
            goes_on: false,
        };
        let Some(walk) = &extent.walk else {
            return nothing;
        };
        // A cached key in this page's range that the page does not contain has been deleted.
        let is_before = |key: &[u8]| next.as_ref().is_none_or(|next| *key < **next);
        let own = state.range_from(&walk.next).map(|(key, _)| key);
        let own = own.take_while(|key| is_before(key)).take(LEAVING_MAX + 1);
        let mut own: Vec<_> = own.cloned().collect();
        let is_whole = own.len() <= LEAVING_MAX;
        if !is_whole {
            next = own.pop();
            // Drop the remaining keys from this update; the next request fetches them again.
            keys.retain(|(key, _)| next.as_ref().is_some_and(|next| key < next));
        }
        let mut copies: BTreeMap<_, _> = own.into_iter().map(|key| (key, Copied::Removed(0))).collect();
        for (key, copied) in keys {
            match copied {
                Copied::Known(revision) if state.get(&key).is_some_and(|item| item.revision == revision) => {
                    copies.remove(&key);
                }
                Copied::Known(_) => {
                    self.distrusts = true;
                    return nothing;
                }
                received => {
                    copies.insert(key, received);
                }
            }
        }
        let begun = match walk.begun {
            0 => revision,
            begun => begun,
        };
        let later = Extent {
            border: match (&extent.border, &next) {
                (Some(border), Some(next)) => Some(border.max(next).clone()),
                _ => None,
            },
            walk: next.map(|next| Walk {
                begun,
                next,
                known_to: walk.known_to.clone(),
            }),
            ..extent
        };
        let border = later.border.clone();
        let copies = copies.into_iter().collect();
        let (mut part, _) = self.fitting(state, later, state.revision(), copies);
        if part.extent.walk.is_none() {
            part.revision = begun;
            self.distrusts = false;
        }
        SyncUpdate {
            goes_on: is_whole && part.extent.walk.is_some() && part.extent.border == border,
            part: Some(part),
        }
    }

    /// Makes an update fit the size limit by adding evictions, starting with the key that sorts last. Also returns the
    /// cache's resulting size.
    fn fitting(
        &mut self,
        state: &KvState,
        mut extent: Extent,
        revision: u64,
        mut copies: Vec<(Key, Copied)>,
    ) -> (Mirrored, u64) {
        let mut changed: BTreeMap<&[u8], Option<&Item>> = BTreeMap::new();
        for (key, copied) in &copies {
            let item = match copied {
                Copied::Item(item) => Some(item),
                Copied::Removed(_) | Copied::Known(_) => None,
            };
            changed.insert(key, item);
        }
        let cost_of = |key: &[u8], item: Option<&Item>| item.map_or(0, |item| cost(key, item));
        let added: u64 = changed.iter().map(|(key, item)| cost_of(key, *item)).sum();
        let replaced: u64 = changed.keys().map(|key| cost_of(key, state.get(key))).sum();
        let mut used = state.used() + added - replaced;
        // Merge the cached and the incoming keys in descending order.
        let stay = state.range_from(b"").rev().map(|(key, item)| (&**key, item));
        let mut stay = stay.filter(|(key, _)| !changed.contains_key(key)).peekable();
        let come = changed.iter().rev();
        let mut come = come.filter_map(|(key, item)| Some((*key, (*item)?))).peekable();
        let mut leaving = Vec::<Key>::new();
        while used > self.bytes_max && leaving.len() < LEAVING_MAX {
            let is_new = come.peek().map(|(key, _)| key) > stay.peek().map(|(key, _)| key);
            let Some((key, item)) = (if is_new { come.next() } else { stay.next() }) else {
                break;
            };
            used -= cost(key, item);
            leaving.push(key.into());
        }
        if let Some(first) = leaving.last() {
            self.full_at = used;
            // The scan need not continue past the first evicted key.
            extent.walk = extent.walk.filter(|walk| walk.next < *first).map(|walk| Walk {
                known_to: Some(
                    walk.known_to
                        .map_or(first.clone(), |known| known.min(first.clone())),
                ),
                ..walk
            });
            extent.border = Some(first.clone());
        }
        copies.extend(leaving.into_iter().map(|key| (key, Copied::Removed(0))));
        let part = Mirrored {
            extent,
            revision,
            copies,
            merged: None,
        };
        (part, used)
    }
}

/// Builds an update that carries no keys, and changes only the extent (the set of keys that the cache covers).
fn unchanged(extent: Extent, revision: u64) -> Mirrored {
    Mirrored {
        extent,
        revision,
        copies: Vec::new(),
        merged: None,
    }
}

/// Applies an update and ends the current feed.
fn ended(part: Mirrored) -> SyncUpdate {
    SyncUpdate {
        part: Some(part),
        goes_on: false,
    }
}

#[cfg(test)]
mod tests;

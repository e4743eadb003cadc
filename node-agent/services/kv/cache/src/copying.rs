//! The cache's side of [`Follow`]: what it asks next, and what it takes in of the answers.
//!
//! The keys that fit are held, in their order: from the first one on that does not fit, none is.

use std::collections::BTreeMap;

use kv_requests::peer::{Follow, Told, Wanted};
use kv_store::{Copied, Extent, Item, Key, KvState, Merged, Mirrored, Walk, cost};
use replication::NodeId;

/// Keys that had no room are asked for again when this part of the budget has become free.
const FREED_PART: u64 = 8;
/// Keys that leave the copy at once: each may have a kilobyte, and a log entry 8 MiB.
const LEAVING_MAX: usize = 4096;

/// What a cache knows of its copying besides its state. All of it may be lost.
#[derive(Debug)]
pub struct Copying {
    member: NodeId,
    prefixes: Vec<Key>,
    bytes_max: u64,
    /// What the state used when the keys after it had no room.
    full_at: u64,
    /// Whether an item was another one than the group expected here. Then the walk goes on as if nothing were known.
    distrusts: bool,
}

/// What a cache does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// It asks a member.
    Ask(Follow),
    /// It changes its own state, and looks again.
    Enter(Mirrored),
}

/// What a cache makes of a part of an answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Taken {
    /// What it takes in, if anything is new.
    pub part: Option<Mirrored>,
    /// Whether the rest of the answer is still what it needs.
    pub goes_on: bool,
}

impl Copying {
    /// A cache that holds the keys with these prefixes, or all without any, as long as they take no more than `bytes_max`
    /// together ([`KvState::used`]). `member` is the id under which it numbers its writes.
    #[must_use]
    pub fn new(member: NodeId, prefixes: &[String], bytes_max: u64) -> Self {
        let mut prefixes: Vec<Key> = prefixes.iter().map(|prefix| (&**prefix).into()).collect();
        if prefixes.is_empty() {
            prefixes.push("".into());
        }
        prefixes.sort();
        // One that begins with another one follows it in this order.
        prefixes.dedup_by(|later, kept| later.starts_with(kept));
        Self {
            member,
            prefixes,
            bytes_max,
            full_at: bytes_max,
            distrusts: false,
        }
    }

    /// What follows from the cache's state.
    #[must_use]
    pub fn step(&mut self, state: &KvState) -> Step {
        let Some(extent) = state.extent() else {
            return Step::Ask(self.ask(state, &Extent::default()));
        };
        if extent.prefixes != self.prefixes {
            let is_held = |prefix: &Key| extent.prefixes.iter().any(|held| prefix.starts_with(held));
            let border = match self.prefixes.iter().all(is_held) {
                true => extent.border.clone(),
                // Until the walk has come there, nobody knows which keys exist.
                false => Some("".into()),
            };
            let known_to = match &extent.walk {
                Some(walk) => walk.known_to.clone(),
                None => extent.border.clone(),
            };
            return Step::Enter(self.begin(state.revision(), extent.group, border, known_to));
        }
        if state.used() > self.bytes_max {
            let (part, _) = self.fitting(state, extent.clone(), state.revision(), Vec::new());
            return Step::Enter(part);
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
            return Step::Enter(unchanged(extent, state.revision()));
        }
        Step::Ask(self.ask(state, extent))
    }

    /// Whether there may be room for the keys that had none.
    fn has_room(&self, used: u64) -> bool {
        used.saturating_add(self.bytes_max / FREED_PART) < self.full_at
    }

    fn ask(&self, state: &KvState, extent: &Extent) -> Follow {
        let revision = state.revision();
        let (held_to, seen, wanted) = match &extent.walk {
            None => (&extent.border, revision, Wanted::Changes),
            Some(Walk {
                begun,
                next,
                known_to,
            }) => {
                let wanted = Wanted::Keys {
                    from: next.clone(),
                    known: if self.distrusts { 0 } else { revision },
                };
                (known_to, revision.max(*begun), wanted)
            }
        };
        Follow {
            group: extent.group,
            prefixes: self.prefixes.clone(),
            held_to: held_to.clone(),
            seen,
            member: self.member,
            merged: state.merged(self.member),
            wanted,
        }
    }

    /// Asks `group` for its first keys that this cache would hold.
    #[must_use]
    pub fn first_keys(&self, group: u128) -> Follow {
        Follow {
            group,
            prefixes: self.prefixes.clone(),
            held_to: None,
            seen: 0,
            member: self.member,
            merged: 0,
            wanted: Wanted::Keys {
                from: "".into(),
                known: 0,
            },
        }
    }

    /// Begins to walk through all keys. The copy has those before `known_to`, and reaches those before `border`.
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

    /// What the cache makes of a part of an answer.
    pub fn take(&mut self, state: &KvState, told: Told) -> Taken {
        let known = state.extent().cloned().unwrap_or_default();
        match told {
            // What is held of the former group shows nothing of this one.
            Told::Group(group) => {
                let nothing = Some("".into());
                ended(self.begin(0, group, nothing.clone(), nothing))
            }
            Told::Forgotten => {
                let border = known.border;
                ended(self.begin(state.revision(), known.group, border.clone(), border))
            }
            // The end of an answer for which the member lagged behind: all keys are still to be told.
            Told::Changes { .. } if known.walk.is_some() => Taken {
                part: None,
                goes_on: false,
            },
            Told::Changes {
                revision,
                keys,
                merged,
            } => self.take_changes(state, known, revision, keys, merged),
            Told::Keys { revision, next, keys } => self.take_keys(state, known, revision, next, keys),
        }
    }

    fn take_changes(
        &mut self,
        state: &KvState,
        extent: Extent,
        revision: u64,
        mut keys: Vec<(Key, Copied)>,
        merged: Option<Merged>,
    ) -> Taken {
        keys.retain(|(key, _)| extent.holds(key));
        let border = extent.border.clone();
        let (mut part, used) = self.fitting(state, extent, revision, keys);
        part.merged = merged;
        let is_new = revision != state.revision() || part.merged.is_some();
        Taken {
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
    ) -> Taken {
        let nothing = Taken {
            part: None,
            goes_on: false,
        };
        let Some(walk) = &extent.walk else {
            return nothing;
        };
        // What the cache has in this part of the keys, and is not told, is not there any more.
        let is_before = |key: &[u8]| next.as_ref().is_none_or(|next| *key < **next);
        let own = state.range_from(&walk.next).map(|(key, _)| key);
        let own = own.take_while(|key| is_before(key)).take(LEAVING_MAX + 1);
        let mut own: Vec<_> = own.cloned().collect();
        let is_whole = own.len() <= LEAVING_MAX;
        if !is_whole {
            next = own.pop();
            // The rest is asked for again.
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
                told => {
                    copies.insert(key, told);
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
        Taken {
            goes_on: is_whole && part.extent.walk.is_some() && part.extent.border == border,
            part: Some(part),
        }
    }

    /// Adds to these copies that the last keys leave, until the others fit. Returns also what these use.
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
        // Both from the last key on.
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
            // Behind the border there is nothing to walk for.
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

/// A new extent, and nothing else.
fn unchanged(extent: Extent, revision: u64) -> Mirrored {
    Mirrored {
        extent,
        revision,
        copies: Vec::new(),
        merged: None,
    }
}

/// Takes something in, and needs another answer then.
fn ended(part: Mirrored) -> Taken {
    Taken {
        part: Some(part),
        goes_on: false,
    }
}

#[cfg(test)]
mod tests;

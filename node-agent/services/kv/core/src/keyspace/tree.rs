//! A copy-on-write B+ tree whose branches count their entries. Pure.
//!
//! A clone takes constant time, and shares all nodes until either copy changes them. Counting a range takes logarithmic time.

use std::fmt;
use std::sync::Arc;

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{End, Key, Span};

/// A node is split when it reaches this many entries or children.
const WIDTH_MAX: usize = if cfg!(test) { 8 } else { 32 };
/// A node with fewer is joined with a neighbour.
const WIDTH_MIN: usize = WIDTH_MAX / 4;
/// A full leaf gets room for this many further entries. Doubling would leave a third of all leaves' memory unused.
const LEAF_GROWTH: usize = 4;

/// An ordered map from keys to `V`.
#[derive(Debug, Clone)]
pub(crate) struct Tree<V>(Child<V>);

#[derive(Debug, Clone)]
struct Child<V> {
    /// Greater than all keys of earlier children, and at most this child's first key. It has no meaning on the tree's left
    /// edge.
    from: Key,
    /// The number of entries below.
    len: usize,
    node: Arc<Node<V>>,
}

#[derive(Debug, Clone)]
enum Node<V> {
    Leaf(Vec<(Key, V)>),
    Branch(Vec<Child<V>>),
}

/// Iterator over the entries with the ranks `start..end`.
#[derive(Debug)]
pub(crate) struct Iter<'a, V> {
    root: &'a Child<V>,
    start: usize,
    end: usize,
    /// The entries of one leaf from `start` on, and those of one leaf before `end`; empty until they are looked up.
    front: &'a [(Key, V)],
    back: &'a [(Key, V)],
}

impl<V> Default for Tree<V> {
    fn default() -> Self {
        Self(Child {
            from: Key::default(),
            len: 0,
            node: Arc::new(Node::Leaf(Vec::new())),
        })
    }
}

/// Stored as a list of keys with their values, which in postcard equals a map.
impl<V: Clone + Serialize> Serialize for Tree<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.starting_at(b""))
    }
}

impl<'de, V: Clone + Deserialize<'de>> Deserialize<'de> for Tree<V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self::default())
    }
}

/// A tree takes the entries as they are decoded, so that no list of all of them is in memory beside it.
impl<'de, V: Clone + Deserialize<'de>> Visitor<'de> for Tree<V> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of keys with their values")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        while let Some((key, value)) = entries.next_element()? {
            self.upsert(key, |_| value);
        }
        Ok(self)
    }
}

impl<V: Clone> Tree<V> {
    pub(crate) const fn len(&self) -> usize {
        self.0.len
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&V> {
        let mut node = &*self.0.node;
        loop {
            match node {
                Node::Branch(children) => node = &children[child_of(children, key)].node,
                Node::Leaf(entries) => return Some(&entries[find(entries, key).ok()?].1),
            }
        }
    }

    /// The entries from `first` on.
    pub(crate) fn starting_at(&self, first: &[u8]) -> Iter<'_, V> {
        let (start, front) = self.0.seek(first);
        Iter {
            root: &self.0,
            start,
            end: self.len(),
            front,
            back: &[],
        }
    }

    pub(crate) fn range(&self, span: &Span) -> Iter<'_, V> {
        let entries = self.starting_at(&span.key);
        match &span.end {
            End::Here => entries.only(&span.key),
            End::Before(end) => entries.before(end),
            End::Nowhere => entries,
        }
    }

    /// Stores the value that `build` derives from the previous one. Returns the tree's copy of the key, and the previous value.
    pub(crate) fn upsert(&mut self, key: Key, build: impl FnOnce(Option<&mut V>) -> V) -> (Key, Option<V>) {
        let stored = self.0.upsert(key, build);
        if let Some(right) = self.0.split() {
            let (len, left) = (self.0.len + right.len, std::mem::take(self).0);
            (self.0.len, self.0.node) = (len, Arc::new(Node::Branch(vec![left, right])));
        }
        stored
    }

    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<(Key, V)> {
        let removed = self.0.remove(key)?;
        if let Node::Branch(children) = &*self.0.node
            && let [only] = &children[..]
        {
            self.0 = only.clone();
        }
        Some(removed)
    }

    /// Visits all values in key order.
    pub(crate) fn for_each_mut(&mut self, mut visit: impl FnMut(&mut V)) {
        self.0.for_each_mut(&mut visit);
    }
}

impl<V: Clone> Child<V> {
    /// The rank of the first entry that is not before `key`, and the rest of its leaf.
    fn seek(&self, key: &[u8]) -> (usize, &[(Key, V)]) {
        match &*self.node {
            Node::Leaf(entries) => {
                let (Ok(place) | Err(place)) = find(entries, key);
                (place, &entries[place..])
            }
            Node::Branch(children) => {
                let place = child_of(children, key);
                let (rank, rest) = children[place].seek(key);
                (
                    rank + children[..place].iter().map(|child| child.len).sum::<usize>(),
                    rest,
                )
            }
        }
    }

    /// The leaf that has the entry with this rank, and the entry's place in it.
    fn leaf_at(&self, mut rank: usize) -> (&[(Key, V)], usize) {
        match &*self.node {
            Node::Leaf(entries) => (entries, rank),
            Node::Branch(children) => {
                let mut place = 0;
                while rank >= children[place].len {
                    (rank, place) = (rank - children[place].len, place + 1);
                }
                children[place].leaf_at(rank)
            }
        }
    }

    fn upsert(&mut self, key: Key, build: impl FnOnce(Option<&mut V>) -> V) -> (Key, Option<V>) {
        let stored = match Arc::make_mut(&mut self.node) {
            Node::Leaf(entries) => match find(entries, &key) {
                Ok(place) => {
                    let (key, value) = &mut entries[place];
                    let next = build(Some(value));
                    (key.clone(), Some(std::mem::replace(value, next)))
                }
                Err(place) => {
                    if entries.len() == entries.capacity() {
                        entries.reserve_exact(LEAF_GROWTH);
                    }
                    entries.insert(place, (key.clone(), build(None)));
                    (key, None)
                }
            },
            Node::Branch(children) => {
                let place = child_of(children, &key);
                let stored = children[place].upsert(key, build);
                split_child(children, place);
                stored
            }
        };
        self.len += usize::from(stored.1.is_none());
        stored
    }

    fn remove(&mut self, key: &[u8]) -> Option<(Key, V)> {
        let removed = match Arc::make_mut(&mut self.node) {
            Node::Leaf(entries) => entries.remove(find(entries, key).ok()?),
            Node::Branch(children) => {
                let place = child_of(children, key);
                let removed = children[place].remove(key)?;
                if children[place].width() < WIDTH_MIN {
                    let left = place.saturating_sub(1);
                    let right = children.remove(left + 1);
                    children[left].join(right);
                    split_child(children, left);
                }
                removed
            }
        };
        self.len -= 1;
        Some(removed)
    }

    fn width(&self) -> usize {
        match &*self.node {
            Node::Leaf(entries) => entries.len(),
            Node::Branch(children) => children.len(),
        }
    }

    /// Takes the right half off a node that is too wide.
    fn split(&mut self) -> Option<Self> {
        let half = Some(self.width()).filter(|width| *width >= WIDTH_MAX)? / 2;
        let (from, len, node) = match Arc::make_mut(&mut self.node) {
            Node::Leaf(entries) => {
                let right = entries.split_off(half);
                // Keys that are written in order never return to the left half.
                entries.shrink_to_fit();
                (right[0].0.clone(), right.len(), Node::Leaf(right))
            }
            Node::Branch(children) => {
                let right = children.split_off(half);
                (
                    right[0].from.clone(),
                    right.iter().map(|child| child.len).sum(),
                    Node::Branch(right),
                )
            }
        };
        self.len -= len;
        Some(Self {
            from,
            len,
            node: Arc::new(node),
        })
    }

    fn join(&mut self, right: Self) {
        self.len += right.len;
        match (Arc::make_mut(&mut self.node), Arc::unwrap_or_clone(right.node)) {
            (Node::Leaf(left), Node::Leaf(right)) => left.extend(right),
            (Node::Branch(left), Node::Branch(right)) => left.extend(right),
            _ => unreachable!("all leaves have the same depth"),
        }
    }

    fn for_each_mut(&mut self, visit: &mut impl FnMut(&mut V)) {
        match Arc::make_mut(&mut self.node) {
            Node::Leaf(entries) => entries.iter_mut().for_each(|(_, value)| visit(value)),
            Node::Branch(children) => children.iter_mut().for_each(|child| child.for_each_mut(visit)),
        }
    }
}

fn find<V>(entries: &[(Key, V)], key: &[u8]) -> Result<usize, usize> {
    entries.binary_search_by(|(other, _)| (**other).cmp(key))
}

/// The place of the child that has the key, or would get it.
fn child_of<V>(children: &[Child<V>], key: &[u8]) -> usize {
    children[1..].partition_point(|child| *child.from <= *key)
}

fn split_child<V: Clone>(children: &mut Vec<Child<V>>, place: usize) {
    if let Some(right) = children[place].split() {
        children.insert(place + 1, right);
    }
}

impl<V: Clone> Iter<'_, V> {
    /// Ends the iteration before the key `end`.
    pub(crate) fn before(mut self, end: &[u8]) -> Self {
        self.end = self.root.seek(end).0.max(self.start);
        self
    }

    /// Ends the iteration after its first entry if that has the key, and otherwise at once.
    pub(crate) fn only(mut self, key: &[u8]) -> Self {
        self.end = self.start + usize::from(self.front.first().is_some_and(|(first, _)| **first == *key));
        self
    }
}

impl<'a, V: Clone> Iterator for Iter<'a, V> {
    type Item = (&'a Key, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        if self.start == self.end {
            return None;
        }
        if self.front.is_empty() {
            let (leaf, place) = self.root.leaf_at(self.start);
            self.front = &leaf[place..];
        }
        self.start += 1;
        self.front.split_off_first().map(|(key, value)| (key, value))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.end - self.start, Some(self.end - self.start))
    }
}

impl<V: Clone> DoubleEndedIterator for Iter<'_, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        if self.start == self.end {
            return None;
        }
        self.end -= 1;
        if self.back.is_empty() {
            let (leaf, place) = self.root.leaf_at(self.end);
            self.back = &leaf[..=place];
        }
        self.back.split_off_last().map(|(key, value)| (key, value))
    }
}

impl<V: Clone> ExactSizeIterator for Iter<'_, V> {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn assert_same(tree: &Tree<u64>, model: &BTreeMap<Key, u64>, (first, end): (&Key, &Key)) {
        assert!(tree.len() == model.len() && tree.starting_at(b"").eq(model));
        let within = || model.iter().filter(|(key, _)| (first..end).contains(key));
        let range = || tree.starting_at(first).before(end);
        assert!(
            range().eq(within()) && range().rev().eq(within().rev()) && range().len() == within().count()
        );
        assert!(tree.starting_at(first).only(first).eq(model.get_key_value(first)));
        assert_eq!(tree.get(first), model.get(first));
    }

    #[test]
    fn the_tree_behaves_like_a_map_and_its_clones_never_change() {
        let (mut tree, mut model, mut clones) = (Tree::default(), BTreeMap::new(), Vec::new());
        let mut state = 1_u64;
        let mut random = move |below: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) % below
        };
        for step in 0..12_000 {
            let [key, end] = [random(500), random(500)].map(|number| Key::from(&*number.to_string()));
            // The tree grows to four levels, and shrinks to one, twice.
            if step % 6000 < 2000 && random(10) > 0 {
                assert_eq!(
                    tree.upsert(key.clone(), |_| step).1,
                    model.insert(key.clone(), step)
                );
            } else {
                assert_eq!(tree.remove(&key), model.remove_entry(&key));
            }
            if step % 10 == 0 {
                assert_same(&tree, &model, (&key, &end));
            }
            if step % 500 == 0 {
                clones.push((tree.clone(), model.clone(), key, end));
            }
        }
        for (tree, model, key, end) in &clones {
            assert_same(tree, model, (key, end));
        }
    }
}

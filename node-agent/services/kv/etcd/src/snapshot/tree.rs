//! Bulk-loads a B+ tree from sorted entries. Each page is complete before the next one starts, so the database can be
//! written sequentially. `bolt.rs` shows the page layout.
//!
//! A leaf is emitted when it is full, and a branch when it has enough children, so the last page is the root. Memory
//! holds one leaf and, for each level, the pages that have no parent yet.

use std::iter::Peekable;

use bytes::BufMut as _;
use prost::Message as _;

use crate::snapshot::WriteError;
use crate::snapshot::bolt::{
    BRANCH, BUCKET, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, LEAF, MAGIC, META, VERSION, fnv1a,
};
use crate::snapshot::records::{KeyValueMessage, REVISION_BYTES_MAX};

/// The page size of most machines. bbolt accepts any size that the file declares.
pub(crate) const PAGE_BYTES: usize = 4096;
/// Maximum number of children of a branch page. The first keys of that many children fit into one page, because no key
/// is longer than an encoded revision.
const CHILDREN_MAX: usize = (PAGE_BYTES - HEADER_BYTES) / (ELEMENT_BYTES + REVISION_BYTES_MAX);
/// The free-list page ID that means "no free list". etcd does not write one either.
const NO_FREE_LIST: u64 = u64::MAX;

/// A key with its value, or a bucket with its name.
pub(crate) struct Entry {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Value,
}

/// The value of an entry.
pub(crate) enum Value {
    /// Raw bytes.
    Plain(Vec<u8>),
    /// A message that is encoded only when its page is written.
    Record(KeyValueMessage),
    /// A bucket that is a tree of pages.
    Tree { root: u64 },
    /// A bucket that is small enough to be stored inline.
    Inline(Vec<Entry>),
}

impl Entry {
    /// Bytes that the entry takes in its page.
    fn bytes(&self) -> usize {
        ELEMENT_BYTES + self.key.len() + self.value.bytes()
    }
}

impl Value {
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Plain(bytes) => bytes.len(),
            Self::Record(message) => message.encoded_len(),
            Self::Tree { .. } => BUCKET_BYTES,
            Self::Inline(entries) => BUCKET_BYTES + leaf_bytes(entries),
        }
    }

    fn encode(&self, to: &mut Vec<u8>) {
        // A bucket's header is its root page ID and a sequence number that etcd does not use.
        match self {
            Self::Plain(bytes) => to.put_slice(bytes),
            Self::Record(message) => message.encode(to).expect("a vector has room for any message"),
            Self::Tree { root } => {
                to.put_u64_le(*root);
                to.put_u64_le(0);
            }
            Self::Inline(entries) => {
                to.put_bytes(0, BUCKET_BYTES);
                put_leaf(0, 0, entries, to);
            }
        }
    }
}

/// An iterator over the pages of a tree, with the root last. It ends after the first error from `entries`.
pub(crate) struct Tree<I: Iterator> {
    entries: Peekable<I>,
    /// Number of the next page.
    next: u64,
    /// Number of the last page.
    last: Option<u64>,
    /// For each level, from the leaves up, the pages that have no parent yet.
    above: Vec<Vec<Child>>,
}

impl<I: Iterator<Item = Result<Entry, WriteError>>> Tree<I> {
    /// Starts a tree whose first page has the ID `first`. The keys of `entries` must be ascending, and no longer than
    /// an encoded revision.
    pub(crate) fn new(first: u64, entries: I) -> Self {
        Self {
            entries: entries.peekable(),
            next: first,
            last: None,
            above: Vec::new(),
        }
    }

    /// Number of the page after the last one.
    pub(crate) const fn end(&self) -> u64 {
        self.next
    }

    /// The bucket that refers to this tree. Valid only after all pages have been emitted.
    pub(crate) fn bucket(&self) -> Value {
        match self.last {
            Some(root) => Value::Tree { root },
            None => Value::Inline(Vec::new()),
        }
    }

    /// The entries of the next leaf; empty after the last one.
    fn leaf(&mut self) -> Result<Vec<Entry>, WriteError> {
        let (mut entries, mut bytes) = (Vec::new(), HEADER_BYTES);
        while let Some(entry) = self.entries.next_if(|next| match next {
            Ok(entry) => has_room(bytes, entry.bytes()),
            Err(_) => true,
        }) {
            let entry = entry?;
            bytes += entry.bytes();
            entries.push(entry);
        }
        Ok(entries)
    }

    /// Builds the parent branch of the first `children` pages of a level.
    fn branch(&mut self, level: usize, children: usize) -> Page {
        let children = self.above[level].drain(..children).collect();
        self.add(level + 1, Content::Branch(children))
    }

    fn add(&mut self, level: usize, content: Content) -> Page {
        let page = Page::new(self.next, content);
        if self.above.len() == level {
            self.above.push(Vec::new());
        }
        self.above[level].push(Child {
            first_key: page.first_key().to_vec(),
            id: page.id,
        });
        self.last = Some(page.id);
        self.next += page.pages as u64;
        page
    }
}

impl<I: Iterator<Item = Result<Entry, WriteError>>> Iterator for Tree<I> {
    type Item = Result<Page, WriteError>;

    fn next(&mut self) -> Option<Self::Item> {
        let full = self.above.iter().position(|level| level.len() > CHILDREN_MAX);
        if let Some(level) = full {
            // Leave two pages for the next branch, because bbolt rejects a branch with a single child.
            return Some(Ok(self.branch(level, CHILDREN_MAX - 1)));
        }
        match self.leaf() {
            Err(error) => return Some(Err(error)),
            Ok(entries) if !entries.is_empty() => return Some(Ok(self.add(0, Content::Leaf(entries)))),
            Ok(_) => {}
        }
        let level = self.above.iter().position(|level| !level.is_empty())?;
        let children = self.above[level].len();
        // A single page is the root.
        (children > 1).then(|| Ok(self.branch(level, children)))
    }
}

/// Whether an entry fits into a leaf. Large values share a multi-page leaf, so that at most an eighth of it is empty.
const fn has_room(leaf_bytes: usize, entry_bytes: usize) -> bool {
    let room = leaf_bytes.next_multiple_of(PAGE_BYTES);
    leaf_bytes + entry_bytes <= room || leaf_bytes < room / 8 * 7
}

/// A page with its overflow pages.
pub(crate) struct Page {
    id: u64,
    /// Number of pages, including overflow pages.
    pages: usize,
    content: Content,
}

enum Content {
    Leaf(Vec<Entry>),
    Branch(Vec<Child>),
}

/// A branch's reference to a child page.
struct Child {
    first_key: Vec<u8>,
    id: u64,
}

impl Page {
    pub(crate) fn leaf(id: u64, entries: Vec<Entry>) -> Self {
        Self::new(id, Content::Leaf(entries))
    }

    fn new(id: u64, content: Content) -> Self {
        let bytes = match &content {
            Content::Leaf(entries) => leaf_bytes(entries),
            Content::Branch(children) => {
                let each = children.iter().map(|child| ELEMENT_BYTES + child.first_key.len());
                HEADER_BYTES + each.sum::<usize>()
            }
        };
        Self {
            id,
            pages: bytes.div_ceil(PAGE_BYTES),
            content,
        }
    }

    pub(crate) const fn id(&self) -> u64 {
        self.id
    }

    /// The ID after this page and its overflow pages.
    pub(crate) const fn end(&self) -> u64 {
        self.id + self.pages as u64
    }

    fn first_key(&self) -> &[u8] {
        match &self.content {
            Content::Leaf(entries) => entries.first().map_or(&[], |entry| &entry.key),
            Content::Branch(children) => children.first().map_or(&[], |child| &child.first_key),
        }
    }

    /// Appends the page.
    pub(crate) fn encode(&self, to: &mut Vec<u8>) {
        let end = to.len() + self.pages * PAGE_BYTES;
        to.reserve(self.pages * PAGE_BYTES);
        match &self.content {
            Content::Leaf(entries) => put_leaf(self.id, self.pages - 1, entries, to),
            Content::Branch(children) => put_branch(self.id, children, to),
        }
        to.resize(end, 0);
    }
}

fn leaf_bytes(entries: &[Entry]) -> usize {
    HEADER_BYTES + entries.iter().map(Entry::bytes).sum::<usize>()
}

fn put_header(id: u64, kind: u16, count: usize, overflow: usize, to: &mut Vec<u8>) {
    to.put_u64_le(id);
    to.put_u16_le(kind);
    to.put_uint_le(count as u64, 2);
    to.put_uint_le(overflow as u64, 4);
}

fn put_leaf(id: u64, overflow: usize, entries: &[Entry], to: &mut Vec<u8>) {
    put_header(id, LEAF, entries.len(), overflow, to);
    let mut position = entries.len() * ELEMENT_BYTES;
    for entry in entries {
        let is_bucket = matches!(entry.value, Value::Tree { .. } | Value::Inline(_));
        to.put_u32_le(if is_bucket { BUCKET } else { 0 });
        to.put_uint_le(position as u64, 4);
        to.put_uint_le(entry.key.len() as u64, 4);
        to.put_uint_le(entry.value.bytes() as u64, 4);
        // bbolt stores the position of an entry's data relative to that entry's element header. The next header is
        // one element further on, so subtract that distance.
        position = position + entry.bytes() - 2 * ELEMENT_BYTES;
    }
    for entry in entries {
        to.put_slice(&entry.key);
        entry.value.encode(to);
    }
}

fn put_branch(id: u64, children: &[Child], to: &mut Vec<u8>) {
    put_header(id, BRANCH, children.len(), 0, to);
    let mut position = children.len() * ELEMENT_BYTES;
    for child in children {
        to.put_uint_le(position as u64, 4);
        to.put_uint_le(child.first_key.len() as u64, 4);
        to.put_u64_le(child.id);
        position = position + child.first_key.len() - ELEMENT_BYTES;
    }
    for child in children {
        to.put_slice(&child.first_key);
    }
}

/// The two meta pages of a database whose last page is the root.
pub(crate) fn meta_pages(root: &Page) -> Vec<u8> {
    let mut pages = Vec::with_capacity(2 * PAGE_BYTES);
    for transaction in 0..2 {
        put_header(transaction, META, 0, 0, &mut pages);
        let begin = pages.len();
        pages.put_u32_le(MAGIC);
        pages.put_u32_le(VERSION);
        pages.put_uint_le(PAGE_BYTES as u64, 4);
        pages.put_u32_le(0);
        for number in [root.id, 0, NO_FREE_LIST, root.end(), transaction] {
            pages.put_u64_le(number);
        }
        let sum = fnv1a(&pages[begin..]);
        pages.put_u64_le(sum);
        pages.resize(pages.len().next_multiple_of(PAGE_BYTES), 0);
    }
    pages
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Builds a tree with this many leaves, validates it, and returns its height.
    fn height(leaves: u64) -> usize {
        let entries = (0..leaves).map(|number| {
            Ok(Entry {
                key: number.to_be_bytes().to_vec(),
                value: Value::Plain(vec![0; 4000]),
            })
        });
        let mut tree = Tree::new(2, entries);
        // The height of each page that has no parent yet, by page ID.
        let mut tops = BTreeMap::new();
        for page in &mut tree {
            let page = page.unwrap();
            let below = match &page.content {
                Content::Leaf(_) => 0,
                Content::Branch(children) => {
                    assert!((2..=CHILDREN_MAX).contains(&children.len()), "{}", children.len());
                    let heights = children.iter().map(|child| tops.remove(&child.id).unwrap());
                    let heights: Vec<usize> = heights.collect();
                    assert!(heights.iter().all(|height| *height == heights[0]), "{heights:?}");
                    heights[0]
                }
            };
            tops.insert(page.id, below + 1);
        }
        assert_eq!(tops.len(), 1);
        tops[&tree.last.unwrap()]
    }

    #[test]
    fn every_branch_has_two_to_as_many_pages_as_fit() {
        let most = CHILDREN_MAX as u64;
        assert_eq!([1, 2, most, most + 1].map(height), [1, 2, 2, 3]);
        for leaves in 2 * most..4 * most {
            assert_eq!(height(leaves), 3, "{leaves} leaves");
        }
        for leaves in most * most - most..most * most + 2 {
            assert!((3..=4).contains(&height(leaves)));
        }
    }
}

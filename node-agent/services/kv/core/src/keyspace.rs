//! The keyspace: the current item of every key, in key order.
//!
//! Only this file knows which map holds the items. Everything else goes through [`Keyspace`].

mod tree;

use replication::{Blob, NodeId};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Key, KvState, Span};
pub(crate) use tree::{Iter as TreeIter, Tree};

/// A stored value with its metadata. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The stored bytes.
    pub value: Blob,
    /// The store's revision at which the value was written.
    pub revision: u64,
    /// When the value was written, in milliseconds since the Unix epoch: the time of the log entry, or for an offline
    /// write the clock of the member that accepted it.
    pub unix_ms: u64,
    /// For an offline write, the member that accepted it without a quorum; otherwise 0.
    pub member: NodeId,
    /// For an offline write, its sequence number on that member; otherwise 0.
    pub number: u64,
    /// The key's creation revision and version, tracked only while MVCC history is enabled. Edge caches do not receive
    /// this field, and snapshots store it in a separate section.
    #[serde(skip)]
    pub lineage: Lineage,
}

/// etcd's `create_revision` and `version` of a key. Both are 0 if the value was written before MVCC history was enabled;
/// it then counts as the key's first version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The revision at which the key was created.
    pub created: u64,
    /// Number of writes since the key was created.
    pub version: u64,
}

impl Item {
    /// The revision at which the key was created.
    #[must_use]
    pub const fn created(&self) -> u64 {
        match self.lineage.created {
            0 => self.revision,
            revision => revision,
        }
    }

    /// Number of writes since the key was created, starting at 1.
    #[must_use]
    pub const fn version(&self) -> u64 {
        match self.lineage.version {
            0 => 1,
            version => version,
        }
    }

    /// Converts the item to a [`Record`]. `lease` is the ID of the key's lease, or 0.
    pub(crate) fn into_record(self, lease: u64) -> Record {
        Record {
            created: self.created(),
            modified: self.revision,
            version: self.version(),
            lease,
            value: self.value,
        }
    }
}

/// One version of a key: etcd's `KeyValue` without the key. The default, all zeros, stands for an absent key. A stored
/// format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The stored bytes.
    pub value: Blob,
    /// The revision at which the key was created.
    pub created: u64,
    /// The revision at which the value was written.
    pub modified: u64,
    /// Number of writes since the key was created, starting at 1.
    pub version: u64,
    /// ID of the lease that the key is attached to; 0 for none.
    pub lease: u64,
}

/// An ordered map from keys to items that tracks the total size of its keys and values. A clone takes constant time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Keyspace {
    items: Tree<Item>,
    bytes: u64,
    off_memory: u64,
}

/// Iterator over a part of a [`Keyspace`], in key order. It knows its length.
pub(crate) type Items<'a> = tree::Iter<'a, Item>;

impl Keyspace {
    pub(crate) const fn len(&self) -> usize {
        self.items.len()
    }

    /// Total size of all keys and values.
    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The sum of [`off_memory`] over all values.
    pub(crate) const fn off_memory(&self) -> u64 {
        self.off_memory
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Item> {
        self.items.get(key)
    }

    pub(crate) fn range(&self, span: &Span) -> Items<'_> {
        self.items.range(span)
    }

    pub(crate) fn iter(&self) -> Items<'_> {
        self.items.starting_at(b"")
    }

    /// Stores the item that `build` derives from the previous one, with a single lookup.
    ///
    /// Returns the map's own copy of the key, so that the caller can share its allocation, and the previous item.
    pub(crate) fn upsert(
        &mut self,
        key: Key,
        build: impl FnOnce(Option<&Item>) -> Item,
    ) -> (Key, Option<Item>) {
        self.bytes += key.len() as u64;
        let (key, previous) = self.items.upsert(key, |previous| {
            let item = build(previous.as_deref());
            self.bytes += item.value.len() as u64;
            self.off_memory += off_memory(&item.value);
            item
        });
        self.bytes -= previous.as_ref().map_or(0, |previous| size(&key, previous));
        self.off_memory -= previous
            .as_ref()
            .map_or(0, |previous| off_memory(&previous.value));
        (key, previous)
    }

    /// Removes a key and returns the map's own copy of it with its item.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<(Key, Item)> {
        let (key, item) = self.items.remove(key)?;
        self.bytes -= size(&key, &item);
        self.off_memory -= off_memory(&item.value);
        Some((key, item))
    }

    /// Restores the creation revision and version of every item from a snapshot, which lists them in key order.
    pub(crate) fn set_lineages(&mut self, lineages: Vec<Lineage>) {
        let mut lineages = lineages.into_iter();
        self.items
            .for_each_mut(|item| item.lineage = lineages.next().unwrap_or_default());
    }
}

/// Stored as a list of keys with their items.
impl Serialize for Keyspace {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.items.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Keyspace {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let items = Tree::<Item>::deserialize(deserializer)?;
        let bytes = items.starting_at(b"").map(|(key, item)| size(key, item)).sum();
        let off_memory = items
            .starting_at(b"")
            .map(|(_, item)| off_memory(&item.value))
            .sum();
        Ok(Self {
            items,
            bytes,
            off_memory,
        })
    }
}

/// Size of a key and its value in bytes.
pub(crate) fn size(key: &[u8], item: &Item) -> u64 {
    (key.len() + item.value.len()) as u64
}

/// By how many bytes a value takes less memory than its length, because it is served from the disk.
pub(crate) fn off_memory(value: &Blob) -> u64 {
    (value.len() - Blob::memory_of(value.len())) as u64
}

impl KvState {
    /// The current item of a key.
    #[must_use]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&Item> {
        self.keyspace.get(key.as_ref())
    }

    /// The current record of a key.
    #[must_use]
    pub fn record(&self, key: &[u8]) -> Option<Record> {
        let item = self.get(key)?;
        Some(item.clone().into_record(self.leases.lease_of(key)))
    }

    /// Number of keys in the store.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.keyspace.len()
    }

    /// Total size of all keys and values in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.keyspace.bytes()
    }
}

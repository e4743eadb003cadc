//! Writes a snapshot file. When etcd restores it, it adds what is missing, such as the members and the Raft index.
//!
//! ```text
//! | 2 meta pages | pages of the bucket `lease` | pages of the bucket `key` | root: all buckets | SHA-256 |
//! ```

use std::collections::BTreeMap;
use std::iter::Fuse;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use crate::snapshot::bolt::PAGE_BYTES_MAX;
use crate::snapshot::records::{KeyValueMessage, Revision};
use crate::snapshot::tree::{Entry, PAGE_BYTES, Page, Tree, Value, meta_pages};
use crate::snapshot::{CHUNK_BYTES, KeyValue, LABEL_KEY, Lease, SUM_BYTES, Users, WriteError};

/// The first page after the meta pages.
const FIRST_PAGE: u64 = 2;
/// Maximum size of a record, so that [`Snapshot::read`](crate::snapshot::Snapshot::read) accepts its page.
const RECORD_BYTES_MAX: usize = PAGE_BYTES_MAX / 2;
/// The storage version that is recorded in the file. `etcdutl snapshot status` prints it.
const STORAGE_VERSION: &[u8] = b"3.6.0";

/// A snapshot file as `etcdctl snapshot save` writes it, produced as a sequence of chunks. `etcdutl snapshot restore`
/// of etcd 3.6 accepts it.
///
/// It holds a store that is compacted at its latest revision, so each key has only its current value. A client that resumes
/// a watch from exactly that revision on the restored etcd misses the deletes of that revision. `--bump-revision` with
/// `--mark-compacted` forces all watchers to start over.
///
/// ```
/// # use etcd_api::snapshot::{KeyValue, SnapshotFile};
/// let key = KeyValue {
///     key: "greeting".into(),
///     value: "hello".into(),
///     create_revision: 2,
///     mod_revision: 3,
///     version: 2,
///     lease: None,
/// };
/// let file = SnapshotFile::try_new(3, [], [key].into_iter())?;
/// let expected = file.bytes();
/// let chunks: Result<Vec<_>, _> = file.collect();
/// assert_eq!(chunks?.concat().len() as u64, expected);
/// # Ok::<(), etcd_api::snapshot::WriteError>(())
/// ```
///
/// # What it costs
///
/// The keys are iterated twice: once for their sizes, because the file starts with its page count, and once to write them.
/// Memory holds all leases at about 50 bytes each, one chunk of keys, and one branch for each level of the tree.
pub struct SnapshotFile<I: Iterator<Item = KeyValue>> {
    /// The pages that precede the keys, until the first chunk takes them.
    preamble: Vec<u8>,
    keys: Tree<Records<I>>,
    root: Page,
    /// The running checksum; `None` at the end, or after an error.
    sum: Option<Sha256>,
}

impl<I: Iterator<Item = KeyValue> + Clone> SnapshotFile<I> {
    /// Prepares a file from the store's latest revision, its leases, and its keys, which must be unique and sorted by
    /// `mod_revision`. A clone of `keys` must yield the same keys.
    ///
    /// etcd restarts every lease with its full `ttl`, rounded up to seconds. `remaining` is not written, because an
    /// etcd without `LeaseCheckpoint` would never again give the lease more time than that.
    ///
    /// # Errors
    ///
    /// If the keys are out of order, or a key is invalid for etcd or larger than 32 MiB with its value.
    pub fn try_new(
        revision: u64,
        leases: impl IntoIterator<Item = Lease>,
        keys: I,
    ) -> Result<Self, WriteError> {
        Self::try_with_users(revision, leases, (keys.clone(), keys), &Users::default(), None)
    }

    /// Like [`SnapshotFile::try_new`], with up to 65,535 users and as many roles, and a [`label`](crate::snapshot::Snapshot::label).
    /// `sized` yields the same keys with any values of the same lengths, which saves a caller from reading them twice.
    ///
    /// # Errors
    ///
    /// Those of [`SnapshotFile::try_new`], and if there are more users or roles.
    pub fn try_with_users(
        revision: u64,
        leases: impl IntoIterator<Item = Lease>,
        (sized, keys): (impl Iterator<Item = KeyValue>, I),
        users: &Users,
        label: Option<Vec<u8>>,
    ) -> Result<Self, WriteError> {
        // Their buckets are single pages, which count their entries in 16 bits.
        if u16::try_from(users.users.len().max(users.roles.len())).is_err() {
            return Err(WriteError::TooManyUsers);
        }
        if i64::try_from(revision).is_err() {
            return Err(WriteError::InvalidRevision { revision });
        }
        let leases: BTreeMap<_, _> = leases
            .into_iter()
            .map(|lease| (lease.id.to_be_bytes(), lease))
            .collect();
        let leases = leases
            .into_iter()
            .map(|(id, lease)| Ok(plain(&id, lease.encode())));
        let (mut leases, mut lease_pages) = (Tree::new(FIRST_PAGE, leases), Vec::new());
        for page in &mut leases {
            page?.encode(&mut lease_pages);
        }
        let mut sizes = Tree::new(leases.end(), Records::new(revision, sized));
        for page in &mut sizes {
            page?;
        }
        let buckets = buckets(revision, sizes.bucket(), leases.bucket(), users, label);
        let root = Page::leaf(sizes.end(), buckets);
        let preamble = [meta_pages(&root), lease_pages].concat();
        Ok(Self {
            sum: Some(Sha256::new().chain_update(&preamble)),
            preamble,
            keys: Tree::new(leases.end(), Records::new(revision, keys)),
            root,
        })
    }

    /// Length of the whole file.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.root.end() * PAGE_BYTES as u64 + SUM_BYTES as u64
    }
}

/// Yields chunks of at least 64 KiB, except for the last one. It ends after an error.
impl<I: Iterator<Item = KeyValue>> Iterator for SnapshotFile<I> {
    type Item = Result<Bytes, WriteError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut chunk = std::mem::take(&mut self.preamble);
        while chunk.len() < CHUNK_BYTES
            && let Some(mut sum) = self.sum.take()
        {
            let written = chunk.len();
            match self.keys.next() {
                Some(Err(error)) => return Some(Err(error)),
                Some(Ok(page)) => {
                    page.encode(&mut chunk);
                    sum.update(&chunk[written..]);
                    self.sum = Some(sum);
                }
                None if self.keys.end() != self.root.id() => return Some(Err(WriteError::ChangedKeys)),
                None => {
                    self.root.encode(&mut chunk);
                    sum.update(&chunk[written..]);
                    chunk.extend(sum.finalize());
                }
            }
        }
        (!chunk.is_empty()).then(|| Ok(chunk.into()))
    }
}

/// The entries of the bucket `key`.
struct Records<I> {
    keys: Fuse<I>,
    /// The store's latest revision.
    revision: u64,
    last: Revision,
}

impl<I: Iterator<Item = KeyValue>> Records<I> {
    fn new(revision: u64, keys: I) -> Self {
        Self {
            keys: keys.fuse(),
            revision,
            last: Revision {
                main: 0,
                number: 0,
                deletes: false,
            },
        }
    }

    fn record(&mut self, key: KeyValue) -> Result<Entry, WriteError> {
        let revision = key.mod_revision;
        let invalid = |reason| Err(WriteError::InvalidKey { revision, reason });
        if key.key.is_empty() {
            return invalid("it is empty");
        }
        if revision == 0 || revision > self.revision {
            return invalid("the store has no such revision");
        }
        if revision < self.last.main {
            return invalid("the keys are not sorted by revision");
        }
        let Some(message) = key.message() else {
            return invalid("a number is greater than 2^63 - 1");
        };
        let value = Value::Record(message);
        if value.bytes() > RECORD_BYTES_MAX {
            return invalid("it is longer than 32 MiB with its value");
        }
        self.last = Revision {
            main: revision,
            number: if revision == self.last.main {
                self.last.number + 1
            } else {
                0
            },
            deletes: false,
        };
        Ok(Entry {
            key: self.last.encode(),
            value,
        })
    }
}

impl<I: Iterator<Item = KeyValue>> Iterator for Records<I> {
    type Item = Result<Entry, WriteError>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(key) = self.keys.next() {
            return Some(self.record(key));
        }
        // etcd's tools take the store's revision from the last record. If the latest change was a delete, no key has
        // that revision, so append a tombstone that has it. The tombstone is for the empty key, which no store
        // contains.
        (is_compacted(self.revision) && self.last.main < self.revision).then(|| {
            self.last = Revision {
                main: self.revision,
                number: 0,
                deletes: true,
            };
            Ok(Entry {
                key: self.last.encode(),
                value: Value::Record(KeyValueMessage::default()),
            })
        })
    }
}

/// Whether there were revisions before this one. A new etcd starts at revision 1.
const fn is_compacted(revision: u64) -> bool {
    revision > 1
}

/// All buckets of etcd 3.6 by name.
fn buckets(revision: u64, keys: Value, leases: Value, users: &Users, label: Option<Vec<u8>>) -> Vec<Entry> {
    let mut meta = Vec::new();
    if is_compacted(revision) {
        let compacted = Revision {
            main: revision,
            number: 0,
            deletes: false,
        };
        meta.push(plain(b"finishedCompactRev", compacted.encode()));
        meta.push(plain(b"scheduledCompactRev", compacted.encode()));
    }
    meta.push(plain(b"storageVersion", STORAGE_VERSION.to_vec()));
    meta.extend(label.map(|label| plain(LABEL_KEY, label)));
    let empty = || Value::Inline(Vec::new());
    let [auth, roles, users] = users.buckets();
    let buckets = [
        ("alarm", empty()),
        ("auth", auth),
        ("authRoles", roles),
        ("authUsers", users),
        ("cluster", empty()),
        ("key", keys),
        ("lease", leases),
        ("members", empty()),
        ("members_removed", empty()),
        ("meta", Value::Inline(meta)),
    ];
    let entry = |(name, value): (&str, _)| Entry {
        key: name.into(),
        value,
    };
    buckets.map(entry).into()
}

pub(crate) fn plain(key: &[u8], value: Vec<u8>) -> Entry {
    Entry {
        key: key.to_vec(),
        value: Value::Plain(value),
    }
}

//! Reads and writes the files of `etcdctl snapshot save`. It reads those of etcd 3.4 to 3.6.
//!
//! ```text
//! | a database of bbolt | its SHA-256, 32 bytes |
//! ```
//!
//! This module does no I/O except through the reader that it is given. `bolt` finds the buckets of the database, `records`
//! decodes their contents, and [`Snapshot::read`] keeps the latest record of each key. [`SnapshotFile`] writes a file.
//!
//! ```no_run
//! let snapshot = etcd_api::snapshot::Snapshot::read(std::fs::File::open("snapshot.db")?)?;
//! println!("{} keys at revision {}", snapshot.keys.len(), snapshot.revision);
//! for key in snapshot.keys {
//!     let key = key?;
//!     println!("{:?} = {:?}", key.key, key.value);
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # What reading costs
//!
//! The file is read twice from start to end, for the checksum and for the records. Then each key's record is read
//! once more when the caller takes the key. Memory holds the keys that exist, without their values, and one
//! page: about 60 bytes and the key itself for each.

mod bolt;
mod error;
mod records;
mod tree;
mod users;
mod write;

use std::collections::{BTreeMap, btree_map};
use std::io::{Read, Seek, SeekFrom};

use bytes::Bytes;
use sha2::{Digest, Sha256};

use bolt::{Database, Meta, read_at};
pub use error::{Error, WriteError};
pub use records::{KeyValue, Lease};
pub use users::{Permission, Role, User, UserOptions, Users};
pub use write::SnapshotFile;

/// The contents of a snapshot file.
#[derive(Debug)]
pub struct Snapshot<R> {
    /// Revision of the store after its last change; 1 if it never had a key.
    pub revision: u64,
    /// The compaction revision: etcd cannot read older ones. 0 if nothing was compacted.
    pub compacted: u64,
    /// Whether the file ends with a SHA-256 checksum, which was then verified. A file from a member's data directory
    /// has none, nor does a snapshot that was truncated exactly before it. Corrupt values then go unnoticed.
    pub has_sum: bool,
    /// Whether clients had to authenticate (`etcdctl auth enable`).
    pub auth_enabled: bool,
    /// The users and roles, which exist whether or not authentication is enabled.
    pub users: Users,
    /// What has protected the keys in Quorate besides those users, such as a tokens file. `None` once an etcd has
    /// restored the file, because that serves the keys without it.
    pub label: Option<Bytes>,
    /// All leases in order of ID, including those without keys.
    pub leases: Vec<Lease>,
    /// The keys that exist at `revision`.
    pub keys: Keys<R>,
}

impl<R: Read + Seek> Snapshot<R> {
    /// Reads a snapshot file, or `member/snap/db` of a stopped member. The file must not change until the last key has
    /// been read.
    ///
    /// # Errors
    ///
    /// If the file cannot be read, is not an etcd database, or is truncated or corrupt. Values above 16 MiB, which etcd
    /// accepts only with a raised limit, may be rejected.
    pub fn read(mut file: R) -> Result<Self, Error> {
        let meta = Meta::find(&mut file)?;
        let has_sum = check_sum(&mut file, &meta)?;
        let mut database = Database::new(file, meta);
        let (compacted, label) = metadata(&mut database)?;
        let users = Users::read(&mut database)?;
        let leases = leases(&mut database)?;
        let (last, records) = last_records(&mut database)?;
        Ok(Self {
            // Compaction may have removed the last record, if it was a deletion.
            revision: last.max(compacted).max(1),
            compacted,
            has_sum,
            auth_enabled: users.is_enabled,
            users,
            label,
            leases,
            keys: Keys {
                file: database.into_file(),
                records: records.into_iter(),
            },
        })
    }
}

/// An iterator over the keys of a snapshot, in byte order. It reads each key from the file on demand.
#[derive(Debug)]
pub struct Keys<R> {
    file: R,
    records: btree_map::IntoIter<Box<[u8]>, RecordLocation>,
}

impl<R: Read + Seek> Iterator for Keys<R> {
    type Item = Result<KeyValue, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let (key, place) = self.records.next()?;
        let mut record = vec![0; place.bytes];
        let read = read_at(&mut self.file, place.offset, &mut record);
        Some(read.and_then(|()| {
            let record = KeyValue::decode(Bytes::from(record), place.offset)?;
            match record {
                Some(record) if *record.key == *key => Ok(record),
                _ => Err(Error::ReadRecord {
                    offset: place.offset,
                    reason: "it has changed since the file was opened",
                }),
            }
        }))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.records.size_hint()
    }
}

impl<R: Read + Seek> ExactSizeIterator for Keys<R> {}

/// The location of each key's latest record.
type Records = BTreeMap<Box<[u8]>, RecordLocation>;

/// Where a record is in the file.
#[derive(Debug, Clone, Copy)]
struct RecordLocation {
    offset: u64,
    bytes: usize,
}

/// Chunk size for hashing and writing.
const CHUNK_BYTES: usize = 64 * 1024;
const SUM_BYTES: usize = 32;
/// The key of [`Snapshot::label`] in the bucket `meta`, where it sorts after all keys of etcd.
const LABEL_KEY: &[u8] = b"~quorateLabel";

/// Verifies the SHA-256 that etcd's `Maintenance.Snapshot` appends to the database. Returns whether there is one.
fn check_sum(file: &mut (impl Read + Seek), meta: &Meta) -> Result<bool, Error> {
    let database = meta.bytes();
    let expected = database + SUM_BYTES as u64;
    let bytes = file.seek(SeekFrom::End(0));
    let bytes = bytes.map_err(|source| Error::Read { offset: 0, source })?;
    if bytes != expected {
        return match meta.can_fill(bytes) {
            true => Ok(false),
            false => Err(Error::WrongLength { bytes, expected }),
        };
    }
    let (mut sum, mut chunk) = (Sha256::new(), vec![0; CHUNK_BYTES]);
    let mut offset = 0;
    while offset < database {
        let left = usize::try_from(database - offset).unwrap_or(CHUNK_BYTES);
        let part = &mut chunk[..left.min(CHUNK_BYTES)];
        read_at(file, offset, part)?;
        sum.update(&*part);
        offset += part.len() as u64;
    }
    let mut expected = [0; SUM_BYTES];
    read_at(file, database, &mut expected)?;
    match *sum.finalize() == expected {
        true => Ok(true),
        false => Err(Error::WrongSum),
    }
}

/// The compaction revision and the label. etcd records the revision once when it schedules a compaction, and again when it
/// has finished.
fn metadata(database: &mut Database<impl Read + Seek>) -> Result<(u64, Option<Bytes>), Error> {
    let (mut compacted, mut label, mut is_of_etcd) = (0, None, false);
    let meta = database.bucket("meta")?;
    database.each(meta, |entry| {
        if matches!(&entry.key[..], b"scheduledCompactRev" | b"finishedCompactRev") {
            compacted = compacted.max(records::revision(&entry.value, entry.offset)?.main);
        } else if entry.key == LABEL_KEY {
            label = Some(entry.value);
        }
        is_of_etcd |= entry.key == b"consistent_index"[..];
        Ok(())
    })?;
    Ok((compacted, label.filter(|_| !is_of_etcd)))
}

fn leases(database: &mut Database<impl Read + Seek>) -> Result<Vec<Lease>, Error> {
    let mut leases = Vec::new();
    let bucket = database.bucket("lease")?;
    database.each(bucket, |entry| {
        leases.push(Lease::decode(entry.value, entry.offset)?);
        Ok(())
    })?;
    Ok(leases)
}

/// The latest revision, and the latest record of each key that exists at it.
fn last_records(database: &mut Database<impl Read + Seek>) -> Result<(u64, Records), Error> {
    let (mut last, mut records) = (0, Records::new());
    let bucket = database.bucket("key")?;
    // The entries are in revision order, so later records replace earlier ones.
    database.each(bucket, |entry| {
        let revision = records::revision(&entry.key, entry.offset)?;
        last = revision.main;
        let place = RecordLocation {
            offset: entry.offset,
            bytes: entry.value.len(),
        };
        if revision.deletes {
            records.remove(&*records::deleted(entry.value, entry.offset)?);
        } else if let Some(record) = KeyValue::decode(entry.value, entry.offset)? {
            if record.mod_revision != revision.main {
                return Err(Error::ReadRecord {
                    offset: entry.offset,
                    reason: "it has two revisions",
                });
            }
            match records.get_mut(&*record.key) {
                Some(before) => *before = place,
                None => drop(records.insert(Box::from(&*record.key), place)),
            }
        }
        Ok(())
    })?;
    Ok((last, records))
}

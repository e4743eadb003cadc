//! Reads what an etcd held from the file that `etcdctl snapshot save` writes, of etcd 3.4 to 3.6, and writes such
//! files.
//!
//! ```text
//! | a database of bbolt | its SHA-256, 32 bytes |
//! ```
//!
//! Pure but for the reader that it is given. `bolt` finds the buckets of the database, `records` knows what
//! etcd writes into them, and [`Snapshot::read`] makes a store of it: of each key, the last record counts.
//! [`SnapshotFile`] is the way back.
//!
//! ```no_run
//! let snapshot = etcd_snapshot::Snapshot::read(std::fs::File::open("snapshot.db")?)?;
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
//! The file is read twice from start to end, for the sum and for the records. Then each key's record is read
//! once more when the caller takes the key. Memory holds the keys that exist, without their values, and one
//! page: about 60 bytes and the key itself for each.

mod bolt;
mod error;
mod records;
mod tree;
mod write;

use std::collections::{BTreeMap, btree_map};
use std::io::{Read, Seek, SeekFrom};

use bytes::Bytes;
use sha2::{Digest, Sha256};

use bolt::{Database, Meta, read_at};
pub use error::{Error, WriteError};
pub use records::{KeyValue, Lease};
pub use write::SnapshotFile;

/// What a snapshot file holds.
#[derive(Debug)]
pub struct Snapshot<R> {
    /// Revision of the store after its last change; 1 if it never had a key.
    pub revision: u64,
    /// etcd answers no questions about older revisions than this; 0 if nothing was compacted.
    pub compacted: u64,
    /// Whether the file ends with a SHA-256, which was right. Files from a member's data directory have none, nor
    /// has a snapshot that was cut exactly there: then damaged values go unnoticed.
    pub has_sum: bool,
    /// Whether clients had to authenticate (`etcdctl auth enable`). Users and roles are not read.
    pub auth_enabled: bool,
    /// All leases by id, also those without keys.
    pub leases: Vec<Lease>,
    /// The keys that exist at `revision`.
    pub keys: Keys<R>,
}

impl<R: Read + Seek> Snapshot<R> {
    /// Reads a snapshot file, or `member/snap/db` of a member that was stopped. Nobody may write to the file
    /// before the last key is taken.
    ///
    /// # Errors
    ///
    /// The file cannot be read, is something else, or is cut or damaged. Values of more than 16 MiB, which etcd takes
    /// only if it is told to, may be refused.
    pub fn read(mut file: R) -> Result<Self, Error> {
        let meta = Meta::find(&mut file)?;
        let has_sum = check_sum(&mut file, &meta)?;
        let mut database = Database::new(file, meta);
        let compacted = compacted(&mut database)?;
        let auth_enabled = auth_enabled(&mut database)?;
        let leases = leases(&mut database)?;
        let (last, records) = last_records(&mut database)?;
        Ok(Self {
            // Compaction may have removed the last record, if it was a deletion.
            revision: last.max(compacted).max(1),
            compacted,
            has_sum,
            auth_enabled,
            leases,
            keys: Keys {
                file: database.into_file(),
                records: records.into_iter(),
            },
        })
    }
}

/// The keys of a snapshot, in the order of their bytes. Each one is read from the file when it is asked for.
#[derive(Debug)]
pub struct Keys<R> {
    file: R,
    records: btree_map::IntoIter<Box<[u8]>, Place>,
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

/// By key, where its last record is.
type Records = BTreeMap<Box<[u8]>, Place>;

/// Where a record is in the file.
#[derive(Debug, Clone, Copy)]
struct Place {
    offset: u64,
    bytes: usize,
}

/// Bytes that are hashed or written at a time.
const PIECE_BYTES: usize = 64 * 1024;
const SUM_BYTES: usize = 32;

/// Whether the SHA-256 of the database follows it, as etcd's `Maintenance.Snapshot` sends it.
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
    let (mut sum, mut piece) = (Sha256::new(), vec![0; PIECE_BYTES]);
    let mut offset = 0;
    while offset < database {
        let left = usize::try_from(database - offset).unwrap_or(PIECE_BYTES);
        let part = &mut piece[..left.min(PIECE_BYTES)];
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

/// The compacted revision. etcd names it before it removes anything, and once more afterwards.
fn compacted(database: &mut Database<impl Read + Seek>) -> Result<u64, Error> {
    let mut compacted = 0;
    let meta = database.bucket("meta")?;
    database.each(meta, |entry| {
        if matches!(&entry.key[..], b"scheduledCompactRev" | b"finishedCompactRev") {
            compacted = compacted.max(records::revision(&entry.value, entry.offset)?.main);
        }
        Ok(())
    })?;
    Ok(compacted)
}

/// etcd stores the byte 1 under `authEnabled` while authentication is on, and 0 after it was turned off.
fn auth_enabled(database: &mut Database<impl Read + Seek>) -> Result<bool, Error> {
    let bucket = match database.bucket("auth") {
        Err(Error::NotEtcd { .. }) => return Ok(false),
        bucket => bucket?,
    };
    let mut is_enabled = false;
    database.each(bucket, |entry| {
        is_enabled |= entry.key == "authEnabled" && entry.value[..] == [1];
        Ok(())
    })?;
    Ok(is_enabled)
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

/// The last revision, and the last record of each key that exists there.
fn last_records(database: &mut Database<impl Read + Seek>) -> Result<(u64, Records), Error> {
    let (mut last, mut records) = (0, Records::new());
    let bucket = database.bucket("key")?;
    // In the order of revisions.
    database.each(bucket, |entry| {
        let revision = records::revision(&entry.key, entry.offset)?;
        last = revision.main;
        let place = Place {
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

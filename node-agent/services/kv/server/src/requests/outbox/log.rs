//! The format of the outbox file, in which a member queues offline writes.
//!
//! ```text
//!  8 bytes      4 bytes  4 bytes
//! | "QROUTB01" | length | crc32c | record (postcard, Stored) | length | crc32c | record | ...
//!                                 |<--- the crc covers this -->|
//! ```
//!
//! An unreadable record at the end of the file is a torn write, which was never acknowledged. An unreadable record that
//! is followed by a readable one means that the file is damaged. The readable records are used in both cases.

use kv_core::{OfflineWrite, Owner};
use replication::NodeId;
use serde::{Deserialize, Serialize};

use super::queue::QueuedWrite;

const MAGIC: &[u8; 8] = b"QROUTB01";
const HEAD_BYTES: usize = 8;
/// Maximum size of a record: enough for the largest key and value.
const RECORD_BYTES_MAX: usize = 4 << 20;

/// One record of the outbox file. Stored on disk: only append variants and fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OutboxRecord {
    /// The last sequence number that was used before this file was created.
    Last(u64),
    /// A write, with the node ID that the member had when it accepted the write.
    Write(NodeId, OfflineWrite),
    /// As [`OutboxRecord::Write`], with the owner of the original request.
    WriteFor(NodeId, OfflineWrite, Owner),
}

impl From<QueuedWrite> for OutboxRecord {
    fn from(entry: QueuedWrite) -> Self {
        match entry.owner {
            Owner::NONE => Self::Write(entry.member, entry.write),
            owner => Self::WriteFor(entry.member, entry.write, owner),
        }
    }
}

/// The records that were recovered from an outbox file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveredOutbox {
    /// The last sequence number that was used.
    pub last: u64,
    /// The writes, in order.
    pub writes: Vec<QueuedWrite>,
    /// Length of the file's intact prefix, in bytes.
    pub good_bytes: usize,
    /// Whether acknowledged records may be missing.
    pub is_damaged: bool,
}

/// Encodes records. A new file needs `with_magic`.
#[must_use]
pub fn encode<'a>(records: impl IntoIterator<Item = &'a OutboxRecord>, with_magic: bool) -> Vec<u8> {
    let mut bytes = Vec::new();
    if with_magic {
        bytes.extend_from_slice(MAGIC);
    }
    for record in records {
        let record = postcard::to_allocvec(record).expect("values in memory always serialise");
        let length = u32::try_from(record.len()).expect("a record is small");
        bytes.extend_from_slice(&length.to_le_bytes());
        bytes.extend_from_slice(&crc32c::crc32c(&record).to_le_bytes());
        bytes.extend_from_slice(&record);
    }
    bytes
}

/// Decodes a file. Never fails: unreadable records are skipped, and the result reports the damage.
#[must_use]
pub fn recover(bytes: &[u8]) -> RecoveredOutbox {
    let mut recovered = RecoveredOutbox::default();
    if bytes.is_empty() {
        return recovered;
    }
    let mut at = MAGIC.len();
    let mut is_whole = bytes.starts_with(MAGIC);
    recovered.is_damaged = !is_whole && !MAGIC.starts_with(bytes);
    if is_whole {
        recovered.good_bytes = at;
    }
    while at < bytes.len() {
        match record_at(bytes, at) {
            Some((record, end)) => {
                // A valid record after a gap proves that the gap is corruption and not a torn tail.
                recovered.is_damaged |= !is_whole;
                recovered.take(record);
                at = end;
                if is_whole {
                    recovered.good_bytes = at;
                }
            }
            None => {
                is_whole = false;
                at += 1;
            }
        }
    }
    recovered
}

impl RecoveredOutbox {
    fn take(&mut self, record: OutboxRecord) {
        match record {
            OutboxRecord::Last(last) => self.last = self.last.max(last),
            OutboxRecord::Write(member, write) => self.take_write(member, write, Owner::NONE),
            OutboxRecord::WriteFor(member, write, owner) => self.take_write(member, write, owner),
        }
    }

    fn take_write(&mut self, member: NodeId, write: OfflineWrite, owner: Owner) {
        self.last = self.last.max(write.number);
        self.writes.push(QueuedWrite { member, write, owner });
    }
}

fn record_at(bytes: &[u8], at: usize) -> Option<(OutboxRecord, usize)> {
    let number = |at: usize| Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?));
    let length = usize::try_from(number(at)?).ok()?;
    if length == 0 || length > RECORD_BYTES_MAX {
        return None;
    }
    let end = at + HEAD_BYTES + length;
    let record = bytes.get(at + HEAD_BYTES..end)?;
    if crc32c::crc32c(record) != number(at + 4)? {
        return None;
    }
    Some((postcard::from_bytes(record).ok()?, end))
}

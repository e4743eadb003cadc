//! Encodes and decodes records. Does no I/O.
//!
//! ```text
//!  0        4        8      9       10        16      24      32       40
//! | crc u32 | len u32 | kind | flags | 0 (6 B) | term | node | index  | payload (len) | 0 to multiple of 8 |
//! ```
//!
//! All numbers are little endian; every record starts at a multiple of 8 from the start of its segment. The
//! CRC-32C covers, in this order: the segment's salt and sequence number, the record's own offset in the
//! segment, then all bytes after the CRC, padding included.
//!
//! A record is therefore valid only at one offset in one use of one file. Old data in a recycled file, or a log that a
//! client stored as an entry's payload, never passes the check.
//!
//! | kind | name     | flags                     | term, node, index   | payload |
//! |------|----------|---------------------------|---------------------|---------|
//! | 1 | Batch | 1: has committed, 2: closed | committed | number u64, oldest u64, synced u32, body u32 |
//! | 2    | Entry    | 0                         | the entry's         | opaque  |
//! | 3    | Vote     | 1: committed              | term, node, 0       | empty   |
//! | 4    | Truncate | 1: has a position to keep | last entry kept     | empty   |
//! | 5    | Purge    | 0                         | last entry removed  | empty   |
//!
//! In a batch header, the 6 bytes at offset 10 are the term of the member's vote plus 1, so that damage to a vote record
//! does not lose that term. They are 0 in segments from before log format 7.
//!
//! The last batch before a clean close has the flag `closed`. The version of all this is in the segment's
//! header ([`crate::segment`]).

use crate::{ENTRY_BYTES_MAX, Position, Vote};

/// Bytes before a record's payload.
pub(crate) const RECORD_HEAD: usize = 40;
/// Bytes of a whole batch header: a record with 24 bytes of payload.
pub(crate) const BATCH_HEAD: usize = RECORD_HEAD + BATCH_PAYLOAD;
/// Records start at multiples of this.
pub(crate) const ALIGN: usize = 8;

const BATCH_PAYLOAD: usize = 24;
/// The first term that does not fit into a batch header.
const STATED_TERM_END: u64 = (1 << 48) - 1;
const FLAG_PRESENT: u8 = 1;
const FLAG_CLOSED: u8 = 2;
const KIND_BATCH: u8 = 1;
const KIND_ENTRY: u8 = 2;
const KIND_VOTE: u8 = 3;
const KIND_TRUNCATE: u8 = 4;
const KIND_PURGE: u8 = 5;

/// The initial CRC value of a segment. It ties each checksum to one use of one segment file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Seed(u32);

impl Seed {
    pub(crate) fn new(salt: u64, sequence: u64) -> Self {
        Self(crc32c::crc32c_append(
            crc32c::crc32c(&salt.to_le_bytes()),
            &sequence.to_le_bytes(),
        ))
    }

    fn crc(self, offset: u64, after_crc: &[u8]) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c_append(self.0, &offset.to_le_bytes()), after_crc)
    }
}

/// The header of a batch. A batch is the data of one write, and is recovered either completely or not at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Batch {
    /// The batch's sequence number. Batches are numbered without gaps across all segments.
    pub(crate) number: u64,
    /// The oldest segment that is needed once this batch is stored; older ones may be gone.
    pub(crate) oldest: u64,
    /// Everything in this segment before this offset had been synced when this batch was written.
    pub(crate) synced: u32,
    /// Bytes of the records that follow.
    pub(crate) body: u32,
    /// The commit index when the batch was written.
    pub(crate) committed: Option<Position>,
    /// Whether this is the last batch before a clean close.
    pub(crate) closed: bool,
    /// The term of the member's vote after this batch, if the batch states it.
    pub(crate) term: Option<u64>,
}

/// A record other than a batch header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Record<'a> {
    Entry(Position, &'a [u8]),
    Vote(Vote),
    Truncate(Option<Position>),
    Purge(Position),
}

impl Record<'_> {
    /// Bytes on disk.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Record::Entry(_, payload) => entry_bytes(payload.len()),
            Record::Vote(_) | Record::Truncate(_) | Record::Purge(_) => RECORD_HEAD,
        }
    }
}

/// Bytes on disk of an entry with this much payload.
pub(crate) fn entry_bytes(payload: usize) -> usize {
    RECORD_HEAD + payload.next_multiple_of(ALIGN)
}

/// Appends `record` to `buffer`, whose first byte goes to offset `base` of the segment.
pub(crate) fn encode(record: &Record<'_>, seed: Seed, base: u64, buffer: &mut Vec<u8>) {
    let none = Position::default();
    let (kind, flags, position, payload): (u8, u8, Position, &[u8]) = match *record {
        Record::Entry(position, payload) => (KIND_ENTRY, 0, position, payload),
        Record::Vote(vote) => {
            let position = Position {
                term: vote.term,
                node: vote.node,
                index: 0,
            };
            (KIND_VOTE, u8::from(vote.committed), position, &[])
        }
        Record::Truncate(keep) => (KIND_TRUNCATE, u8::from(keep.is_some()), keep.unwrap_or(none), &[]),
        Record::Purge(upto) => (KIND_PURGE, 0, upto, &[]),
    };
    put(
        [kind, flags, 0, 0, 0, 0, 0, 0],
        position,
        payload,
        seed,
        base,
        buffer,
    );
}

/// Writes a batch header over the first [`BATCH_HEAD`] bytes of `buffer`, which goes to offset `base`
/// of the segment.
pub(crate) fn encode_batch(batch: &Batch, seed: Seed, base: u64, buffer: &mut [u8]) {
    let mut payload = [0; BATCH_PAYLOAD];
    payload[..8].copy_from_slice(&batch.number.to_le_bytes());
    payload[8..16].copy_from_slice(&batch.oldest.to_le_bytes());
    payload[16..20].copy_from_slice(&batch.synced.to_le_bytes());
    payload[20..].copy_from_slice(&batch.body.to_le_bytes());
    let mut flags = u8::from(batch.committed.is_some());
    if batch.closed {
        flags |= FLAG_CLOSED;
    }
    let mut head = Vec::with_capacity(BATCH_HEAD);
    let term = batch
        .term
        .filter(|term| *term < STATED_TERM_END)
        .map_or(0, |term| term + 1);
    put(
        (term << 16 | u64::from(flags) << 8 | u64::from(KIND_BATCH)).to_le_bytes(),
        batch.committed.unwrap_or_default(),
        &payload,
        seed,
        base,
        &mut head,
    );
    buffer[..BATCH_HEAD].copy_from_slice(&head);
}

/// `tag` is the 8 bytes that start with the kind.
fn put(tag: [u8; 8], at: Position, payload: &[u8], seed: Seed, base: u64, buffer: &mut Vec<u8>) {
    let start = buffer.len();
    let length = u32::try_from(payload.len()).expect("append refuses payloads above ENTRY_BYTES_MAX");
    buffer.extend_from_slice(&[0; 4]);
    buffer.extend_from_slice(&length.to_le_bytes());
    buffer.extend_from_slice(&tag);
    for number in [at.term, at.node, at.index] {
        buffer.extend_from_slice(&number.to_le_bytes());
    }
    buffer.extend_from_slice(payload);
    buffer.resize(start + RECORD_HEAD + payload.len().next_multiple_of(ALIGN), 0);
    let crc = seed.crc(base + start as u64, &buffer[start + 4..]);
    buffer[start..start + 4].copy_from_slice(&crc.to_le_bytes());
}

/// The batch header at `at` of the segment, if a valid one is there.
pub(crate) fn decode_batch(segment: &[u8], at: usize, seed: Seed) -> Option<Batch> {
    let raw = raw(segment, at)?;
    // Do the cheap checks first: the search for a batch header tries every multiple of 8.
    if raw.kind != KIND_BATCH
        || raw.payload.len() != BATCH_PAYLOAD
        || raw.flags > 3
        || !raw.checks_out(at, seed)
    {
        return None;
    }
    Some(Batch {
        number: u64_at(raw.payload, 0),
        oldest: u64_at(raw.payload, 8),
        synced: u32_at(raw.payload, 16),
        body: u32_at(raw.payload, 20),
        committed: (raw.flags & FLAG_PRESENT != 0).then_some(raw.position),
        closed: raw.flags & FLAG_CLOSED != 0,
        term: (u64_at(segment, at + 8) >> 16).checked_sub(1),
    })
}

/// Decodes the record at offset `at` of the segment, and returns it with its size on disk. `None` if it is invalid or a
/// batch header.
pub(crate) fn decode(segment: &[u8], at: usize, seed: Seed) -> Option<(Record<'_>, usize)> {
    let raw = raw(segment, at)?;
    // Do the cheap checks first: the search for records in a damaged batch tries every multiple of 8.
    let record = record(&raw)?;
    raw.checks_out(at, seed).then(|| (record, record.bytes()))
}

/// The index and the size on disk that an entry's record at `at` claims to have. The CRC is not checked.
pub(crate) fn claimed_entry(segment: &[u8], at: usize) -> Option<(u64, usize)> {
    let raw = raw(segment, at).filter(|raw| raw.kind == KIND_ENTRY)?;
    Some((raw.position.index, entry_bytes(raw.payload.len())))
}

/// Verifies the record `bytes`, read from `offset` of its segment, and returns the payload if it is the entry
/// `position`.
pub(crate) fn decode_entry(bytes: &[u8], offset: u64, seed: Seed, position: Position) -> Option<&[u8]> {
    let raw = raw(bytes, 0)?;
    if seed.crc(offset, raw.after_crc) != raw.crc {
        return None;
    }
    match record(&raw)? {
        Record::Entry(found, payload) if found == position => Some(payload),
        _ => None,
    }
}

fn record<'a>(raw: &Raw<'a>) -> Option<Record<'a>> {
    let present = raw.flags & FLAG_PRESENT != 0;
    let bare = raw.payload.is_empty() && raw.flags <= FLAG_PRESENT;
    match raw.kind {
        KIND_ENTRY if raw.flags == 0 => Some(Record::Entry(raw.position, raw.payload)),
        KIND_VOTE if bare => Some(Record::Vote(Vote {
            term: raw.position.term,
            node: raw.position.node,
            committed: present,
        })),
        KIND_TRUNCATE if bare => Some(Record::Truncate(present.then_some(raw.position))),
        KIND_PURGE if bare && !present => Some(Record::Purge(raw.position)),
        _ => None,
    }
}

/// A record with a plausible layout whose CRC has not been checked yet.
struct Raw<'a> {
    crc: u32,
    kind: u8,
    flags: u8,
    position: Position,
    payload: &'a [u8],
    after_crc: &'a [u8],
}

impl Raw<'_> {
    fn checks_out(&self, at: usize, seed: Seed) -> bool {
        seed.crc(at as u64, self.after_crc) == self.crc
    }
}

fn raw(segment: &[u8], at: usize) -> Option<Raw<'_>> {
    let bytes = segment.get(at..)?;
    let head = bytes.get(..RECORD_HEAD)?;
    let length = u32_at(head, 4) as usize;
    if head[8] == 0 || length > ENTRY_BYTES_MAX {
        return None;
    }
    let whole = bytes.get(..entry_bytes(length))?;
    Some(Raw {
        crc: u32_at(head, 0),
        kind: head[8],
        flags: head[9],
        position: Position {
            term: u64_at(head, 16),
            node: u64_at(head, 24),
            index: u64_at(head, 32),
        },
        payload: &whole[RECORD_HEAD..RECORD_HEAD + length],
        after_crc: &whole[4..],
    })
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

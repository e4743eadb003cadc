//! Recovers a log from its files: reads all segments in order, distinguishes a torn tail from corruption, and clears
//! the tail. The crate's documentation has the rules.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::{Disk, is_damage};
use crate::index::Index;
use crate::record::{self, ALIGN, BATCH_HEAD, Batch, Record, Seed};
use crate::segment::{self, BadHeader, SEGMENT_HEAD, Segment, sequence_of, spare_name, used_name};
use crate::shared::is_full;
use crate::{ENTRY_BYTES_MAX, Entry, OpenError, Options, Position, Recovered, Vote};

/// The recovered log, ready for appends.
pub(crate) struct RecoveredLog {
    pub(crate) replay: Replay,
    /// All segments in use; the last one is written next.
    pub(crate) segments: BTreeMap<u64, Arc<Segment>>,
    pub(crate) current: Arc<Segment>,
    /// Where in `current` the next batch goes.
    pub(crate) at: u64,
    pub(crate) prepared: Option<Arc<Segment>>,
    /// Names of spare files.
    pub(crate) spares: Vec<String>,
    pub(crate) torn_bytes_cut: u64,
}

impl RecoveredLog {
    pub(crate) fn recovered(&self) -> Recovered {
        Recovered {
            vote: self.replay.vote,
            committed: self.replay.committed,
            purged: self.replay.purged,
            last: self.replay.index.last().or(self.replay.purged),
            torn_bytes_cut: self.torn_bytes_cut,
            closed_cleanly: self.replay.closed,
        }
    }
}

/// The state of the log, accumulated while its segments are replayed.
pub(crate) struct Replay {
    pub(crate) index: Index,
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<Position>,
    pub(crate) purged: Option<Position>,
    /// The next batch's number; unknown before the first batch.
    pub(crate) number: Option<u64>,
    /// The oldest segment that is needed.
    pub(crate) oldest: u64,
    /// The last batch says that the log was closed, or there is no batch at all.
    pub(crate) closed: bool,
    /// The greatest index of the entries in each segment, truncated ones included.
    pub(crate) greatest: BTreeMap<u64, Option<u64>>,
    options: Options,
}

/// A segment as read from disk.
struct Scanned {
    segment: Arc<Segment>,
    /// The offset at which its last complete batch ends.
    end: usize,
    /// The offset after the last non-zero byte; `end` if only zeros follow the batches.
    used: usize,
    batches: u64,
}

pub(crate) fn recover(disk: &dyn Disk, options: &Options) -> Result<RecoveredLog, OpenError> {
    let names = disk
        .names()
        .map_err(|e| io_error("list the log's directory", e))?;
    let mut spares = Vec::new();
    let mut sequences = Vec::new();
    for name in names {
        if let Some(sequence) = sequence_of(&name, ".wal") {
            sequences.push(sequence);
        } else if sequence_of(&name, ".spare").is_some() {
            spares.push(name);
        } else if sequence_of(&name, ".new").is_some() {
            disk.remove(&name)
                .map_err(|e| io_error(&format!("remove {name}"), e))?;
        }
    }
    sequences.sort_unstable();
    let mut replay = Replay {
        index: Index::new(options.cache_bytes_max),
        vote: None,
        committed: None,
        purged: None,
        number: None,
        oldest: FIRST_SEGMENT,
        closed: true,
        greatest: BTreeMap::new(),
        options: options.clone(),
    };
    if sequences.is_empty() && options.must_exist {
        return Err(corrupt(FIRST_SEGMENT, 0, "all segments are missing"));
    }
    if sequences.is_empty() {
        let bytes = options.segment_bytes_checked();
        let first = segment::create(disk, FIRST_SEGMENT, bytes, segment::Fill::Written)
            .map_err(|e| io_error("create the log's first segment (is the disk full?)", e))?;
        let segments = BTreeMap::from([(FIRST_SEGMENT, first.clone())]);
        replay.number = Some(0);
        replay.greatest.insert(FIRST_SEGMENT, None);
        return Ok(RecoveredLog {
            replay,
            segments,
            current: first,
            at: SEGMENT_HEAD,
            prepared: None,
            spares,
            torn_bytes_cut: 0,
        });
    }
    let scanned = scan_all(disk, &sequences, &mut replay)?;
    if replay.index.last().or(replay.purged).map(|last| last.index) < options.must_reach {
        let last = scanned
            .iter()
            .rfind(|scanned| scanned.batches > 0)
            .unwrap_or(&scanned[0]);
        return Err(corrupt(
            last.segment.sequence,
            last.end as u64,
            "the log has lost its end",
        ));
    }
    finish(disk, scanned, replay, spares)
}

/// Sequence number of a log's very first segment.
pub(crate) const FIRST_SEGMENT: u64 = 1;
/// How many of the last segments recovery reads from the disk rather than the page cache. After a failed fsync, the
/// cache may hold data that the disk lacks. That can affect the segment written last and the one prepared after it.
const SEGMENTS_REREAD: usize = 2;

fn scan_all(disk: &dyn Disk, sequences: &[u64], replay: &mut Replay) -> Result<Vec<Scanned>, OpenError> {
    // One buffer serves all segments, because the kernel takes as long to provide fresh pages as to fill them.
    let (mut all, mut buffer) = (Vec::<Scanned>::new(), Vec::new());
    for (nth, &sequence) in sequences.iter().enumerate() {
        if nth > 0 && sequence != sequences[nth - 1] + 1 {
            return Err(corrupt(sequences[nth - 1] + 1, 0, "the segment is missing"));
        }
        let reread = nth + SEGMENTS_REREAD >= sequences.len();
        let end = all
            .last()
            .map(|before| (before.segment.sequence, before.end as u64));
        let scanned = scan(disk, sequence, reread, end, &mut buffer, replay)?;
        // A segment is written only after its predecessor is complete and fsynced. So batches after an empty segment
        // mean corruption.
        let before = all.last().filter(|before| before.batches == 0);
        if let (Some(before), true) = (before, scanned.batches > 0) {
            let reason = "this segment has no valid batch, but a later segment has one";
            return Err(corrupt(before.segment.sequence, SEGMENT_HEAD, reason));
        }
        all.push(scanned);
    }
    if replay.oldest < sequences[0] {
        return Err(corrupt(
            replay.oldest,
            0,
            "the segment is missing, or its successor's first batch is bad",
        ));
    }
    Ok(all)
}

/// Reads one segment. `before` is the number of the segment before it, and where its batches end.
fn scan(
    disk: &dyn Disk,
    sequence: u64,
    reread: bool,
    before: Option<(u64, u64)>,
    bytes: &mut Vec<u8>,
    replay: &mut Replay,
) -> Result<Scanned, OpenError> {
    let name = used_name(sequence);
    let mut read = || -> io::Result<_> {
        let file = disk.open(&name)?;
        if reread {
            // A killed process may have left unsynced writes. Make them durable before the log relies on them.
            file.sync()?;
            file.forget_cached();
        }
        bytes.resize(usize::try_from(file.bytes()?).map_err(io::Error::other)?, 0);
        file.read_at(bytes, 0).map(|()| file)
    };
    let file = read().map_err(|error| {
        if is_damage(&error) {
            corrupt(sequence, 0, &error.to_string())
        } else {
            io_error(&format!("read {name}"), error)
        }
    })?;
    let seed = segment::decode_header(bytes, sequence).map_err(|bad| match bad {
        BadHeader::Damaged => corrupt(sequence, 0, "the segment's header is invalid"),
        BadHeader::Version(version) => OpenError::Version {
            segment: sequence,
            version,
        },
    })?;
    let mut end = usize::try_from(SEGMENT_HEAD).expect("small");
    let mut batches = 0;
    let mut records = Vec::new();
    while let Some((batch, next)) = visit_batch(bytes, end, seed, |at, record| records.push((at, record))) {
        if replay.number.is_some_and(|expected| expected != batch.number) {
            let (segment, offset) = before.filter(|_| batches == 0).unwrap_or((sequence, end as u64));
            return Err(corrupt(
                segment,
                offset,
                "batches are missing from here on: the batch numbers have a gap",
            ));
        }
        apply(records.drain(..), &batch, sequence, replay)?;
        end = next;
        batches += 1;
    }
    if let Some(proof) = proof_of_corruption(bytes, end, seed, &replay.options) {
        let reason = format!("this batch is invalid, but the batch at {proof} shows that it had been stored");
        return Err(corrupt(sequence, end as u64, &reason));
    }
    if is_truncated(bytes, end, seed, replay.options.segment_bytes_checked()) {
        return Err(corrupt(sequence, bytes.len() as u64, "the file is truncated"));
    }
    let used = bytes[end..]
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(end, |last| end + last + 1);
    Ok(Scanned {
        segment: Arc::new(Segment {
            sequence,
            seed,
            file,
            written: (end as u64).into(),
        }),
        end,
        used,
        batches,
    })
}

/// Returns the batch at `at` and its end offset, if its header and all its records are valid.
pub(crate) fn whole_batch(bytes: &[u8], at: usize, seed: Seed) -> Option<(Batch, usize)> {
    visit_batch(bytes, at, seed, |_, _| ())
}

/// Like [`whole_batch`]. It passes each valid record to `visit` with its offset, even if a later one is invalid.
fn visit_batch<'a>(
    bytes: &'a [u8],
    at: usize,
    seed: Seed,
    mut visit: impl FnMut(usize, Record<'a>),
) -> Option<(Batch, usize)> {
    let batch = record::decode_batch(bytes, at, seed)?;
    let end = at + BATCH_HEAD + batch.body as usize;
    let mut next = at + BATCH_HEAD;
    while next < end {
        let (record, length) = record::decode(bytes, next, seed)?;
        visit(next, record);
        next += length;
    }
    (next == end).then_some((batch, end))
}

/// Whether a file is shorter than it was created, and may have lost batches after those that end at `end`.
pub(crate) fn is_truncated(bytes: &[u8], end: usize, seed: Seed, segment_bytes: u64) -> bool {
    let body = record::decode_batch(bytes, end, seed).map_or(0, |batch| batch.body as usize);
    (bytes.len() as u64) < segment_bytes && bytes.len() < end + BATCH_HEAD + body
}

/// Looks for proof that the invalid batch at offset `bad` is corrupt, not torn by a power failure. The proof is a later
/// batch whose header says that the segment had been fsynced beyond `bad`. Without a power failure, any later batch
/// will do.
pub(crate) fn proof_of_corruption(bytes: &[u8], bad: usize, seed: Seed, options: &Options) -> Option<usize> {
    let is_proof = |batch: Batch| batch.synced as usize > bad || !options.may_have_gaps;
    let mut later = (bad + ALIGN..bytes.len()).step_by(ALIGN);
    later.find(|at| record::decode_batch(bytes, *at, seed).is_some_and(is_proof))
}

fn apply<'a>(
    records: impl Iterator<Item = (usize, Record<'a>)>,
    batch: &Batch,
    sequence: u64,
    replay: &mut Replay,
) -> Result<(), OpenError> {
    let greatest = replay.greatest.entry(sequence).or_default();
    for (next, record) in records {
        match record {
            Record::Entry(position, payload) => {
                let follows = replay.index.last().map_or(position.index, |last| last.index + 1);
                if position.index != follows || payload.len() > ENTRY_BYTES_MAX {
                    let reason = format!("got entry {}, expected {follows}", position.index);
                    return Err(corrupt(sequence, next as u64, &reason));
                }
                let entry = Entry {
                    position,
                    payload: Bytes::copy_from_slice(payload),
                };
                let offset = u32::try_from(next).expect("segments are smaller than 4 GiB");
                *greatest = (*greatest).max(Some(position.index));
                replay.index.push_stored(&entry, sequence, offset);
            }
            Record::Vote(vote) => replay.vote = Some(vote),
            Record::Truncate(keep) => replay
                .index
                .truncate_from(keep.map_or(0, |keep| keep.index.saturating_add(1))),
            Record::Purge(upto) => {
                replay.index.purge_upto(upto.index);
                replay.purged = Some(upto);
            }
        }
    }
    replay.committed = batch.committed;
    replay.number = Some(batch.number + 1);
    replay.oldest = batch.oldest;
    replay.closed = batch.closed;
    Ok(())
}

/// Chooses the offset of the next batch, and makes sure that no stale data after it can ever pass the CRC check.
fn finish(
    disk: &dyn Disk,
    mut scanned: Vec<Scanned>,
    mut replay: Replay,
    mut spares: Vec<String>,
) -> Result<RecoveredLog, OpenError> {
    let with_batches = scanned
        .iter()
        .rposition(|scanned| scanned.batches > 0)
        .unwrap_or(0);
    let later = scanned.split_off(with_batches + 1);
    let last = scanned.last().expect("recover found at least one segment");
    let (current, end, used) = (last.segment.clone(), last.end, last.used);
    // A log without a complete batch counts as new: a torn first batch was never acknowledged.
    let fresh = replay.number.is_none();
    let safe = replay.closed && !fresh;
    let mut torn_bytes_cut = 0;
    let prepared;
    if safe {
        let mut later = later.into_iter();
        prepared = later.next().map(|scanned| scanned.segment);
        retire(disk, &later.collect::<Vec<_>>(), &mut spares)?;
    } else {
        torn_bytes_cut = torn_bytes(end, used, last.segment.as_ref())?;
        if used > end {
            let zeroed = segment::write_zeros(&*current.file, end as u64, used as u64)
                .and_then(|()| current.file.sync());
            let doing = format!("clear the torn tail of {}", used_name(current.sequence));
            zeroed.map_err(|e| io_error(&doing, e))?;
        }
        prepared = renew(disk, later, &mut spares)?;
    }
    disk.sync_names()
        .map_err(|e| io_error("sync the log's directory", e))?;
    // The saved commit index can be beyond the last stored entry. Cap it at that entry.
    let last = replay.index.last().or(replay.purged);
    if replay
        .committed
        .is_some_and(|committed| last.is_none_or(|last| last.index < committed.index))
    {
        replay.committed = last;
    }
    replay.number.get_or_insert(0);
    let needed = replay.oldest.min(current.sequence);
    replay.greatest.entry(current.sequence).or_default();
    replay.greatest.retain(|sequence, _| *sequence >= needed);
    let segments = scanned
        .into_iter()
        .map(|scanned| (scanned.segment.sequence, scanned.segment))
        .collect();
    Ok(RecoveredLog {
        replay,
        segments,
        current,
        at: end as u64,
        prepared,
        spares,
        torn_bytes_cut,
    })
}

/// Invalidates any torn first batch in these segments by turning them into spares, which get a new salt when they are
/// reused.
///
/// A full btrfs rejects renames. The prepared segment then gets a new header in place, and is returned. This is only a
/// fallback, because a torn header write would make the log corrupt.
fn renew(
    disk: &dyn Disk,
    empty: Vec<Scanned>,
    spares: &mut Vec<String>,
) -> Result<Option<Arc<Segment>>, OpenError> {
    match retire(disk, &empty, spares) {
        Err(OpenError::Io { source, .. }) if is_full(&source) && empty.len() == 1 => {
            let Segment { file, sequence, .. } = &*empty[0].segment;
            let begun = segment::begin(file.clone(), *sequence);
            begun
                .map(Some)
                .map_err(|e| io_error(&format!("rewrite the header of {}", used_name(*sequence)), e))
        }
        retired => retired.map(|()| None),
    }
}

/// Turns segments without a batch into spares, newest first, so that a crash leaves no gap.
fn retire(disk: &dyn Disk, empty: &[Scanned], spares: &mut Vec<String>) -> Result<(), OpenError> {
    for scanned in empty.iter().rev() {
        let (used, spare) = (
            used_name(scanned.segment.sequence),
            spare_name(scanned.segment.sequence),
        );
        disk.rename(&used, &spare)
            .and_then(|()| disk.sync_names())
            .map_err(|e| io_error(&format!("rename {used}"), e))?;
        if !spares.contains(&spare) {
            spares.push(spare);
        }
    }
    Ok(())
}

/// The number of bytes of torn batches that are discarded, according to their headers. A batch whose header did not
/// reach the disk looks like old data in a recycled file, and is not counted.
fn torn_bytes(end: usize, used: usize, segment: &Segment) -> Result<u64, OpenError> {
    let mut bytes = vec![0; used];
    let name = used_name(segment.sequence);
    segment
        .file
        .read_at(&mut bytes[end..], end as u64)
        .map_err(|e| io_error(&format!("read {name}"), e))?;
    let batch_end = |at: usize| {
        let batch = record::decode_batch(&bytes, at, segment.seed)?;
        Some(at + BATCH_HEAD + batch.body as usize - end)
    };
    Ok((end..used)
        .step_by(ALIGN)
        .filter_map(batch_end)
        .max()
        .unwrap_or(0) as u64)
}

fn corrupt(segment: u64, offset: u64, reason: &str) -> OpenError {
    OpenError::Corrupt {
        segment,
        offset,
        reason: reason.to_owned(),
    }
}

fn io_error(doing: &str, source: io::Error) -> OpenError {
    OpenError::Io {
        doing: doing.to_owned(),
        source,
    }
}

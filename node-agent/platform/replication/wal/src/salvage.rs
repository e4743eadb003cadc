//! Reads what is left of a damaged log, and changes nothing. Each record has its own checksum, so the records after a
//! damaged one stay readable.

mod replay;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::{Directory, Disk, File, is_damage};
use crate::outline::{Outline, Run};
use crate::record::{self, ALIGN, BATCH_HEAD, Record, Seed};
use crate::recovery::{FIRST_SEGMENT, is_truncated, proof_of_corruption, whole_batch};
use crate::segment::{self, SEGMENT_HEAD, sequence_of, used_name};
use crate::types::{Entry, Options, Position};
use replay::Replay;

/// After a read error, a file is read again in pieces of this size: a page of the kernel's cache.
const PAGE_BYTES: usize = 4096;

/// The intact entries of a log that may be damaged. The default has none, and knows nothing.
#[derive(Default)]
pub struct Salvage {
    outline: Outline,
    entries: BTreeMap<Position, Location>,
}

struct Location {
    file: Arc<dyn File>,
    seed: Seed,
    offset: usize,
    bytes: usize,
}

/// The bytes of a segment, with zeros where they are unreadable.
struct Image {
    file: Arc<dyn File>,
    seed: Seed,
    bytes: Vec<u8>,
    /// The offset after the last unreadable page; 0 without one.
    unreadable_end: usize,
}

struct Scan<'a> {
    replay: Replay,
    entries: BTreeMap<Position, Location>,
    visit: &'a mut dyn FnMut(Position, &[u8]),
}

impl Salvage {
    /// Reads the log in `dir`, and calls `visit` with each intact entry. Blocks.
    ///
    /// # Errors
    ///
    /// When another process uses the log, or a read fails for another reason than [damage](is_damage).
    pub fn read(dir: &Path, options: &Options, visit: &mut dyn FnMut(Position, &[u8])) -> io::Result<Self> {
        if !dir.is_dir() {
            return Ok(Self::default());
        }
        Self::read_on(&Directory::open(dir).map_err(io::Error::other)?, options, visit)
    }

    pub(crate) fn read_on(
        disk: &dyn Disk,
        options: &Options,
        visit: &mut dyn FnMut(Position, &[u8]),
    ) -> io::Result<Self> {
        let mut sequences = Vec::from_iter(disk.names()?.iter().filter_map(|name| sequence_of(name, ".wal")));
        sequences.sort_unstable();
        let Some(&first) = sequences.first() else {
            return Ok(Self::default());
        };
        let mut scan = Scan {
            replay: Replay::new(FIRST_SEGMENT),
            entries: BTreeMap::new(),
            visit,
        };
        let mut expected = first;
        for sequence in sequences {
            if std::mem::replace(&mut expected, sequence + 1) != sequence {
                scan.replay.gap();
            }
            match Image::read(disk, sequence) {
                Ok(image) => scan.segment(&image, options),
                Err(error) if is_damage(&error) => scan.replay.gap(),
                Err(error) => return Err(error),
            }
        }
        let outline = Outline {
            intact: Run::join(scan.entries.keys().copied()),
            ..scan.replay.finish(first, options.must_reach)
        };
        Ok(Self {
            outline,
            entries: scan.entries,
        })
    }

    /// What is known about the log.
    #[must_use]
    pub const fn outline(&self) -> &Outline {
        &self.outline
    }

    /// Reads the first entries of `run`, until they exceed `bytes_max`. Blocks.
    ///
    /// # Errors
    ///
    /// When one of those entries is not intact.
    pub fn entries(&self, run: Run, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let (mut entries, mut total) = (Vec::new(), 0);
        for position in (run.first..=run.last.index).map(|index| run.at(index)) {
            let damaged = || {
                io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("entry {} is damaged", position.index),
                )
            };
            let at = self.entries.get(&position).ok_or_else(damaged)?;
            let mut bytes = vec![0; at.bytes];
            at.file.read_at(&mut bytes, at.offset as u64)?;
            let bytes = Bytes::from(bytes);
            let payload =
                record::decode_entry(&bytes, at.offset as u64, at.seed, position).ok_or_else(damaged)?;
            entries.push(Entry {
                position,
                payload: bytes.slice_ref(payload),
            });
            total += at.bytes;
            if total > bytes_max {
                break;
            }
        }
        Ok(entries)
    }
}

impl Image {
    fn read(disk: &dyn Disk, sequence: u64) -> io::Result<Self> {
        let file = disk.open(&used_name(sequence))?;
        let mut bytes = vec![0; usize::try_from(file.bytes()?).map_err(io::Error::other)?];
        let mut unreadable_end = 0;
        if file.read_at(&mut bytes, 0).is_err() {
            for (at, page) in (0..).step_by(PAGE_BYTES).zip(bytes.chunks_mut(PAGE_BYTES)) {
                if file.read_at(page, at as u64).is_err() {
                    page.fill(0);
                    unreadable_end = at + page.len();
                }
            }
        }
        let seed = segment::correct_header(&bytes, sequence).ok_or(io::ErrorKind::InvalidData)?;
        Ok(Self {
            file,
            seed,
            bytes,
            unreadable_end,
        })
    }
}

impl Scan<'_> {
    fn segment(&mut self, image: &Image, options: &Options) {
        let (bytes, seed) = (&image.bytes[..], image.seed);
        let mut at = usize::try_from(SEGMENT_HEAD).expect("small");
        loop {
            let header = record::decode_batch(bytes, at, seed);
            let end = whole_batch(bytes, at, seed).map(|(_, end)| end).or_else(|| {
                let proof = proof_of_corruption(bytes, at, seed, options)?;
                let mut later = (at + ALIGN..=proof).step_by(ALIGN);
                later.find(|next| record::decode_batch(bytes, *next, seed).is_some())
            });
            let Some(end) = end else { break };
            self.replay.begin_batch(header);
            let is_complete = self.records(image, at + BATCH_HEAD, end);
            // A gap may hide further batches, so the header says nothing about the records after it.
            if let Some(header) = header.filter(|_| is_complete) {
                self.replay.end_batch(&header);
            }
            at = end;
        }
        if image.unreadable_end > at || is_truncated(bytes, at, seed, options.segment_bytes_checked()) {
            self.replay.gap();
        }
        // The rest is torn, or a later segment reveals the gap. Its entries are valid copies in both cases.
        while at < bytes.len() {
            at += self.record(image, at).map_or(ALIGN, |record| record.bytes());
        }
    }

    /// Replays the records from `at` to `end`. Returns whether there was no gap.
    fn records(&mut self, image: &Image, mut at: usize, end: usize) -> bool {
        let mut is_complete = true;
        while at < end {
            if let Some(record) = self.record(image, at) {
                self.replay.record(&record);
                at += record.bytes();
            } else if let Some(bytes) = self.damaged_entry(image, at, end) {
                self.replay.damaged_entry();
                at += bytes;
            } else {
                self.replay.gap();
                is_complete = false;
                at += ALIGN;
            }
        }
        is_complete
    }

    /// The size of the damaged record at `at`, if it is evidently the next entry and nothing else.
    fn damaged_entry(&self, image: &Image, at: usize, end: usize) -> Option<usize> {
        let (index, bytes) = record::claimed_entry(&image.bytes, at)?;
        let mut inside = (at..at + bytes).step_by(ALIGN);
        let is_evident = Some(index) == self.replay.next_index()
            && at + bytes <= end
            && inside.all(|at| record::decode(&image.bytes, at, image.seed).is_none());
        is_evident.then_some(bytes)
    }

    /// Decodes a record, and remembers where it is if it is an entry.
    fn record<'b>(&mut self, image: &'b Image, offset: usize) -> Option<Record<'b>> {
        let (record, bytes) = record::decode(&image.bytes, offset, image.seed)?;
        if let Record::Entry(position, payload) = record {
            (self.visit)(position, payload);
            let (file, seed) = (image.file.clone(), image.seed);
            self.entries.insert(
                position,
                Location {
                    file,
                    seed,
                    offset,
                    bytes,
                },
            );
        }
        Some(record)
    }
}

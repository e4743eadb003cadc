//! The log's handle. Calls change the state in memory and fill the queue; the writer's thread does the rest.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc;
use std::thread;

use bytes::Bytes;

use crate::disk::{Directory, Disk};
use crate::handle::Handle;
use crate::index::{DiskLocation, Source};
use crate::preparer::Preparer;
use crate::record::{self, RECORD_HEAD, entry_bytes};
use crate::recovery;
use crate::segment::SEGMENT_HEAD;
use crate::shared::{Op, Request, Shared, State, failure, storage_full};
use crate::types::{
    Done, ENTRY_BYTES_MAX, Entry, OpenError, Options, PayloadPlace, Position, QUEUE_BYTES_MAX, Recovered,
    Room, Space, Stats, Vote,
};
use crate::writer::Writer;

/// An open log. Clones share it; dropping the last one writes out what is queued, marks the log as cleanly
/// closed and waits for the threads to end.
#[derive(Clone)]
pub struct Wal {
    pub(crate) handle: Arc<Handle>,
}

impl Wal {
    /// Opens the log in `dir`, creating it if necessary. Blocks while it reads the whole log.
    ///
    /// # Errors
    ///
    /// See [`OpenError`]; after `Corrupt`, nothing has been changed.
    pub fn open(dir: &Path, options: Options) -> Result<(Self, Recovered), OpenError> {
        Self::open_on(Arc::new(Directory::open(dir)?), options)
    }

    pub(crate) fn open_on(disk: Arc<dyn Disk>, options: Options) -> Result<(Self, Recovered), OpenError> {
        let io = |doing: &str| {
            let doing = doing.to_owned();
            move |source| OpenError::Io { doing, source }
        };
        let mut found = recovery::recover(&*disk, &options)?;
        let recovered = found.recovered();
        let shared = Arc::new(Shared::new(&mut found, options, disk));
        let writer = Writer::new(shared.clone(), &found).map_err(io("read a segment's length"))?;
        let preparer = Preparer::new(shared.clone(), found.spares);
        let mut handle = Handle {
            shared,
            threads: Vec::new(),
        };
        let start = |name: &str, run: Box<dyn FnOnce() + Send>| {
            thread::Builder::new()
                .name(name.to_owned())
                .spawn(run)
                .map_err(io("start a thread"))
        };
        // Start the writer first. The preparer ends when the writer does, and if the preparer cannot start, the writer
        // is stopped.
        handle
            .threads
            .push(start("wal-writer", Box::new(move || writer.run()))?);
        handle
            .threads
            .push(start("wal-preparer", Box::new(move || preparer.run()))?);
        Ok((
            Self {
                handle: Arc::new(handle),
            },
            recovered,
        ))
    }

    /// Queues entries for writing, and returns at once. They are readable immediately. They must follow the last entry
    /// without a gap, or the last purged one if the log is empty. The very first entry may have any index.
    ///
    /// # Errors
    ///
    /// - `InvalidInput`: a gap, or a payload above [`ENTRY_BYTES_MAX`].
    /// - `WouldBlock`: the queue exceeds [`QUEUE_BYTES_MAX`].
    /// - `StorageFull`: nothing of this call is stored, and the log stays usable. If the disk fills up after the call,
    ///   only `done` gets this error. A suffix of the entries is then removed again, together with all appends queued
    ///   after them.
    /// - Any other kind: the log has failed permanently.
    pub fn append(&self, entries: Vec<Entry>, done: Done) -> io::Result<()> {
        let bytes = entries
            .iter()
            .map(|entry| entry_bytes(entry.payload.len()) as u64)
            .sum();
        let mut state = self.handle.shared.lock();
        if let Err(error) = self.admit(&state, &entries, bytes) {
            drop(state);
            return refuse(done, error);
        }
        state.tickets += 1;
        let ticket = state.tickets;
        for entry in &entries {
            state.index.push(entry, ticket);
        }
        self.enqueue(&mut state, Op::Append { entries, ticket }, done, bytes);
        Ok(())
    }

    fn admit(&self, state: &State, entries: &[Entry], bytes: u64) -> io::Result<()> {
        if let Some(reason) = &state.failed {
            return Err(failure(reason));
        }
        let invalid = |reason: String| Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
        let mut follows = state.index.last().or(state.purged).map(|last| last.index + 1);
        for entry in entries {
            let index = entry.position.index;
            if follows.is_some_and(|follows| follows != index) {
                return invalid(format!(
                    "got entry {index}, expected {}",
                    follows.unwrap_or_default()
                ));
            }
            if entry.payload.len() > ENTRY_BYTES_MAX {
                let length = entry.payload.len();
                return invalid(format!(
                    "entry {index} has {length} bytes, but the limit is {ENTRY_BYTES_MAX}"
                ));
            }
            follows = Some(index + 1);
        }
        if state.queued_bytes > 0 && state.queued_bytes + bytes > QUEUE_BYTES_MAX {
            let reason = format!(
                "{} bytes wait to be written: the disk is too slow",
                state.queued_bytes
            );
            return Err(io::Error::new(io::ErrorKind::WouldBlock, reason));
        }
        // Space can run out only if no further segment can be prepared. Batch headers are not counted here, because the
        // reserve covers them.
        let reserve = self.handle.shared.reserve();
        let last_segment = state.full.is_some() && state.prepared.is_none();
        if last_segment && state.queued_bytes + bytes + reserve + BATCH_SLACK > state.room {
            return Err(storage_full(state.full.as_deref()));
        }
        Ok(())
    }

    /// Saves a vote, in order with appends. It is never rejected for lack of space.
    ///
    /// # Errors
    ///
    /// When the log has failed permanently.
    pub fn save_vote(&self, vote: Vote, done: Done) -> io::Result<()> {
        self.control(Op::Vote(vote), done, |state| state.vote = Some(vote))
    }

    /// Records the commit index. It is written with the next batch, or on its own after the log has been idle for
    /// [`Options::commit_idle`].
    pub fn save_committed(&self, committed: Option<Position>) {
        let mut state = self.handle.shared.lock();
        let asleep = state.is_asleep;
        state.committed = committed;
        drop(state);
        if asleep {
            self.handle.shared.work.notify_one();
        }
    }

    /// Removes the entries after `keep`, or all entries if it is `None`.
    ///
    /// # Errors
    ///
    /// When the log has failed permanently.
    pub fn truncate_after(&self, keep: Option<Position>, done: Done) -> io::Result<()> {
        let from = keep.map_or(0, |keep| keep.index.saturating_add(1));
        self.control(Op::Truncate(keep), done, |state| state.index.truncate_from(from))
    }

    /// Removes the entries up to and including `upto`, which may be beyond the last entry. Segments that become empty
    /// are recycled. An `upto` below that of an earlier purge has no effect.
    ///
    /// # Errors
    ///
    /// When the log has failed permanently.
    pub fn purge(&self, upto: Position, done: Done) -> io::Result<()> {
        let mut state = self.handle.shared.lock();
        let upto = state
            .purged
            .filter(|purged| purged.index >= upto.index)
            .unwrap_or(upto);
        if let Some(reason) = &state.failed {
            let error = failure(reason);
            drop(state);
            return refuse(done, error);
        }
        state.index.purge_upto(upto.index);
        state.purged = Some(upto);
        self.enqueue(&mut state, Op::Purge(upto), done, RECORD_HEAD as u64);
        Ok(())
    }

    /// Reads the entries of `range` that are present, in order, until their payloads exceed `bytes_max`. Returns at
    /// least one if any is present. Blocks on the disk for entries that are not cached.
    ///
    /// # Errors
    ///
    /// When the disk cannot be read, or a record is corrupt (`InvalidData`).
    pub fn entries(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        loop {
            let sources = self.handle.shared.lock().index.sources(range.clone(), bytes_max);
            if let Some(entries) = self.gather(sources)? {
                return Ok(entries);
            }
            // A concurrent purge or truncation moved the entries: retry.
        }
    }

    /// Collects entries from memory and from the disk; `None` if they have moved meanwhile.
    fn gather(&self, sources: Vec<Source>) -> io::Result<Option<Vec<Entry>>> {
        let mut entries = Vec::with_capacity(sources.len());
        let mut places: Vec<DiskLocation> = Vec::new();
        // Only the newest entries are cached, so all entries from the disk come first.
        for source in sources {
            match source {
                Source::Disk(place) if places.last().is_none_or(|last| follows(last, &place)) => {
                    places.push(place)
                }
                Source::Disk(place) => {
                    if !self.read(&places, &mut entries)? {
                        return Ok(None);
                    }
                    places = vec![place];
                }
                Source::Memory(entry) => {
                    if !self.read(&places, &mut entries)? {
                        return Ok(None);
                    }
                    places.clear();
                    entries.push(entry);
                }
            }
        }
        Ok(self.read(&places, &mut entries)?.then_some(entries))
    }

    /// Reads neighbouring entries from the disk with one call; `false` if they have moved meanwhile.
    fn read(&self, places: &[DiskLocation], entries: &mut Vec<Entry>) -> io::Result<bool> {
        let (Some(first), Some(last)) = (places.first(), places.last()) else {
            return Ok(true);
        };
        let Some(segment) = self.handle.shared.lock().segments.get(&first.segment).cloned() else {
            return Ok(false);
        };
        let start = first.offset as usize;
        let mut bytes = vec![0; last.offset as usize + entry_bytes(last.length as usize) - start];
        let read = segment.file.read_at(&mut bytes, u64::from(first.offset));
        let bytes = Bytes::from(bytes);
        let mut found = Vec::with_capacity(places.len());
        for place in places {
            let at = place.offset as usize - start;
            let record = &bytes[at..];
            let payload = record::decode_entry(record, u64::from(place.offset), segment.seed, place.position);
            if let (Some(payload), Ok(())) = (payload, &read) {
                found.push(Entry {
                    position: place.position,
                    payload: bytes.slice_ref(payload),
                });
                continue;
            }
            if !self.handle.shared.lock().index.is_at(place) {
                return Ok(false);
            }
            read?;
            let name = crate::segment::used_name(place.segment);
            let reason = format!(
                "entry {} at {} of {name} is damaged",
                place.position.index, place.offset
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        entries.append(&mut found);
        Ok(true)
    }

    /// Where an entry's payload is on the disk. It stays there while the caller holds the file, also after a purge.
    #[must_use]
    pub fn locate(&self, index: u64) -> PayloadPlace {
        let state = self.handle.shared.lock();
        match state.index.home(index) {
            Some((.., true)) => PayloadPlace::Pending,
            Some((segment, offset, false)) => {
                let file = state.segments.get(&segment).and_then(|it| it.file.clone().real());
                let offset = u64::from(offset) + RECORD_HEAD as u64;
                file.map_or(PayloadPlace::Nowhere, |file| PayloadPlace::At(file, offset))
            }
            None => PayloadPlace::Nowhere,
        }
    }

    /// Whether all entries from `index` on are cached, so that [`Wal::entries`] does not block on the disk.
    #[must_use]
    pub fn is_in_memory(&self, index: u64) -> bool {
        self.handle.shared.lock().index.is_in_memory(index)
    }

    /// The last vote given to [`Wal::save_vote`].
    #[must_use]
    pub fn vote(&self) -> Option<Vote> {
        self.handle.shared.lock().vote
    }

    /// The last commit index given to [`Wal::save_committed`].
    #[must_use]
    pub fn committed(&self) -> Option<Position> {
        self.handle.shared.lock().committed
    }

    /// The last entry in the log; if the log is empty, the last purged entry.
    #[must_use]
    pub fn last(&self) -> Option<Position> {
        let state = self.handle.shared.lock();
        state.index.last().or(state.purged)
    }

    /// The last entry purged.
    #[must_use]
    pub fn purged(&self) -> Option<Position> {
        self.handle.shared.lock().purged
    }

    /// The index of the first entry present.
    #[must_use]
    pub fn first_index(&self) -> Option<u64> {
        self.handle.shared.lock().index.first_index()
    }

    /// Total payload bytes of all entries after `index`.
    #[must_use]
    pub fn bytes_after(&self, index: u64) -> u64 {
        self.handle.shared.lock().index.bytes_after(index)
    }

    /// The highest index that can be purged if `bytes_max` bytes of payload, counted back from the entry `upto`, must
    /// stay in the log.
    #[must_use]
    pub fn before_youngest(&self, upto: u64, bytes_max: u64) -> u64 {
        self.handle.shared.lock().index.before_youngest(upto, bytes_max)
    }

    /// How much disk space the log has left, which decides whether it should accept clients' commands.
    #[must_use]
    pub fn space(&self) -> Space {
        match self.bytes_until_full() {
            None => Space::Ok,
            Some(0) => Space::Full,
            Some(_) => Space::Low,
        }
    }

    /// How many more bytes make the log [`Space::Full`]; `None` while it can grow.
    #[must_use]
    pub fn bytes_until_full(&self) -> Option<u64> {
        let under_way = self.handle.shared.options.segment_bytes_checked() / UNDER_WAY_SHARE;
        let state = self.handle.shared.lock();
        if state.stalled {
            return Some(0);
        }
        let left = (state.room + 1).saturating_sub(state.queued_bytes + under_way);
        state.full.is_some().then_some(left)
    }

    /// How many more bytes the log can store even if the disk is full.
    #[must_use]
    pub fn room(&self) -> Room {
        let shared = &self.handle.shared;
        let state = shared.lock();
        let room = match (state.stalled, &state.prepared) {
            (true, _) => 0,
            (false, Some(_)) => state
                .room
                .max(shared.options.segment_bytes_checked() - SEGMENT_HEAD),
            (false, None) => state.room,
        };
        let entries = room.saturating_sub(state.queued_bytes + shared.reserve() + BATCH_SLACK);
        Room {
            entries,
            commands: entries.saturating_sub(shared.reserve()),
        }
    }

    /// The reason if the log has failed permanently.
    #[must_use]
    pub fn failed(&self) -> Option<String> {
        self.handle.shared.lock().failed.clone()
    }

    /// Blocks until all queued operations and the commit index are written and fsynced, whatever the durability. Must
    /// not be called from a [`Done`] callback.
    ///
    /// # Errors
    ///
    /// When the log has failed permanently.
    pub fn flush(&self) -> io::Result<()> {
        let (sender, receiver) = mpsc::sync_channel(1);
        let done: Done = Box::new(move |result| {
            // This cannot fail, because the receiver waits for the result below.
            let _ = sender.send(result);
        });
        self.control(Op::Flush, done, |_| {})?;
        receiver
            .recv()
            .unwrap_or_else(|_| Err(failure("the writer thread of the write-ahead log has stopped")))
    }

    /// Like [`Wal::flush`], but calls `done` instead of blocking.
    ///
    /// # Errors
    ///
    /// When the log has failed permanently.
    pub fn flush_then(&self, done: Done) -> io::Result<()> {
        self.control(Op::Flush, done, |_| {})
    }

    /// Installs a function that gets the duration of each fsync, on the writer's thread. Only the first call has an effect.
    pub fn observe_syncs(&self, observer: Box<dyn Fn(std::time::Duration) + Send + Sync>) {
        self.handle.shared.sync_observer.set(observer).ok();
    }

    /// Counters since the log was opened, and present sizes.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let state = self.handle.shared.lock();
        Stats {
            segments: state.segments.len() as u64,
            cache_bytes: state.index.window_bytes() as u64,
            queued_bytes: state.queued_bytes,
            ..state.stats
        }
    }

    fn control(&self, op: Op, done: Done, change: impl FnOnce(&mut State)) -> io::Result<()> {
        let mut state = self.handle.shared.lock();
        if let Some(reason) = &state.failed {
            let error = failure(reason);
            drop(state);
            return refuse(done, error);
        }
        change(&mut state);
        self.enqueue(&mut state, op, done, RECORD_HEAD as u64);
        Ok(())
    }

    pub(crate) fn enqueue(&self, state: &mut State, op: Op, done: Done, bytes: u64) {
        // A simulated log has no thread that waits for `work`, and its disk decides when a request is done.
        #[cfg(simulation)]
        let done = self.handle.shared.enqueued(&op, done);
        state.queued_bytes += bytes;
        state.queue.push_back(Request { op, done, bytes });
        self.handle.shared.work.notify_one();
    }
}

/// The reserve for entries that were proposed before space ran out is a segment's size divided by this: 2 MiB of 8 MiB,
/// or a thousand entries of the largest usual size.
const UNDER_WAY_SHARE: u64 = 4;
/// Bytes set aside for batch headers when the remaining room is calculated.
const BATCH_SLACK: u64 = 256;
/// Entries of one segment are read together if no more than this many bytes lie between them.
const READ_GAP: u32 = 4096;

fn follows(last: &DiskLocation, next: &DiskLocation) -> bool {
    let end = last.offset as usize + entry_bytes(last.length as usize);
    last.segment == next.segment && (end..end + READ_GAP as usize).contains(&(next.offset as usize))
}

/// Passes the error to the callback, and also returns it.
fn refuse(done: Done, error: io::Error) -> io::Result<()> {
    done(Err(io::Error::new(error.kind(), error.to_string())));
    Err(error)
}

//! The writer thread (group commit). Each iteration turns the queued operations into a batch, writes and fsyncs it, and
//! runs the callbacks.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::record::{self, BATCH_HEAD, Batch, Record};
use crate::recovery::RecoveredLog;
use crate::segment::{self, SEGMENT_HEAD, Segment};
use crate::shared::{Op, Request, Shared, State, StopGuard, failure, is_full, storage_full};
use crate::{Done, Durability, Entry, Position, Vote};

mod stall;

/// A batch is written as soon as it has this many bytes, so that early callers do not wait for the data of later ones.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// The batch buffer is freed after a batch larger than this.
const BUFFER_BYTES_KEPT: usize = 1 << 20;

/// Why a record cannot go into the log.
enum Refusal {
    /// There is no room and no further segment. The log stays usable.
    Full(String),
    /// A write or an fsync has failed. The log has failed permanently.
    Failed(String),
}

/// The work that the writer takes from the queue in one iteration.
pub(crate) struct Work {
    requests: VecDeque<Request>,
    /// The commit index at the time the requests were taken.
    committed: Option<Position>,
    stopping: bool,
}

impl Work {
    /// Takes all that is queued, and the commit index.
    pub(crate) fn take(state: &mut State) -> Self {
        state.committed_taken = state.committed;
        Self {
            requests: std::mem::take(&mut state.queue),
            committed: state.committed,
            stopping: state.stopping,
        }
    }
}

pub(crate) struct Writer {
    shared: Arc<Shared>,
    segment: Arc<Segment>,
    /// Where the segment's file ends.
    end: u64,
    /// Where the next batch goes.
    at: u64,
    /// Everything before this offset has been fsynced.
    synced: u64,
    /// The next batch's number.
    number: u64,
    /// The sequence number of the oldest segment that is still needed once the current batch is stored.
    oldest: u64,
    /// The last vote and the last purged entry. Each segment's first batch repeats them, so that older segments can be
    /// deleted.
    vote: Option<Vote>,
    purged: Option<Position>,
    committed: Option<Position>,
    /// The last batch on disk says that the log was closed.
    closed: bool,
    /// The greatest index of the entries in each segment, truncated ones included.
    greatest: BTreeMap<u64, Option<u64>>,

    /// The batch being formed: room for its header, then its records; empty if there is none.
    buffer: Vec<u8>,
    /// The records in `buffer`.
    records: u64,
    /// The entries in `buffer`: index, ticket, offset.
    entries: Vec<(u64, u64, u32)>,
    /// The requests that complete when `buffer` is stored: each one's callback, and its share of the queued bytes.
    waiting: Vec<(Done, u64)>,
    /// The flushes that complete at the end of this iteration: each one's callback, and its share of the queued bytes.
    flushes: Vec<(Done, u64)>,
    /// The batch must be synced even in [`Durability::Relaxed`].
    must_sync: bool,
}

impl Writer {
    pub(crate) fn new(shared: Arc<Shared>, found: &RecoveredLog) -> io::Result<Self> {
        let end = found.current.file.bytes()?;
        shared.lock().room = end - found.at;
        Ok(Self {
            shared,
            segment: found.current.clone(),
            end,
            at: found.at,
            synced: found.at,
            number: found.replay.number.unwrap_or(0),
            oldest: found.replay.oldest,
            vote: found.replay.vote,
            purged: found.replay.purged,
            committed: found.replay.committed,
            closed: found.replay.closed,
            greatest: found.replay.greatest.clone(),
            buffer: Vec::new(),
            records: 0,
            entries: Vec::new(),
            waiting: Vec::new(),
            flushes: Vec::new(),
            must_sync: false,
        })
    }

    /// Works until the last handle is gone and the queue is empty.
    pub(crate) fn run(mut self) {
        let guard = StopGuard::new(self.shared.clone());
        loop {
            let work = self.await_work();
            let stopping = work.stopping && work.requests.is_empty();
            self.round(work);
            if stopping {
                break;
            }
        }
        self.close();
        drop(guard);
    }

    /// Waits for requests. Returns an empty list if the commit index has changed and the log has been idle for a while.
    fn await_work(&self) -> Work {
        let (work, idle) = (&self.shared.work, self.shared.options.commit_idle);
        let is_quiet = |state: &State| state.queue.is_empty() && !state.stopping;
        let is_idle = |state: &State| {
            is_quiet(state) && (state.committed == state.committed_taken || state.failed.is_some())
        };
        let mut state = self.shared.lock();
        loop {
            // Wait with a timeout first. The commit index changes soon after each batch; the writer checks it after
            // this wait, so that change need not wake it.
            work.wait_while_for(&mut state, |state| is_quiet(state), idle);
            if !is_idle(&state) {
                return Work::take(&mut state);
            }
            state.is_asleep = true;
            work.wait_while(&mut state, |state| is_idle(state));
            state.is_asleep = false;
        }
    }

    /// Writes and fsyncs one or more batches, and runs the requests' callbacks.
    pub(crate) fn round(&mut self, work: Work) {
        let failed = self.shared.lock().failed.clone();
        if let Some(reason) = failed {
            self.fail(&reason, work.requests);
            return;
        }
        let mut requests = work.requests;
        while let Some(Request { op, done, bytes }) = requests.pop_front() {
            if matches!(op, Op::Flush) {
                self.flushes.push((done, bytes));
                continue;
            }
            let is_optional = matches!(op, Op::Leave(_));
            let is_append = matches!(op, Op::Append { .. });
            match self.put_op(op) {
                Ok(()) => self.waiting.push((done, bytes)),
                Err(Refusal::Full(reason)) if is_append => self.refuse(&reason, done, bytes, &mut requests),
                Err(Refusal::Full(reason)) if is_optional => done(Err(storage_full(Some(&reason)))),
                // Fail the log: the in-memory state already shows the change, and later records must not be written
                // without it.
                Err(Refusal::Full(reason) | Refusal::Failed(reason)) => {
                    self.waiting.push((done, bytes));
                    self.fail(&reason, requests);
                    return;
                }
            }
        }
        // Write the commit index last, because it may refer to entries from the last of these requests.
        let written = self.finish_round(work.committed);
        if let Err(Refusal::Failed(reason)) = written {
            self.fail(&reason, VecDeque::new());
        }
    }

    fn put_op(&mut self, op: Op) -> Result<(), Refusal> {
        match op {
            Op::Append { entries, ticket } => {
                for entry in &entries {
                    self.put_entry(entry, ticket)?;
                }
            }
            Op::Vote(vote) => {
                self.put(&Record::Vote(vote), false)?;
                self.vote = Some(vote);
            }
            Op::Truncate(keep) => {
                self.put(&Record::Truncate(keep), false)?;
            }
            Op::Purge(upto) => {
                self.put(&Record::Purge(upto), false)?;
                self.purged = Some(upto);
                self.mark_obsolete(upto);
            }
            Op::Leave(sequence) => self.leave(sequence)?,
            // A flush writes no record; `finish_round` does the fsync.
            Op::Flush => {}
        }
        Ok(())
    }

    /// Continues in a segment after `sequence`, so that a purge can free that one.
    fn leave(&mut self, sequence: u64) -> Result<(), Refusal> {
        loop {
            // Each segment gets a batch: recovery takes an empty segment before a used one for corruption.
            self.make_room(0, false)?;
            self.begin_batch();
            if self.segment.sequence > sequence {
                break;
            }
            self.write_batch(self.committed, false)?;
            self.next_segment()?;
        }
        if let Some(purged) = self.purged {
            self.mark_obsolete(purged);
        }
        Ok(())
    }

    /// Marks the segments that become obsolete once this purge is stored. These are always the oldest ones, so that a
    /// truncation record is never deleted before the entries that it removes.
    fn mark_obsolete(&mut self, purged: Position) {
        while let Some(oldest) = self.greatest.first_entry() {
            let empty = oldest.get().is_none_or(|greatest| greatest <= purged.index);
            if !empty || *oldest.key() >= self.segment.sequence {
                break;
            }
            self.oldest = *oldest.key() + 1;
            oldest.remove();
            // Segments are removed only after the purge itself is on the disk.
            self.must_sync = true;
        }
    }

    fn put_entry(&mut self, entry: &Entry, ticket: u64) -> Result<(), Refusal> {
        let offset = self.put(&Record::Entry(entry.position, &entry.payload), true)?;
        let offset = u32::try_from(offset).expect("segments are smaller than 4 GiB");
        let index = entry.position.index;
        self.entries.push((index, ticket, offset));
        let greatest = self.greatest.entry(self.segment.sequence).or_default();
        *greatest = (*greatest).max(Some(index));
        Ok(())
    }

    /// Adds a record to the batch being formed, writing out that batch or changing the segment if need be.
    /// Returns the record's offset in its segment.
    fn put(&mut self, record: &Record<'_>, is_entry: bool) -> Result<u64, Refusal> {
        self.make_room(record.bytes() as u64, is_entry)?;
        self.begin_batch();
        let offset = self.at + self.buffer.len() as u64;
        record::encode(record, self.segment.seed, self.at, &mut self.buffer);
        self.records += 1;
        Ok(offset)
    }

    fn begin_batch(&mut self) {
        if !self.buffer.is_empty() {
            return;
        }
        self.buffer.resize(BATCH_HEAD, 0);
        if self.at == SEGMENT_HEAD {
            // A segment's first batch repeats the vote and the last purged entry, so that older segments can be
            // deleted.
            let vote = self.vote.map(Record::Vote);
            let purged = self.purged.map(Record::Purge);
            for record in [vote, purged].into_iter().flatten() {
                record::encode(&record, self.segment.seed, self.at, &mut self.buffer);
                self.records += 1;
            }
        }
    }

    /// The size of a batch before any record is added.
    fn begun_bytes(&self) -> u64 {
        let repeated = u64::from(self.vote.is_some()) + u64::from(self.purged.is_some());
        let repeated = if self.at == SEGMENT_HEAD {
            repeated * record::RECORD_HEAD as u64
        } else {
            0
        };
        BATCH_HEAD as u64 + repeated
    }

    fn make_room(&mut self, bytes: u64, is_entry: bool) -> Result<(), Refusal> {
        loop {
            let batch = if self.buffer.is_empty() {
                self.begun_bytes()
            } else {
                self.buffer.len() as u64
            };
            let wanted = self.at + batch + bytes;
            let reserve = if is_entry { self.shared.reserve() } else { 0 };
            let too_long =
                !self.buffer.is_empty() && self.buffer.len() as u64 + bytes > BATCH_BYTES_MAX as u64;
            if too_long {
                self.write_batch(self.committed, false)?;
            } else if wanted + reserve <= self.end
                || (wanted <= self.end && self.shared.lock().prepared.is_some())
            {
                return Ok(());
            } else if self.buffer.is_empty() && self.at == SEGMENT_HEAD {
                self.extend(wanted + self.shared.reserve())?;
            } else {
                if !self.buffer.is_empty() {
                    self.write_batch(self.committed, false)?;
                }
                self.next_segment()?;
            }
        }
    }

    /// Makes an empty segment long enough for an entry that no segment of the usual length can hold.
    fn extend(&mut self, end: u64) -> Result<(), Refusal> {
        let file = &self.segment.file;
        match segment::write_zeros(&**file, self.end, end).and_then(|()| file.sync()) {
            Ok(()) => {
                self.end = end;
                Ok(())
            }
            Err(error) if is_full(&error) => {
                let _ = file.set_bytes(self.end);
                Err(Refusal::Full(error.to_string()))
            }
            Err(error) => Err(Refusal::Failed(format!(
                "extending segment {}: {error}",
                self.segment.sequence
            ))),
        }
    }

    /// Switches to the next segment, waiting until the preparer has one ready or has failed.
    fn next_segment(&mut self) -> Result<(), Refusal> {
        // Fsync the current segment before starting the next. Recovery relies on this order to detect corruption.
        self.sync()?;
        let mut state = self.shared.lock();
        let next = loop {
            if let Some(reason) = &state.failed {
                return Err(Refusal::Failed(reason.clone()));
            }
            if let Some(next) = state.prepared.take() {
                break next;
            }
            if let Some(reason) = &state.full {
                return Err(Refusal::Full(reason.clone()));
            }
            self.shared.await_prepared(&mut state);
        };
        state.segments.insert(next.sequence, next.clone());
        drop(state);
        self.shared.prepare.notify_all();
        self.greatest.insert(next.sequence, None);
        self.end = next
            .file
            .bytes()
            .map_err(|error| Refusal::Failed(error.to_string()))?
            .max(SEGMENT_HEAD);
        self.segment = next;
        self.at = SEGMENT_HEAD;
        self.synced = SEGMENT_HEAD;
        self.shared.lock().room = self.end - self.at;
        Ok(())
    }

    fn finish_round(&mut self, committed: Option<Position>) -> Result<(), Refusal> {
        self.must_sync |= !self.flushes.is_empty();
        let mut flushes = std::mem::take(&mut self.flushes);
        self.waiting.append(&mut flushes);
        if self.buffer.is_empty() && committed != self.committed {
            match self.make_room(0, false) {
                Ok(()) => self.begin_batch(),
                // Storing the commit index is optional, so it can wait until there is room.
                Err(Refusal::Full(_)) => {}
                Err(failed) => return Err(failed),
            }
        }
        if !self.buffer.is_empty() {
            return self.write_batch(committed, false);
        }
        if std::mem::take(&mut self.must_sync) {
            self.sync()?;
        }
        self.answer();
        Ok(())
    }

    /// Writes and fsyncs the batch, updates the index, and then runs the callbacks.
    fn write_batch(&mut self, committed: Option<Position>, closed: bool) -> Result<(), Refusal> {
        let short = |bytes: u64| u32::try_from(bytes).expect("segments are smaller than 4 GiB");
        let batch = Batch {
            number: self.number,
            oldest: self.oldest,
            synced: short(self.synced),
            body: short((self.buffer.len() - BATCH_HEAD) as u64),
            committed,
            closed,
            term: Some(self.vote.map_or(0, |vote| vote.term)),
        };
        record::encode_batch(&batch, self.segment.seed, self.at, &mut self.buffer);
        if let Err(error) = self.write_once_there_is_space() {
            return Err(Refusal::Failed(format!(
                "writing segment {}: {error}",
                self.segment.sequence
            )));
        }
        self.at += self.buffer.len() as u64;
        self.number += 1;
        self.committed = committed;
        self.closed = closed;
        if std::mem::take(&mut self.must_sync) || self.shared.options.durability == Durability::Strict {
            self.sync()?;
        }
        self.publish();
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_BYTES_KEPT);
        self.records = 0;
        self.answer();
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Refusal> {
        if self.synced < self.at {
            #[expect(clippy::disallowed_methods, reason = "the time is only reported")]
            let (began, synced) = (std::time::Instant::now(), self.segment.file.sync());
            if let Some(observer) = self.shared.sync_observer.get() {
                observer(began.elapsed());
            }
            synced.map_err(|e| Refusal::Failed(format!("syncing segment {}: {e}", self.segment.sequence)))?;
            self.synced = self.at;
            self.shared.lock().stats.syncs += 1;
        }
        Ok(())
    }

    /// Tells readers where the batch's entries are, and the preparer which segments are free.
    fn publish(&mut self) {
        let mut state = self.shared.lock();
        for (index, ticket, offset) in self.entries.drain(..) {
            state.index.store(index, ticket, self.segment.sequence, offset);
        }
        state.index.shrink_window();
        self.segment.written.store(self.at, Ordering::Release);
        state.room = self.end - self.at;
        state.stats.batches += 1;
        state.stats.records += self.records;
        state.stats.bytes_written += self.buffer.len() as u64;
        let mut freed = false;
        while let Some(oldest) = state
            .segments
            .first_entry()
            .filter(|oldest| *oldest.key() < self.oldest)
        {
            let segment = oldest.remove();
            state.freed.push_back(segment);
            freed = true;
        }
        drop(state);
        if freed {
            self.shared.prepare.notify_all();
        }
    }

    fn answer(&mut self) {
        let bytes = self.waiting.iter().map(|(_, bytes)| bytes).sum::<u64>();
        self.shared.lock().queued_bytes -= bytes;
        for (done, _) in self.waiting.drain(..) {
            done(Ok(()));
        }
    }

    /// Rejects an append for lack of room. All queued appends are rejected with it, because they would leave a gap.
    /// Votes, truncations and purges are still written.
    fn refuse(&mut self, reason: &str, done: Done, bytes: u64, requests: &mut VecDeque<Request>) {
        // The batch is written before a rejection, so no pending entry is in it.
        assert!(
            self.buffer.is_empty(),
            "the batch is written before a segment is asked for"
        );
        let mut refused = vec![(done, bytes)];
        let mut state = self.shared.lock();
        let later = std::mem::take(&mut state.queue);
        for request in requests.drain(..).chain(later).collect::<Vec<_>>() {
            if matches!(request.op, Op::Append { .. }) {
                refused.push((request.done, request.bytes));
            } else {
                requests.push_back(request);
            }
        }
        state.queued_bytes -= refused.iter().map(|(_, bytes)| bytes).sum::<u64>();
        state.index.remove_pending();
        drop(state);
        for (done, _) in refused {
            done(Err(storage_full(Some(reason))));
        }
    }

    fn fail(&mut self, reason: &str, rest: VecDeque<Request>) {
        self.buffer = Vec::new();
        self.entries = Vec::new();
        let mut all = std::mem::take(&mut self.waiting);
        all.append(&mut self.flushes);
        all.extend(rest.into_iter().map(|request| (request.done, request.bytes)));
        self.shared.lock().queued_bytes -= all.iter().map(|(_, bytes)| bytes).sum::<u64>();
        self.shared.fail(reason);
        for (done, _) in all {
            done(Err(failure(reason)));
        }
    }

    /// Writes a final batch that marks everything as fsynced. This lets recovery distinguish corruption in the last
    /// batches from a torn write.
    fn close(&mut self) {
        if self.closed || self.shared.lock().failed.is_some() {
            return;
        }
        let written = self
            .sync()
            .and_then(|()| self.make_room(0, false))
            .and_then(|()| {
                self.begin_batch();
                self.must_sync = true;
                self.write_batch(self.committed, true)
            });
        if let Err(Refusal::Failed(reason)) = written {
            self.fail(&reason, VecDeque::new());
        }
    }
}

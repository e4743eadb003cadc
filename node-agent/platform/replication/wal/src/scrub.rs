//! Verifies the files of an open log, so that damage is found before a restart needs them.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::recovery::whole_batch;
use crate::segment::{self, SEGMENT_HEAD, Segment, used_name};
use crate::shared::Op;
use crate::types::Done;
use crate::wal::Wal;

impl Wal {
    /// The sequence numbers of the segments that the next start would read, in ascending order.
    #[must_use]
    pub fn segments(&self) -> Vec<u64> {
        let state = self.handle.shared.lock();
        let all = state.segments.values().chain(&state.prepared);
        all.map(|segment| segment.sequence).collect()
    }

    /// Reads a segment from the disk, and returns the number of bytes that it has verified. Blocks.
    ///
    /// # Errors
    ///
    /// When a segment that is still in use cannot be read, or is corrupt (`InvalidData`).
    pub fn verify(&self, sequence: u64) -> io::Result<u64> {
        match self.segment(sequence).map(|segment| self.read_whole(&segment)) {
            Some(Ok(bytes)) => Ok(bytes),
            // A purge may have recycled the file meanwhile.
            Some(Err(error)) if self.segment(sequence).is_some() => Err(error),
            _ => Ok(0),
        }
    }

    /// Writes no further records into the segment `sequence`. A purge of its entries then frees it. `done` gets
    /// `StorageFull` if there is no room for another segment; the log stays usable.
    pub fn leave(&self, sequence: u64, done: Done) {
        self.enqueue(&mut self.handle.shared.lock(), Op::Leave(sequence), done, 0);
    }

    fn segment(&self, sequence: u64) -> Option<Arc<Segment>> {
        let state = self.handle.shared.lock();
        let prepared = state.prepared.as_ref().filter(|next| next.sequence == sequence);
        state.segments.get(&sequence).or(prepared).cloned()
    }

    fn read_whole(&self, segment: &Segment) -> io::Result<u64> {
        let written = segment.written.load(Ordering::Acquire);
        // The open handle would not show that the file was removed or replaced.
        let file = self.handle.shared.disk.open(&used_name(segment.sequence))?;
        file.forget_cached();
        let mut bytes = vec![0; usize::try_from(written).map_err(io::Error::other)?];
        file.read_at(&mut bytes, 0)?;
        let corrupt = |at| io::Error::new(io::ErrorKind::InvalidData, format!("corrupt at byte {at}"));
        if segment::decode_header(&bytes, segment.sequence) != Ok(segment.seed) {
            return Err(corrupt(0));
        }
        let mut at = usize::try_from(SEGMENT_HEAD).expect("small");
        while at < bytes.len() {
            at = whole_batch(&bytes, at, segment.seed)
                .ok_or_else(|| corrupt(at))?
                .1;
        }
        Ok(written)
    }
}

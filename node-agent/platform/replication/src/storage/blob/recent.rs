//! The newest blobs, which stay in memory for watchers and until this member's log has them. Does no I/O.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use wal::PayloadPlace;

use super::cell::{CACHED_BYTES_MAX, Cell, Place};
use super::scope::Created;

/// The blobs of the last applied entries, oldest first.
#[derive(Default)]
pub(crate) struct RecentBlobs {
    blobs: VecDeque<Recent>,
    bytes: usize,
}

struct Recent {
    cell: Weak<Cell>,
    len: usize,
    /// The index of the entry, and the blob's offset in its payload.
    index: u64,
    offset: usize,
}

impl RecentBlobs {
    /// Adds the blobs that the entry `index` has created. `payload` is the very buffer from which it was decoded.
    pub(crate) fn add(&mut self, index: u64, payload: &[u8], Created { cells, strings }: Created) {
        let (base, mut next) = (payload.as_ptr().addr(), 0);
        for cell in cells {
            let bytes = cell.copies.lock().bytes.clone();
            // Blobs are usually created in the command's order, so the search starts after the last match.
            let found = (next..strings.len()).chain(0..next).find(|number| {
                let string = &strings[*number];
                payload.get(string.start - base..string.end - base) == bytes.as_deref()
            });
            let Some(number) = found else { continue };
            (next, self.bytes) = (number + 1, self.bytes + cell.len as usize);
            self.blobs.push_back(Recent {
                cell: Arc::downgrade(&cell),
                len: cell.len as usize,
                index,
                offset: strings[number].start - base,
            });
        }
    }

    /// Moves the oldest blobs out of memory until the rest fit into the cache. `locate` finds an entry's payload.
    pub(crate) fn evict(&mut self, locate: impl Fn(u64) -> PayloadPlace) {
        while self.bytes > CACHED_BYTES_MAX
            && let Some(oldest) = self.blobs.front()
        {
            if let Some(cell) = oldest.cell.upgrade() {
                // A snapshot may get the blob meanwhile, and its place outlasts that in the log.
                let mut copies = cell.copies.lock();
                match copies.place.is_none().then(|| locate(oldest.index)) {
                    Some(PayloadPlace::Pending) => return,
                    Some(PayloadPlace::At(file, payload_at)) => {
                        let offset = payload_at + oldest.offset as u64;
                        (copies.bytes, copies.place) = (None, Some(Place { file, offset }));
                    }
                    Some(PayloadPlace::Nowhere) | None => {}
                }
            }
            self.bytes -= oldest.len;
            self.blobs.pop_front();
        }
    }
}

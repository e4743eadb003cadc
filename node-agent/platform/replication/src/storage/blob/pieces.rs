//! Reads a blob piece by piece, so that many slow readers of a large one need little memory.

use std::io;

use futures::{Stream, StreamExt as _, stream};

use super::cell::Place;
use super::{Blob, Form, LOADS};

pub(super) const PIECE_BYTES: usize = 64 << 10;

impl Blob {
    /// The bytes, in pieces. It waits for the disk on another thread.
    ///
    /// Only the last piece proves the others right: if any is damaged, the process ends instead of yielding the last. So they
    /// must go into a message that its receiver discards unless it is complete.
    pub fn pieces(self) -> impl Stream<Item = Vec<u8>> + Send {
        let checked = self.clone().pieces_checked();
        checked.map(move |piece| piece.unwrap_or_else(|error| self.lost(&error)))
    }

    pub(super) fn pieces_checked(self) -> impl Stream<Item = io::Result<Vec<u8>>> + Send {
        stream::try_unfold((self, 0, 0), async |(blob, start, crc)| {
            if start == blob.len() {
                return Ok(None);
            }
            let (piece, crc) = blob.piece(start, crc).await?;
            let end = start + piece.len();
            Ok(Some((piece, (blob, end, crc))))
        })
    }

    /// The piece at `start`, and the checksum up to its end. `crc` is the checksum of the pieces before it.
    async fn piece(&self, start: usize, crc: u32) -> io::Result<(Vec<u8>, u32)> {
        let end = self.len().min(start + PIECE_BYTES);
        let stored = match &self.0 {
            Form::Movable(cell) if self.is_on_disk() => cell.copies.lock().place.clone().zip(Some(cell)),
            _ => None,
        };
        let piece = match &stored {
            Some((place, _)) => read(place, start, end - start).await?,
            None => self.read()[start..end].to_vec(),
        };
        let crc = crc32c::crc32c_append(crc, &piece);
        match stored {
            Some((place, cell)) if end == self.len() => cell.verify(crc, &place).map(|()| (piece, crc)),
            _ => Ok((piece, crc)),
        }
    }
}

async fn read(blob: &Place, start: usize, len: usize) -> io::Result<Vec<u8>> {
    let place = Place {
        file: blob.file.clone(),
        offset: blob.offset + start as u64,
    };
    let mut piece = vec![0; len];
    if place.read_cached(&mut piece).is_ok() {
        return Ok(piece);
    }
    let permit = LOADS.acquire().await;
    // The thread owns the permit, because it continues if the caller is cancelled.
    match base::blocking(move || (place.read(&mut piece).map(|()| piece), drop(permit))).await {
        Ok((piece, ())) => piece,
        // The runtime is shutting down, which is no damage and drops this task too.
        Err(_) => std::future::pending().await,
    }
}

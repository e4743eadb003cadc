//! Byte streams, and adapters that split, collect and verify them.

use std::io::{self, BufWriter, Write};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Context;
use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use replication::{BackupCheck, BackupHeader, TakenBackup};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use uuid::Uuid;

/// A stream of byte chunks. An error means that the stream is incomplete.
pub(super) type ChunkStream = Chunks<'static>;

/// A [`ChunkStream`] that borrows its source.
pub(super) type Chunks<'a> = BoxStream<'a, io::Result<Bytes>>;

/// Splits a stream into chunks of `length` bytes. The last chunk may be shorter, and is marked with `true`. An empty
/// stream yields one empty chunk.
pub(super) fn cut(
    chunks: ChunkStream,
    length: usize,
) -> impl Stream<Item = io::Result<(Bytes, bool)>> + Send {
    let state = Some((chunks, BytesMut::new()));
    stream::try_unfold(state, move |state| async move {
        let Some((mut chunks, mut pending)) = state else {
            return Ok(None);
        };
        // Buffer one extra byte, to know whether another chunk follows.
        while pending.len() <= length {
            match chunks.next().await.transpose()? {
                Some(chunk) => pending.extend_from_slice(&chunk),
                None => return Ok(Some(((pending.freeze(), true), None))),
            }
        }
        let chunk = pending.split_to(length).freeze();
        Ok(Some(((chunk, false), Some((chunks, pending)))))
    })
}

/// Collects a stream. Fails if it has more than `bytes_max` bytes.
pub(super) async fn read_to_end(mut chunks: ChunkStream, bytes_max: usize) -> io::Result<Bytes> {
    let mut all = BytesMut::new();
    while let Some(chunk) = chunks.next().await.transpose()? {
        if all.len() + chunk.len() > bytes_max {
            return Err(io::Error::other(format!(
                "the data exceeds the limit of {bytes_max} bytes"
            )));
        }
        all.extend_from_slice(&chunk);
    }
    Ok(all.freeze())
}

/// Reads a stream to its end and discards the bytes, to see whether it fails.
pub(super) async fn drain(chunks: Chunks<'_>) -> io::Result<()> {
    chunks.try_for_each(|_| std::future::ready(Ok(()))).await
}

/// Returns at least the first `length` bytes of a stream (all, if it is shorter), and the unconsumed stream.
pub(super) async fn peek(chunks: ChunkStream, length: usize) -> io::Result<(Bytes, ChunkStream)> {
    let (mut chunks, mut head) = (chunks.fuse(), BytesMut::new());
    while head.len() < length
        && let Some(chunk) = chunks.try_next().await?
    {
        head.extend_from_slice(&chunk);
    }
    let head = head.freeze();
    Ok((head.clone(), from_bytes(head).chain(chunks).boxed()))
}

/// A stream of one chunk.
pub(super) fn from_bytes(bytes: Bytes) -> ChunkStream {
    stream::iter([Ok(bytes)]).boxed()
}

/// The header and size of a backup. They are set once its stream has been read to the end and verified.
#[derive(Debug, Clone, Default)]
pub(super) struct VerifiedHeader(Arc<OnceLock<(BackupHeader, u64)>>);

impl VerifiedHeader {
    /// Returns the header and the size in bytes. Fails if the stream has not been read to its end.
    pub(super) fn get(&self) -> anyhow::Result<(BackupHeader, u64)> {
        self.0.get().cloned().context("the backup is incomplete")
    }
}

/// Passes a stream through, and ends it with an error unless it is a complete backup of `group`.
pub(super) fn checked(chunks: ChunkStream, group: Uuid) -> (ChunkStream, VerifiedHeader) {
    let verified = VerifiedHeader::default();
    let state = Some((chunks, BackupCheck::default(), 0, verified.clone()));
    let chunks = stream::try_unfold(state, move |state| async move {
        let Some((mut chunks, mut check, length, verified)) = state else {
            return Ok(None);
        };
        let Some(chunk) = chunks.try_next().await? else {
            let header = check
                .end()
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            if header.group_id != group {
                let found = header.group_id;
                return Err(io::Error::other(format!(
                    "the backup belongs to the group {found}, expected {group}"
                )));
            }
            verified.0.set((header, length)).ok();
            return Ok(None);
        };
        check.take(&chunk);
        let length = length + chunk.len() as u64;
        Ok(Some((chunk, Some((chunks, check, length, verified)))))
    });
    (chunks.boxed(), verified)
}

/// Streams a backup from a blocking thread, with backpressure. The stream ends early if it is not read for two minutes.
pub fn stream_of(backup: TakenBackup) -> BoxStream<'static, io::Result<Bytes>> {
    let ((sender, mut receiver), runtime) = (mpsc::channel(CHUNKS_MAX), Handle::current());
    tokio::task::spawn_blocking(move || {
        let mut to = BufWriter::with_capacity(CHUNK_BYTES, ChunkWriter { sender, runtime });
        if let Err(error) = backup.write(&mut to).and_then(|()| to.flush()) {
            tracing::debug!(%error, "a backup's reader left before the whole backup was sent");
        }
    });
    stream::poll_fn(move |context| receiver.poll_recv(context))
        .map(Ok)
        .boxed()
}

struct ChunkWriter {
    sender: mpsc::Sender<Bytes>,
    runtime: Handle,
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let sent = self
            .sender
            .send_timeout(Bytes::copy_from_slice(bytes), READER_IDLE_MAX);
        self.runtime.block_on(sent).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Size of the chunks in which a backup is streamed.
const CHUNK_BYTES: usize = 256 << 10;

/// Maximum number of chunks buffered for the reader of a backup.
const CHUNKS_MAX: usize = 4;

/// Idle timeout for the reader of a backup.
const READER_IDLE_MAX: Duration = Duration::from_secs(120);

/// Counts the chunks for the command's progress line.
pub(super) fn counted(chunks: ChunkStream) -> ChunkStream {
    chunks
        .inspect(|chunk| base::progress::advance(chunk.as_ref().map_or(0, Bytes::len)))
        .boxed()
}

/// The error for a file whose bytes are wrong, which no retry cures.
pub(super) fn damaged(why: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_last_chunk_is_shorter_and_marked() {
        for (text, expected) in [
            ("", vec![("", true)]),
            ("a", vec![("a", true)]),
            ("abc", vec![("abc", true)]),
            ("abcd", vec![("abc", false), ("d", true)]),
            ("abcdef", vec![("abc", false), ("def", true)]),
        ] {
            let bytes = text.bytes().map(|byte| Ok(Bytes::from(vec![byte])));
            let cut: Vec<_> = cut(stream::iter(bytes.collect::<Vec<_>>()).boxed(), 3)
                .try_collect()
                .await
                .unwrap();
            let expected = expected.into_iter().map(|(text, last)| (Bytes::from(text), last));
            assert_eq!(cut, expected.collect::<Vec<_>>(), "{text}");
        }
    }
}

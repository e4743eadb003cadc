//! Streams of bytes, cut into pieces of equal length.

use std::io;
use std::sync::{Arc, OnceLock};

use anyhow::Context;
use bytes::{Bytes, BytesMut};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use replication::{BackupCheck, BackupHeader};
use uuid::Uuid;

/// Bytes that come piece by piece. An error says that the rest will not come.
pub(super) type Pieces = BoxStream<'static, io::Result<Bytes>>;

/// Cuts a stream into pieces of `length` bytes. Only the last one may have fewer, and it is marked with true. A stream
/// without any bytes is one empty piece.
pub(super) fn cut(pieces: Pieces, length: usize) -> impl Stream<Item = io::Result<(Bytes, bool)>> + Send {
    let state = Some((pieces, BytesMut::new()));
    stream::try_unfold(state, move |state| async move {
        let Some((mut pieces, mut pending)) = state else {
            return Ok(None);
        };
        // One byte more than a piece says that another one follows.
        while pending.len() <= length {
            match pieces.next().await.transpose()? {
                Some(piece) => pending.extend_from_slice(&piece),
                None => return Ok(Some(((pending.freeze(), true), None))),
            }
        }
        let piece = pending.split_to(length).freeze();
        Ok(Some(((piece, false), Some((pieces, pending)))))
    })
}

/// All bytes of a stream, of which there may be at most `bytes_max`.
pub(super) async fn whole(mut pieces: Pieces, bytes_max: usize) -> io::Result<Bytes> {
    let mut all = BytesMut::new();
    while let Some(piece) = pieces.next().await.transpose()? {
        if all.len() + piece.len() > bytes_max {
            return Err(io::Error::other(format!("more than {bytes_max} bytes came")));
        }
        all.extend_from_slice(&piece);
    }
    Ok(all.freeze())
}

/// Reads a stream to its end, for the error that it may end with.
pub(super) async fn drain(pieces: Pieces) -> io::Result<()> {
    pieces.try_for_each(|_| std::future::ready(Ok(()))).await
}

/// At least the first `length` bytes of a stream, or all if it is shorter; and the whole stream.
pub(super) async fn peek(pieces: Pieces, length: usize) -> io::Result<(Bytes, Pieces)> {
    let (mut pieces, mut head) = (pieces.fuse(), BytesMut::new());
    while head.len() < length
        && let Some(piece) = pieces.try_next().await?
    {
        head.extend_from_slice(&piece);
    }
    let head = head.freeze();
    Ok((head.clone(), of(head).chain(pieces).boxed()))
}

/// A stream of bytes that are in memory.
pub(super) fn of(bytes: Bytes) -> Pieces {
    stream::iter([Ok(bytes)]).boxed()
}

/// What the bytes of a backup hold, once all of them have passed.
#[derive(Debug, Clone, Default)]
pub(super) struct Seen(Arc<OnceLock<(BackupHeader, u64)>>);

impl Seen {
    /// The backup's header, and how many bytes it has.
    pub(super) fn whole(&self) -> anyhow::Result<(BackupHeader, u64)> {
        self.0.get().cloned().context("the backup broke off")
    }
}

/// The same bytes. If they are not those of a whole backup of `group`, they end with an error.
pub(super) fn checked(pieces: Pieces, group: Uuid) -> (Pieces, Seen) {
    let seen = Seen::default();
    let state = Some((pieces, BackupCheck::default(), 0, seen.clone()));
    let pieces = stream::try_unfold(state, move |state| async move {
        let Some((mut pieces, mut check, length, seen)) = state else {
            return Ok(None);
        };
        let Some(piece) = pieces.try_next().await? else {
            let header = check.end().map_err(io::Error::other)?;
            if header.group_id != group {
                let found = header.group_id;
                return Err(io::Error::other(format!(
                    "the state is that of the group {found}, not of {group}"
                )));
            }
            seen.0.set((header, length)).ok();
            return Ok(None);
        };
        check.take(&piece);
        let length = length + piece.len() as u64;
        Ok(Some((piece, Some((pieces, check, length, seen)))))
    });
    (pieces.boxed(), seen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_last_piece_is_shorter_and_marked() {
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

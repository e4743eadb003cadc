//! Serves HTTP/2 clients whose `:authority` is no valid host and port.
//!
//! etcd ignores that field, and its clients send `http://HOST:PORT`, lists of addresses, and more. The `h2` crate resets such
//! a request before the service sees it. So the first request of each connection is inspected here. If its authority is
//! invalid, the headers of all its requests are rewritten; any other connection passes through unchanged.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use hyper::http::uri::Authority;
use loona_hpack::Decoder;
use loona_hpack::encoder::encode_integer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

// RFC 9113 §3.4, §4.1, §6.2 and §6.10.
const PREFACE_BYTES: usize = 24;
const FRAME_HEAD_BYTES: usize = 9;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;

/// Maximum size of a request's headers, both as received and as rewritten. They then fit into one frame of the default size.
const BLOCK_BYTES_MAX: usize = 16 << 10;
/// The default size of HPACK's dynamic table, which the server does not change.
const TABLE_BYTES: usize = 4096;

/// A client's connection, with valid authorities.
pub(super) struct AnyAuthority<S> {
    stream: S,
    /// `None` once the connection is known to need no rewriting.
    rewriter: Option<Box<Rewriter>>,
    /// Bytes that the server has yet to read.
    ready: Vec<u8>,
}

impl<S> AnyAuthority<S> {
    pub(super) fn new(stream: S) -> Self {
        Self {
            stream,
            rewriter: Some(Box::new(Rewriter::new())),
            ready: Vec::new(),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AnyAuthority<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.ready.is_empty() {
            let before = buffer.filled().len();
            ready!(Pin::new(&mut this.stream).poll_read(context, buffer))?;
            let Some(rewriter) = this.rewriter.as_mut().filter(|_| buffer.filled().len() > before) else {
                return Poll::Ready(Ok(()));
            };
            if !rewriter.feed(&buffer.filled()[before..], &mut this.ready)? {
                this.rewriter = None;
            }
            buffer.set_filled(before);
        }
        let length = this.ready.len().min(buffer.remaining());
        buffer.put_slice(&this.ready[..length]);
        this.ready = this.ready.split_off(length);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for AnyAuthority<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Splits a client's bytes into frames, and rewrites its header blocks.
struct Rewriter {
    decoder: Decoder<'static>,
    /// The start of a frame, or the frames of a header block, that has not arrived completely.
    pending: Vec<u8>,
    /// How many more bytes belong to the preface, or to a frame without headers.
    passing: usize,
    /// Whether a header block was rewritten. The server's HPACK table then differs from the client's for good.
    has_rewritten: bool,
}

/// Headers that are malformed or too large.
struct Unreadable;

impl Rewriter {
    fn new() -> Self {
        let mut decoder = Decoder::new();
        decoder.set_max_allowed_table_size(TABLE_BYTES);
        Self {
            decoder,
            pending: Vec::new(),
            passing: PREFACE_BYTES,
            has_rewritten: false,
        }
    }

    /// Appends to `out` what the server should read for these bytes. Returns whether later bytes need this too.
    fn feed(&mut self, bytes: &[u8], out: &mut Vec<u8>) -> io::Result<bool> {
        let mut pending = std::mem::take(&mut self.pending);
        pending.extend_from_slice(bytes);
        let mut rest = &pending[..];
        loop {
            let (passed, after) = rest.split_at(self.passing.min(rest.len()));
            out.extend_from_slice(passed);
            (self.passing, rest) = (self.passing - passed.len(), after);
            let Some(head) = rest.first_chunk::<FRAME_HEAD_BYTES>() else {
                break;
            };
            if head[3] != HEADERS {
                self.passing = FRAME_HEAD_BYTES + payload_bytes(head);
                continue;
            }
            let rewritten = match header_block(rest) {
                Ok(None) => break,
                Ok(Some((block, after))) => self.rewrite(&block).map(|block| (block, after)),
                Err(Unreadable) => Err(Unreadable),
            };
            match rewritten {
                Ok((block, after)) if self.has_rewritten => {
                    out.extend_from_slice(&block.len().to_be_bytes()[size_of::<usize>() - 3..]);
                    out.extend_from_slice(&[HEADERS, head[4] & END_STREAM | END_HEADERS]);
                    out.extend_from_slice(&head[5..]);
                    out.extend_from_slice(&block);
                    rest = after;
                }
                Err(Unreadable) if self.has_rewritten => {
                    return Err(io::Error::new(
                        io::ErrorKind::InvalidData,
                        "a request's headers are malformed or too large",
                    ));
                }
                // The server itself responds to a first request that is unreadable.
                Ok(_) | Err(Unreadable) => {
                    out.extend_from_slice(rest);
                    return Ok(false);
                }
            }
        }
        self.pending = rest.to_vec();
        Ok(true)
    }

    /// Encodes the fields again as literals without indexing (RFC 7541 §6.2.2), with a valid authority.
    fn rewrite(&mut self, block: &[u8]) -> Result<Vec<u8>, Unreadable> {
        let (mut out, mut is_invalid) = (Vec::new(), false);
        let decoded = self.decoder.decode_with_cb(block, |name, value| {
            // A small block can refer to large table entries many times.
            if out.len() > BLOCK_BYTES_MAX {
                return;
            }
            let is_replaced = *name == *b":authority" && Authority::try_from(&*value).is_err();
            is_invalid |= is_replaced;
            out.push(0);
            for text in [&*name, if is_replaced { b"unknown" } else { &*value }] {
                out.extend(encode_integer(text.len(), 7));
                out.extend_from_slice(text);
            }
        });
        if decoded.is_err() || out.len() > BLOCK_BYTES_MAX {
            return Err(Unreadable);
        }
        self.has_rewritten |= is_invalid;
        Ok(out)
    }
}

fn payload_bytes(head: &[u8; FRAME_HEAD_BYTES]) -> usize {
    u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize
}

/// A header block, and the bytes after its frames.
type Block<'a> = (Vec<u8>, &'a [u8]);

/// Joins the HEADERS frame at the start of `bytes` with its CONTINUATION frames; `None` if they are incomplete.
fn header_block(bytes: &[u8]) -> Result<Option<Block<'_>>, Unreadable> {
    let (mut block, mut rest, mut kind) = (Vec::new(), bytes, HEADERS);
    while let Some((head, after)) = rest.split_first_chunk::<FRAME_HEAD_BYTES>() {
        let (length, flags) = (payload_bytes(head), head[4]);
        if head[3] != kind
            || head[5..] != bytes[5..FRAME_HEAD_BYTES]
            || bytes.len() - rest.len() + length > BLOCK_BYTES_MAX
        {
            return Err(Unreadable);
        }
        let Some((mut payload, after)) = after.split_at_checked(length) else {
            break;
        };
        if kind == HEADERS && flags & PADDED != 0 {
            let (padding, padded) = payload.split_first().ok_or(Unreadable)?;
            payload = &padded[..padded.len().checked_sub((*padding).into()).ok_or(Unreadable)?];
        }
        if kind == HEADERS && flags & PRIORITY != 0 {
            payload = payload.get(PRIORITY_BYTES..).ok_or(Unreadable)?;
        }
        block.extend_from_slice(payload);
        if flags & END_HEADERS != 0 {
            return Ok(Some((block, after)));
        }
        (rest, kind) = (after, CONTINUATION);
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use loona_hpack::Encoder;

    use super::*;

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        [
            &u32::try_from(payload.len()).unwrap().to_be_bytes()[1..],
            &[kind, flags, 0, 0, 0, stream],
            payload,
        ]
        .concat()
    }

    /// A connection with two requests. The first is padded and continued, and the second uses the dynamic table.
    fn connection(authority: &str) -> Vec<u8> {
        let mut encoder = Encoder::new();
        let fields = [(&b":authority"[..], authority.as_bytes()), (b"token", b"secret")];
        let (first, second) = (encoder.encode(fields), encoder.encode(fields));
        let padded = [&[2][..], &[0; PRIORITY_BYTES], &first[..3], &[0, 0]].concat();
        [
            vec![b'P'; PREFACE_BYTES],
            frame(4, 0, 0, &[]),
            frame(HEADERS, PADDED | PRIORITY, 1, &padded),
            frame(CONTINUATION, END_HEADERS, 1, &first[3..]),
            frame(0, END_STREAM, 1, &[HEADERS; 20]),
            frame(HEADERS, END_HEADERS | END_STREAM, 3, &second),
        ]
        .concat()
    }

    /// What the server reads if the bytes arrive in chunks of this size.
    fn read(bytes: &[u8], chunk: usize) -> io::Result<Vec<u8>> {
        let (mut rewriter, mut out, mut is_needed) = (Rewriter::new(), Vec::new(), true);
        for chunk in bytes.chunks(chunk) {
            match is_needed {
                true => is_needed = rewriter.feed(chunk, &mut out)?,
                false => out.extend_from_slice(chunk),
            }
        }
        Ok(out)
    }

    #[test]
    fn only_connections_with_an_invalid_authority_are_rewritten() {
        let block = b"\0\x0a:authority\x07unknown\0\x05token\x06secret";
        let rewritten = [
            vec![b'P'; PREFACE_BYTES],
            frame(4, 0, 0, &[]),
            frame(HEADERS, END_HEADERS, 1, block),
            frame(0, END_STREAM, 1, &[HEADERS; 20]),
            frame(HEADERS, END_HEADERS | END_STREAM, 3, block),
        ];
        for chunk in 1..200 {
            assert_eq!(read(&connection("a:1"), chunk).unwrap(), connection("a:1"));
            for invalid in ["http://a:1", "a:1,b:2,c:3", "#initially=[a:1]", ""] {
                assert_eq!(
                    read(&connection(invalid), chunk).unwrap(),
                    rewritten.concat(),
                    "{invalid}"
                );
            }
        }
    }

    #[test]
    fn headers_that_expand_or_never_end_close_the_connection() {
        let repeated = frame(HEADERS, END_HEADERS, 5, &[0x80 | 62; 10_000]);
        let endless = [
            frame(HEADERS, 0, 5, &[]),
            frame(CONTINUATION, 0, 5, &[]).repeat(2000),
        ]
        .concat();
        for bad in [repeated, endless] {
            read(&[connection("http://a:1"), bad].concat(), 1000).unwrap_err();
        }
    }
}

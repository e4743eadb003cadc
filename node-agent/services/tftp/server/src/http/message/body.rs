//! Incremental decoder for request bodies, sized or chunked (RFC 9112 §6 and §7). No I/O.

use bytes::{Buf as _, Bytes, BytesMut};

use super::HEAD_BYTES_MAX;

/// Maximum number of trailer fields after the last chunk. Clients rarely send any.
const TRAILERS_MAX: usize = 16;

const NO_CHUNK_SIZE: &str = "invalid chunk size line: expected a hexadecimal size followed by CRLF";

/// How the end of a request body is determined (RFC 9112 §6.3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    /// The body has this `Content-Length`.
    Sized(u64),
    /// The body uses the chunked transfer coding.
    Chunked,
}

/// Extracts a request body from the bytes received on a connection.
#[derive(Debug)]
pub(crate) struct Decoder(Next);

/// What the decoder expects next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    /// This many more bytes of a sized body.
    Rest(u64),
    /// The size line of a chunk.
    ChunkHead,
    /// This many more bytes of the current chunk.
    Chunk(u64),
    /// The CRLF after a chunk.
    ChunkEnd,
    /// The trailer fields and the final empty line.
    Trailers,
    /// The next request: the body is complete.
    Request,
}

impl Decoder {
    pub(crate) const fn new(framing: Framing) -> Self {
        Self(match framing {
            Framing::Sized(length) => Next::Rest(length),
            Framing::Chunked => Next::ChunkHead,
        })
    }

    /// Whether the whole body has been consumed.
    pub(crate) fn is_over(&self) -> bool {
        matches!(self.0, Next::Request | Next::Rest(0))
    }

    /// Removes the next part of the body from the front of `bytes`. `None` means that more input is needed, unless the
    /// body [is complete](Self::is_over).
    ///
    /// # Errors
    /// When the chunked encoding is malformed.
    pub(crate) fn take(&mut self, bytes: &mut BytesMut) -> Result<Option<Bytes>, &'static str> {
        loop {
            match self.0 {
                Next::Rest(rest) | Next::Chunk(rest) if rest > 0 => {
                    let length = bytes.len().min(usize::try_from(rest).unwrap_or(usize::MAX));
                    if length == 0 {
                        return Ok(None);
                    }
                    let rest = rest - length as u64;
                    self.0 = match self.0 {
                        Next::Rest(_) => Next::Rest(rest),
                        _ => Next::Chunk(rest),
                    };
                    return Ok(Some(bytes.split_to(length).freeze()));
                }
                Next::Rest(_) | Next::Request => return Ok(None),
                Next::Chunk(_) => self.0 = Next::ChunkEnd,
                Next::ChunkEnd => {
                    if bytes.len() < 2 {
                        return Ok(None);
                    }
                    if !bytes.starts_with(b"\r\n") {
                        return Err("a chunk is longer than its declared size");
                    }
                    bytes.advance(2);
                    self.0 = Next::ChunkHead;
                }
                Next::ChunkHead => {
                    let Some(end) = bytes.iter().take(HEAD_BYTES_MAX).position(|byte| *byte == b'\n') else {
                        return if bytes.len() < HEAD_BYTES_MAX {
                            Ok(None)
                        } else {
                            Err(NO_CHUNK_SIZE)
                        };
                    };
                    self.0 = match chunk_size(&bytes[..end]).ok_or(NO_CHUNK_SIZE)? {
                        0 => Next::Trailers,
                        length => Next::Chunk(length),
                    };
                    bytes.advance(end + 1);
                }
                Next::Trailers => {
                    let mut fields = [httparse::EMPTY_HEADER; TRAILERS_MAX];
                    match httparse::parse_headers(bytes, &mut fields) {
                        Ok(httparse::Status::Complete((length, _)))
                            if !has_bare_line_feed(&bytes[..length]) =>
                        {
                            bytes.advance(length);
                            self.0 = Next::Request;
                        }
                        Ok(httparse::Status::Partial) if bytes.len() < HEAD_BYTES_MAX => return Ok(None),
                        _ => return Err("invalid trailer section after the last chunk"),
                    }
                }
            }
        }
    }
}

/// Parses a chunk size line, given without its line feed (RFC 9112 §7.1). `httparse` is too lenient here: it reads an
/// empty line as 0 and allows line feeds in extensions, so a proxy could disagree with it on where the body ends.
fn chunk_size(line: &[u8]) -> Option<u64> {
    let line = line.strip_suffix(b"\r")?;
    let (digits, rest) = line.split_at(line.iter().take_while(|byte| byte.is_ascii_hexdigit()).count());
    let has_control = rest.iter().any(|byte| byte.is_ascii_control() && *byte != b'\t');
    if has_control || !matches!(rest.trim_ascii_start(), [] | [b';', ..]) {
        return None;
    }
    u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

/// Whether one of the complete lines in `bytes` ends without a carriage return.
pub(super) fn has_bare_line_feed(bytes: &[u8]) -> bool {
    let mut lines = bytes.split_inclusive(|byte| *byte == b'\n');
    lines.any(|line| !line.ends_with(b"\r\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes a body that arrives `step` bytes at a time. Returns the body and the bytes left on the connection.
    fn read(framing: Framing, sent: &[u8], step: usize) -> Result<(String, String), &'static str> {
        let (mut decoder, mut waiting, mut body) = (Decoder::new(framing), BytesMut::new(), Vec::new());
        let mut chunks = sent.chunks(step);
        while !decoder.is_over() {
            match decoder.take(&mut waiting)? {
                Some(part) => body.extend_from_slice(&part),
                None if decoder.is_over() => break,
                None => waiting.extend_from_slice(chunks.next().ok_or("it ends early")?),
            }
        }
        let rest = [&waiting, chunks.collect::<Vec<_>>().concat().as_slice()].concat();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Ok((text(body), text(rest)))
    }

    #[test]
    fn body_ends_where_it_says() {
        let chunks = b"5;a=b\r\nhello\r\n1\r\n!\r\n0\r\nTrailer: x\r\n\r\nGET";
        for step in [1, 2, 3, 7, 100] {
            let expected = |body: &str| Ok((body.to_owned(), "GET".to_owned()));
            assert_eq!(read(Framing::Chunked, chunks, step), expected("hello!"), "{step}");
            assert_eq!(
                read(Framing::Chunked, b"0\r\n\r\nGET", step),
                expected(""),
                "{step}"
            );
            assert_eq!(read(Framing::Sized(2), b"abGET", step), expected("ab"), "{step}");
            assert_eq!(read(Framing::Sized(0), b"GET", step), expected(""), "{step}");
        }
    }

    #[test]
    fn what_is_no_body_is_refused() {
        for sent in [
            "x\r\n",
            "2\r\nabc\r\n0\r\n\r\n",
            "0\r\nno field\r\n\r\n",
            "1\r\na",
            "1\r\na\r\n\r\n\r\n",
            "1;x\ny\r\na\r\n0\r\n\r\n",
            "1;x\ry\r\na\r\n0\r\n\r\n",
            "1\na\r\n0\r\n\r\n",
            "10000000000000000\r\n\r\n",
            "0\r\n\n",
        ] {
            assert!(read(Framing::Chunked, sent.as_bytes(), 3).is_err(), "{sent}");
        }
        assert!(read(Framing::Sized(3), b"ab", 3).is_err());
        let endless = "a".repeat(HEAD_BYTES_MAX + 1);
        assert!(read(Framing::Chunked, format!("1;{endless}").as_bytes(), 1000).is_err());
    }
}

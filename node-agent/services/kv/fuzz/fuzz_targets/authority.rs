//! The rewriter of `:authority` never panics, and its output does not depend on how the bytes arrive. It either passes a
//! connection on unchanged, or gives every request a valid authority in one frame.

#![no_main]

#[path = "../../server/src/server/authority.rs"]
mod authority;

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use hyper::http::uri::Authority;
use libfuzzer_sys::fuzz_target;
use tokio::io::{AsyncRead, ReadBuf};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A client whose bytes arrive in these chunks.
struct Client<'a>(std::slice::Chunks<'a, u8>);

impl AsyncRead for Client<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        to.put_slice(self.0.next().unwrap_or_default());
        Poll::Ready(Ok(()))
    }
}

/// What the server reads; `None` if the connection is closed with an error.
fn read(sent: &[u8], chunk: usize) -> Option<Vec<u8>> {
    let mut stream = authority::AnyAuthority::new(Client(sent.chunks(chunk)));
    let (mut all, mut buffer) = (Vec::new(), vec![0; chunk]);
    loop {
        let mut buffer = ReadBuf::new(&mut buffer);
        match Pin::new(&mut stream).poll_read(&mut Context::from_waker(Waker::noop()), &mut buffer) {
            Poll::Ready(Ok(())) if buffer.filled().is_empty() => return Some(all),
            Poll::Ready(Ok(())) => all.extend_from_slice(buffer.filled()),
            Poll::Ready(Err(_)) => return None,
            Poll::Pending => panic!("the client is always ready"),
        }
    }
}

fn check_rewritten(mut frames: &[u8]) {
    while let Some((head, rest)) = frames.split_first_chunk::<9>() {
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        let (payload, rest) = rest.split_at(length.min(rest.len()));
        // RFC 9113 §6.2: a HEADERS frame, whose flags may only be END_HEADERS and END_STREAM.
        if head[3] == 1 {
            assert!(payload.len() == length && length <= 16 << 10 && head[4] & !1 == 4);
            for (name, value) in loona_hpack::Decoder::new().decode(payload).unwrap() {
                assert!(name != b":authority" || Authority::try_from(value).is_ok());
            }
        }
        frames = rest;
    }
}

fuzz_target!(|input: &[u8]| {
    let Some((chunk, frames)) = input.split_first() else {
        return;
    };
    let sent = [PREFACE, frames].concat();
    let whole = read(&sent, sent.len());
    assert_eq!(read(&sent, usize::from(*chunk) + 1), whole);
    if let Some(rewritten) = whole.filter(|read| !sent.starts_with(read)) {
        check_rewritten(rewritten.strip_prefix(PREFACE).unwrap());
    }
});

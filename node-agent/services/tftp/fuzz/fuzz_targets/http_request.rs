//! The parser of HTTP requests never panics, and a request's head and body end at the same bytes however they arrive. No
//! request makes a response name bytes outside the file, or puts a line of its own into the response's head.

#![no_main]
#![allow(dead_code, unused_imports, reason = "the server uses more of these files")]

// The parser is private, so this target includes its source.
#[path = "../../server/src/http"]
mod http {
    pub mod message;
}

use std::time::SystemTime;

use bytes::BytesMut;
use http::message::{Body, Decoder, Framing, HttpResponse, Media, Parsed, Request, parse};
use libfuzzer_sys::fuzz_target;
use tftp_core::state::{ContentHash, FileVersion};

/// The body, and the number of bytes after it if it is complete; `None` if it is malformed.
fn body(framing: Framing, sent: &[u8], chunk: usize) -> Option<(Vec<u8>, Option<usize>)> {
    let (mut decoder, mut arrived, mut body) = (Decoder::new(framing), BytesMut::new(), Vec::new());
    for chunk in sent.chunks(chunk) {
        arrived.extend_from_slice(chunk);
        while let Some(part) = decoder.take(&mut arrived).ok()? {
            body.extend_from_slice(&part);
        }
    }
    Some((body, decoder.is_over().then_some(arrived.len())))
}

fn check_responses(request: &Request, size: u64) {
    let file = FileVersion {
        content: ContentHash([0xab; 32]),
        version: 1,
        size,
        modified_unix_ms: 784_111_777_000,
    };
    let found = request.respond(&file, Media::of([&request.name, &request.target], false));
    if let Body::File(parts) = &found.body {
        assert!(
            parts
                .iter()
                .all(|part| part.bytes.start <= part.bytes.end && part.bytes.end <= size)
        );
    }
    for response in [found, HttpResponse::moved(&request.target)]
        .into_iter()
        .chain(request.upload().err())
    {
        let head = response.head(Some(request), SystemTime::UNIX_EPOCH);
        let mut fields = [httparse::EMPTY_HEADER; 16];
        let parsed = httparse::Response::new(&mut fields).parse(&head);
        assert_eq!(parsed, Ok(httparse::Status::Complete(head.len())));
    }
}

fuzz_target!(|input: &[u8]| {
    let Some((number, sent)) = input.split_last() else {
        return;
    };
    let Parsed::Request(request, length) = parse(sent) else {
        return;
    };
    let (head, rest) = sent.split_at(length);
    assert_eq!(parse(&head[..usize::from(*number) % length]), Parsed::Partial);
    assert_eq!(parse(head), Parsed::Request(request.clone(), length));
    check_responses(&request, u64::from(*number).pow(3));
    if let Some(framing) = request.body {
        assert_eq!(
            body(framing, rest, usize::from(*number) + 1),
            body(framing, rest, usize::MAX)
        );
    }
});

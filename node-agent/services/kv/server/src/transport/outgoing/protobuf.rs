//! Protobuf encoding that shares values instead of copying them, and gRPC framing.
//!
//! tonic encodes each message into one buffer. To avoid that, a service returns an empty message with the real body in
//! the response's extensions ([`streamed`]), and [`with_streamed_body`] swaps it in.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::header::HeaderMap;
use kv_core::{Blob, Value};
use parking_lot::Mutex;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use tonic::body::Body;
use tonic::{Extensions, Status};

use super::{Outgoing, chunks};

/// The real body of a response, stored in the response's extensions. The `Arc` and `Mutex` are there because extensions
/// must be `Clone` and `Sync`.
#[derive(Clone)]
struct Streamed(Arc<Mutex<Body>>);

impl Outgoing {
    /// Encodes a message. Further fields may be appended.
    pub fn of(message: &impl Message) -> Self {
        message.encode_to_vec().into()
    }

    /// Appends the fields of a message.
    pub fn fields(&mut self, message: &impl Message) {
        message.encode(&mut self.tail).expect("a vector grows as needed");
    }

    /// Appends a varint field, unless it is 0.
    pub fn number(&mut self, tag: u32, number: u64) {
        if number != 0 {
            encode_key(tag, WireType::Varint, &mut self.tail);
            encode_varint(number, &mut self.tail);
        }
    }

    /// Starts a length-delimited field with `bytes` bytes of content.
    pub fn begin(&mut self, tag: u32, bytes: usize) {
        encode_key(tag, WireType::LengthDelimited, &mut self.tail);
        encode_varint(bytes as u64, &mut self.tail);
    }

    /// Appends a bytes field without copying it, unless it is empty.
    pub fn value(&mut self, tag: u32, value: impl AsRef<[u8]> + Into<Bytes>) {
        if !value.as_ref().is_empty() {
            self.begin(tag, value.as_ref().len());
            self.share(value);
        }
    }

    /// Like [`Outgoing::value`], for a value of the store. One that is on the disk is read while it is sent, so a client needs
    /// memory for only one piece of it.
    pub fn stored_value(&mut self, tag: u32, value: &Blob) {
        if value.is_on_disk() {
            self.begin(tag, value.len());
            self.later(value.len(), value.clone().pieces().map(Self::from));
        } else {
            self.value(tag, Value::from(value.read()));
        }
    }

    /// Appends a field that holds a message.
    pub fn nested(&mut self, tag: u32, message: Self) {
        self.begin(tag, message.len());
        self.append(message);
    }

    /// Adds the gRPC prefix (Length-Prefixed-Message in "gRPC over HTTP2").
    fn framed(mut self) -> Result<Self, Status> {
        let length = u32::try_from(self.len()).map_err(|_| {
            Status::resource_exhausted("the response is larger than 4 GiB: ask for fewer keys")
        })?;
        let mut framed = Self {
            hold: self.hold.take(),
            ..Self::default()
        };
        framed.put(&[0]);
        framed.put(&length.to_be_bytes());
        framed.append(self);
        Ok(framed)
    }
}

/// The number of bytes that [`Outgoing::number`] writes.
pub fn number_len(tag: u32, number: u64) -> usize {
    match number {
        0 => 0,
        _ => key_len(tag) + encoded_len_varint(number),
    }
}

/// The encoded size of a length-delimited field with `bytes` bytes of content.
pub fn field_len(tag: u32, bytes: usize) -> usize {
    key_len(tag) + encoded_len_varint(bytes as u64) + bytes
}

/// The number of bytes that [`Outgoing::value`] writes.
pub fn value_len(tag: u32, bytes: usize) -> usize {
    match bytes {
        0 => 0,
        _ => field_len(tag, bytes),
    }
}

/// The streamed response of a unary call.
pub fn streamed<M: Default>(message: Outgoing) -> tonic::Response<M> {
    beside(M::default(), stream::once(ready(Ok(message))))
}

/// The response of a server-streaming call. The first error ends the stream.
pub fn streamed_all<M: Send + 'static>(
    messages: impl Stream<Item = Result<Outgoing, Status>> + Send + 'static,
) -> tonic::Response<BoxStream<'static, Result<M, Status>>> {
    beside(stream::empty().boxed(), messages)
}

fn beside<T>(
    placeholder: T,
    messages: impl Stream<Item = Result<Outgoing, Status>> + Send + 'static,
) -> tonic::Response<T> {
    let chunks = chunks(messages.map(|message| message.and_then(Outgoing::framed))).boxed();
    let frames = stream::unfold(Some(chunks), |chunks| async move {
        let mut chunks = chunks?;
        let status = match chunks.next().await {
            Some(Ok(chunk)) => return Some((Ok(Frame::data(chunk)), Some(chunks))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        let mut trailers = HeaderMap::new();
        let written = status.add_header(&mut trailers);
        Some((written.map(|()| Frame::trailers(trailers)), None))
    });
    let body = Streamed(Arc::new(Mutex::new(Body::new(StreamBody::new(frames)))));
    let mut response = tonic::Response::new(placeholder);
    response.extensions_mut().insert(body);
    response
}

/// Takes the body that [`streamed`] or [`streamed_all`] stored in a response's extensions.
pub fn streamed_body(extensions: &mut Extensions) -> Option<Body> {
    let Streamed(body) = extensions.remove()?;
    Arc::into_inner(body).map(Mutex::into_inner)
}

/// Replaces the body of a generated server's response with the streamed one, if there is one.
pub fn with_streamed_body(mut response: hyper::Response<Body>) -> hyper::Response<Body> {
    if let Some(body) = streamed_body(response.extensions_mut()) {
        *response.body_mut() = body;
    }
    response
}

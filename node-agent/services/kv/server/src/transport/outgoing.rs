//! Responses that are encoded while they are sent. They share their values with the store, so each client needs only
//! one chunk of extra memory, however large its response is.
//!
//! - `protobuf`: protobuf fields and gRPC framing
//! - `json`: the JSON responses of the native API

pub mod json;
pub mod protobuf;

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use kv_core::{Blob, Value};

use crate::requests::budget::ReservationHold;

/// Size of the chunks that are passed to the connection.
const CHUNK_BYTES: usize = 32 << 10;
/// Minimum size of a value that is sent as its own chunk, without a copy. For a smaller value, copying it into the
/// current chunk is cheaper.
const SHARED_BYTES_MIN: usize = 8 << 10;
/// Minimum size of a value whose encoding is deferred until it is sent. For a smaller value, deferring would take as
/// much memory as encoding it at once.
const DEFERRED_BYTES_MIN: usize = 128;

/// A message that is encoded lazily, chunk by chunk.
#[derive(Default)]
pub struct Outgoing {
    parts: VecDeque<OutgoingPart>,
    /// Encoded size of `parts`.
    parts_bytes: usize,
    /// Encoded bytes that follow `parts`.
    tail: Vec<u8>,
    hold: Option<Arc<ReservationHold>>,
}

enum OutgoingPart {
    Value(Bytes, ValueEncoding),
    /// Content that is read from the disk when its turn comes.
    Later(BoxStream<'static, Outgoing>),
    /// Appends the next item of a list; returns `false` at the end.
    Items(Box<dyn FnMut(&mut Outgoing) -> bool + Send>),
}

/// How a value is encoded.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ValueEncoding {
    Raw,
    /// UTF-8 as the content of a JSON string.
    Escaped,
    Base64,
}

/// A chunk that holds its response's reservation until the connection has sent it.
struct Chunk {
    bytes: Bytes,
    hold: Arc<ReservationHold>,
}

impl Outgoing {
    /// Encoded size of the message.
    pub fn len(&self) -> usize {
        self.parts_bytes + self.tail.len()
    }

    /// Whether the message has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Makes the message hold a reservation until it is sent.
    pub fn holding(mut self, hold: Option<ReservationHold>) -> Self {
        self.hold = hold.map(Arc::new);
        self
    }

    /// Appends a copy of some bytes.
    pub fn put(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
    }

    /// Appends a value without copying it.
    pub fn share(&mut self, value: impl AsRef<[u8]> + Into<Bytes>) {
        self.share_as(value, ValueEncoding::Raw);
    }

    /// Appends content that is produced only when it is sent. `bytes` is as in [`Outgoing::items`].
    fn later(&mut self, bytes: usize, content: impl Stream<Item = Self> + Send + 'static) {
        self.push(bytes, OutgoingPart::Later(content.boxed()));
    }

    fn share_as(&mut self, value: impl AsRef<[u8]> + Into<Bytes>, form: ValueEncoding) {
        let deferred_min = match form {
            ValueEncoding::Raw => SHARED_BYTES_MIN,
            ValueEncoding::Escaped | ValueEncoding::Base64 => DEFERRED_BYTES_MIN,
        };
        if value.as_ref().len() < deferred_min {
            form.write(value.as_ref(), &mut self.tail);
        } else {
            self.push(form.len(value.as_ref()), OutgoingPart::Value(value.into(), form));
        }
    }

    /// Appends a list whose items are encoded only when they are sent. `bytes` must be their total encoded size, unless
    /// the message is sent without a length.
    pub fn items<T>(
        &mut self,
        bytes: usize,
        mut items: impl Iterator<Item = T> + Send + 'static,
        write: impl Fn(T, &mut Self) + Send + 'static,
    ) {
        let next = move |out: &mut Self| items.next().map(|item| write(item, out)).is_some();
        self.push(bytes, OutgoingPart::Items(Box::new(next)));
    }

    /// Appends another message.
    pub fn append(&mut self, mut other: Self) {
        if !other.parts.is_empty() {
            self.end_tail();
            self.parts.append(&mut other.parts);
            self.parts_bytes += other.parts_bytes;
        }
        self.put(&other.tail);
    }

    fn push(&mut self, bytes: usize, part: OutgoingPart) {
        self.end_tail();
        self.parts_bytes += bytes;
        self.parts.push_back(part);
    }

    fn end_tail(&mut self) {
        if !self.tail.is_empty() {
            self.parts_bytes += self.tail.len();
            let tail = mem::take(&mut self.tail);
            self.parts
                .push_back(OutgoingPart::Value(tail.into(), ValueEncoding::Raw));
        }
    }

    fn prepend(&mut self, mut first: Self) {
        first.end_tail();
        first
            .parts
            .into_iter()
            .rev()
            .for_each(|part| self.parts.push_front(part));
    }

    /// Continues encoding into `buffer`, and returns a chunk once one is full. At the end of the message, the remainder
    /// stays in `buffer`.
    fn poll_chunk(&mut self, buffer: &mut Vec<u8>, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        while buffer.len() < CHUNK_BYTES {
            match self.parts.pop_front() {
                None if self.tail.is_empty() => return Poll::Ready(None),
                None => self.end_tail(),
                Some(OutgoingPart::Later(mut content)) => match content.poll_next_unpin(context) {
                    Poll::Ready(None) => {}
                    Poll::Ready(Some(next)) => {
                        self.parts.push_front(OutgoingPart::Later(content));
                        self.prepend(next);
                    }
                    Poll::Pending => {
                        self.parts.push_front(OutgoingPart::Later(content));
                        return Poll::Pending;
                    }
                },
                Some(OutgoingPart::Value(mut value, form)) => {
                    let is_shared = form == ValueEncoding::Raw && value.len() >= SHARED_BYTES_MIN;
                    if is_shared && !buffer.is_empty() {
                        self.parts.push_front(OutgoingPart::Value(value, form));
                        break;
                    }
                    let slice = value.split_to(form.cut(&value));
                    if !value.is_empty() {
                        self.parts.push_front(OutgoingPart::Value(value, form));
                    }
                    if is_shared {
                        return Poll::Ready(Some(slice));
                    }
                    form.write(&slice, buffer);
                }
                Some(OutgoingPart::Items(mut next)) => {
                    let mut item = Self::from(mem::take(buffer));
                    if next(&mut item) {
                        self.parts.push_front(OutgoingPart::Items(next));
                    }
                    if item.parts.is_empty() {
                        *buffer = item.tail;
                    } else {
                        self.prepend(item);
                    }
                }
            }
        }
        Poll::Ready(Some(mem::take(buffer).into()))
    }

    /// Encodes the whole message into one buffer. Its values must be in memory.
    #[cfg(test)]
    pub(crate) fn into_vec(self) -> Vec<u8> {
        let all = chunks(stream::iter([Ok::<_, ()>(self)])).map(Result::unwrap);
        futures::FutureExt::now_or_never(all.collect::<Vec<_>>())
            .unwrap()
            .concat()
    }

    fn held(&self, bytes: Bytes) -> Bytes {
        match self.hold.clone() {
            Some(hold) => Bytes::from_owner(Chunk { bytes, hold }),
            None => bytes,
        }
    }
}

/// A value of the store for a small message. It blocks on the disk unless the value is loaded.
pub(crate) fn shared(value: &Blob) -> Bytes {
    Value::from(value.read()).into()
}

/// Encodes a stream of messages into chunks. Small messages that are ready together share a chunk. An error is yielded
/// after all preceding data.
pub fn chunks<E>(messages: impl Stream<Item = Result<Outgoing, E>>) -> impl Stream<Item = Result<Bytes, E>> {
    let mut messages = Box::pin(messages.fuse());
    let (mut current, mut buffer, mut error) = (Outgoing::default(), Vec::new(), None);
    stream::poll_fn(move |context| {
        loop {
            if let Some(chunk) = ready!(current.poll_chunk(&mut buffer, context)) {
                return Poll::Ready(Some(Ok(current.held(chunk))));
            }
            let sent = mem::take(&mut current);
            if sent.hold.is_some() && !buffer.is_empty() {
                return Poll::Ready(Some(Ok(sent.held(mem::take(&mut buffer).into()))));
            }
            drop(sent);
            let next = match error.take() {
                Some(failed) => Poll::Ready(Some(Err(failed))),
                None => messages.poll_next_unpin(context),
            };
            match next {
                Poll::Ready(Some(Ok(message))) => {
                    current = message;
                    continue;
                }
                Poll::Ready(Some(Err(failed))) if buffer.is_empty() => return Poll::Ready(Some(Err(failed))),
                Poll::Ready(Some(Err(failed))) => error = Some(failed),
                Poll::Ready(None) if buffer.is_empty() => return Poll::Ready(None),
                Poll::Pending if buffer.is_empty() => return Poll::Pending,
                Poll::Ready(None) | Poll::Pending => {}
            }
            return Poll::Ready(Some(Ok(mem::take(&mut buffer).into())));
        }
    })
}

impl From<Vec<u8>> for Outgoing {
    fn from(tail: Vec<u8>) -> Self {
        Self {
            tail,
            ..Self::default()
        }
    }
}

impl ValueEncoding {
    fn len(self, value: &[u8]) -> usize {
        match self {
            Self::Raw => value.len(),
            Self::Escaped => json::escaped_len(value),
            Self::Base64 => value.len().div_ceil(3) * 4,
        }
    }

    /// How many leading bytes of a value are encoded in one step.
    fn cut(self, value: &[u8]) -> usize {
        let most = match self {
            Self::Raw => CHUNK_BYTES,
            // An escape sequence is up to six bytes long.
            Self::Escaped => CHUNK_BYTES / 6,
            Self::Base64 => CHUNK_BYTES / 4 * 3,
        };
        value.len().min(most)
    }

    fn write(self, value: &[u8], buffer: &mut Vec<u8>) {
        match self {
            Self::Raw => buffer.extend_from_slice(value),
            Self::Escaped => json::escape(value, buffer),
            Self::Base64 => buffer.extend_from_slice(BASE64_STANDARD.encode(value).as_bytes()),
        }
    }
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.hold.moved(self.bytes.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::requests::budget::EvictionSignal;
    use crate::transport::test_budget as budget;

    #[tokio::test]
    async fn room_is_held_until_the_last_chunk_is_dropped_and_values_are_not_copied() {
        let (budget, value) = (budget(), Bytes::from(vec![7; 3 * CHUNK_BYTES]));
        let reserved = budget.try_take(value.len()).unwrap().unwrap();
        let mut message = Outgoing::default().holding(Some(EvictionSignal::default().hold(reserved)));
        message.share(value.clone());
        let sent = chunks(stream::iter([Ok::<_, ()>(message)]));
        let mut sent: Vec<Bytes> = sent.map(Result::unwrap).collect().await;
        assert_eq!((sent.len(), sent[0].as_ptr()), (3, value.as_ptr()));
        sent.truncate(1);
        assert_eq!(budget.used(), value.len());
        sent.clear();
        assert_eq!(budget.used(), 0);
    }

    #[tokio::test]
    async fn small_messages_share_a_chunk_and_come_before_an_error() {
        let message = |text: &str| Ok(Outgoing::from(text.as_bytes().to_vec()));
        let sent = chunks(stream::iter([message("a"), message("b"), Err("ended")]));
        assert_eq!(sent.collect::<Vec<_>>().await, [Ok("ab".into()), Err("ended")]);
    }
}

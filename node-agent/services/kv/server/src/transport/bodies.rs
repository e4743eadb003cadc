//! Reads request bodies, with limits on their size, their duration, and the total memory of large ones.

use std::io::Read as _;
use std::time::Duration;

use base::strip_bom;
use bytes::{Bytes, BytesMut};
use flate2::bufread::GzDecoder;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONTENT_LENGTH, HeaderMap, TRANSFER_ENCODING};
use hyper::{Method, Request, StatusCode};
use kv_api::Refusal;
use tokio::time::{Instant, timeout_at};

use crate::requests::budget::{Budget, EvictionSignal, FREE_BODY_BYTES, ReservationHold, Reserved};
use crate::transport::http::{HEAD_BYTES, is_grpc};

/// Timeout for receiving a body, not counting the wait for memory.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// How many excess bytes of an oversized body are read and discarded.
const SURPLUS_BYTES_MAX: usize = 4 << 20;

/// Removes the byte-order mark that Windows editors put before JSON (see [`strip_bom`]).
pub fn without_bom(json: Bytes) -> Bytes {
    match json[..] {
        // Valid JSON never starts with one of these bytes.
        [0xEF | 0xFE | 0xFF, ..] => strip_bom(json.to_vec()).into(),
        _ => json,
    }
}

/// A request whose body may not have arrived yet. It holds a large body's reservation, so keep it until the response is
/// ready.
pub struct IncomingRequest<'a> {
    /// The request, whose body is read through [`IncomingRequest::body`].
    pub request: Request<Incoming>,
    budget: &'a Budget,
    reserved: Reserved,
    /// What a large body reserves in addition, because it may be compressed.
    inflated_bytes_max: usize,
    /// Set while a large body arrives: its memory reservation, which tracks the client's throughput, and the signal
    /// that evicts a slow client.
    paced: Option<(ReservationHold, EvictionSignal)>,
}

impl<'a> IncomingRequest<'a> {
    /// Wraps a request. A large body reserves memory in `budget`.
    pub const fn new(request: Request<Incoming>, budget: &'a Budget) -> Self {
        Self {
            request,
            budget,
            reserved: None,
            inflated_bytes_max: 0,
            paced: None,
        }
    }

    /// Reads a body of up to `bytes_max` bytes. A larger one is drained for a while, so that the client can read the
    /// error response. `admit` runs before memory is reserved, so that unauthenticated clients get none.
    pub async fn body(
        &mut self,
        bytes_max: usize,
        admit: impl Fn(&HeaderMap) -> Result<(), Refusal>,
    ) -> Result<Bytes, Refusal> {
        self.inflated_bytes_max = if self.announces_gzip() { bytes_max } else { 0 };
        let headers = self.request.headers();
        let announced = headers.get(CONTENT_LENGTH);
        // In HTTP/2 a body needs neither `Content-Length` nor `Transfer-Encoding` (RFC 9113 §8.1.1). A request without
        // a body ends its stream at once.
        let is_absent = announced.is_none()
            && !headers.contains_key(TRANSFER_ENCODING)
            && self.request.body().is_end_stream();
        if is_absent && self.request.method() == Method::PUT {
            return Err(Refusal::new(
                StatusCode::LENGTH_REQUIRED,
                "the request has no body: send one, or `Content-Length: 0` for an empty value",
            ));
        }
        let announced = announced.and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
        let mut whole = BytesMut::new();
        if let Some(bytes) = announced {
            if bytes > bytes_max.saturating_add(SURPLUS_BYTES_MAX) {
                return Err(Refusal::too_large(bytes_max));
            }
            if bytes.min(bytes_max) > FREE_BODY_BYTES {
                admit(headers)?;
                self.reserve(bytes.min(bytes_max), &mut whole).await?;
            }
        }
        let read = match self.read(whole, bytes_max, &admit).await {
            Ok(body) if body.first() == Some(&1) && self.announces_gzip() => {
                Box::pin(self.inflate(body, bytes_max, &admit)).await
            }
            read => read,
        };
        self.paced = None;
        read
    }

    fn announces_gzip(&self) -> bool {
        let encoding = self.request.headers().get("grpc-encoding");
        encoding.is_some_and(|encoding| encoding == "gzip") && is_grpc(&self.request)
    }

    /// Decompresses a gRPC message. Its full size counts against `bytes_max` and the memory budget.
    async fn inflate(
        &mut self,
        body: Bytes,
        bytes_max: usize,
        admit: impl Fn(&HeaderMap) -> Result<(), Refusal>,
    ) -> Result<Bytes, Refusal> {
        let damaged = || Refusal::bad("the request is not valid gzip");
        let compressed = body.get(HEAD_BYTES..).ok_or_else(damaged)?;
        // RFC 1952 §2.3.1: the last four bytes state the original size.
        let size = u32::from_le_bytes(*compressed.last_chunk().ok_or_else(damaged)?);
        let bytes = (size as usize).saturating_add(HEAD_BYTES);
        if bytes > bytes_max {
            return Err(Refusal::too_large(bytes_max));
        }
        // A large body has reserved the maximum at once: requests that hold memory while they wait for more could deadlock.
        if bytes > FREE_BODY_BYTES && self.reserved.is_none() {
            admit(self.request.headers())?;
            self.reserved = self.budget.take_by(bytes, None).await?;
        }
        let (mut whole, mut decoder) = (vec![0; bytes], GzDecoder::new(compressed));
        whole[1..HEAD_BYTES].copy_from_slice(&size.to_be_bytes());
        // The read at the end verifies the checksum.
        match decoder
            .read_exact(&mut whole[HEAD_BYTES..])
            .and_then(|()| decoder.read(&mut [0]))
        {
            Ok(0) => Ok(whole.into()),
            _ => Err(damaged()),
        }
    }

    /// Makes the body's reservation evictable, for a request that may wait indefinitely for other clients. Its
    /// connection is closed if other requests need the memory.
    pub fn make_evictable(&mut self, eviction: &EvictionSignal) {
        self.paced = self
            .reserved
            .clone()
            .map(|reserved| (eviction.hold(reserved), eviction.clone()));
    }

    async fn read(
        &mut self,
        mut whole: BytesMut,
        mut bytes_max: usize,
        admit: impl Fn(&HeaderMap) -> Result<(), Refusal>,
    ) -> Result<Bytes, Refusal> {
        let (mut end, mut bytes) = (Instant::now() + BODY_TIMEOUT, 0);
        while let Some(data) = self.next_data(end).await? {
            bytes += data.len();
            if bytes > bytes_max.saturating_add(SURPLUS_BYTES_MAX) {
                break;
            } else if bytes > bytes_max {
                whole = BytesMut::new();
                continue;
            }
            whole.extend_from_slice(&data);
            if bytes > FREE_BODY_BYTES && self.reserved.is_none() {
                // Without a `Content-Length`, reserve the maximum size at once. If bodies reserved memory
                // incrementally, they could deadlock, each waiting for what the others hold.
                admit(self.request.headers())?;
                if is_grpc(&self.request) {
                    let length = u32::from_be_bytes([whole[1], whole[2], whole[3], whole[4]]) as usize;
                    bytes_max = length.saturating_add(HEAD_BYTES).clamp(bytes, bytes_max);
                }
                let began = Instant::now();
                self.reserve(bytes_max, &mut whole).await?;
                end += began.elapsed();
            }
        }
        if bytes > bytes_max {
            return Err(Refusal::too_large(bytes_max));
        }
        Ok(whole.freeze())
    }

    /// The next chunk of the body; `None` at its end.
    async fn next_data(&mut self, end: Instant) -> Result<Option<Bytes>, Refusal> {
        let late = |sentence: String| Refusal::new(StatusCode::REQUEST_TIMEOUT, sentence);
        let evicted = async {
            match &self.paced {
                Some((_, eviction)) => eviction.evicted().await,
                None => std::future::pending().await,
            }
        };
        let frame = tokio::select! {
            biased;
            () = evicted => return Err(late("the body arrived too slowly while other requests waited for memory".to_owned())),
            frame = timeout_at(end, self.request.body_mut().frame()) => frame,
        };
        let frame = frame.map_err(|_| {
            late(format!(
                "the body did not arrive within {} s",
                BODY_TIMEOUT.as_secs()
            ))
        })?;
        let frame = frame
            .transpose()
            .map_err(|error| Refusal::bad(format!("the body cannot be read: {error}")))?;
        // Trailers are ignored.
        let data = frame.map(|frame| frame.into_data().unwrap_or_default());
        if let (Some(data), Some((hold, _))) = (&data, &self.paced) {
            hold.moved(data.len());
        }
        Ok(data)
    }

    /// Waits for a reservation of `bytes`, and grows the buffer to that size.
    async fn reserve(&mut self, bytes: usize, whole: &mut BytesMut) -> Result<(), Refusal> {
        let with_inflated = bytes.saturating_add(self.inflated_bytes_max);
        self.reserved = self.budget.take_by(with_inflated, None).await?;
        let eviction = EvictionSignal::default();
        self.paced = self
            .reserved
            .clone()
            .map(|reserved| (eviction.hold(reserved), eviction));
        whole.reserve(bytes.saturating_sub(whole.len()));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::stream;
    use http_body_util::{Empty, StreamBody};
    use hyper::Response;
    use hyper::body::Frame;
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};

    use super::*;
    use crate::transport::test_budget as budget;

    /// Sends a body without a `Content-Length` over HTTP/2. Returns the bytes reserved while the request is served.
    async fn taken(bytes: usize, bytes_max: usize, encoding: &str) -> usize {
        let rooms = budget();
        let (told, seen) = std::sync::mpsc::channel();
        let all = rooms.clone();
        let service = service_fn(move |request| {
            let (rooms, told) = (all.clone(), told.clone());
            async move {
                let mut incoming = IncomingRequest::new(request, &rooms);
                let body = incoming.body(bytes_max, |_| Ok(())).await;
                assert_eq!(body.map(|body| body.len()), Ok(bytes));
                told.send(rooms.used()).ok();
                Ok::<_, Infallible>(Response::new(Empty::<Bytes>::new()))
            }
        });
        let (near, far) = tokio::io::duplex(1 << 16);
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        let served = server.serve_connection(TokioIo::new(far), service);
        // A gRPC body may not exceed the length that its message states.
        let mut message = vec![0; bytes];
        message[1..HEAD_BYTES].copy_from_slice(&u32::try_from(bytes - HEAD_BYTES).unwrap().to_be_bytes());
        let pieces = Vec::from_iter(message.chunks(bytes / 4).map(Bytes::copy_from_slice)).into_iter();
        let pieces = stream::iter(pieces.map(|piece| Ok::<_, Infallible>(Frame::data(piece))));
        let request = Request::post("http://x/").header("grpc-encoding", encoding);
        let kind = if encoding == "gzip" {
            "application/grpc"
        } else {
            "text/plain"
        };
        let request = request
            .header("content-type", kind)
            .body(StreamBody::new(pieces))
            .unwrap();
        let client = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(near));
        let talking = async {
            let (mut sender, connection) = client.await.unwrap();
            tokio::select! {
                answer = sender.send_request(request) => answer.unwrap(),
                ended = connection => panic!("the client's connection ended: {ended:?}"),
            }
        };
        tokio::select! {
            answer = talking => assert!(answer.status().is_success()),
            ended = served => panic!("the server's connection ended: {ended:?}"),
        }
        assert_eq!(rooms.used(), 0);
        seen.recv().unwrap()
    }

    #[tokio::test]
    async fn a_large_body_without_a_length_takes_room_until_it_is_answered() {
        assert_eq!(taken(FREE_BODY_BYTES, 500 << 10, "identity").await, 0);
        assert_eq!(taken(2 * FREE_BODY_BYTES, 500 << 10, "identity").await, 500 << 10);
    }

    #[tokio::test]
    async fn a_large_body_that_may_be_compressed_waits_for_the_room_of_its_content() {
        assert!(taken(FREE_BODY_BYTES + 4, 500 << 10, "gzip").await > 500 << 10);
    }

    #[test]
    fn marks_before_json_are_skipped() {
        let json = r#"{"oldValue":"a","newValue":"b"}"#;
        assert_eq!(without_bom(json.into()), json);
        assert_eq!(without_bom(format!("\u{feff}{json}").into()), json);
    }
}

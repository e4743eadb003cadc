//! The fast path for the `KV` calls, which carry most of the load and whose single message has already been read.
//!
//! The generated server treats every call as a stream, with a buffer of 8 KiB in each direction. It still serves all
//! other calls, and reports the error for a message that is compressed, truncated or malformed.

use std::future::ready;

use bytes::{Buf as _, BufMut as _, Bytes};
use etcd_api::etcdserverpb::kv_server::Kv as _;
use http_body_util::{BodyExt as _, Full};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use hyper::{Request, Response};
use prost::Message;
use tonic::body::Body;
use tonic::metadata::{GRPC_CONTENT_TYPE, MetadataMap};
use tonic::{Extensions, Status};

use crate::etcd::service::EtcdService;
use crate::transport::http::HEAD_BYTES;
use crate::transport::outgoing::protobuf::streamed_body;

/// Serves a `KV` call on the fast path. Returns `None`, with the request unchanged, if the generated gRPC server must
/// serve it instead.
pub(crate) async fn answer(service: &EtcdService, request: &mut Request<Bytes>) -> Option<Response<Body>> {
    Some(match request.uri().path().strip_prefix("/etcdserverpb.KV/")? {
        "Range" => encode(service.range(decode(request)?).await),
        "Put" => encode(service.put(decode(request)?).await),
        "DeleteRange" => encode(service.delete_range(decode(request)?).await),
        "Txn" => encode(service.txn(decode(request)?).await),
        _ => return None,
    })
}

/// Reads a Length-Prefixed-Message of "gRPC over HTTP2", and takes the request's metadata.
fn decode<M: Message + Default>(request: &mut Request<Bytes>) -> Option<tonic::Request<M>> {
    let mut body = request.body().clone();
    let (compressed, length) = (body.try_get_u8().ok()?, body.try_get_u32().ok()?);
    if compressed != 0 || length as usize != body.len() {
        return None;
    }
    let message = M::decode(body).ok()?;
    let metadata = MetadataMap::from_headers(std::mem::take(request.headers_mut()));
    Some(tonic::Request::from_parts(metadata, Extensions::new(), message))
}

fn encode(answer: Result<tonic::Response<impl Message>, Status>) -> Response<Body> {
    let (metadata, message, mut extensions) = match answer {
        Ok(answer) => answer.into_parts(),
        Err(status) => return status.into_http(),
    };
    let mut response = Response::new(streamed_body(&mut extensions).unwrap_or_else(|| whole(&message)));
    *response.headers_mut() = metadata.into_headers();
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

fn whole(message: &impl Message) -> Body {
    let length = u32::try_from(message.encoded_len()).expect("large responses are streamed");
    let mut body = Vec::with_capacity(HEAD_BYTES + length as usize);
    body.put_u8(0);
    body.put_u32(length);
    message.encode(&mut body).expect("a vector grows as needed");
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(
        const { HeaderName::from_static("grpc-status") },
        HeaderValue::from_static("0"),
    );
    // `map_frame` hides the body's length from hyper, which would otherwise add a `content-length` header. gRPC
    // responses have none.
    let body = Full::<Bytes>::from(body).map_frame(|frame| frame);
    Body::new(body.with_trailers(ready(Some(Ok(trailers)))))
}

#[cfg(test)]
mod tests {
    use etcd_api::etcdserverpb::PutRequest;

    use super::*;

    #[test]
    fn only_one_whole_plain_message_is_taken() {
        let key = |body: &'static [u8]| {
            let request = Request::builder().header("token", "t");
            let mut request = request.body(Bytes::from_static(body)).unwrap();
            let taken = decode::<PutRequest>(&mut request);
            assert_eq!(request.headers().contains_key("token"), taken.is_none());
            taken.map(|taken| taken.into_inner().key)
        };
        assert_eq!(key(b"\0\0\0\0\x03\x0a\x01k").unwrap(), "k");
        assert_eq!(key(b"\0\0\0"), None);
        assert_eq!(key(b"\x01\0\0\0\x03\x0a\x01k"), None);
        assert_eq!(key(b"\0\0\0\0\x04\x0a\x01k"), None);
        assert_eq!(key(b"\0\0\0\0\0\x0a\x01k"), None);
        assert_eq!(key(b"\0\0\0\0\x03\x0a\x02k"), None);
    }
}

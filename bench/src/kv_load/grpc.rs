//! Requests over gRPC, to etcd and to Quorate's native API. Each returns whether the response is the expected success.

use etcd_api::etcdserverpb::kv_client::KvClient;
use etcd_api::etcdserverpb::{PutRequest, RangeRequest};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

use super::{Operation, Request};

/// Sends a request to etcd's API.
pub(super) async fn ask_etcd(channel: Channel, request: Request<'_>) -> bool {
    let (mut client, key) = (KvClient::new(channel), request.key.to_owned().into());
    if request.operation == Operation::Put {
        let put = PutRequest {
            key,
            value: request.value.to_vec().into(),
            ..PutRequest::default()
        };
        return client.put(put).await.is_ok();
    }
    let range = RangeRequest {
        key,
        serializable: request.operation == Operation::LocalGet,
        ..RangeRequest::default()
    };
    client.range(range).await.is_ok_and(|response| {
        let found = response.get_ref().kvs.first();
        found.is_some_and(|pair| pair.value.len() >= request.value.len())
    })
}

/// Sends a request to Quorate's native API.
pub(super) async fn ask_quorate(channel: Channel, request: Request<'_>) -> bool {
    let key = request.key.to_owned();
    if request.operation == Operation::Put {
        let value = request.value.to_vec();
        let answer = call(channel, "/quorate.kv.v1.Kv/Set", SetRequest { key, value }).await;
        return answer.is_some_and(|answer| answer.is_success(0));
    }
    let terms = (request.operation == Operation::LocalGet).then_some(Terms { local: true });
    let answer = call(channel, "/quorate.kv.v1.Kv/Get", KeyRequest { key, terms }).await;
    answer.is_some_and(|answer| answer.is_success(request.value.len()))
}

async fn call(
    channel: Channel,
    path: &'static str,
    message: impl prost::Message + 'static,
) -> Option<Answer> {
    let (mut client, path) = (Grpc::new(channel), PathAndQuery::from_static(path));
    client.ready().await.ok()?;
    let response = client.unary(tonic::Request::new(message), path, ProstCodec::default());
    Some(response.await.ok()?.into_inner())
}

// These messages have only those fields of kv.proto that the load needs. The generated ones come with the whole server.

#[derive(prost::Message)]
struct SetRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(prost::Message)]
struct KeyRequest {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    terms: Option<Terms>,
}

#[derive(prost::Message)]
struct Terms {
    #[prost(bool, tag = "1")]
    local: bool,
}

#[derive(prost::Message)]
struct Answer {
    #[prost(bool, tag = "1")]
    valid: bool,
    #[prost(bool, tag = "2")]
    timeout: bool,
    #[prost(bytes = "vec", tag = "3")]
    value: Vec<u8>,
}

impl Answer {
    fn is_success(&self, value_bytes_min: usize) -> bool {
        self.valid && !self.timeout && self.value.len() >= value_bytes_min
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn quorate_response_is_judged_by_its_flags() {
        let answer = |fields: &[u8]| Answer::decode(fields).unwrap().is_success(0);
        assert!(answer(&[8, 1]) && answer(&[8, 1, 0x20, 7]));
        assert!(!answer(&[]) && !answer(&[0x10, 1]) && !answer(&[8, 1, 0x10, 1]));
    }
}

//! What etcd's clients use beside plain calls: compression, health checks, streamed ranges, long keys and WebSocket.

#![expect(clippy::unwrap_used, reason = "what fails here fails the test")]

use etcd_api::Error;
use etcd_api::etcdserverpb::kv_client::KvClient;
use etcd_api::etcdserverpb::watch_client::WatchClient;
use etcd_api::etcdserverpb::watch_request::RequestUnion;
use etcd_api::etcdserverpb::{
    CompactionRequest, PutRequest, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest,
};
use futures::{SinkExt as _, StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::support::{Group, VALUE_BYTES_MAX, within};

async fn channel(group: &Group) -> Channel {
    crate::support::connect(group.address(0)).await;
    let endpoint = Channel::from_shared(format!("http://{}", group.address(0)));
    endpoint.unwrap().connect().await.unwrap()
}

fn put(key: &str, bytes: usize) -> PutRequest {
    PutRequest {
        key: key.to_owned().into(),
        value: vec![b'v'; bytes].into(),
        ..PutRequest::default()
    }
}

fn everything() -> RangeRequest {
    RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        ..RangeRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compressed_calls_health_checks_and_long_keys_work() {
    let group = Group::of_three().await;
    let channel = channel(&group).await;
    let (mut keys, long) = (
        KvClient::new(channel.clone()).send_compressed(Gzip),
        "k".repeat(20_000),
    );
    keys.put(put(&long, VALUE_BYTES_MAX)).await.unwrap();
    let stored = keys.range(everything()).await.unwrap().into_inner().kvs.remove(0);
    assert_eq!(
        (stored.key.len(), stored.value.len()),
        (long.len(), VALUE_BYTES_MAX)
    );
    // This request has a few kilobytes on the wire.
    let refused = keys.put(put("bomb", 8 << 20)).await.unwrap_err();
    assert_eq!(refused.message(), Error::RequestTooLarge.text());

    let mut health = HealthClient::new(channel);
    let serving = health.check(HealthCheckRequest::default()).await.unwrap();
    assert_eq!(serving.into_inner().status(), ServingStatus::Serving);
    let unknown = health
        .check(HealthCheckRequest {
            service: "other".to_owned(),
        })
        .await;
    assert_eq!(unknown.unwrap_err().code(), Code::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_that_was_never_woken_survives_a_compaction() {
    let group = Group::of_three().await;
    let channel = channel(&group).await;
    let mut keys = KvClient::new(channel.clone());
    keys.put(put("other", 1)).await.unwrap();
    let create = WatchCreateRequest {
        key: "quiet".into(),
        ..WatchCreateRequest::default()
    };
    let requests = stream::iter([WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    }]);
    let mut watch = WatchClient::new(channel)
        .send_compressed(Gzip)
        .watch(requests)
        .await
        .unwrap()
        .into_inner();
    assert!(watch.message().await.unwrap().unwrap().created);
    let mut revision = 0;
    for _ in 0..20 {
        revision = keys
            .put(put("other", 1))
            .await
            .unwrap()
            .into_inner()
            .header
            .unwrap()
            .revision;
    }
    keys.compact(CompactionRequest {
        revision,
        physical: false,
    })
    .await
    .unwrap();
    keys.put(put("quiet", 1)).await.unwrap();
    let response = within("the event", watch.message()).await.unwrap().unwrap();
    assert_eq!(
        (response.canceled, response.events.len()),
        (false, 1),
        "{response:?}"
    );
}

/// `RangeStreamResponse` of etcd 3.7.
#[derive(Clone, prost::Message)]
struct Piece {
    #[prost(message, required, tag = "1")]
    range_response: RangeResponse,
}

async fn range_stream(channel: &Channel, request: RangeRequest) -> Result<Streaming<Piece>, Status> {
    let mut client = tonic::client::Grpc::new(channel.clone());
    client.ready().await.unwrap();
    let (path, codec) = (
        "/etcdserverpb.KV/RangeStream".parse().unwrap(),
        tonic_prost::ProstCodec::default(),
    );
    Ok(client
        .server_streaming(Request::new(request), path, codec)
        .await?
        .into_inner())
}

/// Requests at the edges of pieces and limits.
fn ranges() -> [RangeRequest; 8] {
    let limited = |limit| RangeRequest {
        limit,
        ..everything()
    };
    let empty = RangeRequest {
        key: "none".into(),
        ..RangeRequest::default()
    };
    let (counted, names) = (
        RangeRequest {
            count_only: true,
            ..everything()
        },
        RangeRequest {
            keys_only: true,
            ..limited(7)
        },
    );
    // 16 keys fill one piece.
    [
        limited(1),
        limited(16),
        limited(17),
        limited(100),
        limited(101),
        empty,
        counted,
        names,
    ]
}

fn merged(pieces: &[Piece]) -> RangeResponse {
    let encoded = pieces
        .iter()
        .flat_map(|piece| piece.range_response.encode_to_vec());
    RangeResponse::decode(&Vec::from_iter(encoded)[..]).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pieces_of_a_streamed_range_equal_the_range_at_its_start() {
    let mut group = Group::of_three().await;
    group.quota_bytes = 64 << 20;
    group.stop(0).await;
    group.start(0).await;
    let channel = channel(&group).await;
    let mut keys = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    for number in 0..100 {
        keys.put(put(&format!("key{number:03}"), VALUE_BYTES_MAX))
            .await
            .unwrap();
    }
    for request in ranges() {
        let pieces: Vec<_> = range_stream(&channel, request.clone())
            .await
            .unwrap()
            .try_collect()
            .await
            .unwrap();
        assert!(
            merged(&pieces) == keys.range(request.clone()).await.unwrap().into_inner(),
            "{request:?}"
        );
        assert!(
            pieces
                .iter()
                .rev()
                .skip(1)
                .all(|piece| piece.range_response.header.is_none())
        );
    }

    let before = keys.range(everything()).await.unwrap().into_inner();
    // Flow control stops the stream long before it reaches the last key.
    let stream = range_stream(&channel, everything()).await.unwrap();
    KvClient::new(self::channel(&group).await)
        .put(put("key099", 1))
        .await
        .unwrap();
    let pieces: Vec<_> = stream.try_collect().await.unwrap();
    assert!(pieces.len() == 7 && merged(&pieces) == before);

    let filtered = range_stream(
        &channel,
        RangeRequest {
            min_mod_revision: 1,
            ..everything()
        },
    )
    .await;
    assert_eq!(filtered.err().unwrap().code(), Code::Unimplemented);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_websocket_watches_unless_a_foreign_page_opens_it() {
    let group = Group::of_three().await;
    let mut request = format!("ws://{}/v3/watch", group.address(0))
        .into_client_request()
        .unwrap();
    let (mut socket, _) = client_async(request.clone(), crate::support::connect(group.address(0)).await)
        .await
        .unwrap();
    socket
        .send(Message::text(r#"{"create_request": {"key": "YQ=="}}"#))
        .await
        .unwrap();
    let mut next = async || {
        let message = within("a message", socket.next()).await.unwrap().unwrap();
        serde_json::from_slice::<serde_json::Value>(&message.into_data()).unwrap()
    };
    assert_eq!(next().await["result"]["created"], true);
    KvClient::new(channel(&group).await)
        .put(put("a", 60_000))
        .await
        .unwrap();
    assert_eq!(
        next().await["result"]["events"][0]["kv"]["value"],
        "dnZ2".repeat(20_000)
    );
    // The member may close the connection before it has read the whole message.
    socket.send(Message::text(" ".repeat(100_000))).await.ok();
    let close = within("the close", socket.next()).await;
    assert!(
        matches!(&close, Some(Ok(Message::Close(Some(frame)))) if u16::from(frame.code) == 1009),
        "{close:?}"
    );

    request
        .headers_mut()
        .insert("origin", "https://elsewhere.example".parse().unwrap());
    let refused = client_async(request, crate::support::connect(group.address(0)).await).await;
    assert!(refused.unwrap_err().to_string().contains("403"));
}

//! Large responses, and many small requests, on real sockets.

#![expect(clippy::unwrap_used, reason = "what fails here fails the test")]

use std::fs;

use etcd_api::etcdserverpb::kv_client::KvClient;
use etcd_api::etcdserverpb::request_op::Request;
use etcd_api::etcdserverpb::response_op::Response;
use etcd_api::etcdserverpb::watch_client::WatchClient;
use etcd_api::etcdserverpb::watch_request::RequestUnion;
use etcd_api::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, WatchCreateRequest,
    WatchRequest,
};
use futures::stream;
use kv_core::{self as state, Change, Command, Outcome};
use kv_server::native::proto::JsonRequest;
use kv_server::native::proto::kv_client::KvClient as NativeClient;
use kv_server::requests::peer::{self, PeerRequest, PeerResponse};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::Code;
use tonic::transport::Channel;

use crate::support::{AccessFiles, Events, Group, VALUE_BYTES_MAX, connect, eventually, within};

/// Keys of the largest size that [`filled`] stores.
const KEYS: usize = 12;

fn value(number: usize) -> String {
    format!("{number:\u{1}>1000}{}", "v".repeat(VALUE_BYTES_MAX - 1000))
}

async fn filled() -> Group {
    let group = Group::of_three().await;
    for number in 0..KEYS {
        let path = format!("/v1/kv/k/{number:02}");
        assert!(group.ask(0, "PUT", &path, &value(number)).await.valid());
    }
    group
}

async fn channel(group: &Group, number: usize) -> Channel {
    connect(group.address(number)).await;
    let endpoint = Channel::from_shared(format!("http://{}", group.address(number)));
    endpoint.unwrap().connect().await.unwrap()
}

fn list() -> RangeRequest {
    RangeRequest {
        key: "k/".into(),
        range_end: "k0".into(),
        ..RangeRequest::default()
    }
}

fn put_and(ranges: Vec<RangeRequest>) -> TxnRequest {
    let put = Request::RequestPut(PutRequest {
        key: "mark".into(),
        ..PutRequest::default()
    });
    let steps = [put]
        .into_iter()
        .chain(ranges.into_iter().map(Request::RequestRange));
    TxnRequest {
        success: steps.map(|step| RequestOp { request: Some(step) }).collect(),
        ..TxnRequest::default()
    }
}

fn is_whole(listed: &RangeResponse) -> bool {
    listed
        .kvs
        .iter()
        .map(|pair| pair.value.clone())
        .eq((0..KEYS).map(value))
}

/// Posts to a member, and returns the response's body. HTTP/1.0 has no chunks: the body ends with the connection.
async fn post(group: &Group, path: &str, body: &str) -> String {
    let (mut stream, mut response) = (connect(group.address(1)).await, String::new());
    let request = format!(
        "POST {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    within(path, stream.read_to_string(&mut response)).await.unwrap();
    response.split_once("\r\n\r\n").unwrap().1.to_owned()
}

/// Bytes of a member's budget of responses that are taken.
fn taken(group: &Group, number: usize) -> usize {
    let metrics = group.metrics(number);
    let mut lines = metrics.lines();
    let bytes = lines.find_map(|line| line.strip_prefix("quorate_kv_budget_bytes{budget=\"responses\"} "));
    bytes.unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_member_answers_the_large_reads_of_a_change() {
    let group = filled().await;
    for member in 0..3 {
        let mut keys = KvClient::new(channel(&group, member).await);
        let done = keys.txn(put_and(vec![list()])).await.unwrap().into_inner();
        assert!(
            matches!(&done.responses[1].response, Some(Response::ResponseRange(listed)) if is_whole(listed))
        );
        let steps = json!({"then": [{"set": "mark", "value": ""}, {"get": "k/03"}]}).to_string();
        let done = group.ask(member, "POST", "/v1/txn", &steps).await;
        assert!(done.json["results"][1]["value"] == value(3));
        let swap = r#"{"oldValue":"other","newValue":""}"#;
        let refused = group.ask(member, "POST", "/v1/kv/k/04/swap", swap).await;
        assert!(!refused.valid() && refused.value() == value(4));
        eventually("all room is given back", async || taken(&group, member) == 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_that_reads_megabytes_returns_each_value_by_http_and_grpc() {
    let group = filled().await;
    let gets = (0..3 * KEYS).map(|number| json!({"get": format!("k/{:02}", number % (KEYS + 1))}));
    let steps = [json!({"set": "mark", "value": ""})].into_iter().chain(gets);
    let steps = json!({"then": Vec::from_iter(steps)}).to_string();
    let found = (0..3 * KEYS).map(|number| Some(number % (KEYS + 1)).filter(|number| *number < KEYS));
    let expected = Vec::from_iter(
        [None]
            .into_iter()
            .chain(found)
            .map(|key| key.map(value).unwrap_or_default()),
    );

    let done: serde_json::Value =
        serde_json::from_str(&post(&group, "/v1/txn?blocking=true", &steps).await).unwrap();
    let rows = done["results"].as_array().unwrap();
    assert!(
        done["valid"] == true
            && rows
                .iter()
                .map(|row| row["value"].as_str().unwrap())
                .eq(&expected)
    );
    assert_eq!(rows[1 + KEYS]["valid"], false);

    let request = JsonRequest {
        json: steps,
        ..JsonRequest::default()
    };
    let done = NativeClient::new(channel(&group, 1).await)
        .transact(request)
        .await
        .unwrap();
    assert!(
        done.into_inner()
            .results
            .iter()
            .map(|row| &row.value)
            .eq(&expected)
    );
    eventually("all room is given back", async || taken(&group, 1) == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_sends_no_large_outcome_to_a_member() {
    let group = filled().await;
    let session = group.ask(0, "POST", "/v1/sessions", "").await.json["session"]
        .as_u64()
        .unwrap();
    let swap = state::Request {
        session,
        seq: 1,
        floor: 0,
        change: Change::swap("k/00".into(), "other".into(), "".into(), state::Lifetime::Forever),
    };
    let order = PeerRequest::Order {
        confirmed: false,
        command: Command::Batch(vec![swap]),
    };
    let outcomes = loop {
        let (leader, request) = (group.leader().await, peer::encode_order(&order));
        if let PeerResponse::Ordered(outcomes) = group.ask_as_peer((leader + 1) % 3, leader, request).await {
            break outcomes;
        }
    };
    assert!(matches!(outcomes[..], [Outcome::Withheld { .. }]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_reads_too_much_is_refused_and_changes_nothing() {
    let group = Group::of_three().await;
    for hundred in 0..25 {
        let set = |number| json!({"set": format!("k/{hundred}/{number}"), "value": ""});
        let steps = json!({"then": (0..100).map(set).collect::<Vec<_>>()});
        assert!(group.ask(0, "POST", "/v1/txn", &steps.to_string()).await.valid());
    }
    let mut keys = KvClient::new(channel(&group, 0).await);
    let refused = keys.txn(put_and(vec![list(); 127])).await.map(drop).unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
    assert!(!group.ask(0, "GET", "/v1/kv/mark", "").await.valid());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_streams_a_large_list() {
    let group = filled().await;
    let body = post(&group, "/v3/kv/range", &etcd_api::json::write(&list())).await;
    assert!(is_whole(&etcd_api::json::read(body.as_bytes()).unwrap()));
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_watchers_share_one_copy_of_a_large_revision() {
    let group = filled().await;
    let address = format!("http://{}", group.address(0));
    let mut watchers = Vec::new();
    for _ in 0..5 {
        let endpoint = Channel::from_shared(address.clone()).unwrap();
        let channel = endpoint.initial_stream_window_size(1000).connect().await.unwrap();
        let create = RequestUnion::CreateRequest(WatchCreateRequest {
            key: list().key,
            range_end: list().range_end,
            prev_kv: true,
            ..WatchCreateRequest::default()
        });
        let requests = stream::iter([WatchRequest {
            request_union: Some(create),
        }]);
        let mut watcher = WatchClient::new(channel)
            .watch(requests)
            .await
            .unwrap()
            .into_inner();
        assert!(watcher.message().await.unwrap().unwrap().created);
        watchers.push(watcher);
    }
    let mut one_key = Events::of(group.address(0), "/v1/watch/k/07?exact=true", "").await;
    one_key.next(": watching").await;
    let delete = DeleteRangeRequest {
        key: list().key,
        range_end: list().range_end,
        prev_kv: false,
    };
    KvClient::new(channel(&group, 1).await)
        .delete_range(delete)
        .await
        .unwrap();
    assert_eq!(one_key.data().await["key"], "k/07");
    for mut watcher in watchers {
        eventually("a watcher has the revision", async || taken(&group, 0) > 0).await;
        assert_eq!(taken(&group, 0) / VALUE_BYTES_MAX, KEYS);
        let events = watcher.message().await.unwrap().unwrap().events.into_iter();
        assert!(
            events
                .map(|event| event.prev_kv.unwrap().value)
                .eq((0..KEYS).map(value))
        );
    }
    eventually("all room is given back", async || taken(&group, 0) == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_body_without_a_token_is_refused_before_it_is_sent() {
    let group = Group::with(|directory| {
        let tokens = r#"{"tokens":[{"name":"app","token":"0123456789abcdef","access":"write"}]}"#;
        fs::write(directory.join("tokens"), tokens).unwrap();
        AccessFiles {
            tokens: Some(directory.join("tokens")),
            ..AccessFiles::default()
        }
    })
    .await;
    let head = "POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nContent-Length: 100000\r\n\r\n";
    let refused = group.send(0, head).await;
    assert_eq!(refused.json["message"], etcd_api::Error::UserEmpty.text());
}

/// A frame of HTTP/2 (RFC 9113 §4.1).
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// etcd's Go client sends each renewal in a frame of its own, which tonic does not.
#[tokio::test(flavor = "multi_thread")]
async fn a_whole_window_of_lease_renewals_is_answered() {
    const RENEWAL: &[u8] = b"\0\0\0\0\x02\x08\x05";
    const RENEWALS: usize = 65_535 / RENEWAL.len();
    let group = Group::of_three().await;
    let mut head = Vec::new();
    for (name, value) in [
        (":method", "POST"),
        (":scheme", "http"),
        (":authority", "x"),
        (":path", "/etcdserverpb.Lease/LeaseKeepAlive"),
        ("content-type", "application/grpc"),
    ] {
        head.push(0);
        for text in [name, value] {
            head.push(text.len().try_into().unwrap());
            head.extend(text.bytes());
        }
    }
    let window = (1_u32 << 24).to_be_bytes();
    let sent = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(4, 0, 0, &[&[0, 4], &window[..]].concat()),
        frame(8, 0, 0, &window),
        frame(1, 4, 1, &head),
        frame(0, 0, 1, RENEWAL).repeat(RENEWALS),
    ];
    let mut stream = connect(group.address(0)).await;
    stream.write_all(&sent.concat()).await.unwrap();
    let (mut data, mut answered) = (Vec::new(), 0);
    while answered < RENEWALS {
        let mut begin = [0; 9];
        within("a frame", stream.read_exact(&mut begin)).await.unwrap();
        let mut payload = vec![0; u32::from_be_bytes([0, begin[0], begin[1], begin[2]]) as usize];
        stream.read_exact(&mut payload).await.unwrap();
        match (begin[3], begin[4]) {
            (0, _) => data.extend(payload),
            (6, 0) => stream.write_all(&frame(6, 1, 0, &payload)).await.unwrap(),
            (3 | 7, _) => panic!("cut after {answered} renewals: {}", payload.escape_ascii()),
            _ => {}
        }
        // Each response has fewer than 256 bytes.
        while let Some(end) = data
            .get(4)
            .map(|length| 5 + usize::from(*length))
            .filter(|end| *end <= data.len())
        {
            data.drain(..end);
            answered += 1;
        }
    }
}

//! Streams and waiting requests end when their token loses its rights, on every front end.

#![expect(clippy::unwrap_used, reason = "what fails here fails the test")]

use std::fmt::Debug;
use std::fs;
use std::path::Path;

use etcd_api::Error;
use etcd_api::etcdserverpb::lease_client::LeaseClient;
use etcd_api::etcdserverpb::watch_client::WatchClient;
use etcd_api::etcdserverpb::watch_request::RequestUnion;
use etcd_api::etcdserverpb::{WatchCreateRequest, WatchRequest};
use etcd_api::v3electionpb::LeaderRequest;
use etcd_api::v3electionpb::election_client::ElectionClient;
use etcd_api::v3lockpb::LockRequest;
use etcd_api::v3lockpb::lock_client::LockClient;
use futures::stream;
use kv_server::native::proto::kv_client::KvClient;
use serde_json::json;
use tokio::sync::mpsc;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};

use crate::support::{AccessFiles, Answer, Events, Group, eventually, within};

const APP: &str = "app-0123456789abcdef";
const OPS: &str = "ops-0123456789abcdef";

/// Replaces the tokens file: `ops` may do everything, `app` may write these prefixes.
fn allow(directory: &Path, prefixes: &[&str]) {
    let app = |prefix| json!({"name": "app", "token": APP, "access": "write", "prefix": prefix});
    let mut tokens: Vec<_> = prefixes.iter().map(app).collect();
    tokens.push(json!({"name": "ops", "token": OPS, "access": "admin"}));
    fs::write(directory.join("new"), json!({ "tokens": tokens }).to_string()).unwrap();
    fs::rename(directory.join("new"), directory.join("tokens")).unwrap();
}

async fn group() -> (Group, Channel) {
    let group = Group::with(|directory| {
        allow(directory, &["a/", "b/"]);
        AccessFiles {
            tokens: Some(directory.join("tokens")),
            ..AccessFiles::default()
        }
    })
    .await;
    crate::support::connect(group.address(0)).await;
    let endpoint = Channel::from_shared(format!("http://{}", group.address(0))).unwrap();
    (group, endpoint.connect().await.unwrap())
}

fn by_app<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    let token = format!("Bearer {APP}").parse().unwrap();
    request.metadata_mut().insert("authorization", token);
    request
}

async fn by_ops(group: &Group, method: &str, path: &str) -> Answer {
    group.ask_as(OPS, 0, method, path, "v").await
}

/// The error that ends a stream.
async fn end<T: Debug>(mut stream: Streaming<T>) -> Status {
    within("the end of a stream", async {
        loop {
            match stream.message().await {
                Ok(message) => assert!(message.is_some(), "the stream ended without an error"),
                Err(status) => return status,
            }
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_streams_end_when_their_token_loses_the_prefix_or_is_removed() {
    let (group, channel) = group().await;
    let header = format!("Authorization: Bearer {APP}\r\n");
    let open = async |path| {
        let mut events = Events::of(group.address(0), path, &header).await;
        events.next(": ").await;
        events
    };
    let (lost, mut kept) = (
        [
            open("/v1/watch/a/").await,
            open("/v1/bus/a%2Fjobs/subscribe").await,
        ],
        open("/v1/watch/b/").await,
    );
    let watch = by_app(kv_server::native::proto::WatchRequest {
        prefix: "a/".into(),
        ..Default::default()
    });
    let watch = KvClient::new(channel.clone()).watch(watch).await.unwrap();
    let subscribe = by_app(kv_server::native::proto::SubscribeRequest { address: "b/".into() });
    let subscription = KvClient::new(channel.clone()).subscribe(subscribe).await.unwrap();
    let observe = by_app(LeaderRequest { name: "a/e".into() });
    let observer = ElectionClient::new(channel.clone())
        .observe(observe)
        .await
        .unwrap();
    let mut leases = LeaseClient::new(channel);
    let renewals = leases.lease_keep_alive(by_app(stream::pending())).await.unwrap();

    allow(group.directory(), &["b/"]);
    for mut events in lost {
        assert_eq!(events.next("event: ").await, "refused");
        assert_eq!(events.data().await["status"], 403);
    }
    assert_eq!(end(watch.into_inner()).await.code(), Code::PermissionDenied);
    assert_eq!(end(observer.into_inner()).await.code(), Code::PermissionDenied);
    assert!(by_ops(&group, "PUT", "/v1/kv/b/k").await.valid());
    assert_eq!(kept.data().await["key"], "b/k");

    allow(group.directory(), &[]);
    assert_eq!(kept.data().await["status"], 401);
    assert_eq!(end(subscription.into_inner()).await.code(), Code::Unauthenticated);
    assert_eq!(
        end(renewals.into_inner()).await.message(),
        Error::InvalidAuthToken.text()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_of_an_open_etcd_stream_have_the_present_rights() {
    let (group, channel) = group().await;
    let (requests, mut queue) = mpsc::channel(1);
    let queue = stream::poll_fn(move |context| queue.poll_recv(context));
    let mut responses = WatchClient::new(channel)
        .watch(by_app(queue))
        .await
        .unwrap()
        .into_inner();
    let create = async |key: &'static str| {
        let request_union = Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key: key.into(),
            ..Default::default()
        }));
        requests.send(WatchRequest { request_union }).await.unwrap();
    };
    let mut next = async || within("a response", responses.message()).await.unwrap().unwrap();
    for key in ["a/k", "b/k"] {
        create(key).await;
        assert!(!next().await.canceled);
    }

    allow(group.directory(), &["b/", "c/"]);
    let canceled = next().await;
    assert_eq!(
        (canceled.watch_id, canceled.canceled, &*canceled.cancel_reason),
        (0, true, Error::PermissionDenied.text())
    );
    for (key, is_refused) in [("a/k", true), ("c/k", false)] {
        create(key).await;
        assert_eq!(next().await.canceled, is_refused, "{key}");
    }
    for key in ["a/k", "b/k"] {
        assert!(by_ops(&group, "PUT", &format!("/v1/kv/{key}")).await.valid());
    }
    assert_eq!(next().await.watch_id, 1);

    allow(group.directory(), &[]);
    // After this code, etcd's client logs in again and resumes its watches.
    let ended = end(responses).await;
    assert_eq!(
        (ended.code(), ended.message()),
        (Code::Unavailable, Error::InvalidAuthToken.text())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_for_a_lock_ends_with_the_right_and_leaves_the_queue() {
    let (group, channel) = group().await;
    assert!(by_ops(&group, "PUT", "/v1/kv/a/lock/holder").await.valid());
    let queue_has = async |count: usize| {
        let queue = by_ops(&group, "GET", "/v1/kv?prefix=a/lock/").await;
        queue.json["items"].as_array().unwrap().len() == count
    };
    let mut locks = LockClient::new(channel);
    let waiting = locks.lock(by_app(LockRequest {
        name: "a/lock".into(),
        lease: 0,
    }));
    let (refused, ()) = tokio::join!(within("a refusal", waiting), async {
        eventually("a place in the queue", async || queue_has(2).await).await;
        allow(group.directory(), &["b/"]);
    });
    assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
    eventually("a shorter queue", async || queue_has(1).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_that_waits_for_a_quorum_ends_with_its_token() {
    let (mut group, _) = group().await;
    for number in [1, 2] {
        group.stop(number).await;
    }
    let (refused, ()) = tokio::join!(
        group.ask_as(APP, 0, "GET", "/v1/journal/a%2Fj?blocking=true", ""),
        async {
            // This timeout shows that the member has had time to admit the blocking read.
            assert!(by_ops(&group, "GET", "/v1/kv/k?timeoutMs=100").await.timeout());
            allow(group.directory(), &[]);
        }
    );
    assert_eq!(refused.status, 401, "{refused:?}");
}

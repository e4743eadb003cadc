//! `Idempotency-Key`, and what a response says of a write, on real sockets.

use kv_server::native::proto::AppendRequest;
use kv_server::native::proto::kv_client::KvClient;

use crate::support::{Answer, Group, eventually, patient};

async fn keyed(group: &Group, member: usize, key: &str, (method, path): (&str, &str), body: &str) -> Answer {
    let (path, length) = (patient(path), body.len());
    let head =
        format!("{method} {path} HTTP/1.1\r\nHost: x\r\nIdempotency-Key: {key}\r\nContent-Length: {length}");
    group.send(member, &format!("{head}\r\n\r\n{body}")).await
}

const APPEND: (&str, &str) = ("POST", "/v1/journal/j");

#[tokio::test(flavor = "multi_thread")]
async fn retry_with_the_same_key_is_applied_once_at_any_member_by_grpc_and_after_a_failover() {
    let mut group = Group::of_three().await;
    let cache = group.start_cache("held/").await;
    eventually("the first copy", async || group.has_copied(cache)).await;
    for member in [0, 1, 2, cache] {
        let appended = keyed(&group, member, "one", APPEND, "entry").await;
        assert!(
            appended.json["index"] == 1 && appended.json["write"] == "applied",
            "{appended:?}"
        );
    }
    let leader = group.leader().await;
    group.stop(leader).await;
    let member = (leader + 1) % 3;
    assert_eq!(
        keyed(&group, member, "one", APPEND, "entry").await.json["index"],
        1
    );

    let mut request = tonic::Request::new(AppendRequest {
        journal: "j".into(),
        value: "entry".into(),
        terms: None,
    });
    request
        .metadata_mut()
        .insert("idempotency-key", "one".parse().unwrap());
    let mut client = KvClient::connect(format!("http://{}", group.address(member)))
        .await
        .unwrap();
    let appended = client.append(request).await.unwrap().into_inner();
    assert_eq!((appended.index, &*appended.write), (1, "applied"));

    let reused = keyed(&group, member, "one", APPEND, "another").await;
    assert!(
        reused.status == 422 && reused.error().contains("different request"),
        "{reused:?}"
    );
    assert_eq!(
        keyed(&group, member, "two", APPEND, "entry").await.json["index"],
        2
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn write_says_whether_it_is_applied_queued_or_never_and_a_queued_retry_is_merged_once() {
    let mut group = Group::of_three().await;
    let else_sets =
        r#"{"compare":[{"key":"k","exists":true}],"else":[{"set":"a","value":""},{"set":"b","value":""}]}"#;
    let done = group.ask(0, "POST", "/v1/txn", else_sets).await;
    assert!(
        !done.valid() && done.json["write"] == "applied" && done.json["revision"] == 1,
        "{done:?}"
    );
    assert_eq!(
        group.ask(0, "DELETE", "/v1/kv/k", "").await.json["write"],
        "never"
    );
    assert!(group.ask(0, "GET", "/v1/kv/k", "").await.json["write"].is_null());

    let leader = group.leader().await;
    let (last, other) = ((leader + 1) % 3, (leader + 2) % 3);
    assert!(group.ask(last, "GET", "/v1/kv/a", "").await.valid());
    group.stop(other).await;
    group.stop(leader).await;
    let first = keyed(
        &group,
        last,
        "one",
        ("PUT", "/v1/kv/k?first=true&timeoutMs=100"),
        "v",
    )
    .await;
    assert_eq!((first.status, first.json["write"].as_str()), (504, Some("never")));
    for _ in 0..2 {
        let queued = keyed(&group, last, "two", ("PUT", "/v1/kv/k?consistent=false"), "v").await;
        assert_eq!(
            (queued.status, queued.json["write"].as_str()),
            (202, Some("queued"))
        );
    }
    group.start(leader).await;
    assert_eq!(group.ask(last, "GET", "/v1/kv/k", "").await.json["revision"], 2);
}

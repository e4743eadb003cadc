//! What clients expect of any HTTP server (RFC 9110 and 9113), on real sockets.

#![expect(clippy::unwrap_used, reason = "what fails here fails the test")]

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use futures::stream;
use http_body_util::{BodyExt as _, Empty, Full, StreamBody};
use hyper::body::{Body, Frame};
use hyper::client::conn::http2;
use hyper::{Request, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::support::{Group, VALUE_BYTES_MAX, connect, patient};

/// A raw HTTP/1.1 response: the status, the headers by lowercase name, and the body.
struct Raw {
    status: u16,
    fields: BTreeMap<String, String>,
    body: Vec<u8>,
}

/// Sends a request, and reads until the member closes the connection.
async fn ask(group: &Group, method: &str, path: &str) -> Raw {
    let mut stream = connect(group.address(0)).await;
    let path = patient(path);
    let request = format!("{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    let end = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap();
    let head = String::from_utf8(answer[..end].to_vec()).unwrap();
    let (line, fields) = head.split_once("\r\n").unwrap();
    let fields = fields.split("\r\n").map(|field| {
        let (name, value) = field.split_once(": ").unwrap();
        (name.to_lowercase(), value.to_owned())
    });
    Raw {
        status: line.split(' ').nth(1).unwrap().parse().unwrap(),
        fields: fields.filter(|(name, _)| name != "date").collect(),
        body: answer[end + 4..].to_vec(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn head_is_answered_as_get_and_a_405_says_what_is_taken() {
    let group = Group::of_three().await;
    assert!(group.ask(0, "PUT", "/v1/kv/k", "value").await.valid());
    for path in [
        "/v1/kv/k",
        "/v1/kv/k?raw=true",
        "/v1/kv/absent?raw=true",
        "/v1/kv/%zz",
        "/v1/kv",
        "/v1/outbox",
        "/v1/openapi.json",
    ] {
        let (get, head) = (ask(&group, "GET", path).await, ask(&group, "HEAD", path).await);
        assert_eq!((head.status, &head.fields), (get.status, &get.fields), "{path}");
        assert!(head.body.is_empty() && !get.body.is_empty(), "{path}");
    }
    // Streams never end, so HEAD returns only their headers, and adds no subscriber.
    for path in ["/v1/watch/", "/v1/bus/a/subscribe"] {
        let head = ask(&group, "HEAD", path).await;
        assert_eq!((head.status, head.body.len()), (200, 0), "{path}");
        assert_eq!(head.fields["content-type"], "text/event-stream");
        // nginx would hold the events back.
        assert_eq!(head.fields["x-accel-buffering"], "no");
    }
    for (method, path, allow) in [
        ("PATCH", "/v1/kv/k", "GET, HEAD, PUT, DELETE"),
        ("POST", "/v1/kv", "GET, HEAD, DELETE"),
        ("HEAD", "/v1/txn", "POST"),
        ("POST", "/v1/openapi.json", "GET, HEAD"),
    ] {
        let refused = ask(&group, method, path).await;
        assert_eq!(
            (refused.status, refused.fields["allow"].as_str()),
            (405, allow),
            "{path}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn values_are_read_as_they_were_stored() {
    let group = Group::of_three().await;
    let stored = over_http2(
        &group,
        "PUT",
        "/v1/kv/k",
        Full::new(Bytes::from_static(&[0xff, 0])),
    )
    .await;
    assert_eq!(stored.0, StatusCode::OK, "{stored:?}");
    let value = ask(&group, "GET", "/v1/kv/k?raw=true").await;
    assert_eq!((value.status, &value.body[..]), (200, &[0xff, 0][..]));
    assert_eq!(value.fields["content-type"], "application/octet-stream");
    let absent = ask(&group, "GET", "/v1/kv/absent?raw").await;
    assert_eq!(absent.status, 404);
}

/// Sends one request over a connection of HTTP/2.
async fn over_http2<B>(group: &Group, method: &str, path: &str, body: B) -> (StatusCode, Bytes)
where
    B: Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static,
{
    let stream = TokioIo::new(connect(group.address(0)).await);
    let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    let request = Request::builder()
        .method(method)
        .uri(format!("http://{}{}", group.address(0), patient(path)))
        .body(body)
        .unwrap();
    let answered = async {
        let answer = sender.send_request(request).await.unwrap();
        let status = answer.status();
        (status, answer.into_body().collect().await.unwrap().to_bytes())
    };
    tokio::select! {
        answer = answered => answer,
        ended = connection => panic!("the connection ended: {ended:?}"),
    }
}

/// A body whose length its sender does not know.
fn streamed(pieces: Vec<Bytes>) -> impl Body<Data = Bytes, Error = Infallible> + Send + Unpin + 'static {
    StreamBody::new(stream::iter(
        pieces.into_iter().map(|piece| Ok(Frame::data(piece))),
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_need_no_length_over_http2() {
    let group = Group::of_three().await;
    let half = Bytes::from(vec![b'x'; VALUE_BYTES_MAX / 2]);
    for (key, pieces, status) in [
        ("short", vec![Bytes::from_static(b"hello")], 200),
        ("empty", Vec::new(), 200),
        ("largest", vec![half.clone(), half.clone()], 200),
        ("beyond", vec![half.clone(), half.clone(), half.clone()], 413),
    ] {
        let bytes: Bytes = pieces.concat().into();
        let path = format!("/v1/kv/{key}");
        let put = over_http2(&group, "PUT", &path, streamed(pieces)).await;
        assert_eq!(put.0.as_u16(), status, "{key}: {put:?}");
        if status == 200 {
            let got = over_http2(&group, "GET", &format!("{path}?raw=true"), Empty::new()).await;
            assert_eq!(got, (StatusCode::OK, bytes), "{key}");
        }
    }
    let head = over_http2(&group, "HEAD", "/v1/kv/short", Empty::new()).await;
    assert_eq!(head, (StatusCode::OK, Bytes::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_of_a_prefix_are_removed_so_many_at_a_time() {
    let group = Group::of_three().await;
    let sets = |from: usize| {
        let sets: Vec<_> = (from..from + 65)
            .map(|number| format!(r#"{{"set":"p/{number:03}","value":"x"}}"#))
            .collect();
        format!(r#"{{"then":[{}]}}"#, sets.join(","))
    };
    for from in [0, 65] {
        assert!(group.ask(0, "POST", "/v1/txn", &sets(from)).await.valid());
    }
    assert!(group.ask(0, "PUT", "/v1/kv/q", "stays").await.valid());
    let session = group.ask(0, "POST", "/v1/sessions", "").await.json["session"].clone();
    let numbered = format!("/v1/kv?prefix=p/&session={session}&seq=1");
    // A copy of a request answers what the first one did.
    for number in [1, 2] {
        let some = group.ask(number, "DELETE", &numbered, "").await;
        assert_eq!(
            (some.valid(), &some.json["deleted"]),
            (true, &128.into()),
            "{some:?}"
        );
    }
    let last = group.ask(0, "DELETE", "/v1/kv?prefix=p/", "").await;
    assert_eq!(
        (&last.json["deleted"], last.json.get("more")),
        (&2.into(), None),
        "{last:?}"
    );
    let none = group.ask(0, "DELETE", "/v1/kv?prefix=p/", "").await;
    assert_eq!(
        (none.status, none.valid(), &none.json["deleted"]),
        (200, false, &0.into())
    );
    assert_eq!(group.ask(0, "DELETE", "/v1/kv", "").await.status, 400);
    assert_eq!(group.ask(0, "GET", "/v1/kv/q", "").await.value(), "stays");
}

#[tokio::test(flavor = "multi_thread")]
async fn client_over_the_connection_limit_is_refused() {
    let group = Group::of_three().await;
    let mut others = Vec::new();
    let refused = loop {
        let answer = group.ask(0, "GET", "/v1/kv/k", "").await;
        if answer.status != 200 {
            break answer;
        }
        others.push(connect(group.address(0)).await);
    };
    assert_eq!((refused.status, refused.closes), (503, true), "{refused:?}");
    assert!(refused.error().contains("connectionsMax"), "{refused:?}");
    others.clear();
    crate::support::eventually("there is a place again", async || {
        group.ask(0, "GET", "/v1/kv/k", "").await.status == 200
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_show_the_description() {
    let group = Group::of_three().await;
    let answer = group.ask(0, "GET", "/v1/openapi.json", "").await;
    assert_eq!(answer.status, 200);
    let description = include_str!("../../../../../../docs/openapi.json");
    assert_eq!(
        answer.json,
        serde_json::from_str::<serde_json::Value>(description).unwrap()
    );
}

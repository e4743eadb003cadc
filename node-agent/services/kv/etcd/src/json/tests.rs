//! JSON as clients send it and as the gateway returns it, mostly the examples from etcd's documentation.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::etcdserverpb::event::EventType;
use crate::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::etcdserverpb::request_op::Request;
use crate::etcdserverpb::response_op::Response;
use crate::etcdserverpb::watch_create_request::FilterType;
use crate::etcdserverpb::watch_request::RequestUnion;
use crate::etcdserverpb::*;

/// Asserts that the JSON parses to the message, and that the message serializes to the JSON.
fn same<M: Message + PartialEq + std::fmt::Debug>(message: &M, json: &str) {
    assert_eq!(write(message), json);
    assert_eq!(read::<M>(json.as_bytes()).unwrap(), *message, "{json}");
}

fn request<M: Message>(json: &str) -> M {
    read(json.as_bytes()).unwrap_or_else(|error| panic!("{json}: {error}"))
}

fn refused<M: Message + std::fmt::Debug>(json: &str) -> String {
    let read = read::<M>(json.as_bytes());
    read.expect_err(json).to_string()
}

fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        cluster_id: 12585971608760269493,
        member_id: 13847567121247652255,
        revision,
        raft_term: 3,
    })
}

fn foo() -> KeyValue {
    KeyValue {
        key: "foo".into(),
        create_revision: 2,
        mod_revision: 2,
        version: 1,
        value: "bar".into(),
        lease: 0,
    }
}

#[test]
fn keys_are_written_and_read() {
    let put = PutRequest {
        key: "foo".into(),
        value: "bar".into(),
        ..Default::default()
    };
    same(&put, r#"{"key":"Zm9v","value":"YmFy"}"#);
    let written = PutResponse {
        header: header(2),
        prev_kv: None,
    };
    let text = r#"{"header":{"cluster_id":"12585971608760269493","member_id":"13847567121247652255","revision":"2","raft_term":"3"}}"#;
    same(&written, text);

    let range = request::<RangeRequest>(r#"{"key": "Zm9v", "range_end": "Zm9w"}"#);
    assert_eq!((&*range.key, &*range.range_end), (&b"foo"[..], &b"fop"[..]));
    let found = RangeResponse {
        header: None,
        kvs: vec![foo(), KeyValue::default()],
        more: true,
        count: 3,
    };
    let text = r#"{"kvs":[{"key":"Zm9v","create_revision":"2","mod_revision":"2","version":"1","value":"YmFy"},{}],"more":true,"count":"3"}"#;
    same(&found, text);
}

#[test]
fn transactions_have_their_operations_as_members() {
    let put = r#"{"compare":[{"target":"CREATE","key":"Zm9v","createRevision":"2"}],
        "success":[{"requestPut":{"key":"Zm9v","value":"YmFy"}}]}"#;
    let compare = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: "foo".into(),
        range_end: "".into(),
        target_union: Some(TargetUnion::CreateRevision(2)),
    };
    let operation = Request::RequestPut(PutRequest {
        key: "foo".into(),
        value: "bar".into(),
        ..Default::default()
    });
    let transaction = TxnRequest {
        compare: vec![compare],
        success: vec![RequestOp {
            request: Some(operation),
        }],
        failure: vec![],
    };
    assert_eq!(request::<TxnRequest>(put), transaction);

    let done = Response::ResponsePut(PutResponse {
        header: Some(ResponseHeader {
            revision: 3,
            ..Default::default()
        }),
        prev_kv: None,
    });
    let answer = TxnResponse {
        header: None,
        succeeded: true,
        responses: vec![ResponseOp { response: Some(done) }],
    };
    same(
        &answer,
        r#"{"succeeded":true,"responses":[{"response_put":{"header":{"revision":"3"}}}]}"#,
    );
}

/// A comparison with 0 asks whether a key is absent.
#[test]
fn chosen_fields_are_kept_with_their_default_value() {
    let absent = Compare {
        target: CompareTarget::Create.into(),
        key: "foo".into(),
        target_union: Some(TargetUnion::CreateRevision(0)),
        ..Default::default()
    };
    same(
        &absent,
        r#"{"target":"CREATE","key":"Zm9v","create_revision":"0"}"#,
    );
    let list = WatchRequest {
        request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})),
    };
    same(&list, r#"{"progress_request":{}}"#);
}

#[test]
fn watches_send_events() {
    let watch = request::<WatchRequest>(r#"{"create_request": {"key":"Zm9v", "filters": ["NODELETE", 0]} }"#);
    let created = WatchCreateRequest {
        key: "foo".into(),
        filters: vec![FilterType::Nodelete.into(), FilterType::Noput.into()],
        ..Default::default()
    };
    assert_eq!(watch.request_union, Some(RequestUnion::CreateRequest(created)));
    let event = |kind: EventType, kv| Event {
        r#type: kind.into(),
        kv: Some(kv),
        prev_kv: None,
    };
    let removed = KeyValue {
        key: "foo".into(),
        mod_revision: 3,
        ..Default::default()
    };
    let answer = WatchResponse {
        events: vec![event(EventType::Put, foo()), event(EventType::Delete, removed)],
        ..Default::default()
    };
    let text = r#"{"events":[{"kv":{"key":"Zm9v","create_revision":"2","mod_revision":"2","version":"1","value":"YmFy"}},{"type":"DELETE","kv":{"key":"Zm9v","mod_revision":"3"}}]}"#;
    same(&answer, text);
}

#[test]
fn leases_are_numbers_or_strings() {
    let lease = LeaseGrantRequest {
        ttl: 60,
        id: 7587862094123456789,
    };
    same(&lease, r#"{"TTL":"60","ID":"7587862094123456789"}"#);
    for json in [
        r#"{"TTL":60,"ID":7587862094123456789}"#,
        r#"{"TTL":6.0e1,"ID":"7587862094123456789"}"#,
    ] {
        assert_eq!(request::<LeaseGrantRequest>(json), lease);
    }
    let left = LeaseTimeToLiveResponse {
        ttl: -1,
        keys: vec!["foo".into(), "".into()],
        ..Default::default()
    };
    same(&left, r#"{"TTL":"-1","keys":["Zm9v",""]}"#);
}

#[test]
fn readers_take_what_the_gateway_takes() {
    // Both alphabets, with and without padding, and with line ends.
    for key in ["+/8=", "-_8=", "+/8", "-_8", "+/8=\\n", "+/9"] {
        let range = request::<RangeRequest>(&format!(r#"{{"key":"{key}"}}"#));
        assert_eq!(*range.key, [0xfb, 0xff], "{key}");
    }
    let sorted = r#"{"sort_order":2,"sortTarget":"MOD","keys_only":null,"unknown":[{"a":1}]}"#;
    let range = request::<RangeRequest>(sorted);
    assert_eq!(
        (range.sort_order(), range.sort_target()),
        (SortOrder::Descend, SortTarget::Mod)
    );
    assert_eq!(
        request::<RangeRequest>(r#"{"sort_order":"UNKNOWN"}"#),
        RangeRequest::default()
    );
    assert_eq!(request::<RangeRequest>(" "), RangeRequest::default());
    let member = request::<MemberAddRequest>(r#"{"peerURLs":["http://10.0.0.1:2380"],"isLearner":true}"#);
    assert_eq!(
        (&*member.peer_urls[0], member.is_learner),
        ("http://10.0.0.1:2380", true)
    );
}

#[test]
fn readers_refuse_what_the_gateway_refuses() {
    for json in [
        "null",
        "[]",
        r#"{"key":"#,
        r#"{"key":1}"#,
        r#"{"key":"Zm9v=","limit":1}"#,
        r#"{"key":"+_8="}"#,
        r#"{"limit":1.5}"#,
        r#"{"limit":" 1"}"#,
        r#"{"limit":"\"1\""}"#,
        r#"{"limit":9223372036854775808}"#,
        r#"{"keys_only":"true"}"#,
        r#"{"sort_order":"1","sort_order":"1"}"#,
        r#"{"range_end":"","rangeEnd":""}"#,
    ] {
        refused::<RangeRequest>(json);
    }
    let two = r#"{"success":[{"request_range":{},"request_put":{}}]}"#;
    assert!(
        refused::<TxnRequest>(two)
            .starts_with("the field request_put conflicts with an earlier field of its oneof")
    );
    refused::<TxnRequest>(r#"{"success":[null]}"#);
    refused::<TxnRequest>(&r#"{"success":[{"request_txn":"#.repeat(100_000));
}

#[test]
fn streams_are_read_message_by_message() {
    let fields = LeaseKeepAliveRequest::fields();
    let mut json = &br#"{"ID":"1"} {"ID":2} {"ID""#[..];
    let mut next = || to_protobuf(fields, &mut json);
    assert_eq!(next().unwrap(), Some(vec![8, 1]));
    assert_eq!(next().unwrap(), Some(vec![8, 2]));
    assert!(next().unwrap_err().is_eof());
    assert_eq!(to_protobuf(fields, &mut &b" \n"[..]).unwrap(), None);
}

#[test]
fn bytes_that_are_no_message_are_not_written() {
    let fields = TxnRequest::fields();
    assert_eq!(from_protobuf(fields, &[]).as_deref(), Some("{}"));
    for protobuf in [&[0xff][..], &[10], &[10, 5, 1], &[8, 1], &[13, 0, 0, 0, 0]] {
        assert_eq!(from_protobuf(fields, protobuf), None, "{protobuf:?}");
    }
    let mut nested = Vec::new();
    for number in [2, 4].repeat(DEPTH_MAX) {
        let inner = std::mem::take(&mut nested);
        encode_bytes(number, &inner, &mut nested);
    }
    assert_eq!(from_protobuf(RequestOp::fields(), &nested), None);
}

fn any_bytes() -> impl Strategy<Value = bytes::Bytes> {
    prop::collection::vec(any::<u8>(), 0..9).prop_map(Into::into)
}

prop_compose! {
    fn key_value()(
        key in any_bytes(),
        value in any_bytes(),
        (create_revision, mod_revision, version, lease) in any::<(i64, i64, i64, i64)>(),
    ) -> KeyValue {
        KeyValue { key, create_revision, mod_revision, version, value, lease }
    }
}

fn request_op() -> impl Strategy<Value = RequestOp> {
    let put = (any_bytes(), any_bytes(), any::<(i64, bool, bool)>()).prop_map(
        |(key, value, (lease, prev_kv, ignore_value))| {
            Request::RequestPut(PutRequest {
                key,
                value,
                lease,
                prev_kv,
                ignore_value,
                ignore_lease: false,
            })
        },
    );
    let range = (any_bytes(), any::<(i64, i64)>(), 0..4).prop_map(|(key, (limit, revision), sort_order)| {
        Request::RequestRange(RangeRequest {
            key,
            limit,
            revision,
            sort_order,
            ..Default::default()
        })
    });
    let request = prop_oneof![put, range].prop_recursive(3, 12, 3, |inner| {
        let operation = inner.prop_map(|request| RequestOp {
            request: Some(request),
        });
        prop::collection::vec(operation, 0..4).prop_map(|success| {
            Request::RequestTxn(TxnRequest {
                success,
                ..Default::default()
            })
        })
    });
    prop::option::of(request).prop_map(|request| RequestOp { request })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(3600), ..ProptestConfig::default() })]

    #[test]
    fn what_is_written_is_read_back(
        failure in prop::collection::vec(request_op(), 0..4),
        kvs in prop::collection::vec(key_value(), 0..4),
        (member_id, hash) in any::<(u64, u32)>(),
        cancel_reason: String,
    ) {
        let transaction = TxnRequest { failure, ..Default::default() };
        prop_assert_eq!(&read::<TxnRequest>(write(&transaction).as_bytes()).unwrap(), &transaction);
        let event = |kv| Event { kv: Some(kv), ..Default::default() };
        let events = kvs.into_iter().map(event).collect();
        let watch = WatchResponse { cancel_reason, events, ..Default::default() };
        prop_assert_eq!(&read::<WatchResponse>(write(&watch).as_bytes()).unwrap(), &watch);
        let header = Some(ResponseHeader { member_id, ..Default::default() });
        let hash = HashResponse { header, hash };
        prop_assert_eq!(&read::<HashResponse>(write(&hash).as_bytes()).unwrap(), &hash);
    }
}

//! etcd's API beside HTTP, on real sockets: both have the same keys.

#![expect(clippy::unwrap_used, reason = "what fails here fails the test")]

use std::fs;

use crate::support::AccessFiles;
use etcd_api::Error;
use etcd_api::etcdserverpb::auth_client::AuthClient;
use etcd_api::etcdserverpb::kv_client::KvClient;
use etcd_api::etcdserverpb::lease_client::LeaseClient;
use etcd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use etcd_api::etcdserverpb::watch_client::WatchClient;
use etcd_api::etcdserverpb::watch_request::RequestUnion;
use etcd_api::etcdserverpb::{
    AuthenticateRequest, CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    PutRequest, RangeRequest, StatusRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
    WatchResponse,
};
use etcd_api::v3electionpb::CampaignRequest;
use etcd_api::v3electionpb::election_client::ElectionClient;
use etcd_api::v3lockpb::lock_client::LockClient;
use etcd_api::v3lockpb::{LockRequest, UnlockRequest};
use futures::{StreamExt as _, stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};

use crate::support::{Events, Group, eventually, within};

async fn channel(group: &Group, number: usize) -> Channel {
    // A member that was just started may not listen yet.
    crate::support::connect(group.address(number)).await;
    let endpoint = Channel::from_shared(format!("http://{}", group.address(number)));
    endpoint.unwrap().connect().await.unwrap()
}

fn put(key: &'static str, value: &'static str) -> PutRequest {
    PutRequest {
        key: key.into(),
        value: value.into(),
        ..PutRequest::default()
    }
}

fn range(key: &'static str) -> RangeRequest {
    RangeRequest {
        key: key.into(),
        ..RangeRequest::default()
    }
}

/// Watches the keys from one on, and sends what else is asked.
async fn watch(
    channel: &Channel,
    requests: impl IntoIterator<Item = RequestUnion>,
) -> Streaming<WatchResponse> {
    let requests: Vec<_> = requests
        .into_iter()
        .map(|request| WatchRequest {
            request_union: Some(request),
        })
        .collect();
    let watching = WatchClient::new(channel.clone())
        .watch(stream::iter(requests))
        .await;
    watching.unwrap().into_inner()
}

fn all_from(start_revision: i64) -> RequestUnion {
    RequestUnion::CreateRequest(WatchCreateRequest {
        range_end: vec![0].into(),
        start_revision,
        prev_kv: true,
        ..WatchCreateRequest::default()
    })
}

/// Reads events from a watch: each one's type, key, value and previous value.
async fn told(answers: &mut Streaming<WatchResponse>, events: usize) -> Vec<(i32, String, String, String)> {
    let mut told = Vec::new();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    while told.len() < events {
        let answer = answers.message().await.unwrap().unwrap();
        assert!(!answer.canceled, "{answer:?}");
        for event in answer.events {
            let (now, before) = (event.kv.unwrap(), event.prev_kv.unwrap_or_default());
            told.push((
                event.r#type,
                text(&now.key),
                text(&now.value),
                text(&before.value),
            ));
        }
    }
    told
}

#[tokio::test(flavor = "multi_thread")]
async fn both_apis_read_watch_and_lease_the_same_keys() {
    let group = Group::of_three().await;
    assert!(group.ask(0, "PUT", "/v1/kv/before", "1").await.valid());
    let (one, other) = (channel(&group, 0).await, channel(&group, 1).await);
    let mut keys = KvClient::new(one.clone());
    // What was stored before the first call of this API counts as written once.
    let before = keys.range(range("before")).await.unwrap().into_inner();
    let before = &before.kvs[0];
    assert_eq!(before.version, 1);
    assert_eq!(before.create_revision, before.mod_revision);
    let first = keys
        .put(put("a", "1"))
        .await
        .unwrap()
        .into_inner()
        .header
        .unwrap();
    let mut answers = watch(&other, [all_from(first.revision)]).await;
    assert!(answers.message().await.unwrap().unwrap().created);
    assert!(group.ask(2, "PUT", "/v1/kv/a", "2").await.valid());
    let body = r#"{"then":[{"set":"b","value":"3"},{"delete":"a"}]}"#;
    let together = group.ask(2, "POST", "/v1/txn", body).await;
    assert!(together.valid(), "{together:?}");
    let event = |kind, key: &str, now: &str, before: &str| (kind, key.into(), now.into(), before.into());
    assert_eq!(
        told(&mut answers, 4).await,
        [
            event(0, "a", "1", ""),
            event(0, "a", "2", "1"),
            event(0, "b", "3", ""),
            event(1, "a", "", "2"),
        ]
    );
    // A lease of one API holds keys of the other.
    let grant = LeaseGrantRequest { ttl: 600, id: 77 };
    LeaseClient::new(other.clone()).lease_grant(grant).await.unwrap();
    assert!(group.ask(0, "PUT", "/v1/kv/leased?lease=77", "4").await.valid());
    assert_eq!(
        keys.range(range("leased")).await.unwrap().into_inner().kvs[0].lease,
        77
    );
    // HTTP shows keys that are no text in base64.
    let raw = PutRequest {
        key: vec![0xff, 0].into(),
        ..put("", "5")
    };
    keys.put(raw).await.unwrap();
    let listed = group.ask(1, "GET", "/v1/kv?after=leased", "").await;
    let row = &listed.json["items"][0];
    assert_eq!(
        (&row["key"], &row["keyEncoding"]),
        (&"/wA=".into(), &"base64".into())
    );
}

/// Patroni watches from the revision that it has just read, and waits for ever if that is refused.
#[tokio::test(flavor = "multi_thread")]
async fn what_was_read_first_can_be_watched_from_its_own_revision() {
    let group = Group::of_three().await;
    let channel = channel(&group, 0).await;
    let mut keys = KvClient::new(channel.clone());
    for value in ["1", "2"] {
        assert!(group.ask(0, "PUT", "/v1/kv/a", value).await.valid());
    }
    let read = keys.range(range("a")).await.unwrap().into_inner();
    let mut answers = watch(&channel, [all_from(read.header.unwrap().revision)]).await;
    assert!(answers.message().await.unwrap().unwrap().created);
    keys.put(put("a", "3")).await.unwrap();
    let event = |now: &str, before: &str| (0, "a".into(), now.into(), before.into());
    assert_eq!(told(&mut answers, 1).await, [event("2", "")]);
    assert_eq!(told(&mut answers, 1).await, [event("3", "2")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_serializable_read_showed_first_can_be_watched_after_further_writes() {
    let group = Group::of_three().await;
    let channel = channel(&group, group.leader().await).await;
    let here = RangeRequest {
        serializable: true,
        ..range("a")
    };
    let empty = KvClient::new(channel.clone()).range(here).await.unwrap();
    assert_eq!(empty.into_inner().header.unwrap().revision, 1);
    for value in ["1", "2"] {
        assert!(group.ask(0, "PUT", "/v1/kv/a", value).await.valid());
    }
    let mut answers = watch(&channel, [all_from(1)]).await;
    let values = told(&mut answers, 2).await.into_iter().map(|event| event.2);
    assert_eq!(values.collect::<Vec<_>>(), ["1", "2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_and_elections_store_nothing_larger_than_a_put() {
    let group = Group::of_three().await;
    let large = "dnZ2".repeat(crate::support::VALUE_BYTES_MAX / 3 + 1);
    for (path, body) in [
        (
            "kv/txn",
            format!(r#"{{"success":[{{"request_put":{{"key":"YQ==","value":"{large}"}}}}]}}"#),
        ),
        (
            "election/proclaim",
            format!(r#"{{"leader":{{"key":"{large}"}},"value":"YQ=="}}"#),
        ),
    ] {
        let refused = group.ask(0, "POST", &format!("/v3/{path}"), &body).await;
        assert_eq!(refused.json["message"], Error::RequestTooLarge.text(), "{path}");
    }
}

const KEYS: u8 = 40;

/// Starts a group with [`KEYS`] values that are too large for one watch response, and connects to a member.
async fn with_large_values() -> (Group, Channel) {
    let mut group = Group::of_three().await;
    group.quota_bytes = 64 << 20;
    // The leader's quota determines how much MVCC history is kept.
    for number in 0..3 {
        group.stop(number).await;
        group.start(number).await;
    }
    let channel = channel(&group, 0).await;
    for key in 0..KEYS {
        let large = PutRequest {
            key: vec![key].into(),
            value: vec![0; 60_000].into(),
            ..PutRequest::default()
        };
        KvClient::new(channel.clone()).put(large).await.unwrap();
    }
    (group, channel)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_revision_comes_in_fragments_only_to_who_asks_for_them() {
    let (_group, channel) = with_large_values().await;
    let all = DeleteRangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        prev_kv: false,
    };
    let removed = KvClient::new(channel.clone()).delete_range(all).await;
    let start_revision = removed.unwrap().into_inner().header.unwrap().revision;
    for (fragment, expected) in [(false, &[40][..]), (true, &[17, 17, 6])] {
        let request = RequestUnion::CreateRequest(WatchCreateRequest {
            range_end: vec![0].into(),
            start_revision,
            prev_kv: true,
            fragment,
            ..WatchCreateRequest::default()
        });
        let mut answers = watch(&channel, [request]).await;
        assert!(answers.message().await.unwrap().unwrap().created);
        let (mut events, mut has_more) = (Vec::new(), true);
        while has_more {
            let answer = answers.message().await.unwrap().unwrap();
            events.push(answer.events.len());
            has_more = answer.fragment;
        }
        assert_eq!(events, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_store_raises_its_alarm_until_something_is_deleted() {
    let group = Group::of_three().await;
    let channel = channel(&group, 0).await;
    let alarms = async || group.ask(0, "POST", "/v3/maintenance/alarm", "{}").await.json["alarms"].clone();
    let (mut keys, mut key) = (KvClient::new(channel), 0_u8);
    for bytes in [60_000, 5_000, 500] {
        let refused = loop {
            key += 1;
            let put = PutRequest {
                key: vec![key].into(),
                value: vec![0; bytes].into(),
                ..PutRequest::default()
            };
            if let Err(refused) = keys.put(put).await {
                break refused;
            }
        };
        assert_eq!(refused.message(), Error::NoSpace.text());
    }
    assert_eq!(alarms().await[0]["alarm"], "NOSPACE");
    let first = DeleteRangeRequest {
        key: vec![1].into(),
        ..DeleteRangeRequest::default()
    };
    keys.delete_range(first).await.unwrap();
    assert!(alarms().await.is_null());
    keys.put(put("a", "1")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn previous_values_count_for_the_size_of_a_watchs_answer() {
    let (_group, channel) = with_large_values().await;
    let (mut keys, mut deletions) = (KvClient::new(channel.clone()), Vec::new());
    for key in 0..KEYS {
        let one = DeleteRangeRequest {
            key: vec![key].into(),
            ..DeleteRangeRequest::default()
        };
        deletions.push(keys.delete_range(one).await.unwrap().into_inner().header.unwrap());
    }
    let mut answers = watch(&channel, [all_from(deletions[0].revision)]).await;
    assert!(answers.message().await.unwrap().unwrap().created);
    let events = answers.message().await.unwrap().unwrap().events.len();
    assert!((1..KEYS.into()).contains(&events), "{events} events");
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_that_catches_up_names_only_revisions_that_it_has_sent() {
    let (_group, channel) = with_large_values().await;
    let mut answers = watch(&channel, [all_from(1)]).await;
    assert!(answers.message().await.unwrap().unwrap().created);
    for _ in 0..KEYS {
        let answer = answers.message().await.unwrap().unwrap();
        let last = answer.events.last().unwrap().kv.as_ref().unwrap();
        assert_eq!(answer.header.unwrap().revision, last.mod_revision);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_were_made_together_have_one_id_over_http() {
    let group = Group::of_three().await;
    let channel = channel(&group, 0).await;
    let mut keys = KvClient::new(channel.clone());
    for key in ["a", "b"] {
        keys.put(put(key, "1")).await.unwrap();
    }
    let all = DeleteRangeRequest {
        key: "a".into(),
        range_end: vec![0].into(),
        prev_kv: false,
    };
    let removed = keys.delete_range(all).await.unwrap().into_inner();
    assert_eq!(removed.deleted, 2);
    let revision = removed.header.unwrap().revision;
    let mut told = Events::of(group.address(0), &format!("/v1/watch/?from={revision}"), "").await;
    // A client that disconnects between the two changes resumes from the previous revision.
    assert_eq!(told.next("id: ").await, (revision - 1).to_string());
    assert_eq!(told.data().await["key"], "a");
    assert_eq!(told.next("id: ").await, revision.to_string());
    assert_eq!(told.data().await["key"], "b");
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_end_when_what_they_wait_for_is_compacted_and_tell_their_progress() {
    let group = Group::of_three().await;
    let channel = channel(&group, 2).await;
    let mut keys = KvClient::new(channel.clone());
    let mut revision = 0;
    for value in ["1", "2", "3"] {
        revision = keys
            .put(put("a", value))
            .await
            .unwrap()
            .into_inner()
            .header
            .unwrap()
            .revision;
    }
    let compaction = CompactionRequest {
        revision,
        physical: true,
    };
    keys.compact(compaction).await.unwrap();
    let old = keys.range(RangeRequest {
        revision: revision - 1,
        ..range("a")
    });
    assert_eq!(old.await.unwrap_err().code(), Code::OutOfRange);
    eventually("the member has compacted", async || {
        let mut answers = watch(&channel, [all_from(revision - 1)]).await;
        assert!(answers.message().await.unwrap().unwrap().created);
        let ended = answers.message().await.unwrap().unwrap();
        ended.canceled && ended.compact_revision == revision
    })
    .await;
    let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
    let mut answers = watch(&channel, [all_from(revision), progress]).await;
    assert!(answers.message().await.unwrap().unwrap().created);
    assert_eq!(told(&mut answers, 1).await.len(), 1);
    let progress = answers.message().await.unwrap().unwrap();
    assert_eq!((progress.watch_id, progress.events.len()), (-1, 0));
    assert_eq!(progress.header.unwrap().revision, revision);
}

/// Stores a value; its revision.
async fn store(channel: &Channel, key: &'static str, value: &'static str) -> i64 {
    let stored = KvClient::new(channel.clone()).put(put(key, value)).await;
    stored.unwrap().into_inner().header.unwrap().revision
}

async fn grant(channel: &Channel, id: i64) {
    let grant = LeaseGrantRequest { ttl: 600, id };
    LeaseClient::new(channel.clone())
        .lease_grant(grant)
        .await
        .unwrap();
}

/// A client resumes after the revision of the last progress, and would get events twice.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_behind_a_watch_tells_no_progress() {
    let group = Group::of_three().await;
    let channel = channel(&group, 0).await;
    let seen_elsewhere = store(&channel, "a", "1").await + 1;
    let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
    // The response to the second watch proves that the member has processed the progress request.
    let resume = all_from(seen_elsewhere + 1);
    let mut answers = watch(&channel, [resume.clone(), progress, resume]).await;
    for _ in 0..2 {
        assert!(answers.message().await.unwrap().unwrap().created);
    }
    store(&channel, "a", "2").await;
    let progress = answers.message().await.unwrap().unwrap();
    assert_eq!(
        (progress.watch_id, progress.header.unwrap().revision),
        (-1, seen_elsewhere)
    );
}

/// After `no leader`, etcd's client gives its watches and leases up instead of asking another member.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_stops_says_so_to_watches_and_renewals() {
    let group = Group::of_three().await;
    let channel = channel(&group, 1).await;
    let mut answers = watch(&channel, [all_from(0)]).await;
    assert!(answers.message().await.unwrap().unwrap().created);
    let renewals = LeaseClient::new(channel)
        .lease_keep_alive(stream::pending())
        .await;
    let mut renewals = renewals.unwrap().into_inner();
    group.begin_stop(1).await;
    for ended in [
        answers.message().await.unwrap_err(),
        renewals.message().await.unwrap_err(),
    ] {
        assert_eq!(ended.message(), Error::Stopped.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_shows_the_write_that_it_has_answered() {
    let group = Group::of_three().await;
    let channel = channel(&group, (group.leader().await + 1) % 3).await;
    for _ in 0..300 {
        let revision = store(&channel, "a", "1").await;
        let here = RangeRequest {
            serializable: true,
            ..range("a")
        };
        let read = KvClient::new(channel.clone()).range(here).await;
        assert_eq!(read.unwrap().into_inner().header.unwrap().revision, revision);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn renewals_of_one_stream_share_log_entries_and_keep_their_order() {
    let group = Group::of_three().await;
    let channel = channel(&group, group.leader().await).await;
    grant(&channel, 7).await;
    let entries = async || {
        let status = MaintenanceClient::new(channel.clone())
            .status(StatusRequest {})
            .await;
        status.unwrap().into_inner().raft_index
    };
    let before = entries().await;
    let asked = stream::iter(1..=500).map(|id| LeaseKeepAliveRequest { id });
    let answers = LeaseClient::new(channel.clone()).lease_keep_alive(asked).await;
    let mut answers = answers.unwrap().into_inner();
    for id in 1..=500 {
        let answer = answers.message().await.unwrap().unwrap();
        assert_eq!((answer.id, answer.ttl), (id, if id == 7 { 600 } else { 0 }));
    }
    assert!(entries().await - before < 250);
}

#[tokio::test(flavor = "multi_thread")]
async fn hundreds_wait_for_a_lock_on_the_connection_of_its_holder() {
    let group = Group::of_three().await;
    let channel = channel(&group, 0).await;
    futures::future::join_all((1..=200).map(|id| grant(&channel, id))).await;
    let turns = (1..=200).map(async |lease| {
        let (mut locks, name) = (LockClient::new(channel.clone()), "door".into());
        let held = locks
            .lock(LockRequest { name, lease })
            .await
            .unwrap()
            .into_inner();
        let left = locks
            .unlock(UnlockRequest { key: held.key })
            .await
            .unwrap()
            .into_inner();
        (held.header.unwrap().revision, left.header.unwrap().revision)
    });
    let mut turns = within("all turns", futures::future::join_all(turns)).await;
    turns.sort_unstable();
    assert!(turns.windows(2).all(|pair| pair[0].1 <= pair[1].0), "{turns:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_campaign_keeps_the_place_and_changes_its_value() {
    let group = Group::of_three().await;
    let channel = channel(&group, 0).await;
    grant(&channel, 1).await;
    for value in ["old", "new", "new"] {
        let campaign = CampaignRequest {
            name: "chair".into(),
            lease: 1,
            value: value.into(),
        };
        ElectionClient::new(channel.clone())
            .campaign(campaign)
            .await
            .unwrap();
    }
    let found = KvClient::new(channel).range(range("chair/1")).await;
    let place = &found.unwrap().into_inner().kvs[0];
    assert_eq!((&place.value[..], place.version), (&b"new"[..], 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_alone_is_alive_but_not_healthy() {
    let mut group = Group::of_three().await;
    for number in [1, 2] {
        group.stop(number).await;
    }
    let health = async |query: &str| {
        let request = format!("GET /health{query} HTTP/1.1\r\nHost: member\r\nConnection: close\r\n\r\n");
        group.send(0, &request).await.json["health"].clone()
    };
    eventually("it misses its leader", async || health("").await == "false").await;
    assert_eq!(health("?exclude=NOSPACE&serializable=true").await, "true");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_goes_to_who_waits_longest_and_still_waits() {
    let group = Group::of_three().await;
    let channel = channel(&group, 1).await;
    let lock = |lease| {
        let mut locks = LockClient::new(channel.clone());
        let request = LockRequest {
            name: "door".into(),
            lease,
        };
        async move { locks.lock(request).await.map(|answer| answer.into_inner().key) }
    };
    let mut leases = LeaseClient::new(channel.clone());
    for id in [1, 2, 3] {
        leases
            .lease_grant(LeaseGrantRequest { ttl: 600, id })
            .await
            .unwrap();
    }
    let first = lock(1).await.unwrap();
    let places = async || {
        let all = RangeRequest {
            range_end: "door0".into(),
            ..range("door/")
        };
        let found = KvClient::new(channel.clone()).range(all).await;
        found.unwrap().into_inner().count
    };
    let mut second = JoinSet::new();
    second.spawn(lock(2));
    eventually("the second client waits", async || places().await == 2).await;
    let mut third = JoinSet::new();
    third.spawn(lock(3));
    eventually("the third client waits", async || places().await == 3).await;
    // A client that disconnects leaves the queue.
    second.abort_all();
    eventually("the second client has left", async || places().await == 2).await;
    assert!(third.try_join_next().is_none());
    LockClient::new(channel.clone())
        .unlock(UnlockRequest { key: first })
        .await
        .unwrap();
    assert_eq!(&third.join_next().await.unwrap().unwrap().unwrap()[..], b"door/3");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_quorum_queues_puts_and_shows_them() {
    let mut group = Group::of_three().await;
    let mut keys = KvClient::new(channel(&group, 0).await);
    let stored = keys
        .put(put("a", "1"))
        .await
        .unwrap()
        .into_inner()
        .header
        .unwrap();
    for number in [1, 2] {
        group.stop(number).await;
    }
    let locally = |request| {
        let mut request = Request::new(request);
        let consistent = "false".parse().unwrap();
        request.metadata_mut().insert("quorate-consistent", consistent);
        request
    };
    let put_here = keys.put(locally(put("a", "2"))).await.unwrap();
    assert_eq!(put_here.metadata().get("quorate-remembered").unwrap(), "true");
    let body = r#"{"key":"Yg==","value":"Mw=="}"#;
    let head = "POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nConnection: close\r\nquorate-consistent: false";
    let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let (mut stream, mut answer) = (crate::support::connect(group.address(0)).await, String::new());
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.contains("quorate-remembered: true"), "{answer}");
    let reads = r#"{"success":[{"request_range":{"key":"YQ==","serializable":true}}]}"#;
    let read = group.ask(0, "POST", "/v3/kv/txn", reads).await;
    assert_eq!(read.status, 200, "{read:?}");
    let leased = PutRequest {
        lease: 5,
        ..put("c", "4")
    };
    assert_eq!(
        keys.put(locally(leased)).await.unwrap_err().code(),
        Code::InvalidArgument
    );
    let all = RangeRequest {
        range_end: vec![0].into(),
        serializable: true,
        ..range("a")
    };
    let shown = keys.range(all.clone()).await.unwrap().into_inner();
    let shown: Vec<_> = shown
        .kvs
        .iter()
        .map(|pair| (&pair.value[..], pair.mod_revision))
        .collect();
    assert_eq!(shown, [(&b"2"[..], stored.revision), (b"3", 0)]);
    // Without a quorum all other requests time out, and a write that timed out is never applied.
    let mut late = Request::new(put("a", "5"));
    late.set_timeout(std::time::Duration::from_millis(300));
    assert!(keys.put(late).await.is_err());
    for number in [1, 2] {
        group.start(number).await;
    }
    eventually("the group has both values", async || {
        let mut keys = KvClient::new(channel(&group, 1).await);
        let found = keys.range(RangeRequest {
            serializable: false,
            ..all.clone()
        });
        let found = found
            .await
            .map(|found| found.into_inner().kvs)
            .unwrap_or_default();
        let values: Vec<_> = found.iter().map(|pair| &pair.value[..]).collect();
        values == [b"2", b"3"]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn names_of_the_tokens_file_are_users() {
    const TOKEN: &str = "app-0123456789abcdef";
    let group = Group::with(|directory| {
        let tokens =
            format!(r#"{{"tokens":[{{"name":"app","token":"{TOKEN}","access":"write","prefix":"app/"}}]}}"#);
        fs::write(directory.join("tokens"), tokens).unwrap();
        AccessFiles {
            tokens: Some(directory.join("tokens")),
            tls: None,
            ..AccessFiles::default()
        }
    })
    .await;
    let channel = channel(&group, 0).await;
    let authenticate = async |name: &str, password: &str| {
        let request = AuthenticateRequest {
            name: name.to_owned(),
            password: password.to_owned(),
        };
        let answer = AuthClient::new(channel.clone()).authenticate(request).await;
        answer.map(|answer| answer.into_inner().token)
    };
    let refused = authenticate("app", "guess").await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(authenticate("other", TOKEN).await.is_err());
    let token = authenticate("app", TOKEN).await.unwrap();
    let mut keys = KvClient::new(channel.clone());
    let mut store = async |key, token: Option<&str>| -> Result<(), Status> {
        let mut request = Request::new(put(key, "1"));
        if let Some(token) = token {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        keys.put(request).await.map(drop)
    };
    assert_eq!(
        store("app/k", None).await.unwrap_err().code(),
        Code::InvalidArgument
    );
    let wrong = store("app/k", Some("wrong-0123456789abcdef")).await;
    assert_eq!(wrong.unwrap_err().code(), Code::Unauthenticated);
    assert!(store("app/k", Some(&token)).await.is_ok());
    assert_eq!(
        store("b", Some(&token)).await.unwrap_err().code(),
        Code::PermissionDenied
    );
    let listed = group.ask(0, "POST", "/v3/cluster/member/list", "{}").await;
    assert_eq!(listed.status, 200, "{listed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn revision_zero_can_be_compacted_until_a_later_one_is() {
    let group = Group::of_three().await;
    let mut keys = KvClient::new(channel(&group, 0).await);
    keys.put(put("k", "v")).await.unwrap();
    let compacted = Some(Error::Compacted.text());
    for (revision, error) in [(-1, compacted), (0, None), (2, None), (0, compacted)] {
        let physical = false;
        let done = keys.compact(CompactionRequest { revision, physical }).await;
        assert_eq!(done.as_ref().err().map(Status::message), error, "{revision}");
    }
}

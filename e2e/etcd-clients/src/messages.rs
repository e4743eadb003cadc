//! Translates requests into etcd's messages, and interprets the responses.

use std::future::ready;
use std::time::Duration;

use etcd_api::Error;
use etcd_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd_api::etcdserverpb::event::EventType;
use etcd_api::etcdserverpb::kv_client::KvClient;
use etcd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use etcd_api::etcdserverpb::request_op::Request as Op;
use etcd_api::etcdserverpb::response_op::Response as OpDone;
use etcd_api::etcdserverpb::watch_client::WatchClient;
use etcd_api::etcdserverpb::watch_request::RequestUnion;
use etcd_api::etcdserverpb::{
    self as messages, CompactionRequest, Compare, DeleteRangeRequest, HashKvRequest, KeyValue, PutRequest,
    RangeRequest, RequestOp, ResponseHeader, TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use linearizability::revisions::{Answer, Change, Event, Keys, Record, Request};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Status};
use tonic_prost::ProstCodec;

use crate::MemberConnection;

/// The prefix of these clients' keys.
const PREFIX: &str = "etcd/";
/// The end of the key range with that prefix.
const AFTER: &str = "etcd0";

/// Sends a request and returns its outcome.
pub(crate) async fn ask(connection: MemberConnection, request: &Request, time: Option<Duration>) -> Answer {
    let done = match request {
        Request::Change(change) => write(connection, change, time).await,
        Request::Read { revision, local } => read(connection, *revision, *local, time).await,
        Request::Compact { revision } => {
            let revision = signed(*revision);
            let message = CompactionRequest {
                revision,
                physical: false,
            };
            let answered = KvClient::new(connection).compact(timed(message, time)).await;
            answered.map(|answer| done(answer.into_inner().header, true, None))
        }
        Request::Watch { from } => watch(connection, *from, time.unwrap_or_default()).await,
    };
    done.unwrap_or_else(|status| refused(&status))
}

/// The hash of all keys at a revision, including those of other clients.
pub(crate) async fn hash(connection: MemberConnection, revision: u64) -> Result<u32, Status> {
    let revision = signed(revision);
    let answered = MaintenanceClient::new(connection)
        .hash_kv(HashKvRequest { revision })
        .await;
    answered.map(|answer| answer.into_inner().hash)
}

fn timed<T>(message: T, time: Option<Duration>) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    if let Some(time) = time {
        request.set_timeout(time);
    }
    request
}

/// A change of one key without conditions is a plain put, any other one a transaction.
async fn write(
    connection: MemberConnection,
    change: &Change,
    time: Option<Duration>,
) -> Result<Answer, Status> {
    let put = |key: &String| PutRequest {
        key: named(key),
        value: change.value.clone().into(),
        ..PutRequest::default()
    };
    if let ([key], [], true) = (&change.puts[..], &change.deletes[..], change.compare.is_empty()) {
        let answer = KvClient::new(connection).put(timed(put(key), time)).await?;
        return Ok(done(answer.into_inner().header, true, None));
    }
    let compared = change.compare.iter().map(|(key, revision)| Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: named(key),
        target_union: Some(TargetUnion::ModRevision(signed(*revision))),
        ..Compare::default()
    });
    let puts = change.puts.iter().map(|key| Op::RequestPut(put(key)));
    let deletes = change.deletes.iter().map(|key| {
        Op::RequestDeleteRange(DeleteRangeRequest {
            key: named(key),
            ..DeleteRangeRequest::default()
        })
    });
    let read = || Op::RequestRange(range(0, false));
    let message = TxnRequest {
        compare: compared.collect(),
        success: puts.chain(deletes).chain([read()]).map(step).collect(),
        failure: vec![step(read())],
    };
    let answer = KvClient::new(connection).txn(timed(message, time)).await?;
    Ok(transacted(answer.into_inner()))
}

/// Reads keys. The timeout picks a transaction, a stream or a plain range request, to cover all paths.
async fn read(
    connection: MemberConnection,
    revision: u64,
    local: bool,
    time: Option<Duration>,
) -> Result<Answer, Status> {
    let range = range(revision, local);
    if time.is_some_and(|time| time.as_millis() % 2 == 1) {
        return stream_range(connection, timed(range, time)).await;
    }
    let mut client = KvClient::new(connection);
    if time.is_some() && !local {
        let message = TxnRequest {
            success: vec![step(Op::RequestRange(range))],
            ..TxnRequest::default()
        };
        return Ok(transacted(client.txn(timed(message, time)).await?.into_inner()));
    }
    let answer = client.range(timed(range, time)).await?.into_inner();
    Ok(done(answer.header, true, Some(keys(answer.kvs))))
}

/// `RangeStreamResponse` of etcd 3.7.
#[derive(prost::Message)]
struct Piece {
    #[prost(message, optional, tag = "1")]
    range: Option<messages::RangeResponse>,
}

async fn stream_range(
    connection: MemberConnection,
    request: tonic::Request<RangeRequest>,
) -> Result<Answer, Status> {
    let (is_current, path) = (
        request.get_ref().revision == 0,
        PathAndQuery::from_static("/etcdserverpb.KV/RangeStream"),
    );
    let mut client = tonic::client::Grpc::new(connection);
    let pieces = client
        .server_streaming(request, path, ProstCodec::<_, Piece>::default())
        .await?
        .into_inner();
    let pieces: Vec<_> = match pieces
        .try_filter_map(|piece| ready(Ok(piece.range)))
        .try_collect()
        .await
    {
        // A compaction may overtake the stream, whichever revision it began at.
        Err(_) if is_current => return Ok(Answer::Unknown),
        pieces => pieces?,
    };
    let header = pieces.last().and_then(|last| last.header);
    let pairs = pieces.into_iter().flat_map(|piece| piece.kvs);
    Ok(done(header, true, Some(keys(pairs.collect()))))
}

/// Collects the events that arrive within `lasts`. If the member stops earlier, the events so far are still valid.
async fn watch(connection: MemberConnection, from: u64, lasts: Duration) -> Result<Answer, Status> {
    let create = WatchCreateRequest {
        key: PREFIX.into(),
        range_end: AFTER.into(),
        start_revision: signed(from),
        ..WatchCreateRequest::default()
    };
    let create = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    // etcd ends a watch whose client has no further requests.
    let requests = stream::iter([create]).chain(stream::pending());
    let mut told = WatchClient::new(connection).watch(requests).await?.into_inner();
    let mut events = Vec::new();
    let mut is_compacted = false;
    let listening = async {
        while let Ok(Some(answer)) = told.message().await {
            is_compacted = answer.compact_revision > 0;
            events.extend(answer.events.into_iter().filter_map(event));
        }
    };
    // The timeout is the normal end of the watch.
    tokio::time::timeout(lasts, listening).await.ok();
    Ok(match is_compacted {
        true => Answer::Compacted,
        false => Answer::Told(events),
    })
}

fn refused(status: &Status) -> Answer {
    let says = |error: Error| status.message() == error.text();
    match status.code() {
        _ if says(Error::Compacted) => Answer::Compacted,
        _ if says(Error::FutureRev) => Answer::Future,
        // docs/reference/etcd-api.md guarantees that these errors mean no effect.
        _ if says(Error::NoLeader) || says(Error::Timeout) || says(Error::NoSpace) => Answer::Never,
        // A member that lags behind the first login does not know the token yet.
        // One that also lags behind `AuthEnable` ignores it, and the log refuses the write, as in etcd. Clients retry both.
        _ if says(Error::InvalidAuthToken) || says(Error::UserEmpty) => Answer::Never,
        Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded | Code::Unknown => Answer::Unknown,
        // The error comes from the connection, not from the member.
        _ if std::error::Error::source(status).is_some() => Answer::Unknown,
        _ => Answer::Refused(status.to_string()),
    }
}

fn transacted(answer: TxnResponse) -> Answer {
    let read = answer.responses.into_iter().find_map(|step| match step.response {
        Some(OpDone::ResponseRange(range)) => Some(keys(range.kvs)),
        _ => None,
    });
    done(answer.header, answer.succeeded, read)
}

fn done(header: Option<ResponseHeader>, holds: bool, keys: Option<Keys>) -> Answer {
    Answer::Done {
        revision: natural(header.unwrap_or_default().revision),
        holds,
        keys,
    }
}

fn range(revision: u64, serializable: bool) -> RangeRequest {
    RangeRequest {
        key: PREFIX.into(),
        range_end: AFTER.into(),
        revision: signed(revision),
        serializable,
        ..RangeRequest::default()
    }
}

fn step(request: Op) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

fn keys(pairs: Vec<KeyValue>) -> Keys {
    let records = pairs.into_iter().map(|pair| {
        let record = Record {
            value: text(&pair.value),
            created: natural(pair.create_revision),
            modified: natural(pair.mod_revision),
            version: natural(pair.version),
        };
        (name(&pair.key), record)
    });
    records.collect()
}

fn event(event: messages::Event) -> Option<Event> {
    let is_put = event.r#type == i32::from(EventType::Put);
    let pair = event.kv?;
    Some(Event {
        revision: natural(pair.mod_revision),
        key: name(&pair.key),
        put: is_put.then(|| {
            let (created, version) = (natural(pair.create_revision), natural(pair.version));
            (text(&pair.value), created, version)
        }),
    })
}

fn named(key: &str) -> tonic::codegen::Bytes {
    format!("{PREFIX}{key}").into()
}

fn name(key: &[u8]) -> String {
    let key = text(key);
    key.strip_prefix(PREFIX).map_or(key.clone(), str::to_owned)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn natural(number: i64) -> u64 {
    u64::try_from(number).unwrap_or_default()
}

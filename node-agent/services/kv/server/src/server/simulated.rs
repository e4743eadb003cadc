//! The service without sockets, for the simulation of whole members, and the server bugs that the simulation can
//! inject. Compiled only with `--cfg simulation`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd_api::etcdserverpb::RangeRequest;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use http_body_util::{BodyExt as _, Full};
use hyper::{Request, Response, StatusCode};
use kv_api::{
    ApiResponse, Lifetime, Operation, Refusal, RequestOptions, RetrySafety, Step, Transaction, Value,
};
use kv_core::{Compacted, Event, KvState};
use prost::Message as _;
use replication::simulation::{Bug, is_planted, unix_ms};
use replication::{Replica, ServeError, Shutdown};
use tokio_util::task::TaskTracker;
use tonic::body::Body;

use super::layers::Layers;
use crate::native::{DEFAULT_TIMEOUT, NativeResponse};
use crate::requests::RequestSettings;
use crate::requests::access::Grant;
use crate::requests::deadline::Deadline;
use crate::requests::events::StreamEvent;
pub use crate::requests::history::Retention;
use crate::requests::metrics::Metrics;
use crate::requests::rows::{found, timeout};
use crate::requests::status::StatusHandle;

/// Server bugs that the simulation can inject. [`Front`] implements most, so that the production code needs few hooks.
pub const BUGS: &[Bug] = &[
    (
        "local-read",
        "A linearizable read is served from the member's local state, which may be stale.",
    ),
    (
        "ends-by-own-clock",
        "A consistent read leaves out what has expired by the reader's own clock, instead of the log's time.",
    ),
    (
        "watch-from-now",
        "A watch begins with the changes after the call, even if it is to resume at an earlier revision.",
    ),
    (
        "swap-decided-outside",
        "A swap is decided by the member that received it, and stored as a plain set.",
    ),
    (
        "transaction-in-parts",
        "The first operation of a transaction is carried out before the others.",
    ),
    (
        "timeout-without-cancel",
        "A write that timed out is not cancelled through the log, so it may still take effect.",
    ),
    (
        "lock-without-barrier",
        "A lock is granted by the member's local state, which may be stale.",
    ),
    ("ended-lease-kept-alive", "Renewing an expired lease succeeds."),
    (
        "old-read-shows-present",
        "A client of etcd's API that reads an old revision is shown the newest values.",
    ),
    (
        "past-kept-too-long",
        "A group keeps four times the configured MVCC history.",
    ),
    (
        "past-dropped-early",
        "A group keeps a quarter of the configured MVCC history.",
    ),
];

/// How long past its timeout a client waits for an undecided write before the response is `unknown`.
const DOUBT: Duration = Duration::from_secs(2);

fn with_planted_bugs(mut retention: Retention) -> Retention {
    if is_planted("past-kept-too-long") {
        retention.bytes_max *= 4;
        retention.kept_for *= 4;
    }
    if is_planted("past-dropped-early") {
        retention.bytes_max /= 4;
        retention.kept_for /= 4;
    }
    retention
}

/// The key-value service of one member, without its sockets.
#[derive(Clone)]
pub struct Front(Arc<Layers>);

impl Front {
    /// Starts the service; its tasks run in `tasks`. Without `retention`, it keeps the default MVCC history.
    ///
    /// # Errors
    /// When the outbox cannot be opened.
    pub async fn open(
        outbox_file: PathBuf,
        replica: Replica<KvState>,
        retention: Option<Retention>,
        tasks: &TaskTracker,
    ) -> Result<Self, ServeError> {
        let unbound = ([0, 0, 0, 0], 0).into();
        let mut declared = operator_api::config::KvSettings::at(unbound, unbound);
        declared.limits.value_bytes_max = operator_api::Bytes::mebi(1);
        declared.limits.unknown_after_seconds = DOUBT.as_secs().try_into().unwrap_or(u32::MAX);
        let settings = RequestSettings {
            live: crate::requests::LiveSettings {
                settings: Arc::new(declared),
                quota: crate::requests::quota::Quota::NONE,
                tokens: None,
                client_cas: None,
                entry: crate::server::Entry::Open,
                admin: None,
            },
            retention: retention.map(with_planted_bugs),
            outbox_file,
            metrics: Metrics::register(&prometheus::Registry::new(), StatusHandle::default())
                .map_err(|error| ServeError(error.to_string()))?,
            status: StatusHandle::default(),
        };
        let layers = Layers::start(settings, None, &replica, Shutdown::new(), tasks)?;
        Ok(Self(Arc::new(layers)))
    }

    /// Runs the member's background work. Never returns.
    pub async fn run(&self) {
        self.0.run().await;
    }

    /// Executes an operation. Streaming operations are not supported.
    ///
    /// # Errors
    /// When the operation is refused.
    pub async fn perform(
        &self,
        mut operation: Operation,
        terms: &RequestOptions,
    ) -> Result<ApiResponse, Refusal> {
        match &operation {
            Operation::Get { key } if !terms.local && is_planted("local-read") => {
                let item = self
                    .0
                    .handles
                    .cluster
                    .replica()
                    .local(|state| state.get(&**key).cloned());
                return Ok(found(item).await);
            }
            Operation::Get { key } if !terms.local && is_planted("ends-by-own-clock") => {
                return Ok(self.get_by_own_clock(key, terms).await);
            }
            Operation::Swap {
                key,
                old,
                new,
                lifetime: Lifetime::Forever,
            } if is_planted("swap-decided-outside") => {
                let answer = self.carry_out(Operation::Get { key: key.clone() }, terms).await?;
                if answer.timeout || answer.value != *old {
                    let valid = false;
                    return Ok(ApiResponse { valid, ..answer });
                }
                operation = set(key, new);
            }
            Operation::Transact(Transaction { compare, then, .. })
                if compare.is_empty() && is_planted("transaction-in-parts") =>
            {
                if let Some(Step::Set { key, value, .. }) = then.first() {
                    // A separate request, without the client's request ID.
                    let request = None;
                    let alone = RequestOptions { request, ..*terms };
                    self.carry_out(set(key, value), &alone).await.ok();
                }
            }
            _ => {}
        }
        let is_renewal = matches!(operation, Operation::KeepAlive { .. });
        let is_change = operation.repeats() == RetrySafety::ByNumber && !terms.local;
        let performed = self.carry_out(operation, terms);
        if is_change && !terms.blocking && is_planted("timeout-without-cancel") {
            return tokio::select! {
                biased;
                () = tokio::time::sleep(terms.timeout.unwrap_or(DEFAULT_TIMEOUT)) => Ok(timeout()),
                answer = performed => answer,
            };
        }
        match performed.await {
            Err(refusal)
                if is_renewal
                    && refusal.status == StatusCode::NOT_FOUND
                    && is_planted("ended-lease-kept-alive") =>
            {
                let valid = true;
                Ok(ApiResponse {
                    valid,
                    ..ApiResponse::default()
                })
            }
            answer => answer,
        }
    }

    async fn carry_out(&self, operation: Operation, terms: &RequestOptions) -> Result<ApiResponse, Refusal> {
        // The clients of etcd's API may enable authentication.
        let (grant, until) = (Grant::of_member(), Shutdown::new());
        let performed = self.0.native.execute(operation, terms, &grant, &until);
        match performed.await? {
            NativeResponse::Answer(answer) => Ok(answer),
            NativeResponse::Results(results) => Ok(results.loaded().await),
            NativeResponse::Outbox(_) | NativeResponse::Events(_) => Ok(ApiResponse::default()),
        }
    }

    async fn get_by_own_clock(&self, key: &str, terms: &RequestOptions) -> ApiResponse {
        let read = |state: &KvState| (state.get(key).cloned(), state.ends(key));
        let deadline = match terms.blocking {
            true => Deadline::NONE,
            false => Deadline::new(terms.timeout.unwrap_or(DEFAULT_TIMEOUT), DOUBT),
        };
        match self.0.handles.reads.barrier().linearizable(deadline, read).await {
            Some((item, ends)) => found(item.filter(|_| ends.is_none_or(|ends| ends > unix_ms(0)))).await,
            None => timeout(),
        }
    }

    /// Waits for the lock `name`. Returns whether it is granted.
    pub async fn lock(&self, name: &str, lease: u64) -> bool {
        let (terms, grant, until) = (RequestOptions::default(), Grant::of_member(), Shutdown::new());
        let requester = crate::requests::Requester {
            terms: &terms,
            grant: &grant,
            deadline: Deadline::NONE,
            awaits_apply: true,
        };
        let locks = &self.0.handles.locks;
        self.0.handles.history.enable(Deadline::NONE).await.is_ok()
            && locks
                .acquire(name.as_bytes(), (lease, Value::default()), requester, &until)
                .await
                .is_ok()
    }

    /// Serves a gRPC call of etcd's API.
    pub async fn answer_etcd(&self, mut request: Request<Body>) -> Response<Body> {
        if request.uri().path() == "/etcdserverpb.KV/Range" && is_planted("old-read-shows-present") {
            request = without_revision(request).await;
        }
        crate::etcd::serve_in_process(self.0.handles.clone(), request).await
    }

    /// Streams the changes of all keys from a revision on, as this member applies them. Ends when the next revision is
    /// compacted.
    ///
    /// # Errors
    /// When `from` is compacted, or the member has not replayed its log after a restart.
    pub async fn watch(
        &self,
        from: u64,
    ) -> Result<BoxStream<'static, Result<Vec<Event>, Compacted>>, Refusal> {
        let from = (!is_planted("watch-from-now")).then_some(from);
        let deadline = Deadline::new(DEFAULT_TIMEOUT, DOUBT);
        let events = self
            .0
            .handles
            .watches
            .stream("".into(), false, from, deadline, Shutdown::new());
        let changes = events.await?.filter_map(async |event| match event {
            StreamEvent::Changes(changes) => Some(Ok(changes.into_events().collect())),
            StreamEvent::Compacted { oldest } => Some(Err(Compacted { oldest })),
            _ => None,
        });
        Ok(changes.boxed())
    }

    /// The number of queued offline writes.
    #[must_use]
    pub fn remembered(&self) -> usize {
        self.0.handles.writes.outbox().summary().0
    }
}

/// Rewrites a range request to read the current revision.
async fn without_revision(request: Request<Body>) -> Request<Body> {
    // A gRPC message is prefixed with a flag and its length.
    const HEAD_BYTES: usize = 5;
    let (head, body) = request.into_parts();
    let sent = body.collect().await.expect("no connection can fail").to_bytes();
    let mut range = RangeRequest::decode(&sent[HEAD_BYTES..]).expect("a client has encoded it");
    range.revision = 0;
    let message = range.encode_to_vec();
    let length = u32::try_from(message.len()).expect("it is small").to_be_bytes();
    let sent = [&[0], &length[..], &message].concat();
    Request::from_parts(head, Body::new(Full::new(Bytes::from(sent))))
}

fn set(key: &Arc<str>, value: &Value) -> Operation {
    Operation::Set {
        key: key.clone(),
        value: value.clone(),
        lifetime: Lifetime::Forever,
    }
}

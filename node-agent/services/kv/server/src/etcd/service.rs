//! What all calls share: authentication, deadlines, response headers and memory for responses.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd_api::Error;
use etcd_api::etcdserverpb::ResponseHeader;
use futures::stream::BoxStream;
use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use kv_api::{Refusal, RequestOptions};
use kv_core::{Change, KvState, Outcome};
use replication::{Replica, Shutdown};
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

use crate::etcd::errors::{refused, status};
use crate::etcd::messages::signed;
use crate::requests::access::{self, CLIENT_ADDRESS, ETCD_TOKEN, Grant, TokenUse, ended_by};
use crate::requests::budget::{EvictionSignal, Reserved};
use crate::requests::deadline::{CUT_OFF_TIMEOUT, Deadline, LEADER_CHECK_EVERY};
use crate::requests::{Handles, RequestError, Requester};
use crate::transport::bodies::IncomingRequest;
use crate::transport::http::ConnectionSignals;
use crate::transport::outgoing::Outgoing;
use crate::transport::outgoing::protobuf::streamed;

/// Default and maximum timeout of a request, as in etcd.
const TIMEOUT: Duration = Duration::from_secs(7);
/// How much earlier than the client's timeout a request gives up, so that the error still reaches the client. The
/// margin is capped at a tenth of the timeout.
const RESPONSE_MARGIN: Duration = Duration::from_millis(20);
/// Request metadata with which a client asks for an error, or for the end of its stream, when the member has no leader.
const NEEDS_LEADER: &str = "hasleader";
/// The timeout of such a request on a member without a leader. It is not 0, so that a normal failover fails no request.
const LEADERLESS_TIMEOUT: Duration = Duration::from_millis(500);
/// Such a stream ends after this many consecutive checks find none. One check is not enough, because it may fall into a
/// brief election. Ending a stream is costly: a Kubernetes API server then lists all its objects again.
const LEADERLESS_CHECKS_MAX: u32 = 2;
/// Request metadata with which a client opts out of consistency.
const CONSISTENT: &str = "quorate-consistent";
/// Request metadata that only etcd's Go client sends.
const GO_CLIENT: &str = "client-api-version";
/// How often that client sends a call.
const GO_CLIENT_ATTEMPTS: u32 = 100;
/// With this, they last for 50 s.
const ATTEMPT_PAUSE_MAX: Duration = Duration::from_millis(500);
/// Bytes that a request may have in addition to its values.
const MESSAGE_MARGIN_BYTES: usize = 512 << 10;

/// Implements etcd's gRPC services for one connection.
#[derive(Clone)]
pub(crate) struct EtcdService {
    pub(crate) handles: Arc<Handles>,
    pub(crate) until: Shutdown,
    pub(crate) eviction: EvictionSignal,
    token_use: TokenUse,
}

/// The client of one call: its rights and deadline.
pub(crate) struct EtcdCaller {
    terms: RequestOptions,
    pub(crate) grant: Grant,
    pub(crate) deadline: Deadline,
    /// The error of a request that had no effect by its deadline.
    timeout_error: Error,
}

impl EtcdCaller {
    pub(crate) const fn requester(&self) -> Requester<'_> {
        Requester {
            terms: &self.terms,
            grant: &self.grant,
            deadline: self.deadline,
            awaits_apply: !self.terms.local,
        }
    }

    /// Refuses a call that etcd reserves for the role `root`. The entries of a tokens file have rules of their own.
    pub(crate) fn check_root_unless_token(&self) -> Result<(), Error> {
        match (self.grant.is_user() || self.grant.is_guest()) && !self.grant.is_administrator() {
            true => Err(Error::PermissionDenied),
            false => Ok(()),
        }
    }

    /// The same caller, for a request that does not wait for a quorum.
    pub(crate) const fn local(mut self) -> Self {
        self.terms.local = true;
        self
    }
}

/// The revision as etcd reports it: an empty store is at 1, even before its MVCC history is enabled.
pub(crate) fn reported(revision: u64) -> u64 {
    revision.max(1)
}

impl EtcdService {
    pub(crate) fn new(handles: Arc<Handles>, signals: ConnectionSignals) -> Self {
        Self {
            handles,
            until: signals.until,
            eviction: signals.eviction,
            token_use: TokenUse::Start,
        }
    }

    /// The same service, for a stream that only renews leases.
    pub(crate) fn for_renewals(&self) -> Self {
        Self {
            token_use: TokenUse::Renewal,
            ..self.clone()
        }
    }

    pub(crate) fn replica(&self) -> &Replica<KvState> {
        self.handles.cluster.replica()
    }

    /// Reads a request's body. Only an authenticated client gets memory for a large one; calls that need no token are
    /// small.
    pub(crate) async fn body(&self, incoming: &mut IncomingRequest<'_>) -> Result<Bytes, Status> {
        let admit = |headers: &HeaderMap| match self.grant(headers) {
            Ok(_) => Ok(()),
            Err(error) => Err(Refusal::new(StatusCode::UNAUTHORIZED, error.text())),
        };
        let body = incoming.body(self.request_bytes_max(), admit).await;
        // An election's `Campaign` call may wait indefinitely, so its body's memory must be reclaimable. The method
        // name is capitalized in gRPC paths, and lowercase in the JSON gateway.
        if matches!(
            incoming.request.uri().path().rsplit('/').next(),
            Some("Campaign" | "campaign")
        ) {
            incoming.make_evictable(&self.eviction);
        }
        body.map_err(|refusal| match refusal.status {
            StatusCode::PAYLOAD_TOO_LARGE => Error::RequestTooLarge.into(),
            _ if refusal.sentence == Error::UserEmpty.text() => Error::UserEmpty.into(),
            _ => refused(refusal),
        })
    }

    /// Maximum size of a request. A transaction may hold two values of the maximum size, as over HTTP.
    pub(crate) fn request_bytes_max(&self) -> usize {
        2 * self.handles.limits.value_bytes_max() + MESSAGE_MARGIN_BYTES
    }

    /// Authenticates the client of a call that touches no keys.
    pub(crate) fn caller(&self, metadata: &MetadataMap) -> Result<EtcdCaller, Status> {
        let anonymous = self.anonymous(metadata)?;
        Ok(EtcdCaller {
            grant: self.grant(metadata.as_ref())?,
            ..anonymous
        })
    }

    /// Builds the caller for a call that needs no token. This caller has all rights, so such a call must not touch
    /// keys.
    pub(crate) fn anonymous(&self, metadata: &MetadataMap) -> Result<EtcdCaller, Status> {
        if self.handles.cluster.is_edge_cache() {
            return Err(Status::unimplemented(
                "an edge cache serves only the login of etcd's API: connect to a member of its group",
            ));
        }
        Ok(EtcdCaller {
            terms: RequestOptions::default(),
            grant: Grant::EVERYTHING,
            deadline: self.deadline(metadata.as_ref()),
            timeout_error: timeout_error(metadata.as_ref()),
        })
    }

    /// Authenticates the client of a call that touches keys. The first such call enables the MVCC history.
    pub(crate) async fn begin(&self, metadata: &MetadataMap) -> Result<EtcdCaller, Status> {
        let caller = match self.caller(metadata) {
            Ok(caller) if !caller.grant.ignores_credential() && !caller.grant.is_guest() => caller,
            _ if self.handles.users.may_be_stale() => Box::pin(self.caller_once_current(metadata)).await?,
            judged => judged?,
        };
        let caller = self.needing_quorum(caller, metadata.as_ref());
        match self.handles.history.enable(caller.deadline).await {
            Ok(()) => Ok(caller),
            Err(_) => Err(caller.timeout_error.into()),
        }
    }

    /// Like [`EtcdService::caller`], after this member has caught up on users and roles.
    async fn caller_once_current(&self, metadata: &MetadataMap) -> Result<EtcdCaller, Status> {
        let deadline = self
            .needing_quorum(self.anonymous(metadata)?, metadata.as_ref())
            .deadline;
        self.handles.users.current(deadline).await.map_err(status)?;
        Ok(EtcdCaller {
            deadline,
            ..self.caller(metadata)?
        })
    }

    /// A member that is cut off refuses such a caller at once, with an error on which its client tries another endpoint.
    pub(crate) fn needing_quorum(&self, caller: EtcdCaller, headers: &HeaderMap) -> EtcdCaller {
        if is_inconsistent(headers) || !self.replica().is_cut_off() {
            return caller;
        }
        let is_go_client = headers.contains_key(GO_CLIENT) && !needs_leader(headers);
        let wait = if is_go_client {
            pause_of_attempt(headers)
        } else {
            CUT_OFF_TIMEOUT
        };
        EtcdCaller {
            deadline: Deadline::new(wait, self.handles.limits.doubt()),
            timeout_error: if is_go_client {
                Error::NoConnection
            } else {
                Error::NoLeader
            },
            ..caller
        }
    }

    /// Refuses a new stream on a member that is cut off, with the error on which etcd's clients try another endpoint.
    /// `NoLeader` would not do, because they would then end their watches.
    pub(crate) async fn admit_stream(&self, metadata: &MetadataMap) -> Result<(), Error> {
        let headers = metadata.as_ref();
        if needs_leader(headers) || is_inconsistent(headers) || !self.replica().is_cut_off() {
            return Ok(());
        }
        tokio::time::sleep(CUT_OFF_TIMEOUT).await;
        Err(Error::Stopped)
    }

    /// Like [`EtcdService::begin`], for a read. A serializable one needs no quorum.
    pub(crate) async fn begin_read(
        &self,
        metadata: &MetadataMap,
        is_serializable: bool,
    ) -> Result<EtcdCaller, Status> {
        if !is_serializable {
            return self.begin(metadata).await;
        }
        let (caller, handles) = (self.caller(metadata)?.local(), &self.handles);
        let prepared = handles
            .history
            .prepare_local_read(caller.deadline, handles.limits.doubt());
        prepared.await.map_err(status)?;
        Ok(caller)
    }

    /// Submits a write.
    pub(crate) async fn write(&self, caller: &EtcdCaller, change: &Change) -> Result<Outcome, Status> {
        let _pending = self.handles.etcd_metrics.pending_proposal();
        self.handles
            .writes
            .submit(change, caller.requester())
            .await
            .map_err(|error| match error {
                RequestError::Timeout => caller.timeout_error.into(),
                error => status(error),
            })
    }

    /// Looks up the client's rights. Its token is in etcd's `token` metadata or in the `Authorization` header.
    pub(crate) fn grant(&self, headers: &HeaderMap) -> Result<Grant, Error> {
        let given = headers.get(ETCD_TOKEN).or_else(|| headers.get(AUTHORIZATION));
        let mut asked = HeaderMap::new();
        if let Some(given) = given {
            let scheme = [access::SCHEME.as_bytes(), b" "].concat();
            let is_whole = given.as_bytes().starts_with(&scheme);
            let header = match is_whole {
                true => given.as_bytes().to_vec(),
                false => [&scheme, given.as_bytes()].concat(),
            };
            let header = HeaderValue::from_bytes(&header).map_err(|_| Error::InvalidAuthToken)?;
            asked.insert(AUTHORIZATION, header);
            // A refused token is logged with the client's address.
            asked.extend(
                headers
                    .get(CLIENT_ADDRESS)
                    .map(|from| (CLIENT_ADDRESS, from.clone())),
            );
        }
        self.handles
            .authenticator
            .grant_or_guest(&asked, self.token_use)
            .map_err(|_| match given {
                Some(_) => Error::InvalidAuthToken,
                None => Error::UserEmpty,
            })
    }

    /// Ends a stream with an error once the client's token is removed, or its rights no longer satisfy `allows`.
    pub(crate) fn while_allowed<T: Send + 'static>(
        &self,
        grant: &Grant,
        allows: fn(&Grant) -> bool,
        responses: BoxStream<'static, Result<T, Status>>,
    ) -> BoxStream<'static, Result<T, Status>> {
        let (authenticator, grant) = (self.handles.authenticator.clone(), grant.for_stream());
        let check = move |grant: &Grant| match allows(grant) {
            true => Ok(()),
            false => Err(Refusal::new(
                StatusCode::FORBIDDEN,
                Error::PermissionDenied.text(),
            )),
        };
        ended_by(responses, async move {
            Err(refused(authenticator.revoked(&grant, check).await))
        })
    }

    /// Refuses a new stream if its client requires a leader, and this member finds none within `LEADERLESS_TIMEOUT`.
    pub(crate) async fn require_leader(&self, metadata: &MetadataMap) -> Result<(), Error> {
        if !needs_leader(metadata.as_ref()) {
            return Ok(());
        }
        let found = async {
            while !self.replica().is_current() {
                tokio::time::sleep(LEADERLESS_TIMEOUT / 10).await;
            }
        };
        tokio::time::timeout(LEADERLESS_TIMEOUT, found)
            .await
            .map_err(|_| Error::NoLeader)
    }

    /// Completes when this member has had no leader for a second or two, unless the client opts out of consistency.
    pub(crate) fn leader_lost(&self, metadata: &MetadataMap) -> impl Future<Output = Error> + use<> {
        let (replica, is_needed) = (self.replica().clone(), needs_leader(metadata.as_ref()));
        let stays = is_inconsistent(metadata.as_ref());
        async move {
            if !is_needed {
                while stays || !replica.is_cut_off() {
                    tokio::time::sleep(LEADER_CHECK_EVERY).await;
                }
                return Error::Stopped;
            }
            let mut failed = 0;
            while failed < LEADERLESS_CHECKS_MAX {
                tokio::time::sleep(LEADER_CHECK_EVERY).await;
                failed = if replica.is_current() { 0 } else { failed + 1 };
            }
            Error::NoLeader
        }
    }

    /// The deadline for a call, which leaves time to send the response.
    pub(crate) fn deadline(&self, headers: &HeaderMap) -> Deadline {
        let given = headers.get("grpc-timeout").and_then(timeout);
        let mut timeout = given.map_or(TIMEOUT, usable);
        if needs_leader(headers) && self.handles.cluster.leader().is_none() {
            timeout = timeout.min(LEADERLESS_TIMEOUT);
        }
        Deadline::new(timeout, self.handles.limits.doubt())
    }

    /// The header of a response that shows the store at `revision`.
    pub(crate) fn header(&self, revision: u64) -> ResponseHeader {
        let replica = self.replica();
        ResponseHeader {
            cluster_id: cluster_id(replica.group()),
            member_id: replica.id(),
            revision: signed(revision),
            raft_term: replica.term(),
        }
    }

    /// A response header with this member's current revision.
    pub(crate) fn header_now(&self) -> ResponseHeader {
        self.header(reported(self.replica().local(KvState::revision)))
    }

    /// Makes a message hold its memory reservation until it is sent.
    pub(crate) fn holding(&self, message: Outgoing, reserved: Reserved) -> Outgoing {
        message.holding(reserved.map(|reserved| self.eviction.hold(reserved)))
    }

    /// Builds a response that is encoded while it is sent. It holds its memory reservation until it has been sent.
    pub(crate) fn streamed<M: Default>(&self, message: Outgoing, reserved: Reserved) -> Response<M> {
        streamed(self.holding(message, reserved))
    }

    /// Like [`EtcdService::streamed`], for a message that shares no bytes with the store.
    pub(crate) fn copied<M: prost::Message + Default>(&self, message: M, reserved: Reserved) -> Response<M> {
        match reserved {
            None => Response::new(message),
            reserved => self.streamed(Outgoing::of(&message), reserved),
        }
    }
}

/// How long a member that is cut off holds one attempt of etcd's Go client. The whole group may lack a quorum, so the
/// attempts together must last for the client's timeout. Each names only the time that is left, so it takes a larger share.
fn pause_of_attempt(headers: &HeaderMap) -> Duration {
    let left = headers
        .get("grpc-timeout")
        .and_then(timeout)
        .unwrap_or(Duration::MAX);
    (left / (GO_CLIENT_ATTEMPTS / 4)).clamp(CUT_OFF_TIMEOUT, ATTEMPT_PAUSE_MAX)
}

pub(crate) fn is_inconsistent(headers: &HeaderMap) -> bool {
    headers
        .get(CONSISTENT)
        .is_some_and(|consistent| consistent == "false")
}

fn needs_leader(headers: &HeaderMap) -> bool {
    headers.get(NEEDS_LEADER).is_some_and(|needs| needs == "true")
}

/// etcd's clients expect a timeout when their own deadline ends a request, unless they require a leader.
fn timeout_error(headers: &HeaderMap) -> Error {
    match headers.get("grpc-timeout").and_then(timeout) {
        Some(given) if given <= TIMEOUT && !needs_leader(headers) => Error::Timeout,
        _ => Error::NoLeader,
    }
}

/// etcd's cluster ID: the upper half of the group's UUID.
fn cluster_id(group: u128) -> u64 {
    u64::try_from(group >> 64).unwrap_or_default()
}

/// The part of a client's timeout that the store may use.
fn usable(given: Duration) -> Duration {
    (given - RESPONSE_MARGIN.min(given / 10)).min(TIMEOUT)
}

/// Parses a `grpc-timeout` header: up to eight digits and a unit.
fn timeout(header: &HeaderValue) -> Option<Duration> {
    let text = header.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(number.saturating_mul(3600)),
        "M" => Duration::from_secs(number.saturating_mul(60)),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_deadline_leaves_the_store_some_time() {
        let usable = |ms| usable(Duration::from_millis(ms)).as_millis();
        assert_eq!([20, 1000, 60_000].map(usable), [18, 980, 7000]);
    }

    #[test]
    fn attempts_of_the_go_client_last_for_its_timeout() {
        for seconds in [1, 5, 30] {
            let mut left = Duration::from_secs(seconds);
            for _ in 0..GO_CLIENT_ATTEMPTS {
                let header = (
                    "grpc-timeout".parse().unwrap(),
                    format!("{}m", left.as_millis()).parse().unwrap(),
                );
                left = left.saturating_sub(pause_of_attempt(&HeaderMap::from_iter([header])));
            }
            assert!(
                left <= Duration::from_secs(seconds) / 20,
                "{left:?} of {seconds} s"
            );
        }
    }

    #[test]
    fn timeouts_are_read_as_grpc_writes_them() {
        let read = |text: &'static str| timeout(&HeaderValue::from_static(text));
        assert_eq!(read("4999m"), Some(Duration::from_millis(4999)));
        assert_eq!(read("1H"), Some(Duration::from_secs(3600)));
        assert_eq!(read("7"), None);
        assert_eq!(read(""), None);
        assert_eq!(read("-1S"), None);
    }

    #[test]
    fn clients_own_deadline_ends_a_request_with_a_timeout_unless_it_requires_a_leader() {
        let error = |timeout, needs_leader| {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-timeout", HeaderValue::from_static(timeout));
            headers.insert(NEEDS_LEADER, HeaderValue::from_static(needs_leader));
            timeout_error(&headers)
        };
        assert_eq!(error("1S", "false"), Error::Timeout);
        assert_eq!(error("1S", "true"), Error::NoLeader);
        assert_eq!(error("1M", "false"), Error::NoLeader);
    }
}

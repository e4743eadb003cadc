//! What every call needs: the caller's rights, its deadline, the head of its answer.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd_api::Error;
use etcd_api::etcdserverpb::ResponseHeader;
use futures::stream::BoxStream;
use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use kv_api::{KEY_BYTES_MAX, Refusal, Terms};
use replication::Shutdown;
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::messages::{declined, signed};
use crate::access::{self, Grant, Level};
use crate::server::Context;
use crate::server::access::{ETCD_TOKEN, ended_by};
use crate::server::bodies::Arriving;
use crate::server::budget::Cutoff;
use crate::server::deadline::{Deadline, now, reached};
use crate::server::http::ConnectionContext;
use crate::server::past::NoPast;
use crate::server::perform::Client;
use crate::server::writes::Settled;
use crate::state::etcd::{Declined, Span, Txn};
use crate::state::{Change, KvState, Outcome};

/// How long a request may take whose client names no time, as long as etcd allows.
const TIMEOUT: Duration = Duration::from_secs(7);
/// Time that is left for the way back, but no more than a tenth of the client's: a client that has given up hears nothing.
const WAY_BACK: Duration = Duration::from_millis(20);
/// How long the answer to a write waits for this member to apply it. One that is far behind answers all the same.
const CATCH_UP_MAX: Duration = Duration::from_secs(1);
/// How long the first serializable read waits for the group to begin keeping its past: more than a sync of a slow disk.
const KEEP_PAST_WAIT: Duration = Duration::from_millis(500);

/// The calls of one client at one member.
#[derive(Clone)]
pub(super) struct Calls {
    pub(super) context: Arc<Context>,
    pub(super) until: Shutdown,
    pub(super) cutoff: Cutoff,
}

/// Who calls, and until when.
pub(super) struct Caller {
    terms: Terms,
    pub(super) grant: Grant,
    pub(super) deadline: Deadline,
}

impl Caller {
    pub(super) fn client(&self) -> Client<'_> {
        Client {
            terms: &self.terms,
            grant: &self.grant,
            deadline: self.deadline,
        }
    }

    /// The same caller, who does not wait for a quorum.
    pub(super) const fn local(mut self) -> Self {
        self.terms.local = true;
        self
    }

    /// Refuses a caller that may not use all keys of a span at this level.
    pub(super) fn check(&self, level: Level, span: &Span) -> Result<(), Error> {
        match self.grant.allows_span(level, span) {
            true => Ok(()),
            false => Err(Error::PermissionDenied),
        }
    }
}

/// The store's revision as etcd's clients know it: an empty store is at 1, also before it keeps its past.
pub(super) fn shown(revision: u64) -> u64 {
    revision.max(1)
}

impl Calls {
    pub(super) fn new(shared: ConnectionContext) -> Self {
        Self {
            context: shared.context,
            until: shared.until,
            cutoff: shared.cutoff,
        }
    }

    /// The body of a request. Only a caller with a token gets room for a large one; the calls that need none are small.
    pub(super) async fn body(&self, arriving: &mut Arriving<'_>) -> Result<Bytes, Status> {
        let admit = |headers: &HeaderMap| match self.grant(headers) {
            Ok(_) => Ok(()),
            Err(error) => Err(Refusal::new(StatusCode::UNAUTHORIZED, error.text())),
        };
        let body = arriving.body(self.request_bytes_max(), admit).await;
        // A candidate waits until it leads. gRPC and the gateway differ in the case of its path.
        if matches!(
            arriving.request.uri().path().rsplit('/').next(),
            Some("Campaign" | "campaign")
        ) {
            arriving.yield_room(&self.cutoff);
        }
        body.map_err(|refusal| match refusal.status {
            StatusCode::PAYLOAD_TOO_LARGE => Error::RequestTooLarge.into(),
            _ if refusal.sentence == Error::UserEmpty.text() => Error::UserEmpty.into(),
            _ => refused(refusal),
        })
    }

    /// Bytes that a request may have. Transactions have room for two of the largest values, as over HTTP.
    pub(super) fn request_bytes_max(&self) -> usize {
        2 * self.context.value_bytes_max + super::MESSAGE_MARGIN_BYTES
    }

    /// The caller of a request that needs no keys.
    pub(super) fn caller(&self, metadata: &MetadataMap) -> Result<Caller, Status> {
        let anybody = self.anybody(metadata)?;
        Ok(Caller {
            grant: self.grant(metadata.as_ref())?,
            ..anybody
        })
    }

    /// The caller of a request that needs no token. It has all rights, so the request must not touch keys.
    pub(super) fn anybody(&self, metadata: &MetadataMap) -> Result<Caller, Status> {
        if self.context.cache.is_some() {
            return Err(Status::unimplemented(
                "this is a cache, which does not speak etcd's API: ask a member of its group",
            ));
        }
        Ok(Caller {
            terms: Terms::default(),
            grant: Grant::EVERYTHING,
            deadline: self.deadline(metadata.as_ref()),
        })
    }

    /// The caller of a request that is about keys: from the first one on, the store keeps its past.
    pub(super) async fn begin(&self, metadata: &MetadataMap) -> Result<Caller, Status> {
        let caller = self.caller(metadata)?;
        match self.context.keep_past(caller.deadline).await {
            Ok(()) => Ok(caller),
            Err(NoPast::Late) => Err(Error::NoLeader.into()),
            Err(NoPast::Outdated(member)) => Err(Status::unavailable(format!(
                "member {member} runs a version that does not know etcd's API: upgrade it"
            ))),
        }
    }

    /// The caller of a read that this member answers by itself, once it has read its own log.
    pub(super) async fn begin_here(&self, metadata: &MetadataMap) -> Result<Caller, Status> {
        let (context, caller) = (&self.context, self.caller(metadata)?);
        if !context.recovered(caller.deadline).await {
            return Err(Error::Timeout.into());
        }
        // The client may watch from the answer's revision next. Where no quorum agrees to keep it, it gets the answer all
        // the same.
        if !context.is_past_kept() && context.replica.is_current() {
            let soon = Deadline::new(KEEP_PAST_WAIT, context.doubt);
            context.keep_past(soon).await.ok();
        }
        Ok(caller)
    }

    /// This member itself, which cleans up after clients that have left.
    pub(super) fn member(&self) -> Caller {
        Caller {
            terms: Terms::default(),
            grant: Grant::EVERYTHING,
            deadline: Deadline::new(TIMEOUT, self.context.doubt),
        }
    }

    /// The rights of a caller. Its token is in etcd's own metadata, or where HTTP has it.
    fn grant(&self, headers: &HeaderMap) -> Result<Grant, Error> {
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
        }
        self.context.access.grant(&asked).map_err(|_| match given {
            Some(_) => Error::InvalidAuthToken,
            None => Error::UserEmpty,
        })
    }

    /// Returns the error for a caller once its token is gone, or its rights no longer satisfy `allows`.
    pub(super) async fn withdrawn(&self, grant: &Grant, allows: impl Fn(&Grant) -> bool) -> Status {
        let check = |grant: &Grant| match allows(grant) {
            true => Ok(()),
            false => Err(Refusal::new(
                StatusCode::FORBIDDEN,
                Error::PermissionDenied.text(),
            )),
        };
        refused(self.context.access.withdrawn(grant, check).await)
    }

    /// Ends a stream of responses with the error of [`Calls::withdrawn`].
    pub(super) fn while_allowed<T: Send + 'static>(
        &self,
        grant: Grant,
        allows: impl Fn(&Grant) -> bool + Send + Sync + 'static,
        responses: BoxStream<'static, Result<T, Status>>,
    ) -> BoxStream<'static, Result<T, Status>> {
        let calls = self.clone();
        ended_by(
            responses,
            async move { Err(calls.withdrawn(&grant, allows).await) },
        )
    }

    /// A deadline that leaves time for the answer.
    fn deadline(&self, headers: &HeaderMap) -> Deadline {
        let given = headers.get("grpc-timeout").and_then(timeout);
        Deadline::new(given.map_or(TIMEOUT, usable), self.context.doubt)
    }

    /// The head of an answer that shows the store at a revision.
    pub(super) fn header(&self, revision: u64) -> ResponseHeader {
        let replica = &self.context.replica;
        ResponseHeader {
            cluster_id: cluster_id(replica.group()),
            member_id: replica.id(),
            revision: signed(revision),
            raft_term: replica.term(),
        }
    }

    /// The head of an answer that is about no key.
    pub(super) fn header_now(&self) -> ResponseHeader {
        self.header(shown(self.context.replica.local(KvState::revision)))
    }

    /// Reads what a quorum has stored, without what has ended.
    pub(super) async fn read<T>(&self, caller: &Caller, read: impl Fn(&KvState) -> T) -> Result<T, Status> {
        let read = |state: &KvState| (read(state), state.first_due());
        let found = self.context.consistent_alive(caller.deadline, read).await;
        found.ok_or_else(|| Error::NoLeader.into())
    }

    /// Has a quorum carry out a change.
    ///
    /// # Errors
    /// After [`Error::NoLeader`] it did not take place and never will. After [`Error::TimeoutDueToLeaderFail`] nobody can
    /// say yet.
    pub(super) async fn change(&self, caller: &Caller, change: Change) -> Result<Outcome, Status> {
        let (context, client) = (&self.context, caller.client());
        if let Change::Txn(txn) = &change {
            self.check_puts(txn)?;
        }
        let Some(guarded) = context.guard_leases(&change, client).await.map_err(refused)? else {
            return Err(Error::NoLeader.into());
        };
        if context.no_room(&change, caller.deadline).await.is_some() {
            return Err(Error::NoSpace.into());
        }
        let (settled, _) = context.carry_out(&guarded, client).await;
        match settled {
            Settled::Outcome(Outcome::Declined(why)) => Err(declined(why).into()),
            Settled::Outcome(Outcome::NoLease) => Err(declined(Declined::NoLease).into()),
            Settled::Outcome(Outcome::Full) => Err(Status::resource_exhausted(change.limit_reached())),
            // It took place, and what it read is not kept any more.
            Settled::Outcome(Outcome::Forgotten | Outcome::NoSession) | Settled::Unknown => {
                Err(Error::TimeoutDueToLeaderFail.into())
            }
            Settled::Outcome(outcome) => {
                if let Outcome::Done { revision } | Outcome::Txn { revision, .. } = outcome {
                    self.catch_up(revision, caller.deadline).await;
                }
                Ok(outcome)
            }
            Settled::Timeout => Err(Error::NoLeader.into()),
            Settled::Refused(_) => Err(Error::NoSpace.into()),
        }
    }

    /// Refuses a transaction that stores a key or a value that a single put may not store.
    fn check_puts(&self, txn: &Txn) -> Result<(), Error> {
        let mut checked = Ok(());
        txn.puts(&mut |put| {
            let value_bytes = put.value.as_ref().map_or(0, |value| value.len());
            if put.key.is_empty() {
                checked = Err(Error::EmptyKey);
            } else if put.key.len() > KEY_BYTES_MAX || value_bytes > self.context.value_bytes_max {
                checked = Err(Error::RequestTooLarge);
            }
        });
        checked
    }

    /// Waits until this member has applied a revision. The leader's answer can reach a follower before its log does. etcd's
    /// clients expect the member that answered a write to show it to a serializable read, and not to tell it to a new watch.
    async fn catch_up(&self, revision: u64, deadline: Deadline) {
        let replica = &self.context.replica;
        let mut applied = replica.applied();
        let caught_up =
            async { while replica.local(KvState::revision) < revision && applied.changed().await.is_ok() {} };
        tokio::select! {
            biased;
            () = caught_up => {}
            () = reached(deadline.at) => {}
            () = reached(Some(now() + CATCH_UP_MAX)) => {}
        }
    }
}

/// A refusal of the store in etcd's words.
pub(super) fn refused(refusal: Refusal) -> Status {
    match refusal.status {
        StatusCode::UNAUTHORIZED => Error::InvalidAuthToken.into(),
        StatusCode::FORBIDDEN => Error::PermissionDenied.into(),
        StatusCode::INSUFFICIENT_STORAGE => Error::NoSpace.into(),
        _ => Status::unavailable(refusal.sentence),
    }
}

/// An outcome that the change cannot have.
pub(super) fn unexpected(outcome: &Outcome) -> Status {
    Status::internal(format!(
        "the store answered in another shape than expected: {outcome:?}"
    ))
}

/// The number that names a group, made of its UUID.
fn cluster_id(group: u128) -> u64 {
    u64::try_from(group >> 64).unwrap_or_default()
}

/// The part of a client's time that the store may use.
fn usable(given: Duration) -> Duration {
    (given - WAY_BACK.min(given / 10)).min(TIMEOUT)
}

/// A time as gRPC writes it: at most eight digits and a unit.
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
    fn timeouts_are_read_as_grpc_writes_them() {
        let read = |text: &'static str| timeout(&HeaderValue::from_static(text));
        assert_eq!(read("4999m"), Some(Duration::from_millis(4999)));
        assert_eq!(read("1H"), Some(Duration::from_secs(3600)));
        assert_eq!(read("7"), None);
        assert_eq!(read(""), None);
        assert_eq!(read("-1S"), None);
    }
}

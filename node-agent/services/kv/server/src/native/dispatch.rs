//! Maps each operation to a call of the request layer, whether it came by HTTP, by gRPC or from an edge cache.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use hyper::StatusCode;
use hyper::header::HeaderMap;
use kv_api::{ApiResponse, Operation, Outbox, Refusal, RequestOptions, RetrySafety, Row, Step};
use kv_core::{Change, KvState, NewLease};
use replication::Shutdown;

use crate::native::outcomes;
use crate::native::results::LargeResults;
use crate::requests::access::{Grant, Level, TokenUse, ended_by};
use crate::requests::budget::Reserved;
use crate::requests::deadline::{CUT_OFF_TIMEOUT, Deadline, LEADER_CHECK_EVERY, now};
use crate::requests::events::{EventStream, StreamEvent};
use crate::requests::{Handles, Requester, metrics};

/// Timeout of a request that names none and is not blocking. It grows with the delays of a slow group.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of queued writes that [`Operation::Outbox`] lists.
const OUTBOX_ROWS_MAX: usize = 200;

/// The response to an operation, before it is encoded.
pub enum NativeResponse {
    /// The response of most operations.
    Answer(ApiResponse),
    /// The response of a transaction that has read many values.
    Results(LargeResults),
    /// The contents of the outbox.
    Outbox(Outbox),
    /// The events of a watch or a subscription.
    Events(EventStream),
}

/// Lets an edge cache take over the operations that it cannot serve as a member would.
pub trait EdgeRouter: Send + Sync {
    /// Serves an operation from the cached keys or through a member; `None` leaves it to the local request layer.
    fn route<'a>(
        &'a self,
        operation: &'a Operation,
        requester: Requester<'a>,
        until: &'a Shutdown,
    ) -> Option<BoxFuture<'a, Result<NativeResponse, Refusal>>>;
}

/// Executes the operations of the native API.
pub struct NativeApi {
    pub(crate) handles: Arc<Handles>,
    edge: Option<Box<dyn EdgeRouter>>,
}

impl NativeApi {
    fn timeout(&self, named: Option<Duration>) -> Duration {
        named.unwrap_or_else(|| self.handles.cluster.replica().stretch(DEFAULT_TIMEOUT))
    }

    /// Creates the API. `edge` is the router of an edge cache, and `None` on a member.
    #[must_use]
    pub fn new(handles: Arc<Handles>, edge: Option<Box<dyn EdgeRouter>>) -> Self {
        Self { handles, edge }
    }

    /// Authenticates the client, and refuses it early if the names in the operation are outside its rights.
    pub(crate) fn admit(&self, operation: &Operation, headers: &HeaderMap) -> Result<Grant, Refusal> {
        let authenticator = &self.handles.authenticator;
        let purpose = match operation {
            Operation::KeepAlive { .. } => TokenUse::Renewal,
            _ => TokenUse::Start,
        };
        let grant = authenticator.grant(headers, purpose)?;
        // The keys of a transaction are in its body, which may not have arrived yet.
        let is_unsure = |_: &Grant| {
            matches!(operation, Operation::Transact(_))
                || grant
                    .check_operation(operation)
                    .and(grant.check_whole(operation))
                    .is_err()
        };
        let grant = authenticator
            .for_member(&grant)
            .filter(is_unsure)
            .unwrap_or(grant);
        grant.check_operation(operation)?;
        Ok(match self.edge {
            None => grant,
            Some(_) => {
                let authorization = authenticator.authorization(&grant);
                grant.handing_on(authorization)
            }
        })
    }

    /// Executes an operation like [`NativeApi::execute`], and reserves memory for the response. If no memory is
    /// available, a read waits for it and is then repeated. A write waits for memory before it is proposed, so a
    /// refusal means that nothing was changed.
    ///
    /// # Errors
    /// When the operation is refused.
    pub fn respond<'a>(
        &'a self,
        mut operation: Operation,
        terms: &'a RequestOptions,
        grant: &'a Grant,
        until: &'a Shutdown,
    ) -> BoxFuture<'a, Result<(NativeResponse, Reserved), Refusal>> {
        Box::pin(async move {
            let (claim, mut terms) = (self.handles.limits.responses.claim(), *terms);
            let renewed = self.renew_if_stale(&operation, grant, &mut terms).await?;
            let grant = renewed.as_ref().unwrap_or(grant);
            renewed
                .as_ref()
                .map(|grant| grant.check_operation(&operation))
                .transpose()?;
            let mut has_room = claim.covers(self.expected_bytes(&operation));
            loop {
                if !has_room {
                    let deadline = (!terms.blocking).then(|| now() + self.timeout(terms.timeout));
                    claim.wait(deadline).await?;
                    // The token may have been revoked during the wait.
                    let present = self.handles.authenticator.renew(grant)?;
                    present.check_operation(&operation)?;
                    present.check_whole(&operation)?;
                    terms.timeout = deadline.map(|at| at.saturating_duration_since(now()));
                }
                let again = is_read(&operation).then(|| operation.clone());
                let reply = self.execute(operation, &terms, grant, until).await;
                let reply = reply.map_err(|refusal| self.doubting_lost_session(refusal, grant))?;
                let bytes = match &reply {
                    NativeResponse::Answer(answer) => memory(answer),
                    NativeResponse::Results(results) => memory(&results.outline) + results.bytes(),
                    NativeResponse::Outbox(outbox) => outbox.writes.iter().map(|write| write.key.len()).sum(),
                    NativeResponse::Events(_) => 0,
                };
                match again {
                    Some(read) if !claim.covers(bytes) => (operation, has_room) = (read, false),
                    _ => return Ok((reply, claim.settle(bytes))),
                }
            }
        })
    }

    /// The client's current rights, if they may have changed since it was authenticated. A member that may not know yet
    /// that authentication is enabled catches up first, within the request's timeout.
    ///
    /// # Errors
    /// When the client has lost its token, or a member that is still joining is asked to queue a write.
    async fn renew_if_stale(
        &self,
        operation: &Operation,
        grant: &Grant,
        terms: &mut RequestOptions,
    ) -> Result<Option<Grant>, Refusal> {
        if self.edge.is_some() {
            return Ok(None);
        }
        let (users, authenticator) = (&self.handles.users, &self.handles.authenticator);
        let timeout = self.timeout(terms.timeout);
        let deadline = || Deadline::new(timeout, Duration::ZERO);
        if terms.local && matches!(operation, Operation::Set { .. } | Operation::Delete { .. }) {
            let waited = Box::pin(users.await_first_copy(deadline())).await;
            waited.map_err(|error| Refusal::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
        } else if !terms.local && grant.ignores_credential() && users.may_be_stale() {
            let began = now();
            // If this times out, so does the operation.
            Box::pin(users.current(deadline())).await.ok();
            terms.timeout = Some(timeout.saturating_sub(began.elapsed()));
        }
        let renewed = authenticator
            .is_outdated(grant)
            .then(|| authenticator.renew(grant));
        renewed.transpose()
    }

    /// Turns "no such session" into a request to retry if this member may have ignored the token that owns the session.
    fn doubting_lost_session(&self, refusal: Refusal, grant: &Grant) -> Refusal {
        let is_stale = || self.handles.users.may_be_stale() || self.handles.authenticator.is_outdated(grant);
        if refusal.status == StatusCode::GONE
            && self.edge.is_none()
            && grant.ignores_credential()
            && is_stale()
        {
            let sentence = "this member is still catching up on the group's users: retry";
            return Refusal::new(StatusCode::SERVICE_UNAVAILABLE, sentence);
        }
        refusal
    }

    /// Executes an operation that has passed [`Grant::check_operation`]. A waiting read and a stream end as soon as the
    /// client's token loses the right to them.
    ///
    /// # Errors
    /// When the operation is refused.
    pub async fn execute(
        &self,
        operation: Operation,
        terms: &RequestOptions,
        grant: &Grant,
        until: &Shutdown,
    ) -> Result<NativeResponse, Refusal> {
        let (authenticator, replica) = (&self.handles.authenticator, self.handles.cluster.replica());
        if replica.id() != 0 && !replica.has_recovered() && !is_read(&operation) {
            // The rest of the log may enable authentication or revoke rights.
            let deadline = Deadline::new(self.timeout(terms.timeout), Duration::ZERO);
            self.handles.reads.barrier().recovered(deadline).await;
            authenticator.confirm(grant, |grant| grant.check_operation(&operation))?;
        }
        let read = right_to_read(&operation);
        let revoked = async {
            match &read {
                Some(check) => authenticator.revoked(grant, check).await,
                // Do not abort a write when its token is revoked. The write may already be in the Raft log, so a
                // refusal could be wrong.
                None => std::future::pending().await,
            }
        };
        let shows_lease = matches!(operation, Operation::Lease { .. });
        let is_write = operation.repeats() == RetrySafety::ByNumber;
        let mut response = tokio::select! {
            biased;
            response = self.route(operation, terms, grant, until) => response?,
            refusal = revoked => return Err(refusal),
        };
        if let NativeResponse::Answer(answer) | NativeResponse::Results(LargeResults { outline: answer, .. }) =
            &mut response
            && is_write
        {
            answer.mark_as_write();
        }
        Ok(match (response, read) {
            (NativeResponse::Events(events), Some(check)) => {
                NativeResponse::Events(self.while_readable(events, check, grant))
            }
            (response, Some(check)) => authenticator.confirm(grant, check).map(|()| response)?,
            (NativeResponse::Answer(answer), None) if shows_lease && authenticator.is_outdated(grant) => {
                NativeResponse::Answer(authenticator.renew(grant)?.hide_unreadable_keys(answer))
            }
            (response, None) => response,
        })
    }

    /// Records a finished request in the metrics.
    pub fn record(
        &self,
        operation: &str,
        response: &Result<(NativeResponse, Reserved), Refusal>,
        took: Duration,
    ) {
        let outcome = match response {
            Ok((NativeResponse::Answer(answer), _)) => metrics::outcome(answer),
            Ok(_) => "ok",
            Err(_) => "refused",
        };
        self.handles.metrics.record(operation, outcome, took);
    }

    /// Ends a stream once this member is cut off, so that its client resumes at another one. A new stream is not refused,
    /// because a browser would then give up for good.
    fn while_in_contact(&self, events: EventStream) -> EventStream {
        let replica = self.handles.cluster.replica().clone();
        let cut_off = async move {
            loop {
                tokio::time::sleep(LEADER_CHECK_EVERY).await;
                if replica.is_cut_off() {
                    return;
                }
            }
        };
        events.take_until(cut_off).boxed()
    }

    /// Ends a stream with a refusal once `check` refuses its client.
    fn while_readable(
        &self,
        events: EventStream,
        check: impl Fn(&Grant) -> Result<(), Refusal> + Clone + Send + Sync + 'static,
        grant: &Grant,
    ) -> EventStream {
        let (access, grant) = (self.handles.authenticator.clone(), grant.for_stream());
        let refused = |refusal: Refusal| StreamEvent::Refused {
            status: refusal.status.as_u16(),
            sentence: refusal.sentence,
        };
        let confirm = access.confirming(&grant, check.clone());
        let events = events.scan(false, move |has_ended, event| {
            let confirmed = confirm();
            let is_over = std::mem::replace(has_ended, confirmed.is_err());
            std::future::ready((!is_over).then(|| confirmed.map_or_else(refused, |()| event)))
        });
        ended_by(events.boxed(), async move {
            refused(access.revoked(&grant, check).await)
        })
    }

    async fn route(
        &self,
        operation: Operation,
        terms: &RequestOptions,
        grant: &Grant,
        until: &Shutdown,
    ) -> Result<NativeResponse, Refusal> {
        let needs_quorum =
            !terms.local && !matches!(operation, Operation::Publish { .. } | Operation::Send { .. });
        let deadline = match terms.blocking {
            true => Deadline::NONE,
            false if needs_quorum && self.handles.cluster.replica().is_cut_off() => {
                Deadline::new(CUT_OFF_TIMEOUT, self.handles.limits.doubt())
            }
            false => Deadline::new(self.timeout(terms.timeout), self.handles.limits.doubt()),
        };
        let requester = Requester {
            terms,
            grant,
            deadline,
            awaits_apply: false,
        };
        grant.check_whole(&operation)?;
        if let Some(routed) = self
            .edge
            .as_ref()
            .and_then(|edge| edge.route(&operation, requester, until))
        {
            return routed.await;
        }
        self.call(operation, requester, until).await
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each operation")]
    async fn call(
        &self,
        operation: Operation,
        requester: Requester<'_>,
        until: &Shutdown,
    ) -> Result<NativeResponse, Refusal> {
        let Handles {
            writes,
            reads,
            watches,
            leases,
            sessions,
            bus,
            ..
        } = &*self.handles;
        let Requester {
            terms,
            grant,
            deadline,
            ..
        } = requester;
        let write = |change| self.write(change, requester);
        let answer = match operation {
            Operation::Set { key, value, .. } if terms.local => {
                outcomes::offline(writes.submit_or_queue(key, Some(value), requester).await).await?
            }
            Operation::Delete { key } if terms.local => {
                outcomes::offline(writes.submit_or_queue(key, None, requester).await).await?
            }
            Operation::Set { key, value, lifetime } => write(Change::set(key, value, lifetime)).await?,
            Operation::Delete { key } => write(Change::Delete { key }).await?,
            Operation::Swap {
                key,
                old,
                new,
                lifetime,
            } => write(Change::swap(key, old, new, lifetime)).await?,
            Operation::Transact(transaction) => {
                return self.transact(Change::Transact(transaction), requester).await;
            }
            Operation::GrantLease { ttl_ms } => {
                write(Change::OpenLease(NewLease {
                    lease: 0,
                    above: 0,
                    ttl_ms,
                }))
                .await?
            }
            Operation::KeepAlive { lease } => write(Change::KeepAlive { lease }).await?,
            Operation::Revoke { lease } => write(Change::Revoke { lease }).await?,
            Operation::Append { journal, value } => write(Change::Append { journal, value }).await?,
            Operation::RemoveJournal { journal } => write(Change::RemoveJournal { journal }).await?,
            Operation::DeleteRange { prefix } => {
                outcomes::deleted(writes.delete_prefix(&prefix, requester).await).await?
            }
            Operation::Extract {
                server,
                log,
                position,
                whole_lines,
            } => {
                self.extract(server, (log.as_ref(), position), whole_lines, requester)
                    .await?
            }
            Operation::Get { key } => reads.get(&key, requester).await,
            Operation::Range { prefix, after, limit } => {
                reads.list(&prefix, after.as_deref(), limit, requester).await
            }
            Operation::Entries { journal, from, limit } => {
                reads.entries(&journal, from, limit, requester).await?
            }
            Operation::Lease { lease } => leases
                .describe(lease, requester)
                .await
                .or_else(outcomes::failed)?,
            Operation::OpenSession => outcomes::opened(sessions.open(requester).await)?,
            Operation::Outcome { ticket } => {
                outcomes::fate(grant, sessions.outcome(ticket, requester).await).await?
            }
            Operation::Cancel { ticket } => {
                outcomes::fate(grant, sessions.cancel(ticket, requester).await.map(Some)).await?
            }
            Operation::Publish { address, message } => bus.publish(address, message, deadline).await?,
            Operation::Send { address, message } => bus.send(address, message, deadline).await?,
            Operation::Reply { token, reply } => bus.reply(token, reply).await?,
            Operation::Subscribe { address } => {
                return Ok(NativeResponse::Events(bus.subscribe(address, until.clone())));
            }
            Operation::Watch { prefix, exact, from } => {
                let events = watches.stream(prefix, exact, from, deadline, until.clone());
                let events = events.await?;
                return Ok(NativeResponse::Events(match terms.local || terms.blocking {
                    true => events,
                    false => self.while_in_contact(events),
                }));
            }
            Operation::Outbox => {
                return Ok(NativeResponse::Outbox(writes.outbox().describe(OUTBOX_ROWS_MAX)));
            }
        };
        Ok(NativeResponse::Answer(answer))
    }

    pub(super) async fn write(
        &self,
        change: Change,
        requester: Requester<'_>,
    ) -> Result<ApiResponse, Refusal> {
        outcomes::written(self.handles.writes.submit(&change, requester).await, &change).await
    }

    async fn transact(&self, change: Change, requester: Requester<'_>) -> Result<NativeResponse, Refusal> {
        let mut result = self.handles.writes.submit(&change, requester).await;
        if let Ok(outcome) = &mut result
            && let Some(results) = LargeResults::of(outcome).await
        {
            return Ok(NativeResponse::Results(results));
        }
        outcomes::written(result, &change)
            .await
            .map(NativeResponse::Answer)
    }

    /// Bytes of values that the response to a write would have if it were applied now.
    fn expected_bytes(&self, operation: &Operation) -> usize {
        let stored = |state: &KvState, key: &str| state.get(key).map_or(0, |item| item.value.len());
        match operation {
            Operation::Swap { key, new, .. } => self
                .handles
                .cluster
                .replica()
                .local(|state| stored(state, key))
                .max(new.len()),
            Operation::Transact(transaction) => self.handles.cluster.replica().local(|state| {
                let read = |step: &Step| match step {
                    Step::Get { key } => stored(state, key),
                    Step::Set { .. } | Step::Delete { .. } => 0,
                };
                let branch = |steps: &[Step]| steps.iter().map(read).sum::<usize>();
                branch(&transaction.then).max(branch(&transaction.otherwise))
            }),
            Operation::Extract { log, .. } => log.len(),
            _ => 0,
        }
    }
}

/// Checks the right to the key, prefix, journal or bus address that an operation reads; `None` if it writes or has no name.
fn right_to_read(operation: &Operation) -> Option<impl Fn(&Grant) -> Result<(), Refusal> + Clone + use<>> {
    let (name, is_prefix) = match operation {
        Operation::Range { prefix, .. } => (prefix.clone(), true),
        Operation::Watch { prefix, exact, .. } => (prefix.clone(), !exact),
        Operation::Get { key: name }
        | Operation::Entries { journal: name, .. }
        | Operation::Subscribe { address: name } => (name.clone(), false),
        _ => return None,
    };
    Some(move |grant: &Grant| match is_prefix {
        true => grant.check(Level::Read, &name),
        false => grant.check_name(Level::Read, &name),
    })
}

const fn is_read(operation: &Operation) -> bool {
    matches!(
        operation,
        Operation::Get { .. }
            | Operation::Range { .. }
            | Operation::Lease { .. }
            | Operation::Entries { .. }
            | Operation::Outbox
    )
}

/// Bytes of memory that a response allocates or keeps alive.
fn memory(answer: &ApiResponse) -> usize {
    let rows = [&answer.items, &answer.results, &answer.entries]
        .into_iter()
        .flatten()
        .flatten();
    let row = |row: &Row| size_of::<Row>() + row.key.as_ref().map_or(0, |key| key.len()) + row.value.len();
    answer.value.len() + rows.map(row).sum::<usize>()
}

//! Carries operations out, whatever protocol they came by.

use std::sync::Arc;
use std::time::Duration;

use hyper::header::HeaderMap;
use kv_api::{Answer, Operation, Outbox, Refusal, Row, Terms, Value};
use replication::Shutdown;

use super::Context;
use super::access::ended_by;
use super::deadline::Deadline;
use super::events::{EventStream, StreamEvent};
use super::writes::Identity;
use crate::access::{Grant, Level};
use crate::state::{Change, Owner};

/// How long a request waits if it names no timeout and is not blocking.
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);
/// Remembered writes that [`Operation::Outbox`] lists.
const OUTBOX_ROWS_MAX: usize = 200;

/// Who asks: on which terms, with which rights, and until when.
#[derive(Clone, Copy)]
pub(super) struct Client<'a> {
    pub(super) terms: &'a Terms,
    pub(super) grant: &'a Grant,
    pub(super) deadline: Deadline,
}

impl Client<'_> {
    pub(super) fn owner(&self) -> Owner {
        self.grant.owner()
    }

    /// Whether the client may have sent an earlier copy of the request, to any member.
    pub(super) const fn may_repeat(&self) -> bool {
        self.terms.request.is_some() && !self.terms.first
    }

    /// The request's identity, if the client has numbered it.
    pub(super) fn numbered(&self) -> Option<Identity> {
        self.terms.request.map(|ticket| Identity::Client {
            session: ticket.session,
            seq: ticket.seq,
            floor: self.terms.floor,
            first: self.terms.first,
            owner: self.owner(),
        })
    }
}

/// What an operation is answered with.
#[expect(
    clippy::large_enum_variant,
    reason = "it is made once for a request, and taken apart at once"
)]
pub(super) enum Reply {
    Answer(Answer),
    Outbox(Outbox),
    Events(EventStream),
}

impl Context {
    /// The rights of a caller. Refuses the caller if the operation's names already tell that it may not ask.
    pub(super) fn admit(&self, operation: &Operation, headers: &HeaderMap) -> Result<Grant, Refusal> {
        let grant = self.access.grant(headers)?;
        grant.check_operation(operation)?;
        Ok(match self.cache {
            None => grant,
            Some(_) => {
                let authorization = self.access.authorization(&grant, headers);
                grant.handing_on(authorization)
            }
        })
    }

    /// Carries an operation out. Rights that depend on more than [`Context::admit`] has seen are checked here.
    /// A read that waits, and a stream, end as soon as the caller's token loses the right to them.
    pub(super) async fn perform(
        self: &Arc<Self>,
        operation: Operation,
        terms: &Terms,
        grant: &Grant,
        until: Shutdown,
    ) -> Result<Reply, Refusal> {
        let read = name_read(&operation);
        let withdrawn = async {
            match &read {
                Some(name) => {
                    self.access
                        .withdrawn(grant, |grant| grant.check(Level::Read, name))
                        .await
                }
                // A change may be in the log already, so a refusal could be untrue.
                None => std::future::pending().await,
            }
        };
        let reply = tokio::select! {
            biased;
            reply = self.dispatch(operation, terms, grant, until) => reply?,
            refusal = withdrawn => return Err(refusal),
        };
        Ok(match (reply, read) {
            (Reply::Events(events), Some(name)) => Reply::Events(self.while_readable(events, name, grant)),
            (reply, _) => reply,
        })
    }

    /// Ends a stream with a refusal once its caller may no longer read `name`.
    fn while_readable(&self, events: EventStream, name: Arc<str>, grant: &Grant) -> EventStream {
        let (access, grant) = (self.access.clone(), grant.clone());
        ended_by(events, async move {
            let refusal = access
                .withdrawn(&grant, |grant| grant.check(Level::Read, &name))
                .await;
            StreamEvent::Refused {
                status: refusal.status.as_u16(),
                sentence: refusal.sentence,
            }
        })
    }

    async fn dispatch(
        self: &Arc<Self>,
        operation: Operation,
        terms: &Terms,
        grant: &Grant,
        until: Shutdown,
    ) -> Result<Reply, Refusal> {
        let client = Client {
            terms,
            grant,
            deadline: match terms.blocking {
                true => Deadline::NONE,
                false => Deadline::new(terms.timeout.unwrap_or(TIMEOUT), self.doubt),
            },
        };
        grant.check_whole(&operation)?;
        if let Some(cache) = &self.cache {
            if grant.is_unverified() {
                return Box::pin(self.perform_unverified(cache, &operation, client)).await;
            }
            if operation != Operation::Outbox {
                return self.perform_at_cache(cache, &operation, client, until).await;
            }
        }
        self.perform_at_member(operation, client, until).await
    }

    async fn perform_at_member(
        self: &Arc<Self>,
        operation: Operation,
        client: Client<'_>,
        until: Shutdown,
    ) -> Result<Reply, Refusal> {
        let Client { terms, grant, .. } = client;
        let answer = match operation {
            Operation::Get { key } => self.get(&key, client).await,
            Operation::Set { key, value, .. } if terms.local => {
                self.write_here(key, Some(value), client).await?
            }
            Operation::Set { key, value, lifetime } => {
                self.change(Change::set(key, value, lifetime), client).await?
            }
            Operation::Delete { key } if terms.local => self.write_here(key, None, client).await?,
            Operation::Delete { key } => self.change(Change::Delete { key }, client).await?,
            Operation::Swap {
                key,
                old,
                new,
                lifetime,
            } => self.change(Change::swap(key, old, new, lifetime), client).await?,
            Operation::Range { prefix, after, limit } => {
                self.range(&prefix, after.as_deref(), limit, client).await
            }
            Operation::DeleteRange { prefix } => self.delete_range(&prefix, client).await?,
            Operation::Transact(transaction) => self.change(Change::Transact(transaction), client).await?,
            Operation::GrantLease { ttl_ms } => self.change(Change::Grant { ttl_ms }, client).await?,
            Operation::Lease { lease } => listed_to(grant, self.lease(lease, client).await?),
            Operation::KeepAlive { lease } => self.change(Change::KeepAlive { lease }, client).await?,
            Operation::Revoke { lease } => self.change(Change::Revoke { lease }, client).await?,
            Operation::OpenSession => self.open_session(client).await?,
            Operation::Outcome { ticket } => shown_to(grant, self.outcome(ticket, client).await),
            Operation::Cancel { ticket } => shown_to(grant, self.cancel(ticket, client).await?),
            Operation::Outbox => return Ok(Reply::Outbox(self.outbox.describe(OUTBOX_ROWS_MAX))),
            Operation::Watch { prefix, exact, from } => {
                let events = self.watch(prefix, exact, from, client.deadline, until).await?;
                return Ok(Reply::Events(events));
            }
            Operation::Append { journal, value } => {
                self.change(Change::Append { journal, value }, client).await?
            }
            Operation::Entries { journal, from, limit } => {
                self.entries(&journal, from, limit, client).await?
            }
            Operation::RemoveJournal { journal } => {
                self.change(Change::RemoveJournal { journal }, client).await?
            }
            Operation::Publish { address, message } => self.publish(address, message, client).await?,
            Operation::Send { address, message } => self.send(address, message, client.deadline).await?,
            Operation::Subscribe { address } => return Ok(Reply::Events(self.subscribe(address, until))),
            Operation::Reply { token, reply } => self.reply(token, reply).await?,
            Operation::Extract {
                server,
                log,
                whole_lines,
            } => self.extract(server, &log, whole_lines, client).await?,
        };
        Ok(Reply::Answer(answer))
    }
}

/// The key, prefix, journal or bus address that an operation reads; none if it changes something or names none.
fn name_read(operation: &Operation) -> Option<Arc<str>> {
    match operation {
        Operation::Get { key: name }
        | Operation::Range { prefix: name, .. }
        | Operation::Watch { prefix: name, .. }
        | Operation::Entries { journal: name, .. }
        | Operation::Subscribe { address: name } => Some(name.clone()),
        _ => None,
    }
}

/// Hides the values in an answer unless the caller may read everything. Its token may have lost rights since
/// it made the request.
pub(super) fn shown_to(grant: &Grant, answer: Answer) -> Answer {
    if grant.allows(Level::Read, "") {
        return answer;
    }
    Answer {
        value: Value::empty(),
        results: None,
        ..answer
    }
}

/// Leaves out the keys of a lease that the caller may not read.
pub(super) fn listed_to(grant: &Grant, mut answer: Answer) -> Answer {
    let may_read = |row: &Row| match (&row.key, row.key_encoding) {
        (None, _) => true,
        (Some(key), None) => grant.allows(Level::Read, key),
        // Rules name keys in text.
        (Some(_), Some(_)) => grant.allows(Level::Read, ""),
    };
    answer.items.iter_mut().for_each(|rows| rows.retain(may_read));
    answer
}

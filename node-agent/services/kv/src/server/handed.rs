//! What a cache cannot answer by itself: a member carries it out. Both ends are here.
//!
//! The cache answers as a member without a quorum does while the line is down. A change is handed over only when the line
//! has worked a moment ago. If the line breaks before the answer has come, nobody knows what became of the change, and
//! the client is told so.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream;
use hyper::{Method, StatusCode};
use kv_api::http::{Call, head, read_body};
use kv_api::{Answer, Operation, Refusal, Repeats, Terms, Value};
use replication::{AskError, ReplyStream, Shutdown};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::answers::timeout;
use super::budget::Backlog;
use super::cache::Cache;
use super::deadline::{is_past, now, reached};
use super::events::{EventStream, StreamEvent};
use super::followers::Parts;
use super::outgoing::json;
use super::perform::{Client, Reply, listed_to, shown_to};
use super::{Context, metrics};
use crate::access::Authorization;
use crate::peer::{self, Handed, Question};
use crate::state::{Event, KvState};

/// The largest request that is handed on: gRPC takes 4 MiB, and the names around it count, too.
const REQUEST_BYTES_MAX: usize = (4 << 20) - (16 << 10);

/// The largest list of events, or of a transaction's results, that an edge cache is sent. Each is copied whole.
const PART_BYTES_MAX: usize = 16 << 20;

/// The pause before a request is handed on again that was not answered.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// Events that wait for one client of a cache.
const EVENTS_MAX: usize = 64;

/// A part of a member's answer to [`Question::Perform`]. A wire format between versions: variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Part {
    /// The answer in JSON, as HTTP has it.
    Answer(Value),
    /// The request was refused.
    Refused {
        status: u16,
        sentence: String,
        timeout: bool,
        oldest: Option<u64>,
    },
    /// An event of a stream. Further ones follow.
    Event(StreamEvent),
}

impl Cache {
    /// Whether a member refuses a request without a token. Members that cannot list their tokens tell this much.
    pub(super) async fn is_token_required(&self) -> Result<bool, AskError> {
        let harmless = Question::Perform(Handed {
            authorization: None,
            method: Method::GET.to_string(),
            path: "/v1/leases/9007199254740991?consistent=false".to_owned(),
            body: Value::empty(),
        });
        match self.ask_for_one(&harmless).await? {
            Part::Answer(_) => Ok(false),
            Part::Refused { status: 401, .. } => Ok(true),
            Part::Refused { sentence, .. } => Err(AskError(sentence)),
            Part::Event(_) => Err(ended()),
        }
    }
}

impl Context {
    /// Has a member check and carry out an operation, because this edge cache does not know the caller's rights.
    pub(super) async fn perform_unverified(
        &self,
        cache: &Cache,
        operation: &Operation,
        client: Client<'_>,
    ) -> Result<Reply, Refusal> {
        let why = "this edge cache does not know its group's tokens, so only a member can serve requests";
        if *operation == Operation::Outbox {
            return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, why));
        }
        let mut reply = self.hand_on(cache, operation, client).await?;
        if let Reply::Answer(answer) = &mut reply
            && *answer == timeout()
        {
            answer.error = Some(why.to_owned());
        }
        Ok(reply)
    }

    /// Carries out an operation at a cache: with what it has, or by a member of its group.
    pub(super) async fn perform_at_cache(
        self: &Arc<Self>,
        cache: &Cache,
        operation: &Operation,
        client: Client<'_>,
        until: Shutdown,
    ) -> Result<Reply, Refusal> {
        let Client {
            terms,
            grant,
            deadline,
        } = client;
        match operation {
            Operation::Set { key, value, .. } if terms.local => {
                let answer = self.write_here(key.clone(), Some(value.clone()), client).await;
                return answer.map(Reply::Answer);
            }
            Operation::Delete { key } if terms.local => {
                return self
                    .write_here(key.clone(), None, client)
                    .await
                    .map(Reply::Answer);
            }
            Operation::Get { key } if terms.local => {
                let answer = self.get(key, client).await;
                let is_absent = |state: &KvState| state.get(&**key).is_none() && holds(state, key);
                if answer.valid || answer.timeout || answer.remembered || self.replica.local(is_absent) {
                    return Ok(Reply::Answer(answer));
                }
            }
            Operation::Range { prefix, after, limit } if terms.local => {
                let has_all =
                    |state: &KvState| state.extent().is_some_and(|extent| extent.holds_all(&**prefix));
                let had_all = self.replica.local(has_all);
                let answer = self.range(prefix, after.as_deref(), *limit, client).await;
                // What leaves the copy comes back after two log entries at the earliest.
                if answer.timeout || (had_all && self.replica.local(has_all)) {
                    return Ok(Reply::Answer(answer));
                }
            }
            Operation::Watch { prefix, exact, from } => {
                let has_all = |state: &KvState| match exact {
                    true => holds(state, prefix),
                    false => state.extent().is_some_and(|extent| extent.holds_all(&**prefix)),
                };
                if self.recovered(deadline).await && self.replica.local(has_all) {
                    let events = self.watch(prefix.clone(), *exact, *from, deadline, until);
                    return events.await.map(Reply::Events);
                }
            }
            _ => {}
        }
        let reply = self.hand_on(cache, operation, client).await?;
        Ok(match (operation, reply) {
            (Operation::Lease { .. }, Reply::Answer(answer)) => Reply::Answer(listed_to(grant, answer)),
            (Operation::Outcome { .. } | Operation::Cancel { .. }, Reply::Answer(answer)) => {
                Reply::Answer(shown_to(grant, answer))
            }
            (_, reply) => reply,
        })
    }

    /// Has a member carry out an operation.
    async fn hand_on(
        &self,
        cache: &Cache,
        operation: &Operation,
        client: Client<'_>,
    ) -> Result<Reply, Refusal> {
        let Client { terms, deadline, .. } = client;
        let is_change = operation.repeats() != Repeats::Freely;
        // The client may have sent an earlier copy to a member.
        let mut in_doubt = is_change && client.may_repeat();
        if !terms.local {
            tokio::select! {
                biased;
                // What this cache remembers is merged first, so that its own clients see one order.
                () = self.outbox.merged() => {}
                () = reached(deadline.at) => if !in_doubt {
                    return Ok(Reply::Answer(timeout()));
                },
            }
        }
        loop {
            if is_change && !in_doubt {
                tokio::select! {
                    biased;
                    () = reached(deadline.at) => return Ok(Reply::Answer(timeout())),
                    () = cache.reach() => {}
                }
            }
            let question = question(operation, client, in_doubt)?;
            let until = if is_change {
                deadline.unknown_at
            } else {
                deadline.at
            };
            let answered = tokio::select! {
                answered = self.ask_member(cache, &question, is_change) => answered,
                () = reached(until) => Err(late()),
            };
            if let Ok(reply) = answered {
                return reply;
            }
            cache.note_silence();
            in_doubt = is_change;
            // With its number, a change acts once.
            let may_repeat = !is_change || terms.request.is_some();
            if !may_repeat || is_past(until) {
                return Ok(Reply::Answer(given_up(in_doubt, terms)));
            }
            sleep(RETRY_AFTER).await;
        }
    }

    /// What a member answered. An error says that no answer came, though a member may have understood the question; with
    /// `once`, only one did.
    async fn ask_member(
        &self,
        cache: &Cache,
        question: &Question,
        once: bool,
    ) -> Result<Result<Reply, Refusal>, AskError> {
        let mut replies = cache.ask(question, once).await?;
        let first = next(&mut replies).await.unwrap_or_else(|| Err(ended()))?;
        cache.note_answer();
        Ok(match first {
            Part::Answer(json) => {
                let answer: Answer = serde_json::from_slice(json.as_ref())
                    .map_err(|error| AskError(format!("an answer does not decode: {error}")))?;
                if answer.timeout {
                    // Perhaps only this member has no quorum.
                    cache.note_silence();
                }
                Ok(Reply::Answer(answer))
            }
            Part::Refused {
                status,
                sentence,
                timeout,
                oldest,
            } => Err(Refusal {
                timeout,
                oldest,
                ..Refusal::new(
                    StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY),
                    sentence,
                )
            }),
            Part::Event(event) => Ok(Reply::Events(self.events(event, replies))),
        })
    }

    /// The events of a stream that a member sends. A client that is too slow for them is cut off, since what waits for it
    /// would hold up the line for all others.
    fn events(&self, first: StreamEvent, mut replies: ReplyStream) -> EventStream {
        let ((queue, events), responses) = (Backlog::new(EVENTS_MAX), self.responses.clone());
        self.tasks.spawn(async move {
            loop {
                let event = tokio::select! {
                    event = next(&mut replies) => event,
                    () = queue.closed() => return,
                };
                // A client whose stream ends asks again.
                let Some(Ok(Part::Event(event))) = event else {
                    return;
                };
                let Ok(room) = responses.try_take(event.memory()) else {
                    return;
                };
                if !queue.push(event.with_room(room.clone()), room) {
                    return;
                }
            }
        });
        let rest = stream::unfold(events, async |events| Some((events.next().await?, events)));
        stream::iter([first]).chain(rest).boxed()
    }

    /// Carries out a request that a client made at a cache, and sends the answer there.
    pub(super) async fn perform_handed(self: &Arc<Self>, request: Handed, until: Shutdown, parts: &Parts) {
        let (began, mut label) = (now(), metrics::REFUSED);
        let performing = async {
            let method = Method::from_bytes(request.method.as_bytes())
                .map_err(|error| Refusal::bad(format!("the method: {error}")))?;
            let (path, query) = match request.path.split_once('?') {
                Some((path, query)) => (path, Some(query)),
                None => (&*request.path, None),
            };
            let head = head(&method, path, query)?;
            let mut operation = head.operation;
            let credential = request.authorization.as_ref().and_then(Authorization::credential);
            let grant = self.access.grant_to(credential.as_ref())?;
            grant.check_operation(&operation)?;
            label = metrics::operation(&operation);
            read_body(&mut operation, request.body.as_ref(), self.value_bytes_max)?;
            self.respond(operation, &head.terms, &grant, &until).await
        };
        let performed = performing.await;
        self.metrics.answered(label, &performed, Instant::now() - began);
        match performed {
            Ok((Reply::Answer(answer), room)) => {
                let part = Part::Answer(Value::from(&bounded_json(answer)[..]));
                self.send_part(&part, room, parts).await;
            }
            // A cache has an outbox of its own.
            Ok((Reply::Outbox(_), _)) => {}
            Ok((Reply::Events(mut events), _)) => {
                while let Some(event) = events.next().await {
                    let (event, is_last) = bounded_event(event);
                    let room = event.room();
                    if !self.send_part(&Part::Event(event), room, parts).await || is_last {
                        return;
                    }
                }
            }
            Err(refusal) => {
                self.send_part(&Part::from(refusal), None, parts).await;
            }
        }
    }
}

/// The JSON of an answer. If that is too large, the values that a transaction has read are marked as forgotten.
fn bounded_json(mut answer: Answer) -> Vec<u8> {
    if answer.results.is_some() && json::answer(answer.clone()).len() > PART_BYTES_MAX {
        for row in answer
            .results
            .iter_mut()
            .flatten()
            .filter(|row| !row.value.is_empty())
        {
            (row.value, row.forgotten) = (Value::empty(), true);
        }
    }
    answer.to_json()
}

/// The event, and whether it ends the stream: a revision that is too large has the client read the keys again.
fn bounded_event(event: StreamEvent) -> (StreamEvent, bool) {
    if let StreamEvent::Changes(changes) = &event
        && changes.iter().map(Event::bytes).sum::<usize>() > PART_BYTES_MAX
        && let Some(last) = changes.iter().next_back()
    {
        return (
            StreamEvent::Compacted {
                oldest: last.revision + 1,
            },
            true,
        );
    }
    (event, false)
}

fn holds(state: &KvState, key: &str) -> bool {
    state.extent().is_some_and(|extent| extent.holds(key))
}

/// The answer for an operation whose time is over.
fn given_up(in_doubt: bool, terms: &Terms) -> Answer {
    if !in_doubt {
        return timeout();
    }
    Answer {
        unknown: true,
        ticket: terms.request,
        ..Answer::default()
    }
}

/// The question that hands an operation on, with the time that is left for it. `in_doubt` says that a member may have an
/// earlier copy.
fn question(operation: &Operation, client: Client<'_>, in_doubt: bool) -> Result<Question, Refusal> {
    let left = client.deadline.at.map(|at| at.saturating_duration_since(now()));
    let terms = Terms {
        timeout: left,
        first: client.terms.first && !in_doubt,
        ..*client.terms
    };
    let Call { method, path, body } = Call::new(operation, &terms);
    if path.len() + body.len() > REQUEST_BYTES_MAX {
        return Err(Refusal {
            sentence: format!(
                "a cache hands on requests of up to {REQUEST_BYTES_MAX} bytes: send this one to a member of its group"
            ),
            ..Refusal::too_large(REQUEST_BYTES_MAX)
        });
    }
    Ok(Question::Perform(Handed {
        authorization: client.grant.authorization().cloned(),
        method: method.to_string(),
        path,
        body: Value::from(&body[..]),
    }))
}

async fn next(replies: &mut ReplyStream) -> Option<Result<Part, AskError>> {
    let part = replies.next().await?;
    let decode = |part: bytes::Bytes| {
        peer::decode(&part).map_err(|error| AskError(format!("an answer does not decode: {error}")))
    };
    Some(part.and_then(decode))
}

fn late() -> AskError {
    AskError("no answer in time".to_owned())
}

fn ended() -> AskError {
    AskError("the answer ended early".to_owned())
}

impl From<Refusal> for Part {
    fn from(refusal: Refusal) -> Self {
        Self::Refused {
            status: refusal.status.as_u16(),
            sentence: refusal.sentence,
            timeout: refusal.timeout,
            oldest: refusal.oldest,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::bus::Message;

    #[test]
    fn golden_bytes() {
        let bytes = |part: &Part| {
            let bytes = peer::encode(part);
            assert_eq!(peer::decode::<Part>(&bytes).unwrap(), *part);
            bytes
        };
        assert_eq!(&bytes(&Part::Answer("{}".into()))[..], b"\0\x02{}");
        let refusal = Refusal {
            oldest: Some(7),
            ..Refusal::new(StatusCode::GONE, "no")
        };
        assert_eq!(&bytes(&refusal.into())[..], b"\x01\x9a\x03\x02no\0\x01\x07");
        let event = |event| bytes(&Part::Event(event));
        assert_eq!(&event(StreamEvent::Watching { next: 3 })[..], b"\x02\0\x03");
        let message = Message {
            value: "m".into(),
            token: "1.2.f".parse().ok(),
            room: None,
        };
        assert_eq!(
            &event(StreamEvent::Message(message))[..],
            b"\x02\x04\x01m\x01\x141.2.000000000000000f"
        );
        assert_eq!(&event(StreamEvent::Beat)[..], b"\x02\x06");
        let (status, sentence) = (401, "no".to_owned());
        assert_eq!(
            &event(StreamEvent::Refused { status, sentence })[..],
            b"\x02\x07\x91\x03\x02no"
        );
    }

    #[test]
    fn answers_are_read_back() {
        let row = kv_api::Row {
            key: Some("k".into()),
            value: Value::from(&[0xff][..]),
            valid: Some(true),
            ..kv_api::Row::default()
        };
        for answer in [
            Answer::default(),
            timeout(),
            Answer {
                valid: true,
                value: "text".into(),
                revision: Some(0),
                items: Some(vec![row]),
                entries: Some(Vec::new()),
                outcome: Some(kv_api::Fate::None),
                unreached: Some(vec!["kv-1".to_owned()]),
                ticket: Some("7.9".parse().unwrap()),
                ..Answer::default()
            },
        ] {
            assert_eq!(
                serde_json::from_slice::<Answer>(&answer.to_json()).unwrap(),
                answer
            );
        }
    }
}

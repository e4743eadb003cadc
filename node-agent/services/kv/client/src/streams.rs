//! Streams: watches of keys, and subscriptions to addresses on the event bus.

use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use kv_api::Operation;
use kv_api::http::Call;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::requests::RETRY_DELAY;
use crate::response::bytes;
use crate::transport::{SendResult, answer};
use crate::{Client, Error};

/// How long to keep trying the members in turn before opening a stream fails.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long one member may take to send the first event of a stream.
const FIRST_EVENT_TIMEOUT: Duration = Duration::from_secs(5);
/// Members send a keepalive every 15 s. A stream that is idle for this long counts as broken.
const IDLE_TIMEOUT: Duration = Duration::from_secs(40);
/// Maximum size of an event. It is far above the largest value in escaped form.
const EVENT_BYTES_MAX: usize = 32 << 20;

/// A put or delete of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Change {
    /// The key that changed.
    pub key: String,
    /// The store's revision after the change.
    pub revision: u64,
    /// Whether the key was deleted.
    #[serde(default)]
    pub removed: bool,
    /// The value; base64-encoded if `encoding` is set. See [`Change::bytes`].
    #[serde(default)]
    pub value: String,
    /// `base64` if the value is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encoding: Option<String>,
}

impl Change {
    /// The value as bytes, decoded from base64 if necessary.
    #[must_use]
    pub fn bytes(&self) -> Vec<u8> {
        bytes(&self.value, self.encoding.as_deref())
    }
}

/// A stream of key changes in revision order. It delivers each change exactly once, also across failovers.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    prefix: Arc<str>,
    exact: bool,
    /// The revision to resume from; `None` until a member has reported one.
    next: Option<u64>,
    /// How many changes of the revision `next` were already delivered. After a reconnect the member sends them again,
    /// and they must be skipped.
    delivered: usize,
    /// Number of resent changes that remain to be skipped.
    to_skip: usize,
    events: Option<EventStream>,
}

/// A message from the event bus.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Message {
    /// Content of the message; base64-encoded if `encoding` is set. See [`Message::bytes`].
    pub value: String,
    /// `base64` if the value is not valid UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encoding: Option<String>,
    /// The token for [`Client::reply`]; `None` if the sender expects no reply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

impl Message {
    /// The value as bytes, decoded from base64 if necessary.
    #[must_use]
    pub fn bytes(&self) -> Vec<u8> {
        bytes(&self.value, self.encoding.as_deref())
    }
}

/// A stream of the messages for an address. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Subscription {
    client: Client,
    address: Arc<str>,
    events: Option<EventStream>,
}

impl Client {
    /// Watches the keys with a prefix or, with `exact`, only the key that equals it. The watch starts at revision
    /// `from`, or else with the first change after this call returns.
    ///
    /// # Errors
    /// [`Error::Compacted`] if `from` has been compacted. Also if no member responds within 30 s, or a member rejects
    /// the request.
    pub async fn watch(&self, prefix: &str, exact: bool, from: Option<u64>) -> Result<Watch, Error> {
        let mut watch = Watch {
            client: self.clone(),
            prefix: prefix.into(),
            exact,
            next: from,
            delivered: 0,
            to_skip: 0,
            events: None,
        };
        watch.connect().await?;
        Ok(watch)
    }

    /// Subscribes to an address. The subscription receives the messages that are published on any member after this
    /// call returns.
    ///
    /// # Errors
    /// If no member responds within 30 s, or a member rejects the request.
    pub async fn subscribe(&self, address: &str) -> Result<Subscription, Error> {
        let mut subscription = Subscription {
            client: self.clone(),
            address: address.into(),
            events: None,
        };
        subscription.connect().await?;
        Ok(subscription)
    }

    /// Opens a stream on the first member that accepts it.
    async fn open(&self, operation: &Operation) -> Result<EventStream, Error> {
        let call = Call::new(operation, &kv_api::RequestOptions::default());
        let until = Instant::now() + OPEN_TIMEOUT;
        let mut failures = 0;
        loop {
            let member = self.0.transport.preferred();
            let reason = match timeout(FIRST_EVENT_TIMEOUT, self.connect(member, &call)).await {
                Ok(Ok(events)) => return Ok(events),
                Ok(Err(
                    SendResult::NotReached(reason)
                    | SendResult::InDoubt(reason)
                    | SendResult::Refused(503 | 504, reason),
                )) => reason,
                Ok(Err(SendResult::Refused(status, sentence))) => {
                    return Err(Error::Refused { status, sentence });
                }
                Ok(Err(SendResult::Forgotten(oldest, sentence))) => {
                    return Err(Error::Compacted { oldest, sentence });
                }
                Ok(Err(SendResult::Answer(_))) => "the response is not an event stream".to_owned(),
                Err(_) => "the member did not respond".to_owned(),
            };
            self.0.transport.prefer_another(member);
            failures += 1;
            if Instant::now() >= until {
                return Err(Error::Unreachable(reason));
            }
            self.pause(failures).await;
        }
    }

    /// Requests a stream from one member, and waits for its first event.
    async fn connect(&self, member: usize, call: &Call) -> Result<EventStream, SendResult> {
        let response = self.0.transport.stream(member, call).await?;
        if !response.status().is_success() {
            return Err(answer(response).await);
        }
        let mut events = EventStream {
            member,
            body: response.into_body(),
            buffer: Vec::new(),
            first: None,
        };
        match events.next().await {
            Ok(first) => events.first = Some(first),
            Err(reason) => return Err(SendResult::InDoubt(reason)),
        }
        Ok(events)
    }
}

impl Watch {
    async fn connect(&mut self) -> Result<(), Error> {
        let watch = Operation::Watch {
            prefix: self.prefix.clone(),
            exact: self.exact,
            from: self.next,
        };
        self.events = Some(self.client.open(&watch).await?);
        self.to_skip = self.delivered;
        Ok(())
    }

    /// Waits for the next change. If the member fails, the watch resumes on another one. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Compacted`] if the next change has been compacted, because the watch was too slow or disconnected for
    /// too long. Also if no member responds within 30 s (the next call retries), or a member rejects the request.
    pub async fn next(&mut self) -> Result<Change, Error> {
        loop {
            let Some(events) = &mut self.events else {
                self.connect().await?;
                continue;
            };
            match events.next_within(IDLE_TIMEOUT).await {
                Ok(event) => {
                    if let Some(change) = self.take(&event)? {
                        return Ok(change);
                    }
                }
                Err(_) => {
                    let member = events.member;
                    self.events = None;
                    self.client.0.transport.prefer_another(member);
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// The revision from which a new watch would resume this one.
    #[must_use]
    pub const fn position(&self) -> Option<u64> {
        self.next
    }

    fn take(&mut self, event: &SseEvent) -> Result<Option<Change>, Error> {
        let is_change = matches!(event.name.as_str(), "put" | "delete");
        let is_resent = is_change && self.to_skip > 0;
        self.to_skip -= usize::from(is_resent);
        match event.id {
            Some(id) => {
                self.next = Some(id + 1);
                (self.delivered, self.to_skip) = (0, 0);
            }
            // Only the last event of a revision has an ID, so more changes of the same revision follow this one.
            None if is_change && !is_resent => self.delivered += 1,
            None => {}
        }
        match event.name.as_str() {
            "put" | "delete" if is_resent => Ok(None),
            "put" | "delete" => {
                let change: Change = parsed(&event.data)?;
                let removed = event.name == "delete";
                Ok(Some(Change { removed, ..change }))
            }
            "compacted" => {
                self.events = None;
                let Oldest { oldest } = parsed(&event.data)?;
                Err(Error::Compacted {
                    oldest,
                    sentence: format!(
                        "the watch fell behind and its next change has been compacted; the oldest available revision is {oldest}"
                    ),
                })
            }
            _ => Ok(None),
        }
    }
}

impl Subscription {
    async fn connect(&mut self) -> Result<(), Error> {
        let address = self.address.clone();
        self.events = Some(self.client.open(&Operation::Subscribe { address }).await?);
        Ok(())
    }

    /// Waits for the next message. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Missed`] if the member failed or this subscriber was too slow, so that messages may have been lost. The
    /// next call subscribes again, and fails if no member responds within 30 s or a member rejects the request.
    pub async fn next(&mut self) -> Result<Message, Error> {
        loop {
            let Some(events) = &mut self.events else {
                self.connect().await?;
                continue;
            };
            let member = events.member;
            let reason = match events.next_within(IDLE_TIMEOUT).await {
                Ok(event) => match event.name.as_str() {
                    "message" | "request" => return parsed(&event.data),
                    "overrun" => "the subscriber was too slow, and its queue overflowed".to_owned(),
                    _ => continue,
                },
                Err(reason) => {
                    self.client.0.transport.prefer_another(member);
                    reason
                }
            };
            self.events = None;
            return Err(Error::Missed(reason));
        }
    }
}

#[derive(Deserialize)]
struct Oldest {
    oldest: u64,
}

fn parsed<'a, T: Deserialize<'a>>(data: &'a str) -> Result<T, Error> {
    serde_json::from_str(data).map_err(|error| Error::Refused {
        status: 200,
        sentence: format!("the server sent an invalid event: {error}"),
    })
}

/// Server-sent events (HTML Living Standard, 9.2.5), as the store writes them.
struct EventStream {
    /// Index of the endpoint that serves the stream.
    member: usize,
    body: Incoming,
    buffer: Vec<u8>,
    /// The event that confirmed that the stream is open. It is returned first.
    first: Option<SseEvent>,
}

impl std::fmt::Debug for EventStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("EventStream")
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
struct SseEvent {
    id: Option<u64>,
    /// Empty for a comment, or for an event that has only an ID.
    name: String,
    data: String,
}

impl EventStream {
    async fn next_within(&mut self, idle_timeout: Duration) -> Result<SseEvent, String> {
        let until = Instant::now() + idle_timeout;
        timeout_at(until, self.next())
            .await
            .unwrap_or_else(|_| Err("the member stopped sending keepalives".to_owned()))
    }

    /// The next event, or the reason why the stream broke.
    async fn next(&mut self) -> Result<SseEvent, String> {
        if let Some(first) = self.first.take() {
            return Ok(first);
        }
        let mut looked_at: usize = 0;
        loop {
            let end = self.buffer[looked_at..].windows(2).position(|two| two == b"\n\n");
            if let Some(end) = end {
                let block: Vec<u8> = self.buffer.drain(..looked_at + end + 2).collect();
                return Ok(event(&String::from_utf8_lossy(&block)));
            }
            looked_at = self.buffer.len().saturating_sub(1);
            if self.buffer.len() > EVENT_BYTES_MAX {
                return Err("an event exceeds the size limit".to_owned());
            }
            match self.body.frame().await {
                Some(Ok(frame)) => {
                    if let Some(data) = frame.data_ref() {
                        self.buffer.extend_from_slice(data);
                    }
                }
                Some(Err(error)) => return Err(error.to_string()),
                None => return Err("the member ended the stream".to_owned()),
            }
        }
    }
}

fn event(block: &str) -> SseEvent {
    let mut event = SseEvent::default();
    for line in block.lines() {
        match line.split_once(": ") {
            Some(("id", id)) => event.id = id.parse().ok(),
            Some(("event", name)) => name.clone_into(&mut event.name),
            Some(("data", data)) => data.clone_into(&mut event.data),
            _ => {}
        }
    }
    event
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_read_and_comments_are_none() {
        assert_eq!(event(":\n\n"), SseEvent::default());
        let position = event(": watching from revision 8 on\nid: 7\n\n");
        assert_eq!((position.id, position.name.as_str()), (Some(7), ""));
        assert_eq!(
            event("id: 8\nevent: put\ndata: {\"value\":\"a: b\"}\n\n"),
            SseEvent {
                id: Some(8),
                name: "put".to_owned(),
                data: "{\"value\":\"a: b\"}".to_owned(),
            }
        );
    }
}

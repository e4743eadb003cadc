//! One member's part of the event bus: its connected subscribers by address, and its senders that await a reply.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_api::Token;
use kv_core::Value;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::requests::budget::{Backlog, BacklogSender, Budget, BudgetExhausted, Reserved};

/// Maximum number of messages queued for one subscriber. A subscriber that exceeds it is disconnected.
const QUEUE_MAX: usize = 256;
/// Maximum number of senders that await a reply. Further ones are refused.
const WAITING_MAX: usize = 4096;
/// Maximum number of round-robin cursors. At the limit, all cursors are reset.
const TURNS_MAX: usize = 4096;

/// A message for one subscriber.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BusMessage {
    /// The message's payload.
    pub value: Value,
    /// The token with which to reply; `None` for a published message.
    pub token: Option<Token>,
    /// The payload's reservation in the response budget, shared by all subscribers.
    #[serde(skip)]
    pub reserved: Reserved,
}

struct Subscriber {
    id: u64,
    queue: BacklogSender<BusMessage>,
}

struct ReplySlot {
    secret: u64,
    reply: oneshot::Sender<Value>,
}

pub(crate) struct LocalBus {
    responses: Budget,
    subscribers: Mutex<BTreeMap<Arc<str>, Vec<Subscriber>>>,
    waiting: Mutex<BTreeMap<u64, ReplySlot>>,
    turns: Mutex<BTreeMap<Arc<str>, u64>>,
    last: AtomicU64,
}

/// A subscription, which ends when this is dropped.
pub(super) struct Subscription {
    local: Arc<LocalBus>,
    address: Arc<str>,
    id: u64,
    pub(super) messages: Backlog<BusMessage>,
}

/// A sender's pending reply. Dropping it stops the wait.
pub(super) struct PendingReply {
    local: Arc<LocalBus>,
    number: u64,
    pub token: Token,
    pub(super) reply: oneshot::Receiver<Value>,
}

impl LocalBus {
    pub(crate) fn new(responses: Budget) -> Self {
        Self {
            responses,
            subscribers: Mutex::default(),
            waiting: Mutex::default(),
            turns: Mutex::default(),
            last: AtomicU64::new(0),
        }
    }

    /// Builds a message for the local subscribers of an address, once there is memory for it.
    pub(super) async fn message(
        &self,
        address: &str,
        (value, token): (Value, Option<Token>),
        deadline: Option<Instant>,
    ) -> Result<BusMessage, BudgetExhausted> {
        let bytes = if self.count(address) == 0 { 0 } else { value.len() };
        let reserved = self.responses.take_by(bytes, deadline).await?;
        Ok(BusMessage {
            value,
            token,
            reserved,
        })
    }

    fn next(&self) -> u64 {
        self.last.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) fn subscribe(self: &Arc<Self>, address: Arc<str>) -> Subscription {
        let (queue, messages) = Backlog::new(QUEUE_MAX);
        let id = self.next();
        self.subscribers
            .lock()
            .entry(address.clone())
            .or_default()
            .push(Subscriber { id, queue });
        Subscription {
            local: self.clone(),
            address,
            id,
            messages,
        }
    }

    /// The number of local subscribers of an address.
    pub(super) fn count(&self, address: &str) -> u64 {
        self.subscribers
            .lock()
            .get(address)
            .map_or(0, |all| all.len() as u64)
    }

    /// Delivers a message to all local subscribers of an address. Returns how many accepted it.
    pub(super) fn publish(&self, address: &str, message: &BusMessage) -> u64 {
        let mut subscribers = self.subscribers.lock();
        let Some(all) = subscribers.get_mut(address) else {
            return 0;
        };
        // A subscriber with a full queue is disconnected, so that it never misses messages silently.
        all.retain(|one| one.queue.push(message.clone(), message.reserved.clone()));
        all.len() as u64
    }

    /// Delivers a message to the subscriber at this index in the address's list. Returns whether it exists and accepted
    /// the message.
    pub(super) fn send(&self, address: &str, place: u64, message: BusMessage) -> bool {
        let mut subscribers = self.subscribers.lock();
        let Some(all) = subscribers.get_mut(address) else {
            return false;
        };
        let place = usize::try_from(place).unwrap_or(usize::MAX);
        let Some(one) = all.get(place) else {
            return false;
        };
        let reserved = message.reserved.clone();
        let is_taken = one.queue.push(message, reserved);
        if !is_taken {
            all.remove(place);
        }
        is_taken
    }

    /// Advances the round-robin cursor of an address, and returns its previous value.
    pub(super) fn turn(&self, address: &Arc<str>) -> u64 {
        let mut turns = self.turns.lock();
        if turns.len() >= TURNS_MAX && !turns.contains_key(address) {
            turns.clear();
        }
        let turn = turns.entry(address.clone()).or_default();
        *turn += 1;
        *turn - 1
    }

    /// Registers a sender that awaits a reply, under an unguessable token; `None` if too many senders are waiting.
    pub(super) fn wait(self: &Arc<Self>, member: u64) -> Option<PendingReply> {
        let mut waiting = self.waiting.lock();
        if waiting.len() >= WAITING_MAX {
            return None;
        }
        let number = self.next();
        let mut chance = RandomState::new().build_hasher();
        chance.write_u64(number);
        let secret = chance.finish();
        let (sender, reply) = oneshot::channel();
        waiting.insert(
            number,
            ReplySlot {
                secret,
                reply: sender,
            },
        );
        Some(PendingReply {
            local: self.clone(),
            number,
            token: Token {
                member,
                number,
                secret,
            },
            reply,
        })
    }

    /// Delivers a reply to its sender. Returns whether the sender was still waiting.
    pub(super) fn reply(&self, token: Token, value: Value) -> bool {
        let mut waiting = self.waiting.lock();
        let is_known = waiting
            .get(&token.number)
            .is_some_and(|one| one.secret == token.secret);
        if !is_known {
            return false;
        }
        waiting
            .remove(&token.number)
            .is_some_and(|one| one.reply.send(value).is_ok())
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut subscribers = self.local.subscribers.lock();
        if let Some(all) = subscribers.get_mut(&self.address) {
            all.retain(|one| one.id != self.id);
            if all.is_empty() {
                subscribers.remove(&self.address);
            }
        }
    }
}

impl Drop for PendingReply {
    fn drop(&mut self) {
        self.local.waiting.lock().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::requests::budget::tests::budget;

    /// The next message; `None` if the subscriber would have to wait.
    fn next(subscription: &Subscription) -> Option<Option<BusMessage>> {
        subscription.messages.next().now_or_never()
    }

    fn message(text: &str) -> BusMessage {
        BusMessage {
            value: text.into(),
            token: None,
            reserved: None,
        }
    }

    #[test]
    fn published_messages_reach_all_and_sent_ones_one() {
        let local = Arc::new(LocalBus::new(budget()));
        let first = local.subscribe("a".into());
        let second = local.subscribe("a".into());
        let _other = local.subscribe("b".into());
        assert_eq!(local.publish("a", &message("all")), 2);
        assert!(local.send("a", 1, message("one")));
        assert!(!local.send("a", 2, message("one")));
        assert_eq!(next(&first), Some(Some(message("all"))));
        assert_eq!(next(&second), Some(Some(message("all"))));
        assert_eq!(next(&second), Some(Some(message("one"))));
        assert_eq!(next(&first), None);
        drop(first);
        assert_eq!(local.count("a"), 1);
        drop(second);
        assert_eq!((local.count("a"), local.publish("a", &message("all"))), (0, 0));
    }

    #[test]
    fn subscriber_that_takes_nothing_is_cut_off() {
        let local = Arc::new(LocalBus::new(budget()));
        let slow = local.subscribe("a".into());
        for _ in 0..QUEUE_MAX {
            assert_eq!(local.publish("a", &message("x")), 1);
        }
        assert_eq!(local.publish("a", &message("x")), 0);
        for _ in 0..QUEUE_MAX {
            assert_eq!(next(&slow), Some(Some(message("x"))));
        }
        assert_eq!(next(&slow), Some(None));
    }

    #[tokio::test]
    async fn a_large_message_takes_room_once_until_its_last_subscriber_has_it() {
        let local = Arc::new(LocalBus::new(budget()));
        let subscribers = [(); 2].map(|()| local.subscribe("a".into()));
        let value = Value::from(&vec![0; 1 << 20][..]);
        local.publish("a", &local.message("a", (value, None), None).await.unwrap());
        for subscriber in &subscribers {
            assert_eq!(local.responses.used(), 1 << 20);
            subscriber.messages.next().await.unwrap();
        }
        assert_eq!(local.responses.used(), 0);
    }

    #[test]
    fn reply_needs_the_token_and_comes_once() {
        let local = Arc::new(LocalBus::new(budget()));
        let mut wait = local.wait(7).unwrap();
        let guessed = Token {
            secret: wait.token.secret ^ 1,
            ..wait.token
        };
        assert!(!local.reply(guessed, "no".into()));
        assert!(local.reply(wait.token, "yes".into()));
        assert!(!local.reply(wait.token, "again".into()));
        assert_eq!(wait.reply.try_recv(), Ok("yes".into()));
        let late = local.wait(7).unwrap();
        let token = late.token;
        drop(late);
        assert!(!local.reply(token, "late".into()));
    }

    #[test]
    fn round_robin_cursor_cycles() {
        let local = LocalBus::new(budget());
        let address: Arc<str> = "a".into();
        assert_eq!([(); 3].map(|()| local.turn(&address) % 2), [0, 1, 0]);
    }
}

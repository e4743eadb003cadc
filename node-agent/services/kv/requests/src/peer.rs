//! What members ask each other: a follower hands its clients' requests to the leader, and asks it how far to
//! read.
//!
//! A wire format between members of one group, which may run versions next to each other: variants and fields
//! are only appended.
//!
//! Caches ask members, too: what the group holds (`follow.rs`; `copying.rs` is their side of it), and what they cannot do
//! by themselves.

mod follow;
mod tokens;

use std::sync::Arc;

use bytes::Bytes;
use kv_store::{Command, OfflineWrite, Outcome, Owner, Value};
use replication::NodeId;
use serde::{Deserialize, Serialize};

use crate::access::Authorization;
pub use follow::{Follow, Next, Told, Wanted};
pub use tokens::{GroupTokens, TokensCopy};

/// A question from one member to another, for the leader; or one that every member answers: [`Question::Bus`], and
/// those that caches ask.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// Asks how far the log must be applied to see everything that was acknowledged before.
    ReadIndex,
    /// Asks whether a quorum confirms right now that the asked member leads.
    Confirm,
    /// Asks the leader to write a command to the replicated log.
    Order {
        /// Whether the leader must make sure first that a quorum follows it, and otherwise refuse.
        confirmed: bool,
        /// The command to order.
        command: Command,
    },
    /// A question of the event bus. Every member answers it, whoever leads.
    Bus(Bus),
    /// Has the writes merged that a cache accepted. A member that does not lead hands them on.
    Merge {
        /// The id under which the cache numbers its writes.
        member: NodeId,
        /// The writes with the owners of their requests, merged in this order.
        remembered: Vec<(Owner, OfflineWrite)>,
    },
    /// Asks what the group holds. The answer comes in parts, each a [`Told`].
    Follow(Follow),
    /// Has the asked member carry out a request that a client made at a cache. The answer comes in parts.
    Perform(Handed),
    /// Asks the member about itself. Members that cannot keep the past do not know this question.
    About,
    /// Asks for the group's tokens, without their secrets. The one part of the response is an
    /// `Option<TokensCopy>`: none if the edge cache has them already. Members before log format 3 do not know this question.
    Tokens {
        /// UUID of the group whose keys the edge cache holds; 0 for none. The tokens of another group must not unlock them.
        group: u128,
        /// Fingerprint of the copy that the edge cache has.
        known: Option<[u8; 32]>,
        /// Whether the member waits for a change before it answers that there is none.
        wait: bool,
    },
}

/// The first of the variants of [`Question`] whose answers come in parts.
const IN_PARTS: u8 = 5;
/// Follows a [`Question::Order`] whose sender gathers large outcomes itself. Older leaders ignore bytes after a question.
const GATHERS_READS: u8 = 1;

/// A request that a cache hands on, as HTTP writes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handed {
    /// What the client has shown of itself.
    pub authorization: Option<Authorization>,
    /// The method.
    pub method: String,
    /// The path with its query, escaped.
    pub path: String,
    /// The body; empty where there is none.
    pub body: Value,
}

/// What the event bus asks another member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Bus {
    /// Delivers a message to all subscribers of an address at the asked member.
    Publish {
        /// The address that they subscribed to.
        address: Arc<str>,
        /// The message to deliver.
        message: Value,
    },
    /// Asks how many subscribers an address has at the asked member.
    Count {
        /// The address that they subscribed to.
        address: Arc<str>,
    },
    /// Delivers a message to one subscriber at the asked member.
    Send {
        /// The address that it subscribed to.
        address: Arc<str>,
        /// Its place in the asked member's list of subscribers of the address, from 0.
        place: u64,
        /// The message to deliver.
        message: Value,
        /// Node id of the member at which the sender waits for a reply.
        sender: NodeId,
        /// Number under which the sender waits there.
        number: u64,
        /// Random number that the reply must repeat, so that nobody else can reply.
        secret: u64,
    },
    /// Delivers a reply to a sender that waits at the asked member.
    Reply {
        /// Number under which the sender waits.
        number: u64,
        /// Random number that came with the message.
        secret: u64,
        /// The reply to deliver.
        reply: Value,
    },
}

/// The answer to a [`Question`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// Answers [`Question::ReadIndex`] and [`Question::Confirm`]: how far the log must be applied to see
    /// everything that was acknowledged before.
    Index(u64),
    /// The command was ordered: the outcomes of its requests, in their order.
    Ordered(Vec<Outcome>),
    /// Nothing was ordered.
    NotOrdered(NotOrdered),
    /// The command may have been ordered, or not.
    InDoubt,
    /// Answers [`Question::Bus`]: how many subscribers there are, or how many subscribers or senders took the
    /// message.
    Delivered(u64),
    /// Answers [`Question::About`].
    About {
        /// The port on which it serves clients, whoever leads.
        port: u16,
        /// Whether its clients speak TLS.
        tls: bool,
    },
}

/// Why nothing was ordered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum NotOrdered {
    /// The asked member does not lead, or no quorum hears it.
    #[error("no member leads with a quorum at the moment")]
    NoLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The leader's disk is full.
    #[error("the disk of the leader is full: free some space and try again")]
    StorageFull,
    /// The member stops.
    #[error("this member is stopping")]
    Stopping,
}

/// The bytes of a question or an answer.
pub fn encode<T: Serialize>(message: &T) -> Bytes {
    postcard::to_allocvec(message)
        .expect("values in memory always serialise")
        .into()
}

/// The bytes of a [`Question::Order`] from a member that understands [`Outcome::Withheld`].
#[must_use]
pub fn encode_order(order: &Question) -> Bytes {
    encode(&(order, GATHERS_READS))
}

/// A question, and whether it was encoded by [`encode_order`].
///
/// # Errors
/// Those of [`decode`].
pub fn decode_question(bytes: &[u8]) -> Result<(Question, bool), postcard::Error> {
    let (question, rest) = postcard::take_from_bytes(bytes)?;
    Ok((question, rest.first() == Some(&GATHERS_READS)))
}

/// Whether the answer to an encoded question comes in parts.
#[must_use]
pub fn is_answered_in_parts(question: &[u8]) -> bool {
    question.first().is_some_and(|variant| *variant >= IN_PARTS)
}

/// The inverse of [`encode`].
///
/// # Errors
/// When the bytes are of a version that this program does not know, or damaged.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, postcard::Error> {
    postcard::from_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_store::{Change, Copied, Merged, Policy, Request};

    #[test]
    fn golden_bytes() {
        let request = Request {
            session: 1,
            seq: 2,
            floor: 1,
            change: Change::Cancel,
        };
        let order = Question::Order {
            confirmed: true,
            command: Command::Batch(vec![request]),
        };
        assert_eq!(&encode(&order)[..], b"\x02\x01\x00\x01\x01\x02\x01\x04");
        assert_eq!(decode::<Question>(&encode(&order)).unwrap(), order);
        let marked = encode_order(&order);
        assert_eq!(marked, [&encode(&order)[..], b"\x01"].concat());
        assert_eq!(decode::<Question>(&marked).unwrap(), order);
        assert_eq!(decode_question(&marked).unwrap(), (order.clone(), true));
        assert_eq!(decode_question(&encode(&order)).unwrap(), (order, false));
        assert_eq!(&encode(&Question::ReadIndex)[..], b"\x00");
        assert_eq!(&encode(&Question::Confirm)[..], b"\x01");
        assert_eq!(&encode(&Reply::Index(300))[..], b"\x00\xac\x02");
        assert_eq!(
            &encode(&Reply::Ordered(vec![Outcome::Done { revision: 3 }]))[..],
            b"\x01\x01\x00\x03"
        );
        let refused = Reply::NotOrdered(NotOrdered::NoLeader { leader: Some(4) });
        assert_eq!(&encode(&refused)[..], b"\x02\x00\x01\x04");
        assert_eq!(&encode(&Reply::InDoubt)[..], b"\x03");
        assert_eq!(&encode(&Reply::Delivered(3))[..], b"\x04\x03");
        let send = Question::Bus(Bus::Send {
            address: "a".into(),
            place: 1,
            message: "m".into(),
            sender: 2,
            number: 3,
            secret: 4,
        });
        assert_eq!(&encode(&send)[..], b"\x03\x02\x01a\x01\x01m\x02\x03\x04");
        let publish = Question::Bus(Bus::Publish {
            address: "a".into(),
            message: "m".into(),
        });
        assert_eq!(&encode(&publish)[..], b"\x03\x00\x01a\x01m");
        let count = Question::Bus(Bus::Count { address: "a".into() });
        assert_eq!(&encode(&count)[..], b"\x03\x01\x01a");
        let reply = Question::Bus(Bus::Reply {
            number: 3,
            secret: 4,
            reply: "r".into(),
        });
        assert_eq!(&encode(&reply)[..], b"\x03\x03\x03\x04\x01r");
        assert!(decode::<Reply>(b"\x09").is_err());
    }

    #[test]
    fn golden_bytes_of_caches() {
        let remembered = OfflineWrite {
            number: 1,
            session: 0,
            seq: 0,
            key: "k".into(),
            value: None,
            base: 2,
            after: 0,
            unix_ms: 3,
            policy: Policy::Arrival,
        };
        let merge = Question::Merge {
            member: 5,
            remembered: vec![(Owner::NOBODY, remembered)],
        };
        assert_eq!(&encode(&merge)[..], b"\x04\x05\x01\0\x01\0\0\x01k\0\x02\0\x03\0");
        let follow = |wanted| {
            Question::Follow(Follow {
                group: 300,
                prefixes: vec!["a".into()],
                held_to: Some("b".into()),
                seen: 4,
                member: 5,
                merged: 6,
                wanted,
            })
        };
        let changes = encode(&follow(Wanted::Changes));
        assert_eq!(&changes[..], b"\x05\xac\x02\x01\x01a\x01\x01b\x04\x05\x06\0");
        let (from, known) = ("c".into(), 7);
        let keys = encode(&follow(Wanted::Keys { from, known }));
        assert!(keys.ends_with(b"\x05\x06\x01\x01c\x07"));
        let perform = Question::Perform(Handed {
            authorization: None,
            method: "GET".to_owned(),
            path: "/".to_owned(),
            body: "b".into(),
        });
        assert_eq!(&encode(&perform)[..], b"\x06\0\x03GET\x01/\x01b");
        assert_eq!(
            [&merge, &follow(Wanted::Changes), &perform]
                .map(|question| is_answered_in_parts(&encode(question))),
            [false, true, true]
        );
    }

    #[test]
    fn golden_bytes_of_what_caches_are_told() {
        let keys = vec![("k".into(), Copied::Removed(2)), ("l".into(), Copied::Known(3))];
        let merged = Some(Merged {
            member: 5,
            number: 6,
            dropped: vec![4],
        });
        let changes = Told::Changes {
            revision: 9,
            keys: keys.clone(),
            merged,
        };
        assert_eq!(
            &encode(&changes)[..],
            b"\x02\x09\x02\x01k\x01\x02\x01l\x02\x03\x01\x05\x06\x01\x04"
        );
        let next = Some("m".into());
        let told = Told::Keys {
            revision: 9,
            next,
            keys,
        };
        assert_eq!(
            &encode(&told)[..],
            b"\x03\x09\x01\x01m\x02\x01k\x01\x02\x01l\x02\x03"
        );
        assert_eq!(&encode(&Told::Group(300))[..], b"\0\xac\x02");
        assert_eq!(&encode(&Told::Forgotten)[..], b"\x01");
    }
}

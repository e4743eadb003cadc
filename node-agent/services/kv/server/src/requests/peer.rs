//! Messages between members: a follower forwards proposals and read-index requests to the leader. Edge caches send
//! requests too, for a feed of the keys (`feed.rs`) and to forward their clients' requests.
//!
//! Members of different versions use this wire format during a rolling upgrade, so only append variants and fields.

mod feed;
mod login;
mod tokens;

use std::sync::Arc;

use bytes::Bytes;
use kv_core::{Command, LeaseStart, OfflineWrite, Outcome, Owner, Value};
use replication::NodeId;
use serde::{Deserialize, Serialize};

use crate::requests::access::Authorization;
pub use feed::{FeedPart, FeedRequest, FeedScope, FeedStep};
pub use login::{Login, LoginOutcome, Secret};
pub use tokens::{GroupTokens, TokensCopy};

/// A request to a member. The first three variants are for the leader; any member serves the others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRequest {
    /// Requests the log index that must be applied to see every write acknowledged so far.
    ReadIndex,
    /// Checks that a quorum currently acknowledges the recipient as leader.
    Confirm,
    /// Proposes a command to the leader.
    Order {
        /// Whether the leader must first confirm its leadership with a quorum, and refuse the command otherwise.
        confirmed: bool,
        /// The command to append to the log.
        command: Command,
    },
    /// A request of the event bus.
    Bus(BusRequest),
    /// Merges an edge cache's offline writes. A follower forwards them to the leader.
    Merge {
        /// The ID under which the edge cache numbers its offline writes.
        member: NodeId,
        /// The writes with the owners of their requests, merged in this order.
        remembered: Vec<(Owner, OfflineWrite)>,
    },
    /// Requests a feed of the group's keys. The response is a stream of [`FeedPart`].
    Follow(FeedRequest),
    /// Executes a request that a client sent to an edge cache. The response is streamed.
    Perform(ForwardedRequest),
    /// Requests the member's client endpoint. Members without support for the MVCC history cannot decode this request.
    About,
    /// Requests the group's tokens, without their secrets. The response is one `Option<TokensCopy>`, which is `None` if
    /// the edge cache's copy is current.
    Tokens {
        /// UUID of the group whose keys the edge cache holds; 0 for none. Only that group may respond with tokens,
        /// because another group's tokens must not give access to these keys.
        group: u128,
        /// Fingerprint of the copy that the edge cache has.
        known: Option<[u8; 32]>,
        /// Whether the member waits for a change before it responds with `None` (a long poll).
        wait: bool,
    },
    /// Renews leases, or requests their remaining TTL, at the leader.
    Leases(Vec<LeaseQuery>),
    /// Waits until the recipient has applied this log index.
    AwaitApplied(u64),
    /// Logs a client of an edge cache in.
    Login(Login),
    /// Takes the lease timers of this term from the member that has led it.
    LeaseTimers(u64),
}

/// A request about one lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseQuery {
    /// ID of the lease.
    pub lease: u64,
    /// The caller; [`Owner::NONE`] may use any lease.
    pub owner: Owner,
    /// Whether to restart the lease's TTL.
    pub renews: bool,
}

/// The leader's response to a [`LeaseQuery`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseStatus {
    /// The lease exists, and has been renewed if that was requested.
    Running {
        /// Its TTL in milliseconds.
        ttl_ms: u64,
        /// Milliseconds until it expires.
        remaining_ms: u64,
    },
    /// Its TTL has passed, and its expiry is not committed yet.
    Expiring,
    /// It does not exist.
    Missing,
    /// It belongs to another token.
    Foreign,
    /// It must be renewed through the log.
    LogTimed,
}

/// Indexes of the [`PeerRequest`] variants whose responses are streamed.
const IN_PARTS: std::ops::RangeInclusive<u8> = 5..=8;
/// A flag byte that is appended to an encoded [`PeerRequest::Order`]. It tells a leader of the previous release that
/// the sender takes large outcomes from its own state machine.
const GATHERS_READS: u8 = 1;
/// A flag byte that follows an encoded request of an edge cache, and precedes the UUID of the group that it is for.
const IS_ADDRESSED: u8 = 2;
/// Indexes of the variants that edge caches address: `Confirm`, `Merge`, `Perform` and `Login`.
const ADDRESSED: [u8; 4] = [1, 4, 6, 11];

/// A client's request that an edge cache forwards to a member, in its HTTP form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardedRequest {
    /// The client's credential.
    pub authorization: Option<Authorization>,
    /// The HTTP method.
    pub method: String,
    /// The path and query, percent-encoded.
    pub path: String,
    /// The body; empty if the request has none.
    pub body: Value,
}

/// A request of the event bus to another member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BusRequest {
    /// Delivers a message to all of the recipient's subscribers of an address.
    Publish {
        /// The bus address.
        address: Arc<str>,
        /// The message to deliver.
        message: Value,
    },
    /// Requests the number of the recipient's subscribers of an address.
    Count {
        /// The bus address.
        address: Arc<str>,
    },
    /// Delivers a message to one of the recipient's subscribers.
    Send {
        /// The bus address.
        address: Arc<str>,
        /// The subscriber's index in the recipient's list for the address.
        place: u64,
        /// The message to deliver.
        message: Value,
        /// Node id of the member at which the sender waits for a reply.
        sender: NodeId,
        /// ID of the waiting sender on that member.
        number: u64,
        /// A random number that the reply must contain, so that only the subscriber can reply.
        secret: u64,
    },
    /// Delivers a reply to a sender that waits on the recipient.
    Reply {
        /// ID of the waiting sender.
        number: u64,
        /// Random number that came with the message.
        secret: u64,
        /// The reply to deliver.
        reply: Value,
    },
}

/// The response to a [`PeerRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerResponse {
    /// For [`PeerRequest::ReadIndex`] and [`PeerRequest::Confirm`]: the log index that must be applied to see every
    /// write acknowledged so far.
    Index(u64),
    /// The command was committed. These are the outcomes of its requests, in order.
    Ordered(Vec<Outcome>),
    /// The command was not appended to the log.
    NotOrdered(NotOrdered),
    /// The command may or may not be committed.
    InDoubt,
    /// For [`PeerRequest::Bus`]: the number of subscribers, or of recipients that accepted the message.
    Delivered(u64),
    /// For [`PeerRequest::About`]: the member's client endpoint.
    About {
        /// The member's own client port.
        port: u16,
        /// Whether clients must use TLS.
        tls: bool,
    },
    /// For [`PeerRequest::Leases`]: the status of each lease, in order.
    Leases(Vec<LeaseStatus>),
    /// For [`PeerRequest::Login`].
    Login(LoginOutcome),
    /// For [`PeerRequest::LeaseTimers`]: each lease with the milliseconds that it has left.
    LeaseTimers(Vec<(LeaseStart, u64)>),
}

/// Why a command was not appended to the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum NotOrdered {
    /// The recipient is not the leader, or has lost its quorum.
    #[error("the group currently has no leader with a quorum")]
    NoLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The leader's disk is full.
    #[error("the disk of the leader is full: free some space and try again")]
    StorageFull,
    /// The member is shutting down.
    #[error("this member is stopping")]
    Stopping,
}

/// Encodes a request or a response.
pub fn encode<T: Serialize>(message: &T) -> Bytes {
    postcard::to_allocvec(message)
        .expect("values in memory always serialise")
        .into()
}

/// Encodes a [`PeerRequest::Order`].
#[must_use]
pub fn encode_order(order: &PeerRequest) -> Bytes {
    encode(&(order, GATHERS_READS))
}

/// Encodes a request of an edge cache for the `group` that it has copied, or a successor of that.
#[must_use]
pub fn encode_for(request: &PeerRequest, group: u128) -> Bytes {
    encode(&(request, IS_ADDRESSED, group))
}

/// The group that [`encode_for`] has named.
#[must_use]
pub fn addressee(request: &[u8]) -> Option<u128> {
    request.first().filter(|variant| ADDRESSED.contains(variant))?;
    let (_, flag, group): (PeerRequest, u8, u128) = decode(request).ok()?;
    (flag == IS_ADDRESSED).then_some(group)
}

/// Whether an encoded request has a streamed response.
#[must_use]
pub fn is_answered_in_parts(request: &[u8]) -> bool {
    request.first().is_some_and(|variant| IN_PARTS.contains(variant))
}

/// The inverse of [`encode`].
///
/// # Errors
/// When the bytes come from a newer version, or are damaged.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, postcard::Error> {
    postcard::from_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_core::{Change, Copied, Merged, Policy, Request};

    #[test]
    fn golden_bytes() {
        let request = Request {
            session: 1,
            seq: 2,
            floor: 1,
            change: Change::Cancel,
        };
        let order = PeerRequest::Order {
            confirmed: true,
            command: Command::Batch(vec![request]),
        };
        assert_eq!(&encode(&order)[..], b"\x02\x01\x00\x01\x01\x02\x01\x04");
        assert_eq!(decode::<PeerRequest>(&encode(&order)).unwrap(), order);
        let marked = encode_order(&order);
        assert_eq!(marked, [&encode(&order)[..], b"\x01"].concat());
        assert_eq!(decode::<PeerRequest>(&marked).unwrap(), order);
        assert_eq!(&encode(&PeerRequest::ReadIndex)[..], b"\x00");
        assert_eq!(&encode(&PeerRequest::Confirm)[..], b"\x01");
        assert_eq!(&encode(&PeerResponse::Index(300))[..], b"\x00\xac\x02");
        assert_eq!(
            &encode(&PeerResponse::Ordered(vec![Outcome::Done { revision: 3 }]))[..],
            b"\x01\x01\x00\x03"
        );
        let refused = PeerResponse::NotOrdered(NotOrdered::NoLeader { leader: Some(4) });
        assert_eq!(&encode(&refused)[..], b"\x02\x00\x01\x04");
        assert_eq!(&encode(&PeerResponse::InDoubt)[..], b"\x03");
        assert_eq!(&encode(&PeerResponse::Delivered(3))[..], b"\x04\x03");
        let send = PeerRequest::Bus(BusRequest::Send {
            address: "a".into(),
            place: 1,
            message: "m".into(),
            sender: 2,
            number: 3,
            secret: 4,
        });
        assert_eq!(&encode(&send)[..], b"\x03\x02\x01a\x01\x01m\x02\x03\x04");
        let publish = PeerRequest::Bus(BusRequest::Publish {
            address: "a".into(),
            message: "m".into(),
        });
        assert_eq!(&encode(&publish)[..], b"\x03\x00\x01a\x01m");
        let count = PeerRequest::Bus(BusRequest::Count { address: "a".into() });
        assert_eq!(&encode(&count)[..], b"\x03\x01\x01a");
        let reply = PeerRequest::Bus(BusRequest::Reply {
            number: 3,
            secret: 4,
            reply: "r".into(),
        });
        assert_eq!(&encode(&reply)[..], b"\x03\x03\x03\x04\x01r");
        assert!(decode::<PeerResponse>(b"\x09").is_err());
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
        let merge = PeerRequest::Merge {
            member: 5,
            remembered: vec![(Owner::NONE, remembered)],
        };
        assert_eq!(&encode(&merge)[..], b"\x04\x05\x01\0\x01\0\0\x01k\0\x02\0\x03\0");
        let follow = |wanted| {
            PeerRequest::Follow(FeedRequest {
                group: 300,
                prefixes: vec!["a".into()],
                held_to: Some("b".into()),
                seen: 4,
                member: 5,
                merged: 6,
                wanted,
            })
        };
        let changes = encode(&follow(FeedScope::Changes));
        assert_eq!(&changes[..], b"\x05\xac\x02\x01\x01a\x01\x01b\x04\x05\x06\0");
        let (from, known) = ("c".into(), 7);
        let keys = encode(&follow(FeedScope::Keys { from, known }));
        assert!(keys.ends_with(b"\x05\x06\x01\x01c\x07"));
        let perform = PeerRequest::Perform(ForwardedRequest {
            authorization: None,
            method: "GET".to_owned(),
            path: "/".to_owned(),
            body: "b".into(),
        });
        assert_eq!(&encode(&perform)[..], b"\x06\0\x03GET\x01/\x01b");
        assert_eq!(
            [&merge, &follow(FeedScope::Changes), &perform]
                .map(|request| is_answered_in_parts(&encode(request))),
            [false, true, true]
        );
    }

    #[test]
    fn golden_bytes_of_feed_parts() {
        let keys = vec![("k".into(), Copied::Removed(2)), ("l".into(), Copied::Known(3))];
        let merged = Some(Merged {
            member: 5,
            number: 6,
            dropped: vec![4],
        });
        let changes = FeedPart::Changes {
            revision: 9,
            keys: keys.clone(),
            merged,
        };
        assert_eq!(
            &encode(&changes)[..],
            b"\x02\x09\x02\x01k\x01\x02\x01l\x02\x03\x01\x05\x06\x01\x04"
        );
        let next = Some("m".into());
        let told = FeedPart::Keys {
            revision: 9,
            next,
            keys,
        };
        assert_eq!(
            &encode(&told)[..],
            b"\x03\x09\x01\x01m\x02\x01k\x01\x02\x01l\x02\x03"
        );
        assert_eq!(&encode(&FeedPart::Group(300))[..], b"\0\xac\x02");
        assert_eq!(&encode(&FeedPart::Forgotten)[..], b"\x01");
    }
}

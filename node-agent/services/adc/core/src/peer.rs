//! Requests that the members of a hub send each other outside the Raft log, and their responses. Pure.
//!
//! Encoded with postcard. Only append variants and fields, because different versions run together during an upgrade.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::message::{Cid, Sid};
use crate::session::{Reach, Unproved};
use crate::state::{Command, Front, LinkId};

/// A request to another member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerRequest {
    /// Asks the leader to propose this command to the log.
    Order(Command),
    /// Checks that the other member's hub is running. The response is [`Reply::Here`].
    Ping,
    /// Lines from the sender's users for the receiver's users.
    Relay {
        /// The sender's epoch: a random number that changes when its hub service restarts. Line numbers restart in each
        /// epoch.
        epoch: u64,
        /// Sequence number of the first line. The receiver skips lines that it already has.
        first: u64,
        /// How far the sender has read the replicated state: the number of its next effect (state change). The receiver
        /// holds the lines until it has shown all earlier effects to its users, so that they know the lines' authors.
        seen: u64,
        /// Node id of the sender.
        from: u64,
        /// The lines, numbered from `first` on.
        lines: Vec<Relayed>,
    },
    /// Asks the receiver to validate the second IP address of one of its dual-stack users. The user's validation
    /// connection arrived at the sender.
    Prove(Proof),
    /// Asks the receiver to release a user's old session, because the user has reconnected to the sender and proved its
    /// CID. The response is [`Reply::Here`].
    Release {
        /// The user whose client has connected again.
        sid: Sid,
        /// The user's old connection.
        link: LinkId,
    },
    /// A client gave the sender a wrong password. All members throttle further attempts. The response is
    /// [`Reply::Here`].
    WrongPassword(Guess),
    /// Asks the leader to show or change an option for a user. The response is [`Reply::Text`]. Needs
    /// [`crate::state::EXTENDED_FORMAT`].
    Set(Sid, Setting),
}

/// A request to show or change options of the hub.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// The option; empty to list all that are set.
    pub option: String,
    /// The new value as the owner typed it; `None` to show the current one.
    pub value: Option<String>,
}

/// A failed password attempt, as shared between members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guess {
    /// The address that the password came from.
    pub address: IpAddr,
    /// The id of the client that gave the password.
    pub cid: Cid,
    /// The registered nick that the password was for, normalized for comparison.
    pub nick: String,
}

/// The data with which a client validates its second IP address over an extra connection (HBRI).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proof {
    /// The token that the user was given on its first connection.
    pub token: String,
    /// Source address of the extra connection: the address to validate.
    pub address: IpAddr,
    /// The UDP port of the client at that address, if it has one.
    pub udp_port: Option<u16>,
}

/// A line for users of another member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relayed {
    /// The users whom the line is for.
    pub reach: Reach,
    /// The line, with its `\n`.
    pub line: String,
}

/// The response to a [`PeerRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The command was applied. For a command from a front (a member's client-facing part), holds that front's new
    /// state.
    Ordered(Option<Front>),
    /// The command was not applied, or the outcome is unknown.
    NotOrdered,
    /// The hub is running, or has received the notification.
    Here,
    /// The lines were delivered.
    Relayed {
        /// Sequence number of the next line that the receiver expects.
        next: u64,
    },
    /// Whether the dual-stack client's second IP address was validated.
    Proved(bool),
    /// The dual-stack client's second IP address is banned, so the user is removed.
    Banned {
        /// The reason of the ban.
        reason: String,
        /// Seconds that the ban still lasts; `None` if it never ends.
        left_s: Option<u64>,
    },
    /// The response for the user.
    Text(String),
}

impl From<Result<(), Unproved>> for Reply {
    fn from(result: Result<(), Unproved>) -> Self {
        match result {
            Ok(()) => Self::Proved(true),
            Err(Unproved::Unknown) => Self::Proved(false),
            Err(Unproved::Banned { reason, left_s }) => Self::Banned { reason, left_s },
        }
    }
}

/// Encodes a request or a response.
#[must_use]
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_allocvec(value).expect("a value in memory always serialises")
}

/// Decodes a request or a response.
///
/// # Errors
/// When the bytes are malformed, or come from a later version.
pub fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, postcard::Error> {
    postcard::from_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes that members of other versions read.
    #[test]
    fn golden_bytes() {
        let request = PeerRequest::Relay {
            epoch: 7,
            first: 300,
            seen: 2,
            from: 1,
            lines: vec![Relayed {
                reach: Reach::One(Sid::from_number(0)),
                line: "x\n".to_owned(),
            }],
        };
        let bytes = encode(&request);
        assert_eq!(bytes, [2, 7, 0xac, 2, 2, 1, 1, 2, 1, 2, b'x', b'\n']);
        assert_eq!(decode::<PeerRequest>(&bytes), Ok(request));
        assert_eq!(encode(&PeerRequest::Ping), [1]);
        assert_eq!(encode(&PeerRequest::Order(Command::Expire)), [0, 3]);
        assert_eq!(encode(&Reply::Ordered(None)), [0, 0]);
        assert_eq!(encode(&Reply::NotOrdered), [1]);
        assert_eq!(encode(&Reply::Here), [2]);
        assert_eq!(encode(&Reply::Relayed { next: 300 }), [3, 0xac, 2]);
        let proof = PeerRequest::Prove(Proof {
            token: "T".to_owned(),
            address: IpAddr::from([192, 0, 2, 7]),
            udp_port: Some(5),
        });
        let bytes = encode(&proof);
        assert_eq!(bytes, [3, 1, b'T', 0, 192, 0, 2, 7, 1, 5]);
        assert_eq!(decode::<PeerRequest>(&bytes), Ok(proof));
        let release = PeerRequest::Release {
            sid: Sid::from_number(0),
            link: 300,
        };
        let bytes = encode(&release);
        assert_eq!(bytes, [4, 1, 0xac, 2]);
        assert_eq!(decode::<PeerRequest>(&bytes), Ok(release));
        let guess = PeerRequest::WrongPassword(Guess {
            address: IpAddr::from([192, 0, 2, 7]),
            cid: Cid([8; 24]),
            nick: "op".to_owned(),
        });
        let bytes = encode(&guess);
        let expected = [&[5, 0, 192, 0, 2, 7][..], &[8; 24], &[2, b'o', b'p']].concat();
        assert_eq!(bytes, expected);
        assert_eq!(decode::<PeerRequest>(&bytes), Ok(guess));
        assert_eq!(encode(&Reply::Proved(true)), [4, 1]);
        let banned = Err(Unproved::Banned {
            reason: "x".to_owned(),
            left_s: Some(9),
        });
        assert_eq!(encode(&Reply::from(banned)), [5, 1, b'x', 1, 9]);
        let (option, value) = ("o".to_owned(), Some("v".to_owned()));
        let set = PeerRequest::Set(Sid::from_number(0), Setting { option, value });
        assert_eq!(encode(&set), [6, 1, 1, b'o', 1, 1, b'v']);
        assert_eq!(encode(&Reply::Text("x".to_owned())), [6, 1, b'x']);
    }
}

//! Messages between the hub task and the threads that serve connections. Both sides send them in batches.

use std::net::{IpAddr, SocketAddr};

use adc_core::message::{Cid, Salt, Sid};
use adc_core::peer::Proof;
use adc_core::session::{Barred, Census, Login, Reach, Unproved};
use adc_core::state::{Class, Departure, Event, LinkId, Refusal};
use bytes::Bytes;

use super::accept::Accepted;
use super::roster::PackedList;
use super::settings::WorkerShared;

/// Messages from the hub task to a worker thread.
#[derive(Debug)]
pub(super) enum ToWorker {
    /// Serve this new connection.
    Accept(Accepted),
    /// The SID assigned to a client, with hub statistics if the client is a hub list pinger.
    Sid {
        link: LinkId,
        sid: Sid,
        census: Option<Census>,
    },
    /// The password and a fresh challenge, if the nick that the client wants is registered.
    Account {
        link: LinkId,
        account: Option<(String, Salt)>,
    },
    /// The client may not use the requested nick, or must wait.
    Barred { link: LinkId, barred: Barred },
    /// The client is logged in.
    Admitted(Box<Admitted>),
    /// The directory refused the login.
    Refused { link: LinkId, refusal: Refusal },
    /// The result of validating a second IP address (HBRI).
    Proved {
        link: LinkId,
        result: Result<(), Unproved>,
    },
    /// The user has validated its second IP address.
    Hybrid { link: LinkId },
    /// Lines for all users; `count` is the number of lines.
    All { lines: Bytes, count: u32 },
    /// A line for the users with these features.
    Selected { features: String, line: Bytes },
    /// Lines for one user.
    One { link: LinkId, lines: Bytes },
    /// A status for a client whose login waits.
    Waiting { link: LinkId, status: Bytes },
    /// A user's features changed: the value of `SU`.
    Features { link: LinkId, features: String },
    /// Send these lines, then close the connection. The hub task has already removed the client.
    Close { link: LinkId, lines: Bytes },
    /// The options have changed.
    Reconfigure(std::sync::Arc<WorkerShared>),
    /// Ask all clients to reconnect after 1 to 1 + `spread_s` seconds, and close their connections.
    Drain { spread_s: u64 },
    /// Like [`ToWorker::Drain`], for the clients that connected to these addresses. The response is [`ToHub::Vacated`].
    Vacate { addresses: Vec<IpAddr>, spread_s: u64 },
    /// Lines for the users who connected to these addresses, which this machine may no longer have.
    AtAddresses { addresses: Vec<IpAddr>, lines: Bytes },
}

/// A client that has logged in, and the lines that it is sent, in this order.
#[derive(Debug)]
pub(super) struct Admitted {
    pub(super) link: LinkId,
    /// The SID that other users know the client by. The client itself may have been assigned a different one.
    pub(super) sid: Sid,
    pub(super) class: Class,
    /// The `INF` lines of all other users.
    pub(super) list: Vec<Bytes>,
    /// The same user list, compressed, if the client supports compression.
    pub(super) packed: Option<PackedList>,
    /// The client's own `INF` line, which completes the login.
    pub(super) own: Bytes,
    /// Lines that follow the login: the topic, recent chat history, and a request to validate a second IP address.
    pub(super) welcome: Bytes,
    /// The features that the client announced: the value of `SU`.
    pub(super) features: String,
}

/// What the hub needs to redirect a client that uses no TLS.
#[derive(Debug, Clone, Copy)]
pub(super) struct Plain {
    /// The SID that the client was assigned.
    pub(super) sid: Sid,
    /// The address that the client connected to.
    pub(super) hub: Option<SocketAddr>,
}

/// Requests and events from a thread that serves connections.
#[derive(Debug)]
pub(super) enum ToHub {
    /// A client has sent its features and needs a SID.
    NeedSid {
        link: LinkId,
        offer: String,
        address: IpAddr,
    },
    /// Look up whether the requested nick is registered.
    LookUp {
        link: LinkId,
        nick: String,
        /// The client's id, proved by its PID.
        cid: Cid,
        address: IpAddr,
        /// `None` if the client uses TLS.
        plain: Option<Plain>,
    },
    /// The client gave a wrong password for the requested nick.
    WrongPassword { link: LinkId },
    /// The client has identified itself and wants to log in.
    Claim {
        link: LinkId,
        login: Box<Login>,
        plain: Option<Plain>,
    },
    /// A connection validates the second IP address of a user of this or another member.
    Prove { link: LinkId, proof: Proof },
    /// A user action that goes through the Raft log.
    Event(Event),
    /// A user typed a command to the hub, such as `+help`.
    Command {
        link: LinkId,
        text: String,
        is_tls: bool,
        /// Whether the client is on this machine.
        is_loopback: bool,
    },
    /// A line for other users.
    Relay {
        /// The sender's connection.
        link: LinkId,
        reach: Reach,
        line: String,
    },
    /// A connection is closed, or will be once its client has read the last lines.
    Ended { link: LinkId, departure: Departure },
    /// These connections were asked to reconnect, and are closing.
    Vacated { links: Vec<LinkId> },
}

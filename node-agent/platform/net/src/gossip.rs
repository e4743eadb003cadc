//! Gossip-based member discovery and failure detection.
//!
//! Each member learns of all others, their metadata ([`Facts`]), and the time since their last heartbeat. This feeds
//! status output and helps members find each other. It never decides who leads or what is committed.
//!
//! Twice a second, each member exchanges state with three others over UDP (Scuttlebutt, implemented by the crate
//! `chitchat`). The modules, from the bottom up:
//!
//! - `datagram.rs` authenticates datagrams, and `rejected.rs` records senders that fail authentication.
//! - `message.rs` encodes chitchat's messages, and limits what other members can make this one store.
//! - `phi.rs` is the failure detector for one member, and `peers.rs` tracks all members. `facts.rs` encodes their
//!   metadata, and `view.rs` combines both. All modules up to here are pure.
//! - `socket.rs` is the socket below chitchat, `driver.rs` runs the thread, and `seeds.rs` contacts the seeds.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::watch;

mod blocks;
mod datagram;
mod driver;
mod facts;
mod message;
mod peers;
mod phi;
mod rejected;
mod seeds;
mod socket;
mod view;

pub use facts::{Facts, Lifecycle};
pub use view::{BrokenLink, Conflict, Member, State, Traffic, View};

/// Maximum number of members that gossip tracks. Further members are ignored.
pub const MEMBERS_MAX: usize = 256;

/// Gossip interval. It determines the traffic of an idle group: 2 KB/s per member with 5 members, and 10 KB/s per
/// member with 50 (`examples/traffic.rs` measures both).
const GOSSIP_EVERY: Duration = Duration::from_millis(500);

/// Configuration of one member's gossip.
#[derive(Clone, Debug)]
pub struct Options {
    /// The member's name: unique in the group and stable across restarts. Up to 253 bytes, without spaces.
    pub name: String,
    /// The UDP address to listen on.
    pub listen: SocketAddr,
    /// The address at which the others reach this member. Port 0 stands for the port of `listen`.
    pub advertise: SocketAddr,
    /// Members to contact first, as `host:port`. Host names are resolved periodically. The list may include this
    /// member.
    pub seeds: Vec<String>,
    /// The secret that all members of the group share.
    pub secret: Secret,
    /// The group's name. Groups with different names stay separate even if they share a secret.
    pub group: String,
}

/// The shared secret that authenticates a group's gossip. Clones rotate together.
#[derive(Clone)]
pub struct Secret(watch::Sender<Arc<[Vec<u8>]>>);

impl Secret {
    /// Creates a secret from unguessable bytes, such as 32 random ones.
    pub fn new(bytes: impl AsRef<[u8]>) -> Self {
        Self(watch::Sender::new(Arc::new([bytes.as_ref().to_vec()])))
    }

    /// Signs with `own` from now on, and also accepts datagrams that are signed with one of the `others`.
    pub fn rotate<'a>(&self, own: &'a [u8], others: impl IntoIterator<Item = &'a [u8]>) {
        self.0
            .send_replace([own].into_iter().chain(others).map(Vec::from).collect());
    }

    /// The secret to sign with, followed by the others.
    fn all(&self) -> Arc<[Vec<u8>]> {
        self.0.borrow().clone()
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

/// Why gossip did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The member's name is empty, too long, or contains whitespace.
    #[error("invalid member name {0:?}: it must have 1 to 253 bytes and no spaces")]
    Name(String),
    /// The secret is empty, so any host could join.
    #[error("the gossip secret must not be empty")]
    EmptySecret,
    /// The listen address is in use, or does not belong to this machine.
    #[error("cannot listen on {address}/UDP")]
    Bind {
        /// The listen address.
        address: SocketAddr,
        /// The operating system's error.
        #[source]
        error: io::Error,
    },
    /// The operating system could not provide a thread, random numbers or memory.
    #[error("cannot start gossip")]
    System(#[source] io::Error),
}

/// Handle to this member's gossip, which stops when the last clone is dropped.
///
/// Gossip runs on a dedicated thread, so that a busy service does not make its member look dead.
#[derive(Clone, Debug)]
pub struct Gossip {
    address: SocketAddr,
    facts: Arc<watch::Sender<Facts>>,
    leaving: Arc<watch::Sender<bool>>,
    left: watch::Receiver<bool>,
    view: watch::Receiver<Arc<View>>,
    changes: watch::Receiver<()>,
}

impl Gossip {
    /// Starts listening and contacting the seeds. Returns as soon as the port is open.
    pub fn start(options: Options, facts: Facts) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(driver::start(options, facts, |network| Box::new(network)))
    }

    /// The address at which the others reach this member.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Publishes this member's metadata. Unchanged metadata causes no traffic.
    pub fn say(&self, facts: Facts) {
        self.facts.send_if_modified(|said| {
            let is_new = *said != facts;
            *said = facts;
            is_new
        });
    }

    /// Returns this member's view of the group, at most 250 ms old.
    pub fn view(&self) -> Arc<View> {
        self.view.borrow().clone()
    }

    /// Notifies when [`view`](Self::view) changes in anything but phi values, durations and traffic counters.
    pub fn changed(&self) -> watch::Receiver<()> {
        self.changes.clone()
    }

    /// Announces a graceful leave, so that the other members do not suspect a failure. Returns when all live members
    /// know, or after 2 seconds. The member continues to gossip as "leaving" until it is dropped.
    pub async fn leave(&self) {
        self.leaving.send_replace(true);
        // An error means that gossip has stopped, so the leave cannot be announced.
        self.left.clone().wait_for(|left| *left).await.ok();
    }
}

#[cfg(test)]
mod tests;

//! Replicated state machines: what a Quorate service must bring, and what it gets.
//!
//! A service brings a [`State`] (deterministic, pure) and gets a [`Replica`] of it: [`Replica::propose`]
//! orders a command in the group's Raft log, [`Replica::read`] reads linearizably, [`Replica::leadership`]
//! says who serves. Raft itself (openraft), the write-ahead log, the peers' connections and membership are
//! behind [`Node`]. No other crate names openraft.

mod backup;
mod bootstrap;
mod catch_up;
mod checked;
mod clock;
mod compaction;
mod compat;
mod founding;
mod freshness;
mod guests;
mod health;
mod identity;
mod line;
mod lineage;
mod member;
mod membership;
mod node;
#[cfg(not(simulation))]
mod platform;
mod quarantine;
mod raft;
mod recent;
mod recovery;
mod replica;
#[cfg(simulation)]
pub mod simulation;
mod space;
mod status;
mod succession;
#[cfg(test)]
mod tests;
mod timers;
mod tls;
mod trust;
mod unfinished;

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub use backup::{
    Backup, BackupCheck, BackupError, BackupHeader, BackupSource, Fetched, Keeper, ReadBackup, RestoreFrom,
    TakenBackup,
};
pub use bootstrap::Seeds;
pub use checked::{Frozen, STATE_BYTES_MAX, StateBytes};
#[doc(hidden)]
pub use compat::*;
pub use guests::Guest;
pub use health::Health;
pub use identity::Identity;
pub use line::{Host, Line};
pub use lineage::{same_lineage, successor_id};
pub use node::Node;
pub use raft::capabilities::LOG_FORMAT;
pub use raft::leadership::Lease;
pub use recent::{RecentEntry, Words};
pub use recovery::{LogEnd, RECOVERY_FAILED, SET_ASIDE_DIR, replaces};
pub use replica::Replica;
// The simulated machine has the same items as the real one, and takes its place.
#[cfg(simulation)]
use simulation as platform;
pub use space::no_space_for_first_start;
pub use succession::Succession;
pub use wal::Durability;

/// A member's Raft node id: a small positive integer, never reused in its group.
pub type NodeId = u64;

/// When and where in the log a command was ordered. The leader stamps the time into the entry (see
/// [`Replica::unix_ms`]); it never goes back from one entry to the next. [`State::apply`] may know
/// no other time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogTime {
    /// Milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// The index of the log entry; unique, so it can serve as an id or a version.
    pub index: u64,
}

/// The deterministic half of a service: the same commands in the same order give the same bytes
/// on every replica.
pub trait State: Default + Send + Sync + 'static {
    /// One log entry. A stored format (postcard): variants and fields are only appended, golden
    /// bytes are tested.
    type Command: Serialize + DeserializeOwned + Send + Sync + 'static;
    /// What [`State::apply`] tells the proposer; refusals are outcomes too. Never stored, never sent to
    /// another member.
    type Outcome: Send + Sync + 'static;
    /// The service's name. It is noted in the member's data directory, so that no other service starts there.
    /// When it is empty, nothing is noted.
    const SERVICE: &'static str = "";

    /// Applies one command. Total: no error, no panic, no clock, no randomness, no I/O,
    /// no hash-ordered iteration.
    fn apply(&mut self, at: LogTime, command: Self::Command) -> Self::Outcome;

    /// Whether [`State::apply`] may need more than some milliseconds for this command. It is then applied on a thread
    /// of its own, and heartbeats go on meanwhile. A needless `true` costs two changes of thread.
    fn may_take_long(&self, _at: LogTime, _command: &Self::Command) -> bool {
        false
    }

    /// The whole state as bytes, version first. Equal states give equal bytes.
    fn snapshot(&self) -> Vec<u8>;

    /// Writes the bytes of [`State::snapshot`] to `to`. Implement it where the state can do so without making a copy first.
    ///
    /// # Errors
    /// When `to` fails.
    fn write_snapshot(&self, to: &mut dyn io::Write) -> io::Result<()> {
        to.write_all(&self.snapshot())
    }

    /// The state as it is now, as a function that writes the bytes of [`State::snapshot`]. Commands wait until this returns, and
    /// no longer. Implement it where the state can share what is large with the function.
    fn freeze(&self) -> Frozen {
        let mut bytes = Vec::new();
        let written = self.write_snapshot(&mut bytes);
        written.expect("a vector takes everything");
        Box::new(move |to| to.write_all(&bytes))
    }

    /// The inverse of [`State::snapshot`].
    ///
    /// # Errors
    /// When the bytes are not a snapshot of a version that this program reads.
    fn restore(bytes: &[u8]) -> Result<Self, RestoreError>;

    /// The same as [`State::restore`], of bytes that are read one after the other. Implement it where the state can do so without
    /// holding all of them in memory.
    ///
    /// # Errors
    /// Also when `from` fails.
    fn read(from: &mut dyn io::Read) -> Result<Self, RestoreError> {
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes).map_err(|error| RestoreError {
            reason: error.to_string(),
        })?;
        Self::restore(&bytes)
    }

    /// Makes the state's own counters go on from `number`; called when a group is founded from a backup.
    /// `number` is greater than every number that the old group gave out. This is for numbers that the state
    /// draws itself and that clients see; those made from [`LogTime::index`] are new anyway.
    fn count_from(&mut self, _number: u64) {}

    /// Says what a command does, for people who look at the log. Values, passwords and what users write to each
    /// other are left out: whoever reaches the admin port sees these words.
    #[must_use]
    fn describe(_command: &Self::Command) -> Words {
        Words::default()
    }
}

/// A replicated service: the state that every member holds, and the server that clients talk to
/// on the leader.
pub trait Service: Sized + Send + 'static {
    /// The service's configuration, already validated.
    type Options: Send;
    /// The replicated state.
    type State: State;

    /// Runs on every member until `until` is requested; serves clients only while [`Replica::leadership`]
    /// says so.
    fn serve(
        options: Self::Options,
        replica: Replica<Self::State>,
        until: Shutdown,
    ) -> impl Future<Output = Result<(), ServeError>> + Send;
}

/// A request to stop, given to everything that runs.
#[derive(Debug, Clone, Default)]
pub struct Shutdown(CancellationToken);

impl Shutdown {
    /// A shutdown that nobody has requested yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Asks everything that holds a clone to stop.
    pub fn request(&self) {
        self.0.cancel();
    }

    /// Resolves once stopping was requested.
    pub async fn requested(&self) {
        self.0.cancelled().await;
    }

    /// Whether stopping was requested.
    #[must_use]
    pub fn is_requested(&self) -> bool {
        self.0.is_cancelled()
    }
}

/// Bytes that are no snapshot this program can read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("state unreadable: {reason}")]
pub struct RestoreError {
    /// What was found and what was expected.
    pub reason: String,
}

/// A service that cannot go on, and why.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ServeError(pub String);

/// Who leads, as far as this member knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leadership {
    /// This member leads, has applied an entry of its own term, and is heard by a quorum. While serving,
    /// check [`Lease::is_valid`] before each answer: a paused process learns late that it was deposed.
    Leader {
        /// The Raft term in which this member leads.
        term: u64,
    },
    /// Another member leads, or nobody.
    Follower {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
}

/// Another member of the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Raft node id of this peer.
    pub id: NodeId,
    /// The peer's configured name, unique in the group.
    pub name: String,
    /// `host:port` where the others reach it.
    pub address: String,
    /// Whether the peer is a voter; else it is a learner.
    pub voter: bool,
}

/// A message that a peer sent outside the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Told {
    /// Node id of the sender.
    pub from: NodeId,
    /// The sender's Raft term when it sent the message.
    pub term: u64,
    /// The bytes that the sender gave to [`Replica::tell`].
    pub message: Bytes,
}

/// The answer to [`Replica::ask`] in chunks, which services keep at 1 MiB or less; an error ends it.
pub type ReplyStream = Pin<Box<dyn Stream<Item = Result<Bytes, AskError>> + Send>>;

/// The service's callback that answers [`Replica::ask`] of other members.
pub type Answerer = Arc<dyn Fn(Bytes) -> ReplyStream + Send + Sync>;

/// A question to a peer that was not answered, and why.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AskError(pub String);

/// Why a command was not ordered, or not known to be.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Nothing was ordered: this member does not lead, or no quorum hears it.
    #[error("this member is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The command may have been ordered: leadership was lost on the way.
    #[error("whether the command was stored is not known")]
    OutcomeUnknown,
    /// Nothing was ordered: the disk is full.
    #[error("the disk is full: free some space and try again")]
    StorageFull,
    /// Nothing was ordered: the member stops.
    #[error("this member is stopping")]
    Stopping,
}

/// Why a linearizable read was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// This member does not lead, or no quorum hears it.
    #[error("this member is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// The member stops.
    #[error("this member is stopping")]
    Stopping,
}

/// Why a membership step or a backup failed, or why its outcome is not known.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader can take this step.
    #[error("this member is not the leader")]
    NotLeader {
        /// `host:port` of the leader's admin port, if known.
        leader_admin_address: Option<String>,
    },
    /// The step cannot be taken; the sentence says why.
    #[error("{0}")]
    Invalid(String),
    /// The step was not finished in time, but may still take effect.
    #[error("{0}")]
    Timeout(String),
    /// The member stops.
    #[error("this member is stopping")]
    Stopping,
}

/// Why a member could not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct StartError(pub String);

/// A member's part in its group: its Raft role, unless it is a cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Orders commands.
    Leader,
    /// Holds a copy and votes.
    Follower,
    /// Holds a copy and does not vote, or has not joined yet.
    Learner,
    /// Asks for votes.
    Candidate,
    /// Follows a group without being a member; see [`Node::follow`].
    Cache,
}

/// A member's own view of itself and its group. Indexes are 0 where there is nothing yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// UUID of the member's group; none before it has joined.
    pub group_id: Option<Uuid>,
    /// The member's Raft node id; none before it has joined.
    pub node_id: Option<NodeId>,
    /// The member's Raft role.
    pub role: Role,
    /// The highest term it knows.
    pub term: u64,
    /// The last log index it knows to be committed.
    pub commit_index: u64,
    /// The last log index it has applied.
    pub applied_index: u64,
    /// The first log index it still holds.
    pub first_log_index: u64,
    /// The last log index it holds.
    pub last_log_index: u64,
    /// The last log index of its newest snapshot.
    pub snapshot_index: u64,
    /// Node id of the leader. None when no leader is known, or when it has been silent for longer than
    /// elections take.
    pub leader: Option<NodeId>,
    /// Whether it leads and may answer clients.
    pub serving: bool,
    /// Whether the member belongs to the group, knows a leader, and has caught up with what it knows to be committed.
    /// It then stays ready while at most 1,024 committed entries wait to be applied.
    pub ready: bool,
    /// Whether the member is a voter that has applied all that it knows to be committed, but has heard no leader for
    /// longer than elections take. It can still answer what needs no quorum.
    pub cut_off: bool,
    /// The members it knows, in the order of their ids.
    pub members: Vec<MemberInfo>,
    /// The problem that a person has to solve, in a sentence; none when all is well.
    pub alarm: Option<String>,
    /// Identifies the authorities and the certificate chain that new connections to peers use: SHA-256 over
    /// both files, each behind its length (64 bits, little-endian), in hexadecimal. None without TLS.
    pub peer_certificates: Option<String>,
    /// How this member came to lead; none while it does not serve clients.
    pub succession: Option<Succession>,
}

/// A member as the membership records it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberInfo {
    /// Raft node id of this member.
    pub id: NodeId,
    /// The member's configured name, unique in the group.
    pub name: String,
    /// `host:port` where peers reach the member.
    pub peer_address: String,
    /// `host:port` of the member's admin port.
    pub admin_address: String,
    /// Whether the member is a voter; else it is a learner.
    pub voter: bool,
    /// The last log index that the member is known to hold; only the leader knows.
    pub matched_index: Option<u64>,
    /// Set while the leader's calls to this member fail; only the leader knows.
    pub away: Option<Away>,
}

/// A member that does not answer its leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Away {
    /// Time since the first of the calls that have all failed. A restart takes a member about a second.
    pub lasts: Duration,
    /// Why the last call failed, in the words of the network, of TLS, or of whoever answered at that address.
    pub why: String,
}

/// Election timers, as named profiles.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Timing {
    /// Heartbeat 30 ms, election after 100 to 200 ms beyond the lease of 200 ms.
    #[default]
    Lan,
    /// Heartbeat 100 ms, election after 300 to 600 ms beyond the lease of 600 ms.
    Edge,
}

/// PEM files for mutual TLS between peers. New connections use changed files within seconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerTls {
    /// Certificate authorities; one of them signed every peer's certificate.
    pub ca_file: PathBuf,
    /// This member's certificate chain.
    pub cert_file: PathBuf,
    /// Private key of that certificate.
    pub key_file: PathBuf,
    /// The name that every peer's certificate carries.
    pub server_name: String,
    /// Whether peers without certificates are let in and called, too.
    pub optional: bool,
}

/// What [`Node::start`] needs to know.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// The member's name, unique in its group and stable over restarts.
    pub name: String,
    /// Directory for the member's identity, log and snapshot.
    pub data_dir: PathBuf,
    /// Address on which the member listens for peers.
    pub peer_listen: SocketAddr,
    /// `host:port` where peers reach it.
    pub peer_advertise: String,
    /// `host:port` of the member's admin port.
    pub admin_advertise: String,
    /// Heartbeat and election timers.
    pub timing: Timing,
    /// When an entry counts as stored on this member.
    pub durability: Durability,
    /// Mutual TLS between peers; plain TCP without it.
    pub tls: Option<PeerTls>,
    /// Backup that the group starts from when this member founds it; without it the group starts empty.
    pub restore: Option<RestoreFrom>,
}

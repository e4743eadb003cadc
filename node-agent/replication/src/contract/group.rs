//! The members of a group, their roles and their status.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A member's Raft node id: a small positive integer, never reused in its group.
pub type NodeId = u64;

/// A member's place in a group. A node id is never used twice: an empty disk gets a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    /// The group's UUID, carried and checked by every call between members.
    pub group_id: Uuid,
    /// The member's Raft node id.
    pub node_id: NodeId,
}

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

impl Default for NodeStatus {
    fn default() -> Self {
        Self {
            group_id: None,
            node_id: None,
            role: Role::Learner,
            term: 0,
            commit_index: 0,
            applied_index: 0,
            first_log_index: 0,
            last_log_index: 0,
            snapshot_index: 0,
            leader: None,
            serving: false,
            ready: false,
            cut_off: false,
            members: Vec::new(),
            alarm: None,
            peer_certificates: None,
            succession: None,
        }
    }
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

/// How a member came to lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Succession {
    /// The Raft term in which it leads.
    pub term: u64,
    /// Node id of the leader before it. None if this member knew of none since it started, or led last itself.
    pub former: Option<NodeId>,
    /// Whether the former leader handed leadership over; otherwise it fell silent.
    pub handed_over: bool,
    /// Time from the last call of the former leader until this member served clients.
    pub pause: Duration,
}

/// The last entry of a member's log. Of two members of one group, the one with the greater value has the newer log
/// (Raft paper, §5.4.1).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    /// Raft term of the leader that wrote the entry.
    pub term: u64,
    /// Node id of that leader.
    pub leader: NodeId,
    /// The entry's index; 0 for an empty log.
    pub index: u64,
}

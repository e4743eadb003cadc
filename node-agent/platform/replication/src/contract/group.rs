//! The members of a group, their roles and their status.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A member's Raft node id: a small positive integer, never reused in its group.
pub type NodeId = u64;

/// Identifies a member and its group. A node id is never reused: a member with an empty disk gets a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    /// The group's UUID. Every RPC between members carries it, and the receiver checks it.
    pub group_id: Uuid,
    /// The member's Raft node id.
    pub node_id: NodeId,
}

/// This member's view of who the leader is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leadership {
    /// This member is the leader, has applied an entry of its own term, and is in contact with a quorum. Check
    /// [`Lease::is_valid`](crate::Lease::is_valid) before each response: a paused process learns late that it was
    /// deposed.
    Leader {
        /// The Raft term in which this member leads.
        term: u64,
    },
    /// Another member is the leader, or there is none.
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
    /// `host:port` of its peer port.
    pub address: String,
    /// Whether the peer is a voter; else it is a learner.
    pub voter: bool,
}

/// A member's Raft role, or `Cache` for an edge cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Appends commands to the log and replicates them.
    Leader,
    /// Replicates the log and votes.
    Follower,
    /// Replicates the log without voting, or has not joined a group yet.
    Learner,
    /// Is campaigning for leadership.
    Candidate,
    /// An edge cache: follows a group without being a member. See [`Node::follow`](crate::Node::follow).
    Cache,
}

/// A member's own view of itself and its group. Indexes are 0 where there is nothing yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// UUID of the member's group; none before it has joined. With a group but no node id, the member keeps that group's
    /// data in quarantine. The nil UUID then stands for an unknown group.
    pub group_id: Option<Uuid>,
    /// The member's Raft node id; none before it has joined.
    pub node_id: Option<NodeId>,
    /// The member's Raft role.
    pub role: Role,
    /// The highest Raft term that the member has seen.
    pub term: u64,
    /// For how long voters promise their leader to elect no other, as far as this member knows. A failover waits that long.
    pub promise: Duration,
    /// The highest log index that the member knows to be committed.
    pub commit_index: u64,
    /// The index of the last entry applied to the state.
    pub applied_index: u64,
    /// The index of the oldest entry that has not been purged from the log.
    pub first_log_index: u64,
    /// The index of the newest entry in the log.
    pub last_log_index: u64,
    /// The index of the last entry in the newest snapshot.
    pub snapshot_index: u64,
    /// Node id of the leader. `None` if no leader is known, or if it has been unreachable for longer than an election
    /// takes.
    pub leader: Option<NodeId>,
    /// Whether the member is the leader and may serve clients.
    pub serving: bool,
    /// Whether the member belongs to the group, knows a leader, and has caught up with what it knows to be committed.
    /// It then stays ready while at most 1,024 committed entries wait to be applied.
    pub ready: bool,
    /// Whether the member is a voter that has applied everything it knows to be committed, but has had no leader for
    /// longer than an election takes. It can still serve requests that need no quorum.
    pub cut_off: bool,
    /// The known members, sorted by node id.
    pub members: Vec<MemberInfo>,
    /// A problem that needs the administrator; `None` if there is none.
    pub alarm: Option<String>,
    /// Digest of the CA and certificate files that new peer connections use: SHA-256 over both files, each prefixed
    /// with its length (64 bits, little-endian), in hexadecimal. `None` without TLS.
    pub peer_certificates: Option<String>,
    /// How this member became the leader; `None` while it does not serve clients.
    pub succession: Option<Succession>,
}

impl Default for NodeStatus {
    fn default() -> Self {
        Self {
            group_id: None,
            node_id: None,
            role: Role::Learner,
            term: 0,
            promise: Duration::ZERO,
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

/// A member's entry in the Raft membership, with its replication status.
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
    /// The highest log index known to be replicated to this member. Only the leader reports it.
    pub matched_index: Option<u64>,
    /// Set while the leader's RPCs to this member fail. Only the leader reports it.
    pub away: Option<PeerOutage>,
}

/// An ongoing failure of the leader's RPCs to one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerOutage {
    /// How long the RPCs have been failing without a success. A mere restart of the member accounts for about a second.
    pub lasts: Duration,
    /// The error of the last RPC, from the network, from TLS, or from the process at that address.
    pub why: String,
}

/// A lasting delay that the group's [`Timing`](crate::Timing) does not expect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Slowness {
    /// The member's disk takes this long to store a log entry.
    Disk(Duration),
    /// The member takes this long to respond to the leader's heartbeats.
    Link(Duration),
    /// The leader's own process keeps pausing for this long.
    Pauses(Duration),
}

/// How a member became the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Succession {
    /// The Raft term in which it leads.
    pub term: u64,
    /// Node id of the previous leader. `None` if this member has seen none since it started, or was the previous leader
    /// itself.
    pub former: Option<NodeId>,
    /// True after a leadership transfer, false after an election timeout.
    pub handed_over: bool,
    /// Time from the previous leader's last RPC until this member started to serve clients.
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

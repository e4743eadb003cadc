//! Bodies of the agent's admin API (`/v1/...` on the admin port).

pub mod hub;

use serde::{Deserialize, Serialize};

use crate::config::ServiceKind;

/// A member's part in its group, as Raft names it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Orders the group's commands, and serves clients while a quorum hears it.
    Leader,
    /// Holds a copy and votes.
    Follower,
    /// Holds a copy and does not vote; also a member that has not joined yet.
    #[default]
    Learner,
    /// Asks for votes.
    Candidate,
    /// Follows the group from outside, and is no member.
    Cache,
}

impl std::fmt::Display for Role {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Learner => "learner",
            Self::Candidate => "candidate",
            Self::Cache => "cache",
        })
    }
}

/// What `quorate-agent backup --archive` did: the file that `--report` names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupDone {
    /// The backup's name in the archive.
    pub name: String,
    /// The last log index whose effects it holds.
    pub index: u64,
    /// Size of the state and of the content of all files, in bytes.
    pub bytes: u64,
    /// Names of the backups that were removed because enough newer ones are there, or because they were too old.
    /// Oldest first, and cut so that the report stays below the 4,096 bytes of a pod's termination message.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<String>,
    /// How many backups were removed, also those that `removed` has no room for.
    #[serde(default)]
    pub removed_count: usize,
    /// Name of the oldest backup of this group's lineage that is left, not counting those that were given a name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_kept: Option<String>,
}

/// What a member says of itself: `GET /v1/status`, and a row of `quorate-agent status --json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// The service the group runs.
    pub service: ServiceKind,
    /// The member's name.
    pub name: String,
    /// Its Raft node id; none before it has joined the group.
    pub node_id: Option<u64>,
    /// Its process id; none when it does not run.
    pub pid: Option<u32>,
    /// Its part in the group.
    pub role: Role,
    /// The highest Raft term it knows.
    pub term: u64,
    /// The last log index it knows to be committed.
    pub commit_index: u64,
    /// The last log index it has applied.
    pub applied_index: u64,
    /// `host:port` where clients reach the leader of this group.
    pub client_address: String,
    /// `host:port` of this member's admin port.
    pub admin_address: String,
    /// Further fields, which only the member's own answer has.
    #[serde(flatten, default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<MemberDetail>,
}

impl MemberStatus {
    /// Whether it leads and is heard by a quorum, so that it takes membership steps. It may still be unable
    /// to serve clients, because it cannot open their port: these steps then repair the group.
    #[must_use]
    pub fn leads(&self) -> bool {
        let detail = self.detail.as_ref();
        self.role == Role::Leader
            && self.node_id.is_some()
            && detail.is_some_and(|detail| detail.leading.unwrap_or(detail.serving))
    }
}

/// The fields of [`MemberStatus`] that only the member's own answer has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberDetail {
    /// The version of the program that it runs.
    pub version: String,
    /// The group's UUID; none before it has joined.
    pub group_id: Option<String>,
    /// The node id of the leader, as far as it knows.
    pub leader_id: Option<u64>,
    /// Whether it is the leader, a quorum heard it within the lease, and its port is open: clients are
    /// served.
    pub serving: bool,
    /// Whether it is the leader and a quorum heard it within the lease, even if its port for clients is
    /// closed. None if the member's program is older than this field; `serving` counts then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leading: Option<bool>,
    /// Whether it has joined and has applied all that it knows to be committed: `/readyz`.
    pub ready: bool,
    /// The first log index it still holds.
    pub first_log_index: u64,
    /// The last log index it holds.
    pub last_log_index: u64,
    /// The last log index of its newest snapshot; 0 without one.
    pub snapshot_index: u64,
    /// The group's members, as far as it knows, in the order of their node ids.
    pub members: Vec<GroupMember>,
    /// What is wrong with it and needs a person, in a sentence (its log is corrupt, its disk is full); none
    /// when it is well.
    pub alarm: Option<String>,
    /// Hash of the authorities and the certificate chain that its new connections to peers use: SHA-256 over
    /// `peerTls.caFile` and `peerTls.certFile`, each behind its length (64 bits, little-endian), in
    /// hexadecimal. None without TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_certificates: Option<String>,
    /// How it came to lead. None while it does not serve clients, or if the member's program is older than this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub succession: Option<Succession>,
    /// What its process takes. None if the member's program is older than this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<ProcessUse>,
    /// What the members tell each other. None if there is nothing to tell.
    #[serde(default, skip_serializing_if = "tells_nothing")]
    pub neighbours: Option<Neighbours>,
    /// What the service adds, for the status page (running transfers and the like).
    pub service_detail: serde_json::Value,
}

fn tells_nothing(neighbours: &Option<Neighbours>) -> bool {
    neighbours
        .as_ref()
        .is_none_or(|neighbours| *neighbours == Neighbours::default())
}

/// How a member came to lead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Succession {
    /// Name of the leader before it. None if it knew of none since it started, or led last itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former: Option<String>,
    /// Whether the former leader handed leadership over; otherwise it fell silent.
    pub handed_over: bool,
    /// Milliseconds from the last call of the former leader until clients were served again.
    pub pause_ms: u64,
}

/// The members as one of them sees them by gossip.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Neighbours {
    /// All that are known, this member included, in the order of their names.
    pub members: Vec<Neighbour>,
    /// Whether all members that are up see the same ones up. For some seconds after a change they differ.
    pub agreed: bool,
    /// What is wrong between members, each in a sentence: one does not hear another, two have one name, a secret differs.
    pub troubles: Vec<String>,
    /// The caches that asked this member in the last hour. Each one asks one member at a time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub caches: Vec<ListedCache>,
}

/// A cache, by what it said when it asked last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedCache {
    /// Its name.
    pub name: String,
    /// `host:port` of its admin port.
    pub admin_address: String,
    /// `host:port` where its clients are.
    pub client_address: String,
    /// Bytes that it should hold and has not fetched yet.
    pub lacks_bytes: u64,
    /// For how many milliseconds it has not asked. It does so every minute at least.
    pub silent_ms: u64,
}

/// A member as another one sees it by gossip.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Neighbour {
    /// Its name.
    pub name: String,
    /// Where it was heard last: address and UDP port.
    pub address: String,
    /// `joining`, `up`, `leaving`, `suspected` or `down`; later versions may add others.
    pub state: String,
    /// How suspicious its silence is.
    pub phi: Phi,
    /// For how many milliseconds nothing has been heard of it.
    pub silent_ms: u64,
}

impl Neighbour {
    /// Whether it is silent though it should not be.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        matches!(self.state.as_str(), "suspected" | "down")
    }
}

/// The negative decimal logarithm of the probability that a living member is silent for so long, to two digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "f64", into = "f64")]
pub struct Phi(u32);

impl Phi {
    /// Rounds it. What is no number is 0.
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast rounds to the nearest"
    )]
    pub fn new(phi: f64) -> Self {
        Self((phi * 100.0).round() as u32)
    }
}

impl From<f64> for Phi {
    fn from(phi: f64) -> Self {
        Self::new(phi)
    }
}

impl From<Phi> for f64 {
    fn from(Phi(hundredths): Phi) -> Self {
        Self::from(hundredths) / 100.0
    }
}

impl std::fmt::Display for Phi {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f64::from(*self).fmt(f)
    }
}

/// What a member's process takes of its machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProcessUse {
    /// For how many seconds it has run.
    pub up_seconds: u64,
    /// Its resident memory in bytes.
    pub memory_bytes: u64,
}

/// A member as the group's membership records it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupMember {
    /// Its Raft node id.
    pub node_id: u64,
    /// Its name.
    pub name: String,
    /// `host:port` where peers reach it.
    pub peer_address: String,
    /// `host:port` of its admin port.
    pub admin_address: String,
    /// Whether it votes.
    pub voter: bool,
    /// The last log index it is known to hold; only the leader knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matched_index: Option<u64>,
    /// Set while it does not answer the leader's calls; only the leader knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub away: Option<Away>,
}

/// A member that does not answer its leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Away {
    /// For how many seconds it has not answered.
    pub seconds: u64,
    /// Why the last call failed.
    pub reason: String,
}

/// `POST /v1/membership/initialize`: makes this member the only voter of a new group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Initialize {
    /// A fresh UUID that names the group for ever.
    pub group_id: String,
}

/// `POST /v1/membership/add-learner`, to the leader: admits a member that has an empty disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AddLearner {
    /// The new member's name.
    pub name: String,
    /// `host:port` where peers will reach it.
    pub peer_address: String,
    /// `host:port` of its admin port.
    pub admin_address: String,
}

/// The leader's answer to [`AddLearner`], and the body of `POST /v1/membership/join` to the new member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    /// The group's UUID.
    pub group_id: String,
    /// The member's node id: the index of the log entry that admitted it, never used again.
    pub node_id: u64,
}

/// The body of `POST /v1/membership/promote`, `remove` and `transfer`, to the leader. `transfer` without a
/// node id lets the leader choose.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberRef {
    /// Node id of the member to promote, to remove, or to hand leadership to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<u64>,
}

/// What a member could bring into a disaster recovery: `GET /v1/recovery`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Holdings {
    /// The last entry of its log, committed or not.
    pub log_end: LogEnd,
    /// How many files of a TFTP group it lists without having their content.
    pub missing_files_count: usize,
    /// The names of the first [`Holdings::MISSING_FILES_MAX`] of them.
    pub missing_files: Vec<String>,
}

impl Holdings {
    /// The most names in [`Holdings::missing_files`].
    pub const MISSING_FILES_MAX: usize = 100;
}

/// The id of a log entry. Of two members of one group, the one whose last entry has the greater id has the newer log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogEnd {
    /// Raft term of the leader that wrote the entry.
    pub term: u64,
    /// Node id of that leader.
    pub leader_id: u64,
    /// The entry's index.
    pub index: u64,
}

/// `POST /v1/recovery`: the member restarts as the only voter of a new group that has its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Recover {
    /// UUID of the group that has lost its quorum. A member of another group refuses, so a retry recovers nothing twice.
    pub group_id: String,
}

/// The body of every answer that is not a success.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// What went wrong and what to do, in a sentence.
    pub error: String,
    /// `host:port` of the leader's admin port, when the request has to go there (status 421).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_admin_address: Option<String>,
}

/// Response header of `GET /v1/files`, set when the request had no valid token and access rules may have left files out.
pub const FILTERED_HEADER: &str = "quorate-filtered";

/// What a client gets for a name: the answer to `GET /v1/names`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NameExplained {
    /// Each step from the name to the file, as a sentence.
    pub steps: Vec<String>,
    /// The name of the file that the client gets; none when it gets none.
    pub file: Option<String>,
}

/// A file of the TFTP service: `GET /v1/files` answers a list of these, sorted by path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FileInfo {
    /// The name that clients ask for, without a leading slash.
    pub path: String,
    /// Its length in bytes.
    pub size: u64,
    /// The SHA-256 of its bytes, in hexadecimal.
    pub sha256: String,
    /// The log index of its last change.
    pub version: u64,
    /// Name of the source that it came from; none when somebody put or uploaded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

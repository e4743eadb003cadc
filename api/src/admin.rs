//! Bodies of the agent's admin API (`/v1/...` on the admin port).

pub mod boot;
pub mod config;
pub mod devices;
mod difference;
pub mod hub;
pub mod tokens;
pub mod trash;

use serde::{Deserialize, Serialize};

pub use difference::Difference;

use crate::config::ServiceKind;
use crate::verdict::Verdict;

/// A member's Raft role.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Orders the group's commands, and serves clients while it holds a lease from a quorum.
    Leader,
    /// Replicates the log and votes.
    Follower,
    /// Replicates the log but does not vote. Also the role of a member that has not joined yet.
    #[default]
    Learner,
    /// Requests votes in an election.
    Candidate,
    /// An edge cache: it replicates from the group but is not a member.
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

/// Result of `quorate-agent backup --archive`, written to the file given by `--report`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupDone {
    /// The backup's name in the archive.
    pub name: String,
    /// Last log index included in the backup.
    pub index: u64,
    /// Size of the state and of the content of all files, in bytes.
    pub bytes: u64,
    /// Names of the backups that the retention policy removed, oldest first. The list is truncated so that the report
    /// fits into a pod's termination message (4,096 bytes).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<String>,
    /// Number of removed backups, including those truncated from `removed`.
    #[serde(default)]
    pub removed_count: usize,
    /// Name of the oldest remaining backup of this group, or of a group related to it by a restore or recovery. Backups
    /// that a user named are not counted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_kept: Option<String>,
}

/// A member's status: the response to `GET /v1/status`, and a row of `quorate-agent status --json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// The service the group runs.
    pub service: ServiceKind,
    /// The member's name.
    pub name: String,
    /// The member's Raft node id; `None` before it has joined the group.
    pub node_id: Option<u64>,
    /// The member's process id; `None` if it is not running.
    pub pid: Option<u32>,
    /// The member's Raft role.
    pub role: Role,
    /// Highest Raft term that the member has seen.
    pub term: u64,
    /// Last log index that the member knows to be committed.
    pub commit_index: u64,
    /// Last log index that the member has applied.
    pub applied_index: u64,
    /// `host:port` where clients reach the leader of this group.
    pub client_address: String,
    /// `host:port` of this member's admin port.
    pub admin_address: String,
    /// Fields that only the member itself can report. `None` if this status is a placeholder for an unreachable member.
    #[serde(flatten, default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<MemberDetail>,
}

impl MemberStatus {
    /// Whether the member is the leader and holds its lease, and therefore accepts membership changes.
    ///
    /// Also true if the leader cannot open its client port and so serves no clients, because a membership change can
    /// then repair the group.
    #[must_use]
    pub fn leads(&self) -> bool {
        let detail = self.detail.as_ref();
        self.role == Role::Leader
            && self.node_id.is_some()
            && detail.is_some_and(|detail| detail.leading.unwrap_or(detail.serving))
    }
}

/// The fields of [`MemberStatus`] that only the member itself can report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberDetail {
    /// Version of the member's binary.
    pub version: String,
    /// The first 12 digits of the commit that the binary was built from, or `unknown`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The group's UUID; `None` before the member has joined. A member with a group but no node id keeps that group's
    /// data in quarantine; the nil UUID then stands for an unknown group.
    pub group_id: Option<String>,
    /// Node id of the current leader, if the member knows one.
    pub leader_id: Option<u64>,
    /// Whether the member serves clients: it is the leader, holds its lease, and has opened the client port.
    pub serving: bool,
    /// Whether the member is the leader and holds its lease, even if its client port is closed. Older versions do not
    /// report this field; fall back to `serving` if it is `None`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leading: Option<bool>,
    /// Whether the member is a witness, which votes and stores the data, but never serves clients.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    /// Whether the member has joined and has applied every entry that it knows to be committed. Same as `/readyz`.
    pub ready: bool,
    /// First index in the member's log; earlier entries have been compacted.
    pub first_log_index: u64,
    /// Last index in the member's log.
    pub last_log_index: u64,
    /// Last log index included in the member's newest snapshot; 0 if it has none.
    pub snapshot_index: u64,
    /// The group's membership as this member knows it, sorted by node id.
    pub members: Vec<GroupMember>,
    /// A fault that needs an administrator, such as a corrupt log or a full disk; `None` if the member is healthy.
    pub alarm: Option<String>,
    /// Hash of the CA bundle and certificate chain that new peer connections use: hex SHA-256 over `peerTls.caFile` and
    /// `peerTls.certFile`, each prefixed with its length (64 bits, little-endian). `None` without TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_certificates: Option<String>,
    /// How the member became leader. `None` if the member does not serve clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub succession: Option<Succession>,
    /// Uptime and memory use of the process.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<ProcessUse>,
    /// The member's view of the other members (by gossip) and of edge caches. `None` if there is nothing to report.
    #[serde(default, skip_serializing_if = "tells_nothing")]
    pub neighbours: Option<Neighbours>,
    /// The group's health as this member sees it. `None` from edge caches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<Verdict>,
    /// Which version of the group's configuration the member runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<config::ConfigStatus>,
    /// Service-specific data for the status page. Only a token adds names and values, such as running transfers.
    pub service_detail: serde_json::Value,
}

fn tells_nothing(neighbours: &Option<Neighbours>) -> bool {
    neighbours
        .as_ref()
        .is_none_or(|neighbours| *neighbours == Neighbours::default())
}

/// How a member became leader: by leadership transfer or by failover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Succession {
    /// Name of the previous leader. `None` if this member has known no leader since it started, or was the previous
    /// leader itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former: Option<String>,
    /// True after a leadership transfer; false if the previous leader became unreachable.
    pub handed_over: bool,
    /// Failover time: milliseconds from the previous leader's last RPC until clients were served again.
    pub pause_ms: u64,
}

/// One member's view of the group, learned by gossip.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Neighbours {
    /// All known members including this one, sorted by name.
    pub members: Vec<Neighbour>,
    /// Whether all live members agree on which members are up. Views differ for a few seconds after a change.
    pub agreed: bool,
    /// Problems between members, one sentence each: a one-way network partition, a duplicate name, a mismatched secret.
    pub troubles: Vec<String>,
    /// Edge caches that polled this member in the last hour. A cache polls one member at a time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub caches: Vec<ListedCache>,
}

/// An edge cache, as it described itself in its latest poll.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedCache {
    /// The cache's name.
    pub name: String,
    /// `host:port` of the cache's admin port.
    pub admin_address: String,
    /// `host:port` at which the cache serves clients.
    pub client_address: String,
    /// Bytes that the cache has yet to fetch.
    pub lacks_bytes: u64,
    /// Milliseconds since the cache's last poll. A live cache polls at least once a minute.
    pub silent_ms: u64,
}

/// A member as another one sees it by gossip.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Neighbour {
    /// The member's name.
    pub name: String,
    /// Source address and UDP port of the member's latest gossip message.
    pub address: String,
    /// `joining`, `up`, `leaving`, `suspected` or `down`; later versions may add others.
    pub state: String,
    /// The failure detector's suspicion level for this member.
    pub phi: Phi,
    /// Milliseconds since the member's last heartbeat.
    pub silent_ms: u64,
}

impl Neighbour {
    /// Whether the failure detector considers the member unreachable (`suspected` or `down`).
    #[must_use]
    pub fn is_silent(&self) -> bool {
        matches!(self.state.as_str(), "suspected" | "down")
    }
}

/// Suspicion level of the phi accrual failure detector, to two decimals: -log10 of the probability that a live member
/// sends no heartbeat for this long.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "f64", into = "f64")]
pub struct Phi(u32);

impl Phi {
    /// Rounds `phi` to two decimals. NaN becomes 0.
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

/// Uptime and memory use of a member's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProcessUse {
    /// Uptime in seconds.
    pub up_seconds: u64,
    /// Resident memory in bytes.
    pub memory_bytes: u64,
}

/// A member as the group's membership records it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupMember {
    /// The member's Raft node id.
    pub node_id: u64,
    /// The member's name.
    pub name: String,
    /// `host:port` of the member's peer port.
    pub peer_address: String,
    /// `host:port` of the member's admin port.
    pub admin_address: String,
    /// True for a voter, false for a learner.
    pub voter: bool,
    /// Last log index known to be replicated to the member. Only the leader reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matched_index: Option<u64>,
    /// Set while the leader's RPCs to the member fail. Only the leader reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub away: Option<Away>,
}

/// How long and why the leader has been unable to reach a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Away {
    /// Seconds since the member last responded.
    pub seconds: u64,
    /// Error of the last failed RPC.
    pub reason: String,
}

/// `POST /v1/membership/initialize`: bootstraps a new group with this member as its only voter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Initialize {
    /// A fresh UUID that permanently identifies the group.
    pub group_id: String,
    /// How many members the group is going to have. A restored one takes no write until most of them have its state.
    #[serde(default)]
    pub members: usize,
}

/// `POST /v1/membership/add-learner`, to the leader: admits a member that has an empty disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AddLearner {
    /// The new member's name.
    pub name: String,
    /// `host:port` of the new member's peer port.
    pub peer_address: String,
    /// `host:port` of the new member's admin port.
    pub admin_address: String,
}

/// A member's identity: its group and its node id. The leader returns it in response to [`AddLearner`], and the new
/// member receives it in `POST /v1/membership/join`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    /// The group's UUID.
    pub group_id: String,
    /// The member's node id, which is the index of the log entry that added the member. Node ids are never reused.
    pub node_id: u64,
}

/// The body of `POST /v1/membership/promote`, `remove` and `transfer`, to the leader. `transfer` without a
/// node id lets the leader choose.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberRef {
    /// Node id of the member to promote, remove, or transfer leadership to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<u64>,
}

/// The data that a member can contribute to a disaster recovery: the response to `GET /v1/recovery`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Holdings {
    /// Last entry of the member's log, committed or not.
    pub log_end: LogEnd,
    /// Number of TFTP files that the member's state lists but whose content it lacks.
    pub missing_files_count: usize,
    /// Names of the first [`Holdings::MISSING_FILES_MAX`] files whose content is missing.
    pub missing_files: Vec<String>,
}

impl Holdings {
    /// Maximum length of [`Holdings::missing_files`].
    pub const MISSING_FILES_MAX: usize = 100;
}

/// The id of the last entry in a member's log. Within one group, the member with the greater id has the newer log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LogEnd {
    /// Raft term of the leader that wrote the entry.
    pub term: u64,
    /// Node id of the leader that wrote the entry.
    pub leader_id: u64,
    /// The entry's index.
    pub index: u64,
}

/// `POST /v1/recovery`: the member keeps its data and restarts as the only voter of a new group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Recover {
    /// UUID of the group that has lost its quorum. A member of any other group rejects the request, so a retry cannot
    /// start a second recovery.
    pub group_id: String,
}

/// `POST /v1/backup/record`, to any member: reports on scheduled backups, for the group's verdict.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecordBackup {
    /// Whether a backup has just been completed.
    pub is_complete: bool,
    /// From now on, the group is degraded when its last backup is older than this many seconds; 0 turns that off. If
    /// unset, the limit stays as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_age_seconds: Option<u64>,
}

/// Body of every error response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// What went wrong and what to do, in a sentence.
    pub error: String,
    /// `host:port` of the leader's admin port, when the request has to go there (status 421).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_admin_address: Option<String>,
}

/// A request with this header, set to `true`, and the admin token lists files or the trash from the copy of any member.
pub const STALE_HEADER: &str = "quorate-accept-stale";

/// How a requested file name resolves for a client: the response to `GET /v1/names`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NameExplained {
    /// Each step from the name to the file, as a sentence.
    pub steps: Vec<String>,
    /// Name of the file that the client gets; `None` if the request would fail.
    pub file: Option<String>,
}

/// The whole response of `GET /v1/names`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamePreview {
    /// Which file the client gets, and why.
    #[serde(flatten)]
    pub explained: NameExplained,
    /// If that file is a template: the first 256 KiB of its output, with U+FFFD for bytes that are not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rendered: Option<String>,
}

/// The request that `GET /v1/names` explains, as its query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NameQuery {
    /// The name as the client requests it.
    pub name: String,
    /// The client's address.
    pub from: std::net::IpAddr,
    /// The address that the client sends the request to. Default: 127.0.0.1.
    pub server: Option<std::net::IpAddr>,
    /// The query of an HTTP request, without the `?`.
    #[serde(default)]
    pub query: String,
    /// The `User-Agent` of an HTTP request.
    #[serde(default)]
    pub user_agent: String,
    /// The user as whom an HTTP client has logged in. It counts only with the group's token.
    pub user: Option<String>,
}

/// The response to `PUT /v1/files/{name}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    /// The file as it is stored.
    #[serde(flatten)]
    pub file: FileInfo,
    /// What the author of a template or table should know, such as the devices that no longer get a file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The response to `POST /v1/files` if it has a body.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredBatch {
    /// As in [`StoredFile::warnings`].
    pub warnings: Vec<String>,
}

/// A file of the TFTP service. `GET /v1/files` returns a list of these, sorted by path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FileInfo {
    /// The name that clients request, without a leading slash.
    pub path: String,
    /// File size in bytes.
    pub size: u64,
    /// Hex SHA-256 of the content.
    pub sha256: String,
    /// Log index of the file's last change.
    pub version: u64,
    /// Name of the file source (a synced directory or URL) that provided the file. `None` if an administrator stored
    /// the file or a client uploaded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// When the file was stored, in milliseconds since the Unix epoch.
    #[serde(default)]
    pub modified_unix_ms: u64,
    /// The address of the client that has uploaded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uploader: Option<std::net::IpAddr>,
    /// In a listing: whether the rules keep it from all clients, or from all but its uploader.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub private: bool,
}

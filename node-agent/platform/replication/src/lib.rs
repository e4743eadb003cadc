//! Replicated state machines on Raft: what a Quorate service implements, and what it gets in return.
//!
//! A service implements a deterministic [`State`] and gets a [`Replica`] of it. [`Replica::propose`] commits a command
//! to the group's Raft log, [`Replica::read`] reads linearizably, and [`Replica::leadership`] reports which member
//! serves clients. The agent controls the member through [`Node`]. No other crate depends on openraft.
//!
//! The crate has layers. A file imports only from its own layer or a lower one, and imports never form a cycle.
//!
//! | | layer | contents |
//! |-|-|-|
//! | 9 | `node` | [`Node`], [`Replica`], the gRPC servers, start and stop |
//! | 8 | `membership` | bootstrap, join, promotion, removal, leadership transfer, repair, disaster recovery |
//! | 7 | `member` | the shared state of one member, its status, and the checks of its disk |
//! | 6 | `raft` | openraft's state machine and network, elections, the leader's lease |
//! | 5 | [`edge`] | the link from an edge cache to its group |
//! | 4 | `transport` | connections to peers, the wire protocol, mTLS |
//! | 3 | `storage` | the data directory, the log, snapshots, backups |
//! | 2 | `platform` | clocks, threads, disk and TCP, real or simulated |
//! | 1 | `contract` | [`State`], errors, status and option types |

mod contract;
pub mod edge;
mod member;
mod membership;
mod node;
mod platform;
mod raft;
#[cfg(simulation)]
pub mod simulation;
mod storage;
#[cfg(test)]
mod tests;
mod transport;

pub use contract::config::{
    CONFIG_BYTES_MAX, CONFIG_VERSIONS_MAX, ConfigError, ConfigHistory, ConfigVersion, ExportConfig, ExportTo,
    KeyChange, ReadLabel, RestoreConfig,
};
pub use contract::eligibility::{Candidacy, DEFAULT_PRIORITY};
pub use contract::errors::{MembershipError, ProposeError, ReadError, ServeError, StartError};
pub use contract::formats::{FORMAT_FLOOR, LOG_FORMAT, below_floor};
pub use contract::group::{
    Identity, Leadership, LogEnd, MemberInfo, NodeId, NodeStatus, Peer, PeerOutage, Role, Slowness,
    Succession,
};
pub use contract::health::Health;
pub use contract::lineage::{RESTORED_INDEX_MIN, is_recovered, replaces, same_lineage, successor_id};
pub use contract::messages::{AskError, PeerMessage, ReplyStream, RequestHandler};
pub use contract::observer::{Observation, Observer};
pub use contract::options::{PeerTls, Seeds, Timing};
pub use contract::recoverable::{CarryOver, Credentials, FileContent, Recoverable, StateChange};
pub use contract::repairs::{Repaired, Repairs};
pub use contract::rules::{NoRules, RulesInForce};
pub use contract::shutdown::{EXIT_FAILED, Shutdown};
pub use contract::state::{Frozen, Garbage, LogTime, RestoreError, State};
pub use contract::summary::EntrySummary;
pub use member::options::NodeOptions;
pub use member::quarantine::KEEPS_NODE_ID;
pub use member::recent::RecentEntry;
pub use membership::recovery::disk::RECOVERY_FAILED;
pub use node::Node;
pub use node::log_export::{Continuity, ExportError, ExportedLog};
pub use node::replica::Replica;
pub use node::volatile::VolatileTable;
pub use raft::leadership::Lease;
pub use storage::backup::{
    Backup, BackupCheck, BackupError, BackupHeader, BackupHook, NoteRestore, ReadBackup, RestoreFrom,
    TakenBackup,
};
pub use storage::blob::Blob;
pub use storage::blob::spill::Spill;
pub use storage::data_dir::has_trace_of_group;
pub use storage::envelope::{STATE_BYTES_MAX, StateBytes};
pub use storage::log_hash::{LogHash, LogPoint};
pub use storage::replacement::SET_ASIDE_DIR;
pub use storage::replay::{Accounts, ArchivedChange, ArchivedEntry, Replay};
pub use storage::space::no_space_for_first_start;
pub use wal::{Durability, is_damage};

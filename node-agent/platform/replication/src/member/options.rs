//! The configuration of one member.

use std::net::SocketAddr;
use std::path::PathBuf;

use wal::Durability;

use crate::contract::options::{PeerTls, Timing};
use crate::storage::backup::RestoreFrom;

/// The options of [`Node::start`](crate::Node::start).
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// The member's name, unique in its group and stable over restarts.
    pub name: String,
    /// Directory for the member's identity, log and snapshot.
    pub data_dir: PathBuf,
    /// Address on which the member listens for peers.
    pub peer_listen: SocketAddr,
    /// `host:port` at which peers reach this member.
    pub peer_advertise: String,
    /// `host:port` of the member's admin port.
    pub admin_advertise: String,
    /// Heartbeat and election timers.
    pub timing: Timing,
    /// Whether a log entry is acknowledged only after its fsync, or already after its write.
    pub durability: Durability,
    /// Mutual TLS between peers; plain TCP without it.
    pub tls: Option<PeerTls>,
    /// The backup to restore when this member bootstraps the group. Without one, the group starts empty.
    pub restore: Option<RestoreFrom>,
}

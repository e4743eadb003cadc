//! `known-hosts.json` in the data directory: the members' last IP addresses. After a power failure, the DNS server may
//! need the group in order to start.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use base::atomic::Fsync;

const FILE: &str = "known-hosts.json";

/// The address of each peer port that the membership records by DNS name, by that `host:port`.
pub type KnownHosts = BTreeMap<String, SocketAddr>;

/// Reads the file. One that is missing or damaged names no host.
pub fn read(data_dir: &Path) -> KnownHosts {
    serde_json::from_slice(&std::fs::read(data_dir.join(FILE)).unwrap_or_default()).unwrap_or_default()
}

/// Replaces the file. Blocks.
pub fn write(data_dir: &Path, hosts: &KnownHosts) -> io::Result<()> {
    base::small_file::replace(&data_dir.join(FILE), &serde_json::to_vec(hosts)?, Fsync::Yes)
}

//! `known-hosts.json` in the data directory: the members' last IP addresses. After a power failure, the DNS server may
//! need the group in order to start. Beside it, an edge cache keeps its own last address.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use base::StateFile;
use base::atomic::Fsync;

const FILE: &str = "known-hosts.json";
const OWN_FILE: &str = "own-address";

/// The address of each peer port that the membership records by DNS name, by that `host:port`.
pub type KnownHosts = BTreeMap<String, SocketAddr>;

/// Reads the file. If it is damaged, only DNS finds the members, until a running member has written it again.
pub fn read(data_dir: &Path) -> KnownHosts {
    match StateFile::<KnownHosts>::new(data_dir, FILE).read() {
        Ok(hosts) => hosts.unwrap_or_default(),
        Err(error) => {
            tracing::warn!(%error, "the members' last addresses are unknown, so finding them needs DNS");
            KnownHosts::new()
        }
    }
}

/// Replaces the file. Blocks.
pub fn write(data_dir: &Path, hosts: &KnownHosts) -> io::Result<()> {
    StateFile::new(data_dir, FILE).write(hosts, Fsync::Yes)
}

/// The peer address (`host:port`) that an edge cache last started with. Its route to the seeds may go with its WAN link.
pub(super) fn own(data_dir: &Path) -> Option<String> {
    std::fs::read_to_string(data_dir.join(OWN_FILE)).ok()
}

/// Records the address for a start without a route to the seeds. Blocks.
pub fn write_own(data_dir: &Path, address: &str) -> io::Result<()> {
    match own(data_dir).as_deref() == Some(address) {
        true => Ok(()),
        false => base::small_file::replace(&data_dir.join(OWN_FILE), address.as_bytes(), Fsync::Yes),
    }
}

//! The replicated record of a running download. Pure.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::ContentHash;
use crate::path::FilePath;

/// A session's ID, never used again. It is the index of the log entry that opened the session, or has the highest bit set
/// if the session is only in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionId(pub u64);

/// Identifies a transfer by its client and server addresses and ports (the ports are the TIDs of RFC 1350 §4). No two
/// sessions have the same key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionKey {
    #[serde(with = "address")]
    peer: SocketAddr,
    #[serde(with = "address")]
    local: SocketAddr,
}

/// How the file's bytes are sent (RFC 1350 §1).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TransferMode {
    /// Unchanged binary data.
    Octet,
    /// As network text: LF becomes CR LF, CR becomes CR NUL.
    Netascii,
}

/// The parameters that are fixed for a whole session. With them, every member can build any DATA packet from its block
/// number alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSession {
    /// Addresses and ports of the client and of the server.
    pub key: SessionKey,
    /// The file's path, for logs and the status page. The data is identified by `content`.
    pub path: FilePath,
    /// SHA-256 of the file's bytes. Members keep these bytes as long as the session lives, also
    /// when the file is replaced.
    pub content: ContentHash,
    /// Octet or netascii.
    pub mode: TransferMode,
    /// Bytes that the client will receive; for netascii, the converted length.
    pub size: u64,
    /// The negotiated block size in bytes.
    pub block_size: u16,
    /// DATA packets per ACK.
    pub window_size: u16,
    /// The retransmission timeout that the client requested (RFC 2349), in milliseconds; 0 if it requested none.
    pub timeout_ms: u32,
    /// The encoded OACK packet (RFC 2347), so that every leader sends identical bytes. If empty, the first response is
    /// DATA 1.
    pub oack: Vec<u8>,
}

/// A running download.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecord {
    /// Index of the log entry that opened the session.
    pub id: SessionId,
    /// When the client was last known to be active, in milliseconds since the Unix epoch: the time of its request, or
    /// of the last checkpoint that showed progress.
    pub heard_unix_ms: u64,
    /// The last checkpointed block, counted without rolling over. `None` if the client has acknowledged nothing, and
    /// `Some(0)` if only the OACK.
    pub acked: Option<u64>,
    /// The parameters that were fixed when the session was opened.
    pub fixed: NewSession,
}

impl SessionKey {
    /// Creates the key for a client and the address that it sent to. IPv6 flow labels are dropped, because they do not
    /// identify the client; the scope of a link-local address is kept.
    #[must_use]
    pub fn new(peer: SocketAddr, local: SocketAddr) -> Self {
        Self {
            peer: without_flow(peer),
            local: without_flow(local),
        }
    }

    /// The smallest possible key for this client address, as the start of a range scan over its sessions.
    pub fn first_of(client: IpAddr) -> Self {
        let least = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        Self {
            peer: SocketAddr::new(client, 0),
            local: least,
        }
    }

    /// The client's address and port.
    #[must_use]
    pub fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// The server address that the client sent to. The client accepts packets only from this address.
    #[must_use]
    pub fn local(&self) -> SocketAddr {
        self.local
    }

    /// The client's IP address, which the per-client session limit applies to.
    #[must_use]
    pub fn client(&self) -> IpAddr {
        self.peer.ip()
    }
}

fn without_flow(address: SocketAddr) -> SocketAddr {
    match address {
        SocketAddr::V4(_) => address,
        SocketAddr::V6(v6) => SocketAddrV6::new(*v6.ip(), v6.port(), 0, v6.scope_id()).into(),
    }
}

/// Serializes socket addresses as (ip, port, scope), because serde's compact form drops the scope of a link-local
/// address.
mod address {
    use super::*;

    pub(super) fn serialize<S: Serializer>(address: &SocketAddr, serializer: S) -> Result<S::Ok, S::Error> {
        let scope = match address {
            SocketAddr::V4(_) => 0,
            SocketAddr::V6(v6) => v6.scope_id(),
        };
        (address.ip(), address.port(), scope).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
        let (ip, port, scope) = <(IpAddr, u16, u32)>::deserialize(deserializer)?;
        Ok(match ip {
            IpAddr::V4(_) => SocketAddr::new(ip, port),
            IpAddr::V6(v6) => SocketAddrV6::new(v6, port, 0, scope).into(),
        })
    }
}

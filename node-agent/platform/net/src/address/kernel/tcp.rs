//! Lists the machine's TCP connections (`sock_diag(7)`), and sends segments for connections that it does not have.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::time::Duration;

use netlink_packet_core::NLM_F_DUMP;
use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType, ipproto, netlink, socket_with};

use super::{Kernel, ip};
use crate::address::connections::{CONNECTIONS_MAX, Connection, TCP};

/// `SOCK_DIAG_BY_FAMILY` (`linux/sock_diag.h`).
const BY_FAMILY: u16 = 20;
/// The states in which a client may still wait for data: `ESTABLISHED`, `FIN_WAIT1`, `CLOSE_WAIT` and `LAST_ACK`.
const STATES: u32 = 1 << 1 | 1 << 4 | 1 << 8 | 1 << 9;
/// Connections tickled between two pauses of [`PAUSE`], so that the segments do not overflow a queue on their way.
const BURST: usize = 64;
const PAUSE: Duration = Duration::from_millis(1);

/// The TCP connections of this machine at `addresses`, at most 200,000. Blocks for a few milliseconds.
///
/// # Errors
/// When the kernel cannot list them.
pub fn connections(addresses: &[IpAddr]) -> io::Result<BTreeSet<Connection>> {
    let mut found = BTreeSet::new();
    let mut kernel = Kernel::open_for(Some(netlink::SOCK_DIAG))?;
    // An IPv6 socket may have IPv4 clients.
    for family in [AddressFamily::INET, AddressFamily::INET6] {
        // `struct inet_diag_req_v2`, with a socket id of zeros.
        let mut request = vec![
            u8::try_from(family.as_raw()).map_err(io::Error::other)?,
            TCP,
            0,
            0,
        ];
        request.extend(STATES.to_ne_bytes());
        request.resize(56, 0);
        let bytes = if family == AddressFamily::INET { 4 } else { 16 };
        kernel.ask(BY_FAMILY, NLM_F_DUMP, request, |message| {
            let connection = decode(message.payload(), bytes);
            if found.len() < CONNECTIONS_MAX {
                found.extend(connection.filter(|connection| addresses.contains(&connection.server.ip())));
            }
            Ok(())
        })?;
    }
    Ok(found)
}

/// Decodes the start of `struct inet_diag_msg`, whose addresses have `bytes` bytes:
///
/// ```text
/// 0     4            6             8               24
/// | ... | local port | remote port | local address | remote address
/// ```
fn decode(body: &[u8], bytes: usize) -> Option<Connection> {
    let end = |port: usize, address: usize| {
        let port = u16::from_be_bytes(*body.get(port..)?.first_chunk()?);
        Some(SocketAddr::new(
            ip(body.get(address..address + bytes)?)?.to_canonical(),
            port,
        ))
    };
    Some(Connection {
        server: end(4, 8)?,
        client: end(6, 24)?,
    })
}

/// Makes the clients of these connections send a segment, which this machine answers with a reset unless it has the
/// connection. It must hold the servers' addresses. Blocks for a millisecond per 64 connections.
///
/// # Errors
/// When a raw socket cannot be opened at a server's address. Unreachable clients are no error.
pub fn tickle(connections: &[Connection]) -> io::Result<()> {
    for same_address in connections.chunk_by(|one, next| one.server.ip() == next.server.ip()) {
        for burst in same_address.chunks(BURST) {
            // Segments for unreachable neighbours stay in the socket's buffer, so each burst gets a new socket.
            let socket = raw_socket(burst[0].server.ip())?;
            for connection in burst {
                let client = SocketAddr::new(connection.client.ip(), 0);
                for segment in connection.tickles() {
                    rustix::net::sendto(&socket, &segment, SendFlags::DONTWAIT, &client).ok();
                }
            }
            std::thread::sleep(PAUSE);
        }
    }
    Ok(())
}

fn raw_socket(source: IpAddr) -> io::Result<OwnedFd> {
    let family = if source.is_ipv4() {
        AddressFamily::INET
    } else {
        AddressFamily::INET6
    };
    let socket = socket_with(family, SocketType::RAW, SocketFlags::CLOEXEC, Some(ipproto::TCP))?;
    rustix::net::bind(&socket, &SocketAddr::new(source, 0))?;
    Ok(socket)
}

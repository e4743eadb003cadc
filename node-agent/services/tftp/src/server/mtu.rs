//! How large a block may be to travel in one packet.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use rustix::net::sockopt;

use super::Options;

/// Headers of IPv4 (RFC 791 §3.1, without options), UDP (RFC 768) and DATA (RFC 1350 §5).
const IPV4_HEADERS: u32 = 20 + 8 + 4;
/// The same with that of IPv6 (RFC 8200 §3, without extensions).
const IPV6_HEADERS: u32 = 40 + 8 + 4;

/// The largest block that reaches `client` in one packet, as far as this machine knows the way; any size if blocks may be
/// fragmented. Firmware that puts fragments together wrongly is common, and each lost fragment costs a whole block.
pub(super) fn unfragmented_block_max(options: &Options, client: SocketAddr) -> u16 {
    if options.fragments {
        return u16::MAX;
    }
    let client = SocketAddr::new(client.ip().to_canonical(), client.port());
    let largest = path_mtu(client).map(|bytes| {
        let headers = if client.is_ipv4() {
            IPV4_HEADERS
        } else {
            IPV6_HEADERS
        };
        bytes.saturating_sub(headers)
    });
    // Without a way to the client, nothing is sent anyway.
    largest.map_or(u16::MAX, |bytes| u16::try_from(bytes).unwrap_or(u16::MAX))
}

/// The MTU of the way to a client. Asking for it sends nothing.
fn path_mtu(client: SocketAddr) -> io::Result<u32> {
    let unspecified = match client {
        SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
        SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
    };
    let socket = UdpSocket::bind(unspecified)?;
    socket.connect(client)?;
    let bytes = match client {
        SocketAddr::V4(_) => sockopt::ip_mtu(&socket),
        SocketAddr::V6(_) => sockopt::ipv6_mtu(&socket),
    };
    Ok(bytes?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_mtu_fits_the_largest_block() {
        for client in ["127.0.0.1:9", "[::1]:9"] {
            let bytes = path_mtu(client.parse().unwrap()).unwrap();
            assert!(bytes >= 65_464 + IPV6_HEADERS, "{client}: {bytes}");
        }
    }
}

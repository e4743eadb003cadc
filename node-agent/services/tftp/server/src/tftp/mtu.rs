//! Limits the block size to the path MTU.

use std::io;
use std::net::{SocketAddr, UdpSocket};

use rustix::net::sockopt;

use crate::requests::LiveSettings;
use crate::tftp::socket::unspecified;

/// Headers of IPv4 (RFC 791 §3.1, without options), UDP (RFC 768) and DATA (RFC 1350 §5).
const IPV4_HEADERS: u32 = 20 + 8 + 4;
/// Headers of IPv6 (RFC 8200 §3, without extension headers), UDP and DATA.
const IPV6_HEADERS: u32 = 40 + 8 + 4;

/// The largest block that reaches `client` unfragmented, according to the kernel's path MTU. Unlimited if the options
/// allow fragments. Firmware often reassembles fragments incorrectly, and one lost fragment costs a whole block.
pub(super) fn unfragmented_block_max(options: &LiveSettings, client: SocketAddr) -> u16 {
    if options.declared.limits.fragments {
        return u16::MAX;
    }
    let client = SocketAddr::new(client.ip().to_canonical(), client.port());
    let headers = if client.is_ipv4() {
        IPV4_HEADERS
    } else {
        IPV6_HEADERS
    };
    let largest = path_mtu(client).map(|bytes| bytes.saturating_sub(headers));
    // Without a route to the client nothing can be sent anyway, so any limit will do.
    largest.map_or(u16::MAX, |bytes| u16::try_from(bytes).unwrap_or(u16::MAX))
}

/// Queries the kernel for the path MTU to `client`. No packet is sent.
fn path_mtu(client: SocketAddr) -> io::Result<u32> {
    let socket = UdpSocket::bind((unspecified(client).ip(), 0))?;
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

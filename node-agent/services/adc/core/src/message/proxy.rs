//! Parses the PROXY protocol header (HAProxy, versions 1 and 2), with which a load balancer passes on the client's
//! address.

use std::net::IpAddr;

use ppp::{HeaderResult, PartialResult as _, v1, v2};

/// The longest header of version 1, its end included (PROXY protocol, 2.1).
const LINE_BYTES_MAX: usize = 107;

/// What the first bytes of a connection hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyHeader {
    /// The header is not complete: more has to be read.
    Incomplete,
    /// A whole header.
    Complete {
        /// The client's address; `None` for the load balancer's own connections, such as health checks.
        address: Option<IpAddr>,
        /// Bytes of the header.
        length: usize,
    },
}

/// Reads a header.
///
/// # Errors
/// When the bytes do not begin with a PROXY header, or it cannot be read.
pub fn proxy_header(bytes: &[u8]) -> Result<ProxyHeader, &'static str> {
    let (address, length) = match HeaderResult::parse(bytes) {
        HeaderResult::V1(Ok(line)) => match line.addresses {
            v1::Addresses::Tcp4(ends) => (Some(ends.source_address.into()), line.header.len()),
            v1::Addresses::Tcp6(ends) => (Some(ends.source_address.to_canonical()), line.header.len()),
            v1::Addresses::Unknown => (None, line.header.len()),
        },
        HeaderResult::V2(Ok(header)) => match (header.command, header.addresses) {
            (v2::Command::Proxy, v2::Addresses::IPv4(ends)) => {
                (Some(ends.source_address.into()), header.len())
            }
            (v2::Command::Proxy, v2::Addresses::IPv6(ends)) => {
                (Some(ends.source_address.to_canonical()), header.len())
            }
            _ => (None, header.len()),
        },
        HeaderResult::V1(Err(v1::BinaryParseError::Parse(v1::ParseError::InvalidPrefix))) => {
            return Err("no PROXY header");
        }
        // `is_incomplete` misjudges lines: it refuses one that is cut before its last port, and waits for ever after
        // a whole one that lacks a field.
        HeaderResult::V1(Err(_)) if !bytes.contains(&b'\n') && bytes.len() < LINE_BYTES_MAX => {
            return Ok(ProxyHeader::Incomplete);
        }
        HeaderResult::V2(Err(error)) if error.is_incomplete() => return Ok(ProxyHeader::Incomplete),
        _ => return Err("invalid PROXY header"),
    };
    Ok(ProxyHeader::Complete { address, length })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_read_however_they_are_cut() {
        let mut binary = b"\r\n\r\n\0\r\nQUIT\n".to_vec();
        binary.extend_from_slice(&[0x21, 0x11, 0, 12, 192, 0, 2, 7, 10, 0, 0, 1, 1, 2, 3, 4]);
        let text = b"PROXY TCP4 192.0.2.7 10.0.0.1 5 1511\r\n".to_vec();
        let mapped = b"PROXY TCP6 ::ffff:192.0.2.7 ::1 5 1511\r\n".to_vec();
        for header in [binary, text, mapped] {
            let whole = [&header[..], b"HSUP"].concat();
            for cut in 1..header.len() {
                assert_eq!(proxy_header(&whole[..cut]), Ok(ProxyHeader::Incomplete), "{cut}");
            }
            let address = Some("192.0.2.7".parse().unwrap());
            let length = header.len();
            assert_eq!(
                proxy_header(&whole),
                Ok(ProxyHeader::Complete { address, length })
            );
        }
        let unknown = ProxyHeader::Complete {
            address: None,
            length: 15,
        };
        assert_eq!(proxy_header(b"PROXY UNKNOWN\r\nHSUP"), Ok(unknown));
        for none in [
            &b"HSUP ADBASE"[..],
            b"PROXY TCP4 x\r\n",
            b"GET / HTTP/1.1\r\n",
            &[b'P'; 200],
        ] {
            assert!(proxy_header(none).is_err());
        }
    }
}

//! UDP headers (RFC 768), for a raw socket. Pure.
//!
//! ```text
//!  2 bytes       2 bytes            2 bytes   2 bytes
//! | source port | destination port | length  | checksum | payload ... |
//! ```

use std::net::SocketAddrV4;
use std::ops::Range;

const HEADER_BYTES: usize = 8;
/// UDP's number in an IP header.
const PROTOCOL: u8 = 17;

/// Finds the source port and the payload in an IPv4 packet; `None` unless it is a whole datagram for `port`.
///
/// The checksum is not verified: a packet from a virtual machine or container on this host has none yet.
pub(crate) fn decode(packet: &[u8], port: u16) -> Option<(u16, Range<usize>)> {
    let start = usize::from(packet.first()? & 0x0f) * 4;
    let field = |offset: usize| Some(u16::from_be_bytes(*packet.get(start + offset..)?.first_chunk()?));
    let (source, length) = (field(0)?, usize::from(field(4)?));
    let is_whole = length >= HEADER_BYTES && start + length <= packet.len();
    (is_whole && field(2)? == port).then_some((source, start + HEADER_BYTES..start + length))
}

/// Puts the header before `payload`; `None` if that is too long for a datagram.
pub(crate) fn encode(from: SocketAddrV4, to: SocketAddrV4, payload: &[u8]) -> Option<Vec<u8>> {
    let length = u16::try_from(HEADER_BYTES + payload.len()).ok()?;
    let mut datagram = [from.port(), to.port(), length, 0].map(u16::to_be_bytes).concat();
    datagram.extend(payload);
    let (source, destination) = (from.ip().octets(), to.ip().octets());
    let pseudo_header = [&source[..], &destination, &[0, PROTOCOL], &length.to_be_bytes()].concat();
    let words = pseudo_header.chunks(2).chain(datagram.chunks(2));
    let words = words.map(|word| u16::from_be_bytes([word[0], word.get(1).copied().unwrap_or(0)]));
    let sum = words.fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    });
    // 0 would mean that there is no checksum.
    let checksum = if sum == u16::MAX { u16::MAX } else { !sum };
    datagram[6..HEADER_BYTES].copy_from_slice(&checksum.to_be_bytes());
    Some(datagram)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn datagram() -> Vec<u8> {
        let (from, to) = (
            "10.0.0.1:68".parse().unwrap(),
            "255.255.255.255:67".parse().unwrap(),
        );
        encode(from, to, b"odd").unwrap()
    }

    #[test]
    fn a_payload_of_odd_length_gets_its_header_and_checksum() {
        assert_eq!(datagram(), b"\x00\x44\x00\x43\x00\x0b\x21\xecodd");
    }

    #[test]
    fn a_packet_with_ip_options_is_decoded_only_if_it_is_whole_and_for_the_port() {
        let packet = [&[0x46; 24][..], &datagram()].concat();
        assert_eq!(decode(&packet, 67), Some((68, 32..35)));
        assert_eq!(decode(&packet, 69), None);
        for length in 0..packet.len() {
            assert_eq!(decode(&packet[..length], 67), None);
        }
    }
}

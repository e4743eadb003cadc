//! Parses the target of a ban.

use std::net::IpAddr;

use crate::message::Cid;
use crate::state::BanTarget;

/// Parses a ban target: a CID with or without `cid:`, an IP address, a network such as `10.0.0.0/8`, a range such as
/// `10.0.0.7-10.0.0.9`, or else a nick. `nick:NICK` is always a nick.
///
/// # Errors
/// A message for the operator, when the text resembles an address or a CID but is malformed.
pub fn read_ban_target(text: &str) -> Result<BanTarget, String> {
    if let Some(nick) = text.strip_prefix("nick:") {
        return Ok(BanTarget::Nick(nick.to_owned()));
    }
    if let Some(cid) = text.strip_prefix("cid:") {
        let cid = cid.parse::<Cid>().map(BanTarget::Cid);
        return cid.map_err(|_| format!("{text} is not a CID: those have 39 letters and digits"));
    }
    if let Ok(cid) = text.parse() {
        return Ok(BanTarget::Cid(cid));
    }
    let ends = text
        .split_once('-')
        .map(|(first, last)| (first.parse::<IpAddr>(), last.parse::<IpAddr>()));
    if let Some((Ok(first), Ok(last))) = ends {
        let (first, last) = (first.to_canonical(), last.to_canonical());
        if first.is_ipv4() != last.is_ipv4() || first > last {
            return Err(format!(
                "{text} is not a range: write the lower address first, and both in one IP family"
            ));
        }
        return Ok(BanTarget::Range { first, last });
    }
    let (address, prefix) = text.split_once('/').unwrap_or((text, ""));
    let network = address.parse::<IpAddr>().ok().and_then(|address| {
        let bits = if address.is_ipv4() { 32 } else { 128 };
        let prefix = if text.contains('/') {
            prefix.parse().ok()?
        } else {
            bits
        };
        (prefix <= bits).then(|| canonical(address, prefix))
    });
    match network {
        Some(network) => Ok(network),
        None if is_like_an_address(address) => Err(format!(
            "{text} is not an address like 192.0.2.7, 10.0.0.0/8 or 2001:db8::/32; to ban a user with this nick, write nick:{text}"
        )),
        None => Ok(BanTarget::Nick(text.to_owned())),
    }
}

/// Like [`read_ban_target`], but treats a malformed address or CID as a nick.
#[must_use]
pub fn ban_target(text: &str) -> BanTarget {
    read_ban_target(text).unwrap_or_else(|_| BanTarget::Nick(text.to_owned()))
}

/// Converts an IPv4-mapped IPv6 network to IPv4. Otherwise a ban would not match: IPv4 users are recorded with IPv4
/// addresses, even on an IPv6 socket.
fn canonical(address: IpAddr, prefix: u8) -> BanTarget {
    const MAPPED_BITS: u8 = 96;
    match address.to_canonical() {
        v4 @ IpAddr::V4(_) if address.is_ipv6() && prefix >= MAPPED_BITS => BanTarget::Network {
            address: v4,
            prefix: prefix - MAPPED_BITS,
        },
        _ => BanTarget::Network { address, prefix },
    }
}

/// Whether the text is meant as an IP address, even if it is malformed.
fn is_like_an_address(text: &str) -> bool {
    let only = |allowed: &str, digit: fn(&char) -> bool| {
        text.chars()
            .all(|letter| digit(&letter) || allowed.contains(letter))
    };
    let is_like_v4 = text.contains('.')
        && text.starts_with(|first: char| first.is_ascii_digit())
        && only(".*-", char::is_ascii_digit);
    is_like_v4 || (text.matches(':').count() > 1 && only(":.%", char::is_ascii_hexdigit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_is_none_is_not_taken_for_a_nick() {
        let network = |address: &str, prefix| BanTarget::Network {
            address: address.parse().unwrap(),
            prefix,
        };
        let nick = |nick: &str| BanTarget::Nick(nick.to_owned());
        for (text, expected) in [
            ("192.0.2.7", network("192.0.2.7", 32)),
            ("10.1.0.0/16", network("10.1.0.0", 16)),
            ("2001:db8::/32", network("2001:db8::", 32)),
            ("::ffff:192.0.2.7", network("192.0.2.7", 32)),
            ("::ffff:10.0.0.0/104", network("10.0.0.0", 8)),
            ("bob", nick("bob")),
            ("A".repeat(39).as_str(), BanTarget::Cid(Cid([0; 24]))),
            ("a-b", nick("a-b")),
            ("24/7", nick("24/7")),
            ("v1.2", nick("v1.2")),
            ("a:b:c:xyz", nick("a:b:c:xyz")),
            ("nick:192.0.2.7", nick("192.0.2.7")),
        ] {
            assert_eq!(read_ban_target(text), Ok(expected), "{text}");
        }
        for text in [
            "10.0.0.0/33",
            "300.1.1.1",
            "10.0.0.",
            "10.0.0.*",
            "10.0.0.0/x",
            "10.0.0.0/",
            "2001:db8:::1",
            "cid:XYZ",
            "10.0.0.9-10.0.0.7",
            "10.0.0.9-2001:db8::1",
        ] {
            assert!(read_ban_target(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_range_holds_both_ends_and_nothing_else() {
        let range = read_ban_target("10.21.44.7-10.21.44.9").unwrap();
        let holds = |address: &str| range.holds(address.parse().unwrap());
        let addresses = ["10.21.44.6", "10.21.44.7", "10.21.44.9", "10.21.44.10", "::1"];
        assert_eq!(addresses.map(holds), [false, true, true, false, false]);
    }
}

//! Recognizes MAC addresses among a table's other keys. Pure.

use crate::boot::Mac;

/// Length in bytes beyond which no text is a MAC address.
const SPELLING_BYTES_MAX: usize = 32;

/// Parses a MAC address in any usual spelling. Unlike [`Mac::parse`] it checks the groups of digits, so that the IP
/// address `192.168.100.200` is none.
pub(in crate::rules::template) fn parse_mac(text: &str) -> Option<Mac> {
    let text = text.trim();
    if text.len() > SPELLING_BYTES_MAX {
        return None;
    }
    let text = text.to_ascii_lowercase();
    // Cisco's phones put `SEP` before their address.
    let groups = text.strip_prefix("sep").unwrap_or(&text);
    let mut groups = Vec::from_iter(groups.split([':', '-', '.', ' ', '_']));
    // PXELINUX and DHCP client identifiers start with the hardware type of Ethernet.
    if groups.len() == 7 && groups[0] == "01" {
        groups.remove(0);
    }
    let digits = match groups.len() {
        // macOS and Solaris omit leading zeros. Six numbers with dots are more likely an OID or a version.
        6 if text.contains(':') && groups.iter().all(|group| (1..=2).contains(&group.len())) => {
            groups.iter().map(|group| format!("{group:0>2}")).collect()
        }
        count @ (1 | 2 | 3 | 6) if groups.iter().all(|group| group.len() == 12 / count) => groups.concat(),
        _ => return None,
    };
    Mac::parse(&digits)
}

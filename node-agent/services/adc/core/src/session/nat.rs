//! Users behind the hub's own NAT. The hub sees their private addresses, at which other users cannot reach them.

use std::net::{IpAddr, Ipv4Addr};

use crate::message::{fields, without_tags};
use crate::state::BanTarget;

/// The networks behind the hub's own NAT.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Nat {
    /// The networks whose users are trusted to name their IPv4 address.
    pub networks: Vec<BanTarget>,
    /// The address that is shown for such a user who names none.
    pub address: Option<Ipv4Addr>,
}

impl Nat {
    /// Replaces the address in the `INF` fields `stamped`, if the client connects from behind the NAT. `sent` are the
    /// fields as the client sent them.
    pub(super) fn translate(&self, from: IpAddr, sent: &str, stamped: &mut String) {
        if !from.is_ipv4() || !self.networks.iter().any(|network| network.holds(from)) {
            return;
        }
        let named = fields(sent).find_map(|field| field.strip_prefix("I4")?.parse::<Ipv4Addr>().ok());
        if let Some(address) = named.filter(|named| !named.is_unspecified()).or(self.address) {
            *stamped = format!("{} I4{address}", without_tags(stamped, |tag| tag == b"I4"));
        }
    }
}

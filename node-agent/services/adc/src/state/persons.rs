//! Extends the ban of a nick to the person behind it.
//!
//! A nick is easy to change. Banning a connected user's nick therefore also bans its CID, and its IP address if no
//! other user shares that. Each is a separate ban in the log, so that members of every version can apply it. Their
//! reasons name the nick, so that they can be lifted together.

use std::net::IpAddr;

use super::orders::check_text;
use super::{AdcState, Ban, BanTarget, Class, Limits, Order, OrderError, User, folded};

/// Leading bits of an IPv6 address that are the same for a whole household.
const IPV6_HOUSEHOLD_BITS: u8 = 64;

impl AdcState {
    /// Expands an operator's order into the orders to propose. A ban of a nick also bans the client's CID, and
    /// sometimes its IP address. Lifting one ban of a nick lifts all bans that belong to that nick.
    ///
    /// # Errors
    /// When the order is invalid according to this member's copy of the state.
    pub fn orders_for(&self, class: Class, order: Order, limits: &Limits) -> Result<Vec<Order>, OrderError> {
        self.check_order(&order, limits)?;
        match order {
            Order::Ban {
                target: BanTarget::Nick(nick),
                for_ms,
                reason,
            } => {
                let user = self.user_by_nick(&folded(&nick, limits));
                if user.is_some_and(|user| user.class >= class) {
                    return Err(OrderError::Outranked(nick));
                }
                let named = format!("{reason}{}", mark(&nick));
                check_text(&named)?;
                let ban = |target, reason| Order::Ban {
                    target,
                    for_ms,
                    reason,
                };
                let covered = user.map_or_else(Vec::new, |user| self.covered(user, for_ms.is_some()));
                // Ban the nick first, so that the user sees the operator's reason as typed. The other bans append the
                // nick to the reason.
                let mut orders = vec![ban(BanTarget::Nick(nick), reason)];
                orders.extend(covered.into_iter().map(|target| ban(target, named.clone())));
                Ok(orders)
            }
            Order::Unban { id } => {
                let lifted = self.bans.get(&id);
                let nick = lifted.and_then(|ban| banned_nick(ban, limits));
                let all = nick.map_or_else(Vec::new, |nick| self.bans_of(&nick, limits));
                Ok(if all.is_empty() {
                    vec![Order::Unban { id }]
                } else {
                    all
                })
            }
            order => Ok(vec![order]),
        }
    }

    /// The orders that lift all bans that belong to a nick.
    #[must_use]
    pub fn bans_of(&self, nick: &str, limits: &Limits) -> Vec<Order> {
        let nick = Some(folded(nick, limits));
        let its = self
            .bans
            .iter()
            .filter(|(_, ban)| banned_nick(ban, limits) == nick);
        its.map(|(id, _)| Order::Unban { id: *id }).collect()
    }

    /// The targets to ban together with a user's nick: its CID, and sometimes its IP address. Addresses get reassigned,
    /// so an address is included only in a timed ban, and only if no other user has it. Private addresses are never
    /// included: they belong to load balancers, nodes and gateways.
    fn covered(&self, user: &User, is_timed: bool) -> Vec<BanTarget> {
        let household = BanTarget::Network {
            address: user.address,
            prefix: if user.address.is_ipv4() {
                32
            } else {
                IPV6_HOUSEHOLD_BITS
            },
        };
        let is_shared = self
            .users
            .values()
            .any(|other| other.sid != user.sid && household.holds(other.address));
        let mut covered = vec![BanTarget::Cid(user.cid)];
        if is_timed && !is_shared && is_public(user.address) {
            covered.push(household);
        }
        covered
    }
}

/// Suffix of a ban's reason that links the ban to a banned nick.
fn mark(nick: &str) -> String {
    format!(" (as {nick})")
}

/// The folded nick that a ban belongs to.
fn banned_nick(ban: &Ban, limits: &Limits) -> Option<String> {
    if let BanTarget::Nick(nick) = &ban.target {
        return Some(nick.clone());
    }
    let (_, nick) = ban.reason.strip_suffix(')')?.rsplit_once(" (as ")?;
    Some(folded(nick, limits))
}

fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => {
            // Carrier-grade NAT addresses (RFC 6598).
            let is_carriers = address.octets()[0] == 100 && address.octets()[1] & 0xc0 == 64;
            !(address.is_private() || address.is_loopback() || address.is_link_local() || is_carriers)
        }
        IpAddr::V6(address) => {
            !(address.is_loopback() || address.is_unique_local() || address.is_unicast_link_local())
        }
    }
}

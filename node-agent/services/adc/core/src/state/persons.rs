//! Finds the person whom an order names, and extends bans and mutes from the nick to that person.
//!
//! A nick is easy to change. Banning or muting a user's nick therefore also covers its CID, and its IP address if no
//! other user shares that. The user may have left, as long as the login history knows it. Each is a separate ban in the
//! log. `ban_links.rs` ties them together.

use std::net::{IpAddr, Ipv6Addr};

use super::ban_links::mark;
use super::orders::check_text;
use super::{AdcState, BanTarget, BotMessage, Class, Limits, Mute, Order, OrderError, User, Visit, folded};
use crate::message::{Cid, Sid, look_of};

/// Leading bits of an IPv6 address that are the same for a whole household.
const IPV6_HOUSEHOLD_BITS: u8 = 64;

/// How an order names a user: `sid:SID`, `cid:CID`, `nick:NICK`, or just the nick.
enum Name<'a> {
    Sid(Sid),
    Cid(Cid),
    Nick(&'a str),
}

impl<'a> Name<'a> {
    fn of(text: &'a str) -> Self {
        let name = match text.split_once(':') {
            Some(("sid", sid)) => sid.parse().ok().map(Self::Sid),
            Some(("cid", cid)) => cid.parse().ok().map(Self::Cid),
            Some(("nick", nick)) => Some(Self::Nick(nick)),
            _ => None,
        };
        name.unwrap_or(Self::Nick(text))
    }
}

/// Whether an order that names this text could mean another user than the one who has it as a nick.
#[must_use]
pub fn is_reference(text: &str) -> bool {
    !matches!(Name::of(text), Name::Nick(nick) if nick == text) || text.parse::<Cid>().is_ok()
}

/// A user who is connected, or in the login history.
struct Person {
    /// The nick, or `cid:CID` if another user has taken the nick since.
    nick: String,
    cid: Cid,
    address: IpAddr,
}

impl AdcState {
    /// Expands an operator's order into the orders to propose, and replaces `sid:SID` and `cid:CID` by the nick. A ban
    /// or mute of a nick also covers the client's CID, and sometimes its IP address. Lifting one ban of a nick lifts all
    /// bans that belong to that nick.
    ///
    /// # Errors
    /// When the order is invalid according to this member's copy of the state.
    pub fn orders_for(
        &self,
        class: Class,
        mut order: Order,
        limits: &Limits,
    ) -> Result<Vec<Order>, OrderError> {
        if class < order.class_needed() {
            return Err(OrderError::NotAllowed);
        }
        if let Order::Kick { nick, .. }
        | Order::Tell { nick, .. }
        | Order::BotSays {
            message: BotMessage { to: Some(nick), .. },
            ..
        }
        | Order::Redirect { nick, .. }
        | Order::RedirectForGood { nick, .. } = &mut order
        {
            *nick = self.connected_nick(nick, limits)?;
        }
        self.check_order(&order, limits)?;
        self.check_change_lasts(&order, limits)?;
        self.check_bots(&order, limits)?;
        Ok(match order {
            Order::Ban {
                target: BanTarget::Nick(name),
                for_ms,
                reason,
            } => self.bans_for(class, &name, for_ms, reason, limits)?,
            Order::Ban {
                target: BanTarget::Cid(cid),
                ..
            } if self.class_of_client(&cid) >= class => return Err(OrderError::Outranked(cid.to_string())),
            Order::Unban { id } => {
                let nick = self.nick_of_ban(id, limits);
                let all = nick.map_or_else(Vec::new, |nick| self.bans_of(&nick, limits));
                if all.is_empty() {
                    vec![Order::Unban { id }]
                } else {
                    all
                }
            }
            Order::Mute { nick, for_ms } => vec![self.mute_for(class, &nick, for_ms, limits)?],
            Order::Unmute { nick } => vec![Order::Unmute {
                nick: self.muted_nick(&nick, limits),
            }],
            order => self
                .displaced_by(&order, limits)
                .into_iter()
                .chain([order])
                .collect(),
        })
    }

    /// Whether the named user has lost its connection, and the hub keeps its session for a reconnect.
    pub fn is_awaited(&self, name: &str, limits: &Limits) -> bool {
        self.connected(&Name::of(name), limits)
            .is_some_and(|user| user.home.front().is_none())
    }

    /// A warning for the author of a ban whose nick no user is known to have had, since it may be mistyped.
    pub fn doubt_about(&self, order: &Order, limits: &Limits) -> Option<String> {
        let Order::Ban {
            target: BanTarget::Nick(name),
            ..
        } = order
        else {
            return None;
        };
        let Name::Nick(nick) = Name::of(name) else {
            return None;
        };
        let is_known = self.person(name, limits).is_some() || self.account(&folded(nick, limits)).is_some();
        (!is_known).then(|| {
            format!("no user, account or entry of the login history has the nick {nick}: check its spelling")
        })
    }

    fn bans_for(
        &self,
        class: Class,
        name: &str,
        for_ms: Option<u64>,
        reason: String,
        limits: &Limits,
    ) -> Result<Vec<Order>, OrderError> {
        let person = self.person(name, limits);
        let nick = match (&person, Name::of(name)) {
            (Some(person), _) => person.nick.clone(),
            (None, Name::Nick(nick)) => nick.to_owned(),
            (None, _) => return Err(OrderError::NoSuchUser(name.to_owned())),
        };
        self.check_rank(class, &nick, limits)?;
        let named = format!("{reason}{}", mark(&nick));
        check_text(&named)?;
        let ban = |target, reason| Order::Ban {
            target,
            for_ms,
            reason,
        };
        let covered = person.map_or_else(Vec::new, |person| self.covered(class, &person, for_ms.is_some()));
        // Ban the nick first, so that the user sees the operator's reason as typed. The other bans append the nick to
        // the reason.
        let mut orders = vec![ban(BanTarget::Nick(nick), reason)];
        orders.extend(covered.into_iter().map(|target| ban(target, named.clone())));
        Ok(orders)
    }

    fn mute_for(
        &self,
        class: Class,
        name: &str,
        for_ms: Option<u64>,
        limits: &Limits,
    ) -> Result<Order, OrderError> {
        let person = self.person(name, limits);
        let person = person.ok_or_else(|| OrderError::NoSuchUser(name.to_owned()))?;
        self.check_rank(class, &person.nick, limits)?;
        // A CID or an address belongs to one mute, so the one that ends later keeps it.
        let (mut covered, own) = (
            self.covered(class, &person, for_ms.is_some()),
            folded(&person.nick, limits),
        );
        let end = |until: Option<u64>| until.unwrap_or(u64::MAX);
        covered.retain(|target| {
            let nick = self
                .extension
                .as_ref()
                .and_then(|all| all.muted.get(&mute_key(target.clone())));
            let other = nick
                .filter(|nick| **nick != own)
                .and_then(|nick| self.mutes.get(nick));
            other.is_none_or(|other| {
                end(other.until_unix_ms) < end(for_ms.map(|ms| self.now_ms.saturating_add(ms)))
            })
        });
        Ok(Order::MutePerson {
            covered,
            nick: person.nick,
            for_ms,
        })
    }

    /// The nick under which the mute of the named person is listed.
    fn muted_nick(&self, name: &str, limits: &Limits) -> String {
        let is_listed = |nick: &str| self.mutes.contains_key(&folded(nick, limits));
        match self.person(name, limits) {
            _ if is_listed(name) => name.to_owned(),
            Some(person) if is_listed(&person.nick) => person.nick,
            Some(person) => self
                .covering_nick(person.cid, person.address)
                .cloned()
                .unwrap_or(person.nick),
            None => name.strip_prefix("nick:").unwrap_or(name).to_owned(),
        }
    }

    /// The mute that silences a user: that of its nick, or one that covers its CID or address.
    #[must_use]
    pub fn mute_of(&self, user: &User) -> Option<&Mute> {
        self.mute_of_client(&user.folded_nick, user.cid, user.address, user.class)
    }

    fn mute_of_client(&self, folded: &str, cid: Cid, address: IpAddr, class: Class) -> Option<&Mute> {
        self.mutes.get(folded).or_else(|| {
            let nick = self.covering_nick(cid, address);
            self.mutes.get(nick.filter(|_| class < Class::Operator)?)
        })
    }

    /// Like [`AdcState::mute_of`], also for a client that is logging in, and for a guest whose nick only looks like a
    /// muted one. `apply` must not use it, because stored entries must keep their meaning.
    pub fn mute_in_effect(&self, folded: &str, cid: Cid, address: IpAddr, class: Class) -> Option<&Mute> {
        self.mutes.first_key_value()?;
        let of_look = || {
            self.mutes
                .get(&look_of(folded, true))
                .filter(|_| class == Class::Guest)
        };
        self.mute_of_client(folded, cid, address, class).or_else(of_look)
    }

    fn covering_nick(&self, cid: Cid, address: IpAddr) -> Option<&String> {
        let muted = &self.extension.as_ref()?.muted;
        muted
            .get(&BanTarget::Cid(cid))
            .or_else(|| muted.get(&mute_key(household(address))))
    }

    /// Makes the mute of a folded nick cover these CIDs and addresses.
    pub(super) fn cover(&mut self, key: &str, covered: Vec<BanTarget>) {
        let covered = covered
            .into_iter()
            .map(|target| (mute_key(target), key.to_owned()));
        self.extend().muted.extend(covered);
    }

    pub(super) fn forget_lifted_mutes(&mut self) {
        if let Some(extension) = &mut self.extension {
            extension.muted.retain(|_, nick| self.mutes.contains_key(nick));
        }
    }

    fn connected(&self, name: &Name<'_>, limits: &Limits) -> Option<&User> {
        match name {
            Name::Sid(sid) => self.user(*sid),
            Name::Cid(cid) => self.user_by_cid(cid),
            Name::Nick(nick) => self.user_by_nick(&folded(nick, limits)),
        }
    }

    fn connected_nick(&self, name: &str, limits: &Limits) -> Result<String, OrderError> {
        match Name::of(name) {
            // The user may be logging in right now, so leave the decision to `apply`.
            Name::Nick(nick) => Ok(nick.to_owned()),
            id => {
                let user = self.connected(&id, limits);
                user.map(|user| user.nick.to_string())
                    .ok_or_else(|| OrderError::NoSuchUser(name.to_owned()))
            }
        }
    }

    /// The connected user of that name, or else the last one who had it.
    fn person(&self, name: &str, limits: &Limits) -> Option<Person> {
        let name = Name::of(name);
        if let Some(user) = self.connected(&name, limits) {
            return Some(Person {
                nick: user.nick.to_string(),
                cid: user.cid,
                address: user.address,
            });
        }
        let last = |is_it: &dyn Fn(&Visit) -> bool| self.visits().rfind(|visit| is_it(visit));
        let visit = match name {
            Name::Sid(sid) => last(&|visit| visit.sid == sid),
            Name::Cid(cid) => last(&|visit| visit.cid == cid),
            Name::Nick(nick) => {
                let nick = folded(nick, limits);
                last(&|visit| visit.folded_nick == nick)
            }
        }?;
        let holder = self.user_by_nick(&visit.folded_nick);
        Some(Person {
            nick: match holder {
                Some(holder) if holder.cid != visit.cid => format!("cid:{}", visit.cid),
                _ => visit.nick.to_string(),
            },
            cid: visit.cid,
            address: visit.address,
        })
    }

    /// Fails unless the nick ranks below `class`, whether or not its user is connected.
    pub(super) fn check_rank(&self, class: Class, nick: &str, limits: &Limits) -> Result<(), OrderError> {
        let key = folded(nick, limits);
        let of_user = self.user_by_nick(&key).map(|user| user.class);
        let of_account = self.account(&key).map(|account| account.class);
        if of_user.max(of_account) >= Some(class) {
            return Err(OrderError::Outranked(nick.to_owned()));
        }
        Ok(())
    }

    /// The highest class that a client is known to have logged in with, and still has.
    fn class_of_client(&self, cid: &Cid) -> Class {
        let visits = self.visits().filter(|visit| visit.cid == *cid);
        let former =
            visits.filter_map(|visit| Some(self.account(&visit.folded_nick)?.class.min(visit.class)));
        let now = self.user_by_cid(cid).map(|user| user.class);
        former.chain(now).max().unwrap_or_default()
    }

    /// The targets to ban or mute together with a person's nick: its CID, and sometimes its IP address. Addresses get
    /// reassigned, so an address is included only for a limited time, and only if no other user has it. Private addresses
    /// are never included: they belong to load balancers, nodes and gateways. Nothing is included if the client also
    /// belongs to an account that does not rank below `class`.
    fn covered(&self, class: Class, person: &Person, is_timed: bool) -> Vec<BanTarget> {
        if self.class_of_client(&person.cid) >= class {
            return Vec::new();
        }
        let household = household(person.address);
        let is_shared = self
            .users
            .values()
            .any(|other| other.cid != person.cid && household.holds(other.address));
        let mut covered = vec![BanTarget::Cid(person.cid)];
        if is_timed && !is_shared && is_public(person.address) {
            covered.push(household);
        }
        covered
    }
}

/// The addresses of the household that has this address.
const fn household(address: IpAddr) -> BanTarget {
    let prefix = if address.is_ipv4() {
        32
    } else {
        IPV6_HOUSEHOLD_BITS
    };
    BanTarget::Network { address, prefix }
}

/// The form of a CID or household in which mutes are looked up: the same for all addresses of the household.
fn mute_key(target: BanTarget) -> BanTarget {
    match target {
        BanTarget::Network {
            address: IpAddr::V6(address),
            ..
        } => household(Ipv6Addr::from_bits(address.to_bits() & !(u128::MAX >> IPV6_HOUSEHOLD_BITS)).into()),
        target => target,
    }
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

//! Matches bans with users through indexes, so that neither a login nor a new ban visits all of the others. Pure.
//!
//! The indexes only propose candidates. [`BanTarget::hits`] decides.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Deref;

use super::{AdcState, Ban, BanTarget, User, fold_nick};
use crate::message::{Cid, Sid, look_of};

/// The bans by their IDs.
#[derive(Debug, Default)]
pub(super) struct Bans {
    by_id: BTreeMap<u64, Ban>,
    by_key: BTreeSet<(Key, u64)>,
    /// The bans of nicks, by the nick's appearance.
    by_look: BTreeSet<(String, u64)>,
    /// The prefix lengths that keys have had: at most 129.
    prefixes: BTreeSet<u32>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Nick(String),
    Cid(Cid),
    /// The smallest network that contains a target: the [`bits`] of its first address, and its prefix length.
    Network(u128, u32),
}

impl Key {
    fn of(target: &BanTarget) -> Self {
        match *target {
            BanTarget::Nick(ref nick) => Self::Nick(nick.clone()),
            BanTarget::Cid(cid) => Self::Cid(cid),
            BanTarget::Network { address, prefix } => {
                Self::network(address, u32::from(prefix).min(u128::BITS))
            }
            BanTarget::Range { first, last } if first.is_ipv4() != last.is_ipv4() => Self::Network(0, 0),
            BanTarget::Range { first, last } => {
                Self::network(first, (bits(first) ^ bits(last)).leading_zeros())
            }
        }
    }

    fn network(address: IpAddr, prefix: u32) -> Self {
        Self::Network(bits(address) & !host_mask(prefix), prefix)
    }
}

/// An address of either family, starting at the highest bit.
fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
        IpAddr::V6(address) => address.to_bits(),
    }
}

fn host_mask(prefix: u32) -> u128 {
    u128::MAX.checked_shr(prefix).unwrap_or(0)
}

fn look_key(id: u64, ban: &Ban) -> Option<(String, u64)> {
    match &ban.target {
        BanTarget::Nick(nick) => Some((look_of(nick, true), id)),
        _ => None,
    }
}

impl Bans {
    /// Adds a ban with a new ID.
    pub(super) fn insert(&mut self, id: u64, ban: Ban) {
        let key = Key::of(&ban.target);
        if let Key::Network(_, prefix) = key {
            self.prefixes.insert(prefix);
        }
        self.by_key.insert((key, id));
        self.by_look.extend(look_key(id, &ban));
        self.by_id.insert(id, ban);
    }

    pub(super) fn remove(&mut self, id: u64) -> Option<Ban> {
        let ban = self.by_id.remove(&id)?;
        self.by_key.remove(&(Key::of(&ban.target), id));
        if let Some(key) = look_key(id, &ban) {
            self.by_look.remove(&key);
        }
        Some(ban)
    }

    pub(super) fn expire(&mut self, unix_ms: u64) {
        let ended = self.by_id.iter().filter(|(_, ban)| !ban.is_in_force(unix_ms));
        for id in Vec::from_iter(ended.map(|(id, _)| *id)) {
            self.remove(id);
        }
    }

    fn with(&self, key: Key) -> impl Iterator<Item = (&u64, &Ban)> {
        self.by_key
            .range((key.clone(), 0)..=(key, u64::MAX))
            .filter_map(|(_, id)| self.by_id.get_key_value(id))
    }

    /// The oldest ban in force on one of the addresses, or on the folded nick or the CID of `client`.
    pub(super) fn find(
        &self,
        unix_ms: u64,
        client: Option<(&str, Cid)>,
        addresses: &[IpAddr],
    ) -> Option<&Ban> {
        let with = |key| self.with(key);
        let of_client = client
            .into_iter()
            .flat_map(|(nick, cid)| [Key::Nick(nick.to_owned()), Key::Cid(cid)])
            .flat_map(with);
        let of_addresses = addresses.iter().flat_map(|address| {
            let candidates = self
                .prefixes
                .iter()
                .flat_map(move |prefix| with(Key::network(*address, *prefix)));
            candidates.filter(|(_, ban)| ban.target.holds(*address))
        });
        let in_force = of_client
            .chain(of_addresses)
            .filter(|(_, ban)| ban.is_in_force(unix_ms));
        in_force.min_by_key(|(id, _)| **id).map(|(_, ban)| ban)
    }
}

impl Deref for Bans {
    type Target = BTreeMap<u64, Ban>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

/// The users by the [`bits`] of their one or two addresses. `None` only bounds a search.
#[derive(Debug, Default)]
pub(super) struct UserAddresses(BTreeSet<(u128, Option<Sid>)>);

impl UserAddresses {
    pub(super) fn insert(&mut self, user: &User) {
        self.0
            .extend(addresses(user).map(|address| (bits(address), Some(user.sid))));
    }

    pub(super) fn remove(&mut self, user: &User) {
        for address in addresses(user) {
            self.0.remove(&(bits(address), Some(user.sid)));
        }
    }
}

fn addresses(user: &User) -> impl Iterator<Item = IpAddr> {
    [user.address].into_iter().chain(user.second_address())
}

impl AdcState {
    /// Whether a ban of `nick` is in force that may date from the other value of `exact_nicks`. A ban keeps only the
    /// folded nick, so the log's own check misses it after that option has changed.
    #[must_use]
    pub fn is_banned_in_other_form(&self, unix_ms: u64, nick: &str, exact_nicks: bool) -> bool {
        let other = fold_nick(nick, !exact_nicks);
        other != fold_nick(nick, exact_nicks)
            && self
                .bans
                .with(Key::Nick(other))
                .any(|(_, ban)| ban.is_in_force(unix_ms))
    }

    /// Whether `nick` differs from a banned one only by invisible characters or ornamental letters. A nick without any
    /// never counts: banning an impostor must not keep the imitated user out.
    pub fn is_banned_in_disguise(&self, unix_ms: u64, nick: &str, exact_nicks: bool) -> bool {
        if self.bans.by_look.is_empty() {
            return false;
        }
        let is_banned = |look: String| {
            let ids = self.bans.by_look.range((look.clone(), 0)..=(look, u64::MAX));
            ids.filter_map(|(_, id)| self.bans.get(id))
                .any(|ban| ban.is_in_force(unix_ms))
        };
        let look = look_of(nick, true);
        // The log itself refuses a nick that is banned as it is, and gives the reason.
        look != fold_nick(nick, true)
            && !self.has_nick_ban(&fold_nick(nick, exact_nicks))
            && (is_banned(look) || is_banned(look_of(nick, false)))
    }

    /// Whether a ban of this folded nick is stored.
    pub fn has_nick_ban(&self, folded: &str) -> bool {
        self.bans.with(Key::Nick(folded.to_owned())).next().is_some()
    }

    /// The users that a ban of `target` hits, by SID.
    pub(super) fn users_hit_by(&self, target: &BanTarget) -> impl Iterator<Item = &User> {
        let candidates: BTreeSet<&Sid> = match Key::of(target) {
            Key::Nick(nick) => self.by_nick.get(&nick).into_iter().collect(),
            Key::Cid(cid) => self.by_cid.get(&cid).into_iter().collect(),
            Key::Network(first, prefix) => {
                let within = self
                    .by_address
                    .0
                    .range((first, None)..)
                    .take_while(|(address, _)| *address <= first | host_mask(prefix));
                within.flat_map(|(_, sid)| sid).collect()
            }
        };
        let users = candidates.into_iter().filter_map(|sid| self.user(*sid));
        users.filter(move |user| target.hits(&user.folded_nick, &user.cid, &Vec::from_iter(addresses(user))))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Few addresses, whose bits coincide between the families.
    fn address() -> impl Strategy<Value = IpAddr> {
        (any::<bool>(), 0..8_u8).prop_map(|(is_v4, host)| match is_v4 {
            true => IpAddr::from([10, 0, 0, host]),
            false => IpAddr::from([0xa00, u16::from(host), 0, 0, 0, 0, 0, 0]),
        })
    }

    fn target() -> impl Strategy<Value = BanTarget> {
        prop_oneof![
            (address(), prop_oneof![Just(0), 29..34_u8, 127..130_u8])
                .prop_map(|(address, prefix)| BanTarget::Network { address, prefix }),
            (address(), address()).prop_map(|(first, last)| BanTarget::Range { first, last }),
        ]
    }

    #[test]
    fn nick_stays_banned_when_exact_nicks_changes() {
        for was_exact in [false, true] {
            let mut state = AdcState::default();
            let ban = Ban {
                target: BanTarget::Nick(fold_nick("Eve", was_exact)),
                until_unix_ms: Some(5),
                reason: String::new(),
                by: String::new(),
            };
            state.bans.insert(1, ban);
            assert!(state.is_banned_in_other_form(1, "Eve", !was_exact));
            assert!(!state.is_banned_in_other_form(9, "Eve", !was_exact));
            assert!(!state.is_banned_in_other_form(1, "Bob", !was_exact));
        }
    }

    #[test]
    fn invisible_characters_evade_no_ban_and_ban_no_imitated_user() {
        for banned in ["eve", "eve\u{200b}"] {
            let mut state = AdcState::default();
            let ban = Ban {
                target: BanTarget::Nick(banned.to_owned()),
                until_unix_ms: Some(5),
                reason: String::new(),
                by: String::new(),
            };
            state.bans.insert(1, ban);
            let nicks = ["E\u{200c}ve", "\u{ff25}ve", "Eve", "Bob\u{200c}"];
            let barred = nicks.map(|nick| state.is_banned_in_disguise(1, nick, false));
            assert_eq!(barred, [true, true, false, false]);
            assert!(!state.is_banned_in_disguise(9, nicks[0], false));
            state.bans.expire(9);
            assert!(state.bans.by_look.is_empty());
        }
    }

    proptest! {
        #[test]
        fn index_finds_the_same_ban_as_a_scan(targets in prop::collection::vec((target(), 0..8_u64), 0..12), address in address()) {
            let mut bans = Bans::default();
            for (id, (target, until)) in (0..).zip(targets) {
                bans.insert(id, Ban { target, until_unix_ms: Some(until), reason: id.to_string(), by: String::new() });
            }
            bans.remove(1);
            bans.expire(0);
            let scanned = bans.values().find(|ban| ban.is_in_force(1) && ban.target.holds(address));
            prop_assert_eq!(bans.find(1, None, &[address]), scanned);
            prop_assert_eq!(bans.by_key.len(), bans.len());
        }
    }
}

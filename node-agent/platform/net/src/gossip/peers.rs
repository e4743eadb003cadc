//! Tracks the other members: their heartbeats, addresses and liveness. Pure.
//!
//! All times come from [`Clock`].

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use chitchat::ChitchatId;

use crate::gossip::datagram::Token;
use crate::gossip::facts::is_name;
use crate::gossip::message::{DigestEntry, MemberRef};
use crate::gossip::phi::Arrivals;
use crate::gossip::{GOSSIP_EVERY, MEMBERS_MAX};

/// Measures the time during which this process was running.
///
/// After the whole process was paused, all other members look unreachable until their queued datagrams are read. So
/// only a small part of a pause is counted.
pub(crate) struct Clock {
    last: Instant,
    awake: Duration,
}

impl Clock {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            last: now,
            awake: Duration::ZERO,
        }
    }

    pub(crate) fn at(&mut self, now: Instant) -> Duration {
        self.awake += now.saturating_duration_since(self.last).min(PAUSE_COUNTED_MAX);
        self.last = now;
        self.awake
    }
}

/// All other members known to this one. Each run of a member (incarnation) has its own entry.
pub(crate) struct PeerTable {
    own: ChitchatId,
    own_token: Token,
    seen: BTreeMap<ChitchatId, PeerRecord>,
    /// The token (short id) of the member last seen at each address.
    tokens: BTreeMap<SocketAddr, Token>,
}

/// State of one incarnation of another member.
pub(crate) struct PeerRecord {
    token: Token,
    heartbeat: u64,
    /// When this member first learned of the peer.
    pub(crate) first: Duration,
    /// Heartbeat history. `None` until the peer's heartbeat counter has increased: being mentioned in gossip proves
    /// nothing, because gossip also lists members that died minutes ago.
    arrivals: Option<Arrivals>,
    /// Arrival time and source address of the last datagram received directly from the peer.
    direct: Option<(Duration, SocketAddr)>,
    /// Latest version of this member's metadata that the peer has.
    knows: u64,
}

/// Liveness of a member, judged by its heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Liveness {
    /// Other members mention this member, but its heartbeat counter has not increased yet, so it may be dead.
    Unproven,
    Alive,
    Suspected,
    Down,
}

impl PeerRecord {
    fn new(id: &ChitchatId, heartbeat: u64, now: Duration) -> Self {
        Self {
            token: Token::of(id),
            heartbeat,
            first: now,
            arrivals: None,
            direct: None,
            knows: 0,
        }
    }

    fn beat(&mut self, heartbeat: u64, now: Duration) {
        if heartbeat <= self.heartbeat {
            return;
        }
        let growth = heartbeat - self.heartbeat;
        self.heartbeat = heartbeat;
        match &mut self.arrivals {
            Some(arrivals) => arrivals.heard(now, growth),
            None => self.arrivals = Some(Arrivals::new(now)),
        }
    }

    /// Latest time at which the peer is known to have been alive.
    pub(crate) fn last(&self) -> Duration {
        self.arrivals.as_ref().map_or(self.first, Arrivals::last)
    }

    pub(crate) fn phi(&self, now: Duration) -> f64 {
        self.arrivals.as_ref().map_or(0.0, |arrivals| arrivals.phi(now))
    }

    pub(crate) fn life(&self, now: Duration) -> Liveness {
        let is_down = now.saturating_sub(self.last()) >= DOWN_AFTER;
        match &self.arrivals {
            _ if is_down => Liveness::Down,
            None => Liveness::Unproven,
            Some(arrivals) if arrivals.phi(now) < PHI_SUSPECTED => Liveness::Alive,
            Some(_) => Liveness::Suspected,
        }
    }

    /// Source address of the last datagram received directly from the peer.
    pub(crate) fn source(&self) -> Option<SocketAddr> {
        self.direct.map(|(_, source)| source)
    }

    /// Whether the peer has sent no direct datagram for longer than is plausible in a group of `members`.
    pub(crate) fn is_unheard(&self, members: usize, now: Duration) -> bool {
        let last = self.direct.map_or(self.first, |(last, _)| last);
        now.saturating_sub(last) > unheard_after(members)
    }
}

impl PeerTable {
    pub(crate) fn new(own: ChitchatId) -> Self {
        Self {
            own_token: Token::of(&own),
            own,
            seen: BTreeMap::new(),
            tokens: BTreeMap::new(),
        }
    }

    pub(crate) fn own(&self) -> &ChitchatId {
        &self.own
    }

    /// Iterates over all other members, ordered by name and generation.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&ChitchatId, &PeerRecord)> {
        self.seen.iter()
    }

    pub(crate) fn contains(&self, id: &ChitchatId) -> bool {
        self.seen.contains_key(id)
    }

    /// Records a digest entry sent by `from`. Returns the id of the member that it names, or `None` if that member is
    /// unknown and cannot be added.
    pub(crate) fn mention(
        &mut self,
        from: Token,
        mention: &DigestEntry,
        now: Duration,
    ) -> Option<ChitchatId> {
        let id = match &mention.who {
            MemberRef::Id(id) => id.clone(),
            MemberRef::Token(token) => self.id(*token)?.clone(),
        };
        if id == self.own {
            if let Some(sender) = self.by_token(from) {
                sender.knows = sender.knows.max(mention.version);
            }
        } else if let Some(record) = self.seen.get_mut(&id) {
            record.beat(mention.heartbeat, now);
        } else if is_name(&id.node_id) && self.has_room(now) {
            let record = PeerRecord::new(&id, mention.heartbeat, now);
            self.learn(id.gossip_advertise_addr, record.token);
            self.seen.insert(id.clone(), record);
        } else {
            return None;
        }
        Some(id)
    }

    /// Returns the token (short id) that may replace `id` in messages. `None` while the member is so new that others
    /// may not recognize its token.
    pub(crate) fn settled(&self, id: &ChitchatId, now: Duration) -> Option<Token> {
        let (token, first) = if *id == self.own {
            (self.own_token, Duration::ZERO)
        } else {
            let record = self.seen.get(id)?;
            (record.token, record.first)
        };
        (now.saturating_sub(first) > SETTLED_AFTER).then_some(token)
    }

    /// Returns the full member id that a 4-byte token abbreviates; `None` if the token is unknown.
    pub(crate) fn id(&self, token: Token) -> Option<&ChitchatId> {
        if token == self.own_token {
            return Some(&self.own);
        }
        let seen = self.seen.iter().find(|(_, record)| record.token == token);
        seen.map(|(id, _)| id)
    }

    /// Records an authenticated datagram from `source`.
    pub(crate) fn hear(&mut self, from: Token, source: SocketAddr, now: Duration) {
        self.learn(source, from);
        if let Some(sender) = self.by_token(from) {
            sender.direct = Some((now, source));
        }
    }

    /// Records the token (short id) of the member at `address`. Datagrams to that address must carry it.
    pub(crate) fn learn(&mut self, address: SocketAddr, token: Token) {
        if self.tokens.len() >= ADDRESSES_MAX && !self.tokens.contains_key(&address) {
            // The table is full, so clear it. Later datagrams restore the entries that are still needed.
            self.tokens.clear();
        }
        self.tokens.insert(address, token);
    }

    /// The token (short id) of the member at `address`, or a placeholder if it is unknown.
    pub(crate) fn token(&self, address: SocketAddr) -> Token {
        self.tokens.get(&address).copied().unwrap_or(Token::UNKNOWN)
    }

    /// Whether a live member is at this address.
    pub(crate) fn lives_at(&self, address: SocketAddr, now: Duration) -> bool {
        address == self.own.gossip_advertise_addr
            || self
                .living(now)
                .any(|(id, record)| id.gossip_advertise_addr == address || record.source() == Some(address))
    }

    /// Returns the members to probe directly: those with the oldest heartbeats. Probing keeps packet loss alone from
    /// causing suspicion.
    pub(crate) fn to_probe(&self, now: Duration) -> Vec<SocketAddr> {
        let mut silent: Vec<_> = self
            .iter()
            .filter(|(_, record)| matches!(record.life(now), Liveness::Alive | Liveness::Suspected))
            .map(|(id, record)| (record.last(), id.gossip_advertise_addr))
            .filter(|(last, _)| now.saturating_sub(*last) > PROBE_AFTER)
            .collect();
        silent.sort_unstable();
        silent.truncate(PROBES_MAX);
        silent.into_iter().map(|(_, address)| address).collect()
    }

    /// Returns the live members that do not have `version` of this member's metadata yet.
    pub(crate) fn behind(&self, version: u64, now: Duration) -> Vec<SocketAddr> {
        self.living(now)
            .filter(|(_, record)| record.knows < version)
            .map(|(id, _)| id.gossip_advertise_addr)
            .collect()
    }

    fn living(&self, now: Duration) -> impl Iterator<Item = (&ChitchatId, &PeerRecord)> {
        self.iter()
            .filter(move |(_, record)| record.life(now) == Liveness::Alive)
    }

    fn by_token(&mut self, token: Token) -> Option<&mut PeerRecord> {
        self.seen.values_mut().find(|record| record.token == token)
    }

    /// Makes room for one more member if possible. It evicts old incarnations of restarted members first, then the
    /// member that has been down longest.
    fn has_room(&mut self, now: Duration) -> bool {
        if self.seen.len() < MEMBERS_MAX {
            return true;
        }
        let newest: BTreeMap<_, _> = self
            .seen
            .keys()
            .map(|id| (&id.node_id, id.generation_id))
            .collect();
        let gone = self
            .iter()
            .filter(|(_, record)| record.life(now) == Liveness::Down)
            .min_by_key(|(id, record)| {
                let is_newest = newest.get(&id.node_id) == Some(&id.generation_id);
                (is_newest, record.last())
            });
        let gone = gone.map(|(id, _)| id.clone());
        gone.is_some_and(|id| self.seen.remove(&id).is_some())
    }

    /// Removes members that have sent no heartbeat for a day.
    pub(crate) fn forget(&mut self, now: Duration) {
        self.seen
            .retain(|_, record| now.saturating_sub(record.last()) < FORGOTTEN_AFTER);
    }
}

/// Returns how long a live member may send this one no direct datagram before the link counts as broken.
///
/// In each gossip interval a member contacts 3 random others, which respond. If a link works in one direction only, a
/// datagram arrives only when the sender initiates. Random choice alone causes a longer gap in one of a million cases.
pub(crate) fn unheard_after(members: usize) -> Duration {
    let others = u32::try_from(members.saturating_sub(1)).unwrap_or(u32::MAX);
    let heard_in_round = (FANOUT / f64::from(others).max(FANOUT)) * (1.0 - LOSS);
    let rounds = CHANCE.ln() / (1.0 - heard_in_round).ln();
    GOSSIP_EVERY.mul_f64(rounds.ceil())
}

/// Phi threshold for suspecting a member. A dead member reaches it after 1.0 to 1.7 s, and an hour of lossy links
/// raises no false alarm (see the tests).
const PHI_SUSPECTED: f64 = 4.5;

/// Heartbeat age after which a member is probed directly. In an idle group, most heartbeats arrive sooner.
const PROBE_AFTER: Duration = Duration::from_millis(550);

/// Maximum number of probes per failure detector run, which limits the extra traffic in large groups.
const PROBES_MAX: usize = 2;

/// Time after which all members are assumed to know a new member's token (short id), so that its full id can be
/// omitted. Propagation takes 2 to 3 seconds.
const SETTLED_AFTER: Duration = Duration::from_secs(10);

/// Time without a heartbeat after which a member counts as down.
const DOWN_AFTER: Duration = Duration::from_secs(5);

const FORGOTTEN_AFTER: Duration = Duration::from_secs(24 * 3600);

/// The most that [`Clock`] advances across a pause of this process. It is longer than the gossip thread's normal sleep,
/// but too short to make other members look dead.
const PAUSE_COUNTED_MAX: Duration = Duration::from_millis(300);

/// Maximum number of addresses tracked. A member advertises one address, and may send from a second one.
const ADDRESSES_MAX: usize = 4 * MEMBERS_MAX;

/// Number of members that chitchat contacts in each gossip round.
const FANOUT: f64 = 3.0;

/// Assumed share of lost datagrams on a bad link.
const LOSS: f64 = 0.1;

const CHANCE: f64 = 1e-6;

#[cfg(test)]
mod tests;

//! One member's view of its group. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use chitchat::ChitchatId;
use ring::digest;

use crate::gossip::facts::{Facts, Lifecycle, Published};
use crate::gossip::peers::{Liveness, PeerRecord, PeerTable};

/// This member's view of its group.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// All members in the order of their names, this one included.
    pub members: Vec<Member>,
    /// Whether all live members agree on which members are up. They disagree for a few seconds after a change.
    pub is_agreed: bool,
    /// Pairs of live members that cannot reach each other directly.
    pub silences: Vec<BrokenLink>,
    /// Names that are used by several live processes.
    pub conflicts: Vec<Conflict>,
    /// Hosts whose datagrams failed authentication in the last minute, most likely because of a different secret.
    pub strangers: Vec<IpAddr>,
    /// This member's datagram counters since it started.
    pub traffic: Traffic,
}

/// A member, as this one sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    /// The member's name, unique in the group.
    pub name: String,
    /// The metadata that the member publishes.
    pub facts: Facts,
    /// Source address of the member's last datagram, or its advertised address if none arrived directly.
    pub address: SocketAddr,
    /// The member's liveness.
    pub state: State,
    /// Suspicion level: the negative decimal logarithm of the probability that a live member sends no heartbeat for
    /// this long. 0 for this member itself.
    pub phi: f64,
    /// Time since the member's last heartbeat.
    pub silent_for: Duration,
}

/// Liveness of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The member is alive but does not serve yet.
    Joining,
    /// The member is alive and serves.
    Up,
    /// The member has left gracefully, or is about to.
    Leaving,
    /// The member's heartbeat is overdue.
    Suspected,
    /// The member has sent no heartbeat for 5 seconds or longer.
    Down,
}

impl State {
    /// Whether the member is joining or up.
    pub fn is_alive(self) -> bool {
        matches!(self, Self::Joining | Self::Up)
    }
}

/// A broken link: `listener` receives no datagrams directly from `speaker`, although both are alive and reach others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokenLink {
    /// The member that receives nothing.
    pub listener: String,
    /// The member whose datagrams do not arrive.
    pub speaker: String,
    /// Whether the link is broken in both directions. Such a pair is listed once.
    pub is_mutual: bool,
}

impl fmt::Display for BrokenLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (listener, speaker) = (&self.listener, &self.speaker);
        if self.is_mutual {
            write!(f, "{listener} and {speaker} cannot reach each other")
        } else {
            write!(
                f,
                "{speaker} cannot reach {listener}, though {listener} can reach {speaker}"
            )
        }
    }
}

/// A member name that several live processes use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The conflicting name.
    pub name: String,
    /// Addresses of the processes. The first one is listed as the member.
    pub addresses: Vec<SocketAddr>,
}

/// Datagram counters since the member started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Datagrams sent.
    pub sent: u64,
    /// Bytes sent, without UDP and IP headers.
    pub sent_bytes: u64,
    /// Datagrams rejected because they failed authentication, were replays, or were malformed.
    pub refused: u64,
}

impl View {
    /// Whether this view equals `earlier`, apart from values that change constantly.
    pub(crate) fn is_like(&self, earlier: &Self) -> bool {
        let essence = |member: &Member| {
            (
                member.name.clone(),
                member.facts.clone(),
                member.address,
                member.state,
            )
        };
        self.members.len() == earlier.members.len()
            && self
                .members
                .iter()
                .map(essence)
                .eq(earlier.members.iter().map(essence))
            && self.is_agreed == earlier.is_agreed
            && self.silences == earlier.silences
            && self.conflicts == earlier.conflicts
            && self.strangers == earlier.strangers
    }
}

/// One run of a member's process, from its start to its exit.
struct Incarnation<'a> {
    id: &'a ChitchatId,
    published: &'a Published,
    /// `None` for this process itself.
    record: Option<&'a PeerRecord>,
}

impl Incarnation<'_> {
    fn life(&self, now: Duration) -> Liveness {
        self.record.map_or(Liveness::Alive, |record| record.life(now))
    }

    fn first(&self) -> Duration {
        self.record.map_or(Duration::ZERO, |record| record.first)
    }

    fn last(&self, now: Duration) -> Duration {
        self.record.map_or(now, PeerRecord::last)
    }

    fn address(&self) -> SocketAddr {
        let source = self.record.and_then(PeerRecord::source);
        source.unwrap_or(self.id.gossip_advertise_addr)
    }

    fn member(&self, now: Duration) -> Member {
        let state = match (self.published.facts.state, self.life(now)) {
            (Lifecycle::Leaving, _) => State::Leaving,
            (_, Liveness::Suspected) => State::Suspected,
            (_, Liveness::Down | Liveness::Unproven) => State::Down,
            (Lifecycle::Joining, Liveness::Alive) => State::Joining,
            (Lifecycle::Up, Liveness::Alive) => State::Up,
        };
        Member {
            name: self.id.node_id.to_string(),
            facts: self.published.facts.clone(),
            address: self.address(),
            state,
            phi: self.record.map_or(0.0, |record| record.phi(now)),
            silent_for: now.saturating_sub(self.last(now)),
        }
    }
}

/// Builds the view at `now` from the metadata in `published`. Also stores this member's own observations of the others
/// in `published`.
pub(crate) fn build(
    peers: &PeerTable,
    published: &mut BTreeMap<ChitchatId, Published>,
    now: Duration,
) -> View {
    let runs = runs(peers, published, now);
    let members: Vec<Member> = runs.values().map(|runs| runs[0].member(now)).collect();
    let conflicts = runs.values().filter_map(|runs| conflict(runs, now)).collect();
    let alive: BTreeSet<&str> = members
        .iter()
        .filter(|member| member.state.is_alive())
        .map(|member| &*member.name)
        .collect();
    let sees = hash(&alive);
    let unheard = runs.values().filter(|runs| {
        let record = runs[0].record;
        alive.contains(&*runs[0].id.node_id)
            && record.is_some_and(|record| record.is_unheard(alive.len(), now))
    });
    let unheard = unheard.map(|runs| runs[0].id.node_id.to_string()).collect();

    let own_name = &*peers.own().node_id;
    let living = runs
        .iter()
        .filter(|(name, _)| alive.contains(*name) && **name != own_name);
    let living = living.map(|(name, runs)| (*name, runs[0].published));
    let is_agreed = living.clone().all(|(_, published)| published.sees == sees);
    let mut deaf: BTreeMap<&str, &Vec<String>> = living
        .map(|(name, published)| (name, &published.unheard))
        .collect();
    deaf.insert(own_name, &unheard);
    let silences = silences(&deaf);

    if let Some(own) = published.get_mut(peers.own()) {
        own.sees = sees;
        own.unheard = unheard;
    }
    View {
        members,
        is_agreed,
        silences,
        conflicts,
        ..View::default()
    }
}

/// Groups incarnations by member name, with the one to display first.
fn runs<'a>(
    peers: &'a PeerTable,
    published: &'a BTreeMap<ChitchatId, Published>,
    now: Duration,
) -> BTreeMap<&'a str, Vec<Incarnation<'a>>> {
    let others = peers.iter().map(|(id, record)| (id, Some(record)));
    let mut runs: BTreeMap<&str, Vec<Incarnation<'_>>> = BTreeMap::new();
    for (id, record) in others.chain([(peers.own(), None)]) {
        let Some(published) = published.get(id) else {
            continue;
        };
        let run = Incarnation {
            id,
            published,
            record,
        };
        let has_left = published.facts.state == Lifecycle::Leaving;
        let is_old_news = has_left && now.saturating_sub(run.last(now)) > LEFT_SHOWN_FOR;
        if run.life(now) != Liveness::Unproven && !is_old_news {
            runs.entry(&*id.node_id).or_default().push(run);
        }
    }
    for runs in runs.values_mut() {
        // Prefer the newest live incarnation. Liveness comes first because a member whose clock was set back restarts
        // with a lower generation.
        runs.sort_by_key(|run| {
            let is_own = run.record.is_none();
            std::cmp::Reverse((is_own, run.life(now) == Liveness::Alive, run.id.generation_id))
        });
    }
    runs
}

/// Reports a conflict if several incarnations are still alive some seconds after the newest one appeared.
fn conflict(runs: &[Incarnation<'_>], now: Duration) -> Option<Conflict> {
    let last_came = runs.iter().map(Incarnation::first).max()?;
    let living = runs
        .iter()
        .filter(|run| run.life(now) == Liveness::Alive && run.last(now) > last_came + RESTART_MAX);
    let addresses: Vec<SocketAddr> = living.map(Incarnation::address).collect();
    (addresses.len() > 1).then(|| Conflict {
        name: runs[0].id.node_id.to_string(),
        addresses,
    })
}

/// Lists the broken links between live members. `deaf` maps each member to those that it receives nothing from.
fn silences(deaf: &BTreeMap<&str, &Vec<String>>) -> Vec<BrokenLink> {
    let is_deaf_to = |listener: &str, speaker: &str| {
        let unheard = deaf.get(listener);
        unheard.is_some_and(|unheard| unheard.iter().any(|name| name == speaker))
    };
    let mut silences = Vec::new();
    for (listener, unheard) in deaf {
        for speaker in unheard
            .iter()
            .filter(|speaker| deaf.contains_key(speaker.as_str()))
        {
            let is_mutual = is_deaf_to(speaker, listener);
            if !is_mutual || *listener < speaker.as_str() {
                silences.push(BrokenLink {
                    listener: (*listener).to_owned(),
                    speaker: speaker.clone(),
                    is_mutual,
                });
            }
        }
    }
    silences
}

/// Hashes a set of member names.
fn hash(names: &BTreeSet<&str>) -> String {
    let mut hash = digest::Context::new(&digest::SHA256);
    for name in names {
        hash.update(name.as_bytes());
        hash.update(b" ");
    }
    let hash = hash.finish();
    hash.as_ref()[..4]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

/// How long a member that left gracefully stays in the view.
const LEFT_SHOWN_FOR: Duration = Duration::from_secs(60);

/// How long heartbeats of a restarted member's previous incarnation may still circulate.
const RESTART_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::datagram::Token;
    use crate::gossip::message::{DigestEntry, MemberRef};

    /// The observations of the member `own`.
    struct Observer {
        peers: PeerTable,
        published: BTreeMap<ChitchatId, Published>,
        now: Duration,
    }

    impl Observer {
        fn new() -> Self {
            let own = id("own", 1, 1);
            Self {
                peers: PeerTable::new(own.clone()),
                published: BTreeMap::from([(own, up())]),
                now: Duration::ZERO,
            }
        }

        /// Advances time, with relayed heartbeats of `heard` and direct datagrams from `direct`.
        fn pass(&mut self, seconds: u32, heard: &[&ChitchatId], direct: &[&ChitchatId]) {
            for _ in 0..4 * seconds {
                self.now += Duration::from_millis(250);
                for id in heard {
                    let heartbeat = u64::try_from(self.now.as_millis()).unwrap();
                    let mention = DigestEntry::new(MemberRef::Id((*id).clone()), heartbeat);
                    self.peers.mention(Token::UNKNOWN, &mention, self.now);
                    self.published.entry((*id).clone()).or_insert_with(up);
                }
                for id in direct {
                    self.peers.hear(Token::of(id), id.gossip_advertise_addr, self.now);
                }
            }
        }

        fn view(&mut self) -> View {
            build(&self.peers, &mut self.published, self.now)
        }

        fn states(&mut self) -> Vec<(String, State, u16)> {
            let members = self.view().members.into_iter();
            members
                .map(|member| (member.name, member.state, member.address.port()))
                .collect()
        }
    }

    fn id(name: &str, generation: u64, port: u16) -> ChitchatId {
        ChitchatId::new(name, generation, ([10, 0, 0, 1], port).into())
    }

    fn up() -> Published {
        let facts = Facts {
            state: Lifecycle::Up,
            ..Facts::default()
        };
        Published {
            facts,
            ..Published::default()
        }
    }

    fn row(name: &str, state: State, port: u16) -> (String, State, u16) {
        (name.to_owned(), state, port)
    }

    #[test]
    fn silent_members_are_suspected_then_down_and_those_that_left_are_not() {
        let (a, b) = (id("a", 1, 2), id("b", 1, 3));
        let mut observer = Observer::new();
        observer.pass(30, &[&a, &b], &[&a, &b]);
        let own = row("own", State::Up, 1);
        assert_eq!(
            observer.states(),
            [row("a", State::Up, 2), row("b", State::Up, 3), own.clone()]
        );

        observer.published.get_mut(&b).unwrap().facts.state = Lifecycle::Leaving;
        for (seconds, state) in [(2, State::Suspected), (4, State::Down)] {
            observer.pass(seconds, &[], &[]);
            let expected = [row("a", state, 2), row("b", State::Leaving, 3), own.clone()];
            assert_eq!(observer.states(), expected);
        }
        observer.pass(60, &[], &[]);
        assert_eq!(observer.states(), [row("a", State::Down, 2), own]);
    }

    #[test]
    fn a_restarted_member_replaces_its_former_run_at_once() {
        let (old, new) = (id("a", 1, 2), id("a", 2, 3));
        let mut observer = Observer::new();
        observer.pass(30, &[&old], &[&old]);
        observer.pass(1, &[&new], &[]);
        let own = row("own", State::Up, 1);
        assert_eq!(observer.states(), [row("a", State::Up, 3), own.clone()]);
        observer.pass(30, &[&new], &[]);
        assert_eq!(observer.view().conflicts, []);

        // The member's clock was set back, so its next incarnation has a lower generation.
        let back = id("a", 0, 4);
        observer.pass(3, &[&back], &[]);
        assert_eq!(observer.states(), [row("a", State::Up, 4), own]);
        observer.pass(30, &[&back], &[]);
        assert_eq!(observer.view().conflicts, []);
    }

    #[test]
    fn two_living_processes_with_one_name_are_a_conflict() {
        let (one, two, twin) = (id("a", 1, 2), id("a", 2, 3), id("own", 2, 4));
        let mut observer = Observer::new();
        observer.pass(10, &[&one], &[]);
        observer.pass(10, &[&one, &two, &twin], &[]);
        let conflict = |name: &str, ports: [u16; 2]| Conflict {
            name: name.to_owned(),
            addresses: ports.map(|port| ([10, 0, 0, 1], port).into()).to_vec(),
        };
        let view = observer.view();
        assert_eq!(view.conflicts, [conflict("a", [3, 2]), conflict("own", [1, 4])]);
        assert_eq!(view.members.len(), 2);
    }

    #[test]
    fn broken_links_between_live_members_are_listed() {
        let (a, b, c) = (id("a", 1, 2), id("b", 1, 3), id("c", 1, 4));
        let mut observer = Observer::new();
        observer.pass(10, &[&a, &b, &c], &[&a]);
        observer.published.get_mut(&b).unwrap().unheard = vec!["own".to_owned(), "gone".to_owned()];
        observer.published.get_mut(&a).unwrap().unheard = vec!["c".to_owned()];
        let silences = observer.view().silences;
        let silences: Vec<String> = silences.iter().map(ToString::to_string).collect();
        let expected = [
            "c cannot reach a, though a can reach c",
            "b and own cannot reach each other",
            "c cannot reach own, though own can reach c",
        ];
        assert_eq!(silences, expected);
        let own = &observer.published[observer.peers.own()];
        assert_eq!(own.unheard, ["b", "c"]);
    }

    #[test]
    fn members_agree_when_all_see_the_same_ones_up() {
        let (a, b) = (id("a", 1, 2), id("b", 1, 3));
        let mut observer = Observer::new();
        assert!(observer.view().is_agreed, "alone");
        observer.pass(10, &[&a, &b], &[&a, &b]);
        assert!(
            !observer.view().is_agreed,
            "the others have not said whom they see"
        );
        let sees = observer.published[observer.peers.own()].sees.clone();
        assert_eq!(sees, hash(&BTreeSet::from(["a", "b", "own"])));
        for id in [&a, &b] {
            observer.published.get_mut(id).unwrap().sees = sees.clone();
        }
        assert!(observer.view().is_agreed);
        observer.pass(10, &[&a], &[&a]);
        assert!(!observer.view().is_agreed, "this member sees b no longer");
    }
}

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use rand::rngs::StdRng;
use rand::seq::index;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::gossip::driver::REFRESH_EVERY;

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

fn id(name: &str, generation: u64, port: u16) -> ChitchatId {
    ChitchatId::new(name, generation, ([10, 0, 0, 1], port).into())
}

/// Feeds in a digest entry from an unknown sender. Returns whether the member was accepted.
fn mention(peers: &mut PeerTable, id: &ChitchatId, heartbeat: u64, now: Duration) -> bool {
    let mention = DigestEntry::new(MemberRef::Id(id.clone()), heartbeat);
    peers.mention(Token::UNKNOWN, &mention, now).is_some()
}

/// Simulates the gossip of chitchat and the driver in virtual time. Every datagram carries heartbeats.
struct Group {
    rng: StdRng,
    link: Link,
    events: BinaryHeap<Reverse<(Duration, u64, Event)>>,
    /// Number of events so far.
    count: u64,
    members: Vec<SimulatedMember>,
}

struct Link {
    loss: f64,
    delay: [u64; 2],
    /// Whether each member stalls for 300 ms every 10 s on average.
    pauses: bool,
}

struct SimulatedMember {
    heartbeats: Vec<u64>,
    arrivals: Vec<Option<Arrivals>>,
    paused_until: Duration,
    /// The highest phi that this member computed for any other.
    suspicion: f64,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    /// The member starts a gossip round.
    Round(usize),
    /// The member runs its failure detector and probes overdue members.
    Look(usize),
    Datagram {
        from: usize,
        to: usize,
        is_question: bool,
        heartbeats: Vec<u64>,
    },
}

const GOOD: Link = Link {
    loss: 0.0,
    delay: [0, 2],
    pauses: false,
};

impl Group {
    fn new(members: usize, link: Link, seed: u64) -> Self {
        let member = |_| SimulatedMember {
            heartbeats: vec![0; members],
            arrivals: (0..members).map(|_| None).collect(),
            paused_until: Duration::ZERO,
            suspicion: 0.0,
        };
        let mut group = Self {
            rng: StdRng::seed_from_u64(seed),
            link,
            events: BinaryHeap::new(),
            count: 0,
            members: (0..members).map(member).collect(),
        };
        for member in 0..members {
            let start = ms(group.rng.random_range(0..500));
            group.at(start, Event::Round(member));
            group.at(start / 2, Event::Look(member));
        }
        group
    }

    fn at(&mut self, time: Duration, event: Event) {
        self.count += 1;
        self.events.push(Reverse((time, self.count, event)));
    }

    /// Runs the simulation until `end`, without the member `dead`.
    fn run(&mut self, end: Duration, dead: Option<usize>) {
        while self.events.peek().is_some_and(|event| event.0.0 < end) {
            let Reverse((now, _, event)) = self.events.pop().unwrap();
            let (Event::Round(who) | Event::Look(who) | Event::Datagram { to: who, .. }) = event;
            if Some(who) == dead {
                continue;
            }
            if now < self.members[who].paused_until {
                self.at(self.members[who].paused_until, event);
                continue;
            }
            match event {
                Event::Round(_) => self.round(who, now),
                Event::Look(_) => self.look(who, now),
                Event::Datagram {
                    from,
                    is_question,
                    heartbeats,
                    ..
                } => {
                    self.members[who].heartbeats[who] += 1;
                    self.members[who].learn(&heartbeats, who, now);
                    if is_question {
                        self.send(who, from, false, now);
                    }
                }
            }
        }
    }

    fn round(&mut self, who: usize, now: Duration) {
        self.members[who].heartbeats[who] += 1;
        self.at(now + GOSSIP_EVERY, Event::Round(who));
        let others = self.members.len() - 1;
        for other in index::sample(&mut self.rng, others, others.min(3)) {
            let to = if other < who { other } else { other + 1 };
            self.send(who, to, true, now);
        }
        if self.link.pauses && self.rng.random_bool(0.05) {
            self.members[who].paused_until = now + ms(300);
        }
    }

    fn look(&mut self, who: usize, now: Duration) {
        self.at(now + REFRESH_EVERY, Event::Look(who));
        let member = &mut self.members[who];
        let mut silent = Vec::new();
        for (other, arrivals) in member.arrivals.iter().enumerate() {
            let Some(arrivals) = arrivals else { continue };
            let silence = now - arrivals.last();
            member.suspicion = member.suspicion.max(arrivals.phi(now));
            if silence > PROBE_AFTER {
                silent.push((Reverse(silence), other));
            }
        }
        silent.sort_unstable();
        for (_, other) in silent.into_iter().take(PROBES_MAX) {
            self.send(who, other, true, now);
        }
    }

    fn send(&mut self, from: usize, to: usize, is_question: bool, now: Duration) {
        if self.rng.random_bool(self.link.loss) {
            return;
        }
        let [least, most] = self.link.delay;
        let arrival = now + ms(self.rng.random_range(least..=most));
        let heartbeats = self.members[from].heartbeats.clone();
        let datagram = Event::Datagram {
            from,
            to,
            is_question,
            heartbeats,
        };
        self.at(arrival, datagram);
    }

    /// The highest phi that any member saw of any other one.
    fn suspicion(&self) -> f64 {
        self.members
            .iter()
            .map(|member| member.suspicion)
            .fold(0.0, f64::max)
    }
}

impl SimulatedMember {
    fn learn(&mut self, heartbeats: &[u64], own: usize, now: Duration) {
        for (member, heartbeat) in heartbeats.iter().enumerate() {
            if member == own || *heartbeat <= self.heartbeats[member] {
                continue;
            }
            let beats = heartbeat - self.heartbeats[member];
            self.heartbeats[member] = *heartbeat;
            let Some(arrivals) = &mut self.arrivals[member] else {
                self.arrivals[member] = Some(Arrivals::new(now));
                continue;
            };
            arrivals.heard(now, beats);
        }
    }
}

#[test]
fn an_hour_of_bad_links_and_pauses_raises_no_suspicion() {
    let far = || Link {
        loss: 0.05,
        delay: [150, 250],
        pauses: false,
    };
    let busy = || Link { pauses: true, ..GOOD };
    for (members, seed) in [(2, 1), (3, 2), (5, 3)] {
        for (what, link) in [("far", far()), ("busy", busy())] {
            let mut group = Group::new(members, link, seed);
            group.run(Duration::from_secs(3600), None);
            let suspicion = group.suspicion();
            assert!(
                suspicion < PHI_SUSPECTED,
                "{members} {what} members: phi {suspicion}"
            );
            assert!(suspicion > 0.0, "nothing was tested");
        }
    }
}

#[test]
fn a_dead_member_is_suspected_well_within_two_seconds() {
    for members in [2, 3, 5, 50] {
        for seed in 0..5 {
            let mut group = Group::new(members, GOOD, seed);
            let death = Duration::from_secs(30) + ms(seed * 77);
            group.run(death, None);
            group.run(death + Duration::from_secs(3), Some(0));
            for member in &group.members[1..] {
                let arrivals = member.arrivals[0].as_ref().unwrap();
                let phi = arrivals.phi(death + ms(1700));
                assert!(phi >= PHI_SUSPECTED, "{members} members, seed {seed}: phi {phi}");
            }
        }
    }
}

#[test]
fn a_member_is_alive_when_its_heartbeat_grows() {
    let (own, other) = (id("a", 1, 1), id("b", 1, 2));
    let mut peers = PeerTable::new(own);
    let life = |peers: &PeerTable, now| peers.seen[&other].life(now);

    // A member that has just started also learns of members that died recently.
    assert!(mention(&mut peers, &other, 70, ms(0)));
    assert_eq!(life(&peers, ms(10)), Liveness::Unproven);
    mention(&mut peers, &other, 70, ms(500));
    assert_eq!(life(&peers, ms(510)), Liveness::Unproven);
    assert_eq!(life(&peers, ms(5_000)), Liveness::Down);

    mention(&mut peers, &other, 71, ms(6_000));
    assert_eq!(life(&peers, ms(6_100)), Liveness::Alive);
    // A replayed old heartbeat changes nothing.
    mention(&mut peers, &other, 70, ms(7_900));
    assert_eq!(life(&peers, ms(8_000)), Liveness::Suspected);
    assert_eq!(life(&peers, ms(11_000)), Liveness::Down);
}

#[test]
fn a_token_stands_for_a_member_that_is_known_for_some_time() {
    let (own, other) = (id("a", 1, 1), id("b", 1, 2));
    let mut peers = PeerTable::new(own.clone());
    assert!(mention(&mut peers, &other, 1, ms(5_000)));
    let settled = |id, now| peers.settled(id, now).is_some();
    assert_eq!(
        [settled(&own, ms(12_000)), settled(&other, ms(12_000))],
        [true, false]
    );
    let token = peers.settled(&other, ms(16_000)).unwrap();

    let by_token = |token| DigestEntry::new(MemberRef::Token(token), 2);
    let stranger = by_token(Token::of(&id("c", 1, 3)));
    assert_eq!(peers.mention(token, &stranger, ms(16_000)), None);
    assert_eq!(
        peers.mention(token, &by_token(Token::of(&own)), ms(16_000)),
        Some(own)
    );
    assert_eq!(
        peers.mention(token, &by_token(token), ms(16_000)),
        Some(other.clone())
    );
    assert_eq!(
        peers.seen[&other].life(ms(16_100)),
        Liveness::Alive,
        "its heartbeat has grown"
    );
}

#[test]
fn a_pause_of_this_process_raises_no_suspicion() {
    let start = tokio::time::Instant::now().into_std();
    let mut clock = Clock::new(start);
    assert_eq!(clock.at(start + ms(250)), ms(250));
    assert_eq!(clock.at(start + ms(60_250)), ms(250) + PAUSE_COUNTED_MAX);
    assert_eq!(clock.at(start + ms(60_300)), ms(300) + PAUSE_COUNTED_MAX);
}

#[test]
fn silence_between_two_members_is_noticed_later_in_larger_groups() {
    let seconds = [2, 4, 5, 50].map(|members| unheard_after(members).as_secs());
    assert_eq!(seconds, [3, 3, 6, 122]);
}

#[test]
fn living_members_keep_their_places_when_the_list_is_full() {
    let mut peers = PeerTable::new(id("own", 1, 1));
    let name = |number: usize| id(&format!("m{number}"), 1, 2);
    for number in 0..MEMBERS_MAX {
        for heartbeat in [1, 2] {
            assert!(mention(&mut peers, &name(number), heartbeat, ms(0)));
        }
    }
    let late = id("late", 1, 2);
    assert!(!mention(&mut peers, &late, 1, ms(100)), "all live");

    // All but one are down, and one of these has restarted.
    let now = ms(60_000);
    let restarted = id("m7", 2, 2);
    mention(&mut peers, &name(0), 3, now);
    assert!(mention(&mut peers, &restarted, 1, now));
    assert!(mention(&mut peers, &late, 1, now));
    assert!(!peers.contains(&name(7)), "the former run goes first");
    assert!(peers.contains(&name(0)));
    assert_eq!(peers.seen.len(), MEMBERS_MAX);

    let nameless = id("a b", 1, 2);
    assert!(!mention(&mut peers, &nameless, 1, now));
}

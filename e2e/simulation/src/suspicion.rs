//! Compares fixed election timeouts with phi accrual, in a model of five members on several kinds of network.
//!
//! Complete members would be too slow for the many hours that rare elections need. The model has heartbeats, responses,
//! leases and stalls. The production code decides when a follower starts an election.

use std::collections::VecDeque;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use replication::Timing;
use replication::simulation::Patience;

const MEMBERS: usize = 5;
/// The timers of the profile `lan`, in milliseconds.
const HEARTBEAT: u64 = 30;
const PROMISE: u64 = 200;
/// How long a leader waits for a response before it sends the next heartbeat anyway.
const ANSWER_WITHIN: u64 = 99;
/// The time to persist a vote.
const SYNC: u64 = 2;
const HOUR: u64 = 3_600_000;
/// A leader is killed after leading this long, plus up to a second.
const LEADS_FOR: u64 = 5000;

/// What disturbs the members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Network {
    Quiet,
    /// Messages take 20 ms longer on average, some much longer.
    Jitter,
    /// One message in fifty is lost, and TCP sends it again after 200 ms, then 400 ms, and so on.
    Loss,
    /// Each member is paused for 50 to 600 ms every 20 s, as virtual machines are.
    Pauses,
    /// Each member waits 20 ms at a time for a CPU, and up to 400 ms one time in fifty.
    Starved,
}

impl Network {
    const ALL: [Self; 5] = [Self::Quiet, Self::Jitter, Self::Loss, Self::Pauses, Self::Starved];

    fn delay(self, rng: &mut StdRng) -> u64 {
        match self {
            Self::Jitter => 1 + exponential(rng, 20.0).min(250),
            Self::Loss => {
                let mut again = 200;
                let mut delay = 1;
                while rng.random_bool(0.02) {
                    delay += again;
                    again *= 2;
                }
                delay
            }
            _ => 1,
        }
    }

    /// Draws how long a member runs next, and how long it then stalls.
    fn turn(self, rng: &mut StdRng) -> (u64, u64) {
        match self {
            Self::Pauses => (exponential(rng, 20_000.0), rng.random_range(50..600)),
            Self::Starved if rng.random_bool(0.02) => (exponential(rng, 4.0) + 1, rng.random_range(100..400)),
            Self::Starved => (exponential(rng, 4.0) + 1, exponential(rng, 20.0)),
            _ => (HOUR, 0),
        }
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "milliseconds: a small positive number"
)]
fn exponential(rng: &mut StdRng, mean: f64) -> u64 {
    (-mean * (1.0 - rng.random::<f64>()).ln()) as u64
}

/// One member. All times are in milliseconds.
struct Member {
    patience: Patience,
    runs_until: u64,
    resumes_at: u64,
    /// The arrival times of the heartbeats in flight, in order.
    coming: VecDeque<u64>,
    heard: u64,
    /// Its election timeout, counted from the last heartbeat.
    bears: u64,
    /// When its response reaches the leader.
    answer: Option<u64>,
    /// When the leader sent the last heartbeat, and when it sent the last acknowledged one.
    sent: u64,
    answered: u64,
}

struct Model {
    network: Network,
    by_degrees: bool,
    rng: StdRng,
    members: Vec<Member>,
    leader: usize,
    /// When the leader died; none while it lives.
    died: Option<u64>,
}

impl Model {
    fn new(network: Network, by_degrees: bool, seed: u64) -> Self {
        let member = |_| Member {
            patience: Patience::new(Timing::Lan),
            runs_until: 0,
            resumes_at: 0,
            coming: VecDeque::new(),
            heard: 0,
            bears: PROMISE * 2,
            answer: None,
            sent: 0,
            answered: 0,
        };
        Self {
            network,
            by_degrees,
            rng: StdRng::seed_from_u64(seed),
            members: (0..MEMBERS).map(member).collect(),
            leader: 0,
            died: None,
        }
    }

    fn runs(&mut self, member: usize, now: u64) -> bool {
        let turns = &mut self.members[member];
        if now >= turns.resumes_at && now >= turns.runs_until {
            let (runs, stalls) = self.network.turn(&mut self.rng);
            turns.runs_until = now + runs;
            turns.resumes_at = turns.runs_until + stalls;
        }
        now < turns.runs_until
    }

    fn followers(&self) -> impl Iterator<Item = usize> + use<> {
        let leader = self.leader;
        (0..MEMBERS).filter(move |member| *member != leader)
    }

    fn lead(&mut self, now: u64) {
        for number in self.followers() {
            let delay = self.network.delay(&mut self.rng);
            let follower = &mut self.members[number];
            if follower.answer.is_some_and(|at| at <= now) {
                follower.answer = None;
                follower.answered = follower.sent;
            }
            let is_free = follower.answered == follower.sent || now >= follower.sent + ANSWER_WITHIN;
            if is_free && now >= follower.sent + HEARTBEAT {
                follower.sent = now;
                let before = follower.coming.back().copied().unwrap_or(0);
                follower.coming.push_back(before.max(now + delay));
            }
        }
    }

    /// Lets a follower read its heartbeats, and returns whether it then starts an election.
    fn follow(&mut self, number: usize, now: u64) -> bool {
        let delay = self.network.delay(&mut self.rng);
        let follower = &mut self.members[number];
        while follower.coming.front().is_some_and(|at| *at <= now) {
            follower.coming.pop_front();
            follower.patience.heard(Duration::from_millis(now));
            follower.heard = now;
            follower.answer = Some(now + delay);
            follower.bears = millis(follower.patience.silence(self.by_degrees));
        }
        now >= follower.heard + follower.bears
    }

    /// The time to elect this candidate, or `None` if a majority is still bound by the leader's lease.
    fn elect(&mut self, candidate: usize, now: u64) -> Option<u64> {
        let mut answered: Vec<_> = self
            .followers()
            .map(|number| self.members[number].answered)
            .collect();
        answered.sort_unstable();
        let has_quorum = now < answered[MEMBERS / 2] + PROMISE;
        let mut answers = Vec::new();
        for voter in (0..MEMBERS).filter(|voter| *voter != candidate) {
            let is_free = if voter == self.leader {
                self.died.is_none() && !has_quorum
            } else {
                now > self.members[voter].heard + PROMISE
            };
            if is_free {
                let (there, back) = (
                    self.network.delay(&mut self.rng),
                    self.network.delay(&mut self.rng),
                );
                let turns = &self.members[voter];
                let asked = now + there;
                let read = if asked < turns.runs_until {
                    asked
                } else {
                    asked.max(turns.resumes_at)
                };
                answers.push(read + SYNC + back - now);
            }
        }
        answers.sort_unstable();
        // An election has a pre-vote and a vote. The candidate's own vote counts.
        answers.get(MEMBERS / 2 - 1).map(|slowest| 2 * slowest)
    }

    fn begin(&mut self, leader: usize, now: u64) {
        self.leader = leader;
        self.died = None;
        self.members[leader].patience.leads();
        for member in &mut self.members {
            member.coming.clear();
            member.answer = None;
            (member.heard, member.sent, member.answered) = (now, now, now);
        }
    }

    /// Runs the model and returns the failover time of each election. Leaders are killed only if `kills` is set;
    /// otherwise every election is spurious.
    fn run(&mut self, lasts: u64, kills: bool) -> Vec<u64> {
        let mut missed = Vec::new();
        let (mut now, mut dies) = (0, LEADS_FOR);
        while now < lasts {
            now += 1;
            if kills && self.died.is_none() && now >= dies {
                self.died = Some(now);
            }
            if self.runs(self.leader, now) && self.died.is_none() {
                self.lead(now);
            }
            for number in self.followers() {
                if !self.runs(number, now) || !self.follow(number, now) {
                    continue;
                }
                if let Some(takes) = self.elect(number, now) {
                    now += takes;
                    // In runs with kills, spurious elections are not counted.
                    if kills == self.died.is_some() {
                        missed.push(self.died.map_or(0, |died| now - died));
                    }
                    self.begin(number, now);
                    dies = now + LEADS_FOR + self.rng.random_range(0..1000);
                    break;
                }
                // It tries again after a pause.
                let follower = &mut self.members[number];
                follower.bears = now - follower.heard + millis(follower.patience.silence(false)) - PROMISE;
            }
        }
        missed
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Prints one line per network and failure detector, with the spurious elections per hour and the failover time.
pub(crate) fn compare(hours: u64, seed: u64) -> anyhow::Result<()> {
    for network in Network::ALL {
        for by_degrees in [false, true] {
            let needless = Model::new(network, by_degrees, seed)
                .run(hours * HOUR, false)
                .len();
            let mut missed = Model::new(network, by_degrees, seed).run(HOUR, true);
            missed.sort_unstable();
            let kind = if by_degrees { "degrees" } else { "fixed" };
            println!(
                "{network:?} {kind} {:.2} {} {}",
                needless as f64 / hours as f64,
                missed[missed.len() / 2],
                missed[missed.len() * 99 / 100],
            );
        }
    }
    Ok(())
}

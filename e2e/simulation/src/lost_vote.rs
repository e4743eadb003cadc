//! A staged fault: during a partition, the member with the deciding vote loses power between voting and persisting its
//! vote.
//!
//! Random faults almost never hit this, because the power must fail within a few milliseconds while the network changes
//! at the same moment. If the vote was sent before it was persisted, there are two leaders: the candidate has been
//! elected, while the member has forgotten its vote and still supports the old leader.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use turmoil::Sim;

use crate::world::{World, event};

/// If no member votes within this time, the fault ends without a power loss.
const VOTES_WITHIN: Duration = Duration::from_millis(1500);
/// Milliseconds from the vote to the power loss. Most messages have arrived by then.
const CUT_AFTER_MS: std::ops::Range<u64> = 6..16;
/// Extra latency of each fsync during the fault, in milliseconds.
const SLOWER_MS: std::ops::Range<u64> = 20..60;

/// Progress of this fault.
pub(crate) struct LostVote {
    /// Members on the leader's side.
    old: Vec<usize>,
    /// Members on the other side, which are a majority.
    others: Vec<usize>,
    /// Virtual time in nanoseconds.
    began_ns: u64,
    ends: Duration,
    /// The member that has voted, and when its power fails.
    voted: Option<(usize, Duration)>,
}

/// What `Faults` must do now.
pub(crate) enum Step {
    Nothing,
    /// The member crashes and is soon restarted. From then on the two sides cannot reach each other.
    Cut {
        number: usize,
        /// Whether its machine fails too, so that it loses all that was not synced.
        power: bool,
        sides: (Vec<usize>, Vec<usize>),
    },
    /// The fault is over.
    End,
}

impl LostVote {
    /// Partitions the leader away. Returns `None` while the group is not healthy.
    pub(crate) fn begin(sim: &mut Sim<'_>, world: &World, rng: &mut StdRng, now: Duration) -> Option<Self> {
        let members = world.machines.len();
        let leader = world.leader.load(Ordering::Relaxed);
        if leader >= members || !world.whole.load(Ordering::Relaxed) {
            return None;
        }
        let mut others: Vec<_> = (0..members).filter(|other| *other != leader).collect();
        let mut old = vec![leader];
        // The others are a majority only as long as none of them is missing.
        while others.len() > members / 2 + 1 {
            old.push(others.remove(rng.random_range(0..others.len())));
        }
        event(format!(
            "members {old:?} are cut off, the disks of the others are slow"
        ));
        part(sim, world, &old, &others);
        for number in &others {
            let slower = Duration::from_millis(rng.random_range(SLOWER_MS));
            world.machines[*number].slow_disk(slower);
        }
        Some(Self {
            old,
            others,
            began_ns: u64::try_from(now.as_nanos()).unwrap_or(u64::MAX),
            ends: now + VOTES_WITHIN,
            voted: None,
        })
    }

    /// Returns the action that is due at `now`.
    pub(crate) fn step(&mut self, world: &World, rng: &mut StdRng, now: Duration) -> Step {
        if now >= self.ends {
            return Step::End;
        }
        match self.voted {
            None => {
                let voter = self.others.iter().find(|number| self.has_voted(world, **number));
                let after = Duration::from_millis(rng.random_range(CUT_AFTER_MS));
                self.voted = voter.map(|number| (*number, now + after));
                Step::Nothing
            }
            Some((number, at)) if at <= now && self.others.contains(&number) => {
                self.others.retain(|other| *other != number);
                self.old.push(number);
                self.ends = now + Duration::from_millis(rng.random_range(400..1500));
                Step::Cut {
                    number,
                    power: true,
                    sides: (self.old.clone(), self.others.clone()),
                }
            }
            Some(_) => Step::Nothing,
        }
    }

    /// Whether a member has voted for another one.
    fn has_voted(&self, world: &World, number: usize) -> bool {
        let own = world.node_ids[number].load(Ordering::Relaxed);
        let vote = world.machines[number].disk.vote();
        vote.is_some_and(|(vote, at)| at > self.began_ns && vote.node != own && !vote.committed)
    }

    /// Restores the normal disk latency.
    pub(crate) fn quicken(&self, world: &World) {
        for number in self.old.iter().chain(&self.others) {
            world.machines[*number].slow_disk(Duration::ZERO);
        }
    }
}

/// Cuts the network between two sides.
pub(crate) fn part(sim: &mut Sim<'_>, world: &World, one: &[usize], other: &[usize]) {
    for a in one {
        for b in other {
            let (a, b) = (&world.machines[*a].name, &world.machines[*b].name);
            sim.partition(a.as_str(), b.as_str());
        }
    }
}

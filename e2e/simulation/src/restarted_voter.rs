//! A staged fault: a voter restarts while the leader's lease still relies on it not to vote for another candidate.
//!
//! Both sides of a partition reach the voter, which stays with its leader. Then it is killed and restarted at once, and
//! can reach only the other side. If it has forgotten the lease, it elects a second leader while the first one serves.
//! Random faults almost never hit this.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use turmoil::Sim;

use crate::lost_vote::{Step, part};
use crate::world::{World, event};

/// When the voter is restarted, in milliseconds. By then the other side has long been campaigning.
const WANTS_AFTER_MS: std::ops::Range<u64> = 500..900;
/// How long the voter is cut off from its leader, in milliseconds. This exceeds any lease.
const LASTS_MS: std::ops::Range<u64> = 400..900;

/// Progress of this fault.
pub(crate) struct RestartedVoter {
    voter: usize,
    /// Members on the leader's side, without the voter.
    old: Vec<usize>,
    /// Members on the other side, which are a majority only together with the voter.
    others: Vec<usize>,
    restarts: Option<Duration>,
    ends: Duration,
}

impl RestartedVoter {
    /// Partitions the leader's side from all others except the voter. Returns `None` while the group is not healthy.
    pub(crate) fn begin(sim: &mut Sim<'_>, world: &World, rng: &mut StdRng, now: Duration) -> Option<Self> {
        let members = world.machines.len();
        let leader = world.leader.load(Ordering::Relaxed);
        if leader >= members || !world.whole.load(Ordering::Relaxed) {
            return None;
        }
        let mut others: Vec<_> = (0..members).filter(|other| *other != leader).collect();
        let voter = others.remove(rng.random_range(0..others.len()));
        let mut old = vec![leader];
        while others.len() > members / 2 {
            old.push(others.remove(rng.random_range(0..others.len())));
        }
        event(format!(
            "members {old:?} and {others:?} reach each other no more, and both reach {}",
            world.machines[voter].name
        ));
        part(sim, world, &old, &others);
        let restarts = now + Duration::from_millis(rng.random_range(WANTS_AFTER_MS));
        Some(Self {
            voter,
            old,
            others,
            restarts: Some(restarts),
            ends: restarts + Duration::from_millis(rng.random_range(LASTS_MS)),
        })
    }

    /// Returns the action that is due at `now`.
    pub(crate) fn step(&mut self, now: Duration) -> Step {
        if now >= self.ends {
            return Step::End;
        }
        if self.restarts.is_none_or(|at| now < at) {
            return Step::Nothing;
        }
        self.restarts = None;
        self.others.push(self.voter);
        Step::Cut {
            number: self.voter,
            power: false,
            sides: (self.old.clone(), self.others.clone()),
        }
    }
}

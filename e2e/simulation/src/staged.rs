//! Faults that need several events with precise timing, which random faults almost never produce.

use std::time::Duration;

use rand::rngs::StdRng;
use turmoil::Sim;

use crate::lost_vote::{LostVote, Step};
use crate::restarted_voter::RestartedVoter;
use crate::world::World;

/// Kinds of staged faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StagedKind {
    LostVote,
    RestartedVoter,
}

/// A staged fault that is under way.
pub(crate) enum Staged {
    LostVote(LostVote),
    RestartedVoter(RestartedVoter),
}

impl Staged {
    /// Starts a staged fault. Returns `None` while the group is not healthy.
    pub(crate) fn begin(
        scene: StagedKind,
        sim: &mut Sim<'_>,
        world: &World,
        rng: &mut StdRng,
        now: Duration,
    ) -> Option<Self> {
        match scene {
            StagedKind::LostVote => LostVote::begin(sim, world, rng, now).map(Self::LostVote),
            StagedKind::RestartedVoter => {
                RestartedVoter::begin(sim, world, rng, now).map(Self::RestartedVoter)
            }
        }
    }

    /// Returns the action that is due at `now`.
    pub(crate) fn step(&mut self, world: &World, rng: &mut StdRng, now: Duration) -> Step {
        match self {
            Self::LostVote(lost) => lost.step(world, rng, now),
            Self::RestartedVoter(voter) => voter.step(now),
        }
    }

    /// Restores the normal disk latency.
    pub(crate) fn quicken(&self, world: &World) {
        if let Self::LostVote(lost) = self {
            lost.quicken(world);
        }
    }
}

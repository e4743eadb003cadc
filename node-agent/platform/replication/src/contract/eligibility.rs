//! How suitable a member is as the leader. Eligibility never affects Raft's safety: every voter still votes, and any voter
//! can win an election. It only decides who campaigns first, and to whom a leader transfers leadership.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::contract::health::Health;

/// The priority of a member that has none configured, or that runs a version without priorities.
pub const DEFAULT_PRIORITY: u8 = 100;

/// Whether a member is willing to lead.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Candidacy {
    /// The member is willing. Among the voters that can serve, the one with the highest priority leads.
    Priority(u8),
    /// The member is shutting down.
    Leaving,
    /// The member votes and stores the log, but its service never sees it lead. It wins an election only to bring
    /// another voter up to date, and then transfers leadership.
    Witness,
}

/// A member's suitability as the leader; greater is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    Witness,
    /// The member could lead, but clients would not be served.
    Unable,
    /// The member can serve clients, and has this priority.
    Able(u8),
}

impl Default for Rank {
    fn default() -> Self {
        Self::Able(DEFAULT_PRIORITY)
    }
}

impl Rank {
    /// No member that can serve has a better rank, or a worse one. Priorities begin at 1.
    pub(crate) const FIRST: Self = Self::Able(u8::MAX);
    pub(crate) const LAST: Self = Self::Able(0);

    pub(crate) const fn is_able(self) -> bool {
        matches!(self, Self::Able(_))
    }
}

/// The form in which a follower reports its rank to the leader.
impl fmt::Display for Rank {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Witness => f.write_str("witness"),
            Self::Unable => f.write_str("unable"),
            Self::Able(priority) => write!(f, "{priority}"),
        }
    }
}

impl FromStr for Rank {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "witness" => Ok(Self::Witness),
            "unable" => Ok(Self::Unable),
            priority => priority.parse().map(Self::Able),
        }
    }
}

/// The inputs of this member's [`Rank`]. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Eligibility {
    health: Health,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    candidacy: Candidacy,
    /// Whether the member has recently failed as the leader, in a way that a follower cannot test.
    is_held_down: bool,
    /// The best rank that the member's recent pauses allow.
    ceiling: Rank,
    is_disk_full: bool,
    /// Whether the scrub has found damage that it could not repair.
    is_disk_damaged: bool,
}

impl Eligibility {
    pub(crate) fn new(health: Health) -> Self {
        let state = State {
            candidacy: Candidacy::Priority(DEFAULT_PRIORITY),
            is_held_down: false,
            ceiling: Rank::FIRST,
            is_disk_full: false,
            is_disk_damaged: false,
        };
        Self {
            health,
            state: Arc::new(Mutex::new(state)),
        }
    }

    pub(crate) fn rank(&self) -> Rank {
        let state = self.state.lock();
        let has_fault = || {
            state.is_held_down
                || state.is_disk_full
                || state.is_disk_damaged
                || self.health.is_down()
                || self.health.is_ineligible()
        };
        match state.candidacy {
            Candidacy::Witness => Rank::Witness,
            Candidacy::Priority(priority) if !has_fault() => Rank::Able(priority).min(state.ceiling),
            Candidacy::Priority(_) | Candidacy::Leaving => Rank::Unable,
        }
    }

    pub(crate) fn is_witness(&self) -> bool {
        self.state.lock().candidacy == Candidacy::Witness
    }

    /// Changes the candidacy. A witness stays one.
    pub(crate) fn set_candidacy(&self, candidacy: Candidacy) {
        let mut state = self.state.lock();
        if state.candidacy != Candidacy::Witness {
            state.candidacy = candidacy;
        }
    }

    pub(crate) fn hold_down(&self, is_held_down: bool) {
        self.state.lock().is_held_down = is_held_down;
    }

    pub(crate) fn set_ceiling(&self, ceiling: Rank) {
        self.state.lock().ceiling = ceiling;
    }

    pub(crate) fn set_disk_full(&self, is_disk_full: bool) {
        self.state.lock().is_disk_full = is_disk_full;
    }

    pub(crate) fn set_disk_damaged(&self, is_disk_damaged: bool) {
        self.state.lock().is_disk_damaged = is_disk_damaged;
    }
}

//! The snapshot format of sessions. `StoredSessions` never changes and has no field for owners, so everything that has
//! an owner is in a separate section, `OwnedSessions`.

use std::collections::BTreeMap;

use replication::NodeId;
use serde::{Deserialize, Serialize};

use super::{Session, Sessions};
use crate::{Outcome, Owner};

/// The sessions, with the outcomes for callers without a token.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct StoredSessions {
    last: u64,
    open: BTreeMap<u64, StoredSession>,
}

#[derive(Debug, Serialize, Deserialize)]
struct StoredSession {
    member: Option<NodeId>,
    used_ms: u64,
    floor: u64,
    outcomes: BTreeMap<u64, Outcome>,
}

/// The owners of sessions, and the outcomes for callers with a token.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct OwnedSessions {
    /// Owners by session ID, for client sessions.
    sessions: BTreeMap<u64, Owner>,
    /// Session ID, sequence number, owner and outcome.
    outcomes: Vec<(u64, u64, Owner, Outcome)>,
}

impl OwnedSessions {
    pub(crate) fn is_empty(&self) -> bool {
        self.sessions.is_empty() && self.outcomes.is_empty()
    }
}

impl Sessions {
    /// The sessions in their stored form.
    pub(crate) fn stored(&self) -> (StoredSessions, OwnedSessions) {
        let (mut open, mut owned) = (BTreeMap::new(), OwnedSessions::default());
        for (id, session) in &self.open {
            if session.owner != Owner::NONE {
                owned.sessions.insert(*id, session.owner);
            }
            let mut outcomes = BTreeMap::new();
            for ((seq, owner), outcome) in &session.outcomes {
                if *owner == Owner::NONE {
                    outcomes.insert(*seq, outcome.clone());
                } else {
                    owned.outcomes.push((*id, *seq, *owner, outcome.clone()));
                }
            }
            let stored = StoredSession {
                member: session.member,
                used_ms: session.used_ms,
                floor: session.floor,
                outcomes,
            };
            open.insert(*id, stored);
        }
        let stored = StoredSessions {
            last: self.last,
            open,
        };
        (stored, owned)
    }

    /// The inverse of [`Sessions::stored`].
    pub(crate) fn of(stored: StoredSessions, owned: OwnedSessions) -> Self {
        let unowned = |(id, session): (u64, StoredSession)| {
            let outcomes = session.outcomes.into_iter();
            let session = Session {
                member: session.member,
                owner: owned.sessions.get(&id).copied().unwrap_or_default(),
                used_ms: session.used_ms,
                floor: session.floor,
                outcomes: outcomes
                    .map(|(seq, outcome)| ((seq, Owner::NONE), outcome))
                    .collect(),
            };
            (id, session)
        };
        let mut open: BTreeMap<_, _> = stored.open.into_iter().map(unowned).collect();
        for (id, seq, owner, outcome) in owned.outcomes {
            if let Some(session) = open.get_mut(&id) {
                session.outcomes.insert((seq, owner), outcome);
            }
        }
        Self {
            last: stored.last,
            keyed: None,
            is_salvaging: false,
            open,
        }
    }
}

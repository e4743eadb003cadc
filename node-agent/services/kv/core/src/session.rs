//! Request deduplication. A request carries a session ID and a sequence number, and is applied at most once. A retry
//! gets the recorded outcome.
//!
//! A client session belongs to its owner; to other callers it appears not to exist. A member session carries the
//! requests of all callers of that member. Its outcomes are keyed by owner, so no caller gets another's outcome.

pub(crate) mod keyed;
mod stored;

use std::collections::BTreeMap;

use kv_api::is_keyed;
use replication::NodeId;

use crate::{Caller, KvState, Outcome, Owner, native};
use keyed::{KeyedOutcomes, KeyedRecord};
pub(crate) use stored::{OwnedSessions, StoredSessions};

/// Maximum number of client sessions. At the limit, a new one evicts the least recently used.
const CLIENT_SESSIONS_MAX: usize = 4096;
/// Maximum number of member sessions; a member opens one each time it starts. At the limit, a new one evicts the least
/// recently used.
const MEMBER_SESSIONS_MAX: usize = 1024;
/// A client session expires after this much idle time, measured by the timestamps of the Raft log entries.
const IDLE_MS_MAX: u64 = 24 * 3600 * 1000;
/// Number of outcomes that a client session keeps. Older ones are evicted.
const CLIENT_OUTCOMES_MAX: usize = 1024;
/// Number of outcomes that a member session keeps. It exceeds the number of requests that a member can have in flight.
const MEMBER_OUTCOMES_MAX: usize = 32_768;
/// Maximum size of the values in a recorded outcome. A failed swap that found a larger value is not recorded: it
/// changed nothing, so a retry can evaluate it again.
pub(crate) const VALUE_BYTES_KEPT_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct Sessions {
    last: u64,
    open: BTreeMap<u64, Session>,
    /// `None` before log format 19.
    pub(crate) keyed: Option<KeyedOutcomes>,
    /// Whether lost log entries may have opened sessions. New IDs can then no longer be counted, so each session begins
    /// with its first request. Snapshots leave this out.
    pub(crate) is_salvaging: bool,
}

#[derive(Debug)]
struct Session {
    member: Option<NodeId>,
    /// The identity of the token that opened the session; `NONE` for a member's session.
    owner: Owner,
    used_ms: u64,
    /// Requests with a lower sequence number are no longer applied.
    floor: u64,
    /// Outcomes by sequence number and owner.
    outcomes: BTreeMap<(u64, Owner), Outcome>,
}

/// One attempt to apply a request: the original or a retry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Attempt {
    pub(crate) session: u64,
    pub(crate) seq: u64,
    /// The client will not retry requests with a lower sequence number.
    pub(crate) floor: u64,
    pub(crate) caller: Caller,
    /// Whether this attempt cancels the request instead of applying it.
    pub(crate) cancels: bool,
}

impl Attempt {
    /// The original request of an offline write, which may already have been committed.
    pub(crate) fn offline(owner: Owner, session: u64, seq: u64) -> Self {
        Self {
            session,
            seq,
            floor: 0,
            caller: Caller {
                owner,
                has_numbered: false,
            },
            cancels: false,
        }
    }
}

/// Whether an attempt is applied.
pub(crate) enum Admission {
    /// The request has not been seen before and must be applied.
    New,
    /// The request must not be applied. The caller gets this outcome.
    Settled(Outcome),
}

impl KvState {
    /// The number above which the next session gets its ID; 0 in a new store.
    #[must_use]
    pub const fn last_session(&self) -> u64 {
        self.sessions.last
    }
}

impl Sessions {
    /// Makes the IDs of all later sessions greater than `number`.
    pub(crate) fn count_from(&mut self, number: u64) {
        self.last = self.last.max(number);
    }

    /// Opens a session and returns its ID. At the limit, this evicts the least recently used session of the same kind.
    pub(crate) fn open(&mut self, member: Option<NodeId>, owner: Owner, now_ms: u64) -> u64 {
        if self.is_salvaging {
            return 0;
        }
        self.open.retain(|_, session| !session.is_expired(now_ms));
        let alike = || {
            self.open
                .iter()
                .filter(|(_, session)| session.member.is_some() == member.is_some())
        };
        let most = if member.is_some() {
            MEMBER_SESSIONS_MAX
        } else {
            CLIENT_SESSIONS_MAX
        };
        if alike().count() >= most
            && let Some(oldest) = alike()
                .min_by_key(|(_, session)| session.used_ms)
                .map(|(id, _)| *id)
        {
            self.open.remove(&oldest);
        }
        self.last += 1;
        let session = Session {
            member,
            owner,
            used_ms: now_ms,
            floor: 0,
            outcomes: BTreeMap::new(),
        };
        self.open.insert(self.last, session);
        self.last
    }

    /// Decides whether an attempt is applied, and marks its session as used.
    pub(crate) fn admit(&mut self, attempt: Attempt, now_ms: u64) -> Admission {
        let (seq, owner) = (attempt.seq, attempt.caller.owner);
        if let Some(keyed) = self.keyed.as_mut().filter(|_| is_keyed(attempt.session)) {
            let settled = keyed.settle(owner, (attempt.session, seq), now_ms);
            return settled.map_or(Admission::New, Admission::Settled);
        }
        if self.is_salvaging && attempt.session > self.last {
            let is_clients = attempt.caller.has_numbered;
            self.open.entry(attempt.session).or_insert_with(|| Session {
                member: (!is_clients).then_some(0),
                owner: if is_clients { owner } else { Owner::NONE },
                used_ms: now_ms,
                floor: 0,
                outcomes: BTreeMap::new(),
            });
        }
        let session = self.open.get_mut(&attempt.session);
        let Some(session) = session.filter(|session| session.accepts(owner) && !session.is_expired(now_ms))
        else {
            return Admission::Settled(Outcome::NoSession);
        };
        session.used_ms = now_ms;
        // In a member's session, only that member may start requests or discard old outcomes by raising `floor`. A
        // client that presents the ID of one of these requests may only fetch its outcome or cancel it.
        let is_ticket_holder = attempt.caller.has_numbered && session.member.is_some();
        if !is_ticket_holder {
            session.forget_below(attempt.floor.min(seq));
        }
        match session.outcomes.get(&(seq, owner)) {
            Some(answer) => Admission::Settled(answer.clone()),
            None if seq < session.floor => Admission::Settled(Outcome::Forgotten),
            None if is_ticket_holder && !attempt.cancels => Admission::Settled(Outcome::NoSession),
            None => Admission::New,
        }
    }

    /// Records the outcome of an applied request for its retries.
    pub(crate) fn record(&mut self, attempt: Attempt, outcome: &Outcome, now_ms: u64) {
        let (id, seq, owner) = (attempt.session, attempt.seq, attempt.caller.owner);
        let Some(outcome) = kept(outcome) else {
            return;
        };
        if let Some(keyed) = self.keyed.as_mut().filter(|_| is_keyed(id)) {
            return keyed.insert(KeyedRecord {
                owner,
                key: id,
                operation: seq,
                at_ms: now_ms,
                outcome,
            });
        }
        let session = self.open.get_mut(&id);
        let Some(session) = session.filter(|session| session.accepts(owner) && seq >= session.floor) else {
            return;
        };
        session.outcomes.insert((seq, owner), outcome);
        let most = if session.member.is_some() {
            MEMBER_OUTCOMES_MAX
        } else {
            CLIENT_OUTCOMES_MAX
        };
        if session.outcomes.len() > most
            && let Some(((first, _), _)) = session.outcomes.pop_first()
        {
            session.floor = session.floor.max(first + 1);
        }
    }

    /// The recorded outcome of a request, or `None` if it has not been applied. Returns [`Outcome::NoSession`] or
    /// [`Outcome::Forgotten`] if that is no longer known.
    pub(crate) fn answer(&self, owner: Owner, id: u64, seq: u64) -> Option<Outcome> {
        if let Some(keyed) = self.keyed.as_ref().filter(|_| is_keyed(id)) {
            return keyed.get(owner, id, seq);
        }
        match self.open.get(&id).filter(|session| session.accepts(owner)) {
            None => Some(Outcome::NoSession),
            Some(session) => match session.outcomes.get(&(seq, owner)) {
                Some(answer) => Some(answer.clone()),
                None => (seq < session.floor).then_some(Outcome::Forgotten),
            },
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.open.len()
    }
}

/// What is recorded of an outcome; `None` if a retry is executed again.
fn kept(outcome: &Outcome) -> Option<Outcome> {
    Some(match outcome {
        Outcome::Differs {
            value: Some(value), ..
        } if value.len() > VALUE_BYTES_KEPT_MAX => return None,
        Outcome::Transacted {
            holds,
            made,
            revision,
        } => Outcome::Transacted {
            holds: *holds,
            made: native::without_large_values(made, VALUE_BYTES_KEPT_MAX),
            revision: *revision,
        },
        // Do not record the large result of a transaction that changed nothing: a retry can safely execute the
        // transaction again.
        Outcome::Txn { done, .. } if done.bytes() > VALUE_BYTES_KEPT_MAX && !done.changes() => return None,
        Outcome::Txn { done, .. } if done.bytes() > VALUE_BYTES_KEPT_MAX => Outcome::Forgotten,
        // Treat a withheld outcome like the full one. It appears on a member that did not collect what the request
        // read.
        Outcome::Withheld { fallback, .. } if **fallback == Outcome::Cancelled => return None,
        Outcome::Withheld { .. } => Outcome::Forgotten,
        other => other.clone(),
    })
}

impl Session {
    /// Whether the session may carry requests of this owner.
    fn accepts(&self, owner: Owner) -> bool {
        self.member.is_some() || self.owner == owner
    }

    /// Whether the session was idle for too long. Member sessions never expire: after a long partition, a member still
    /// merges its offline writes under its session.
    fn is_expired(&self, now_ms: u64) -> bool {
        self.member.is_none() && now_ms.saturating_sub(self.used_ms) > IDLE_MS_MAX
    }

    fn forget_below(&mut self, floor: u64) {
        if floor <= self.floor {
            return;
        }
        self.floor = floor;
        while let Some(first) = self.outcomes.first_entry() {
            if first.key().0 >= floor {
                break;
            }
            first.remove();
        }
    }
}

impl KvState {
    /// Number of open sessions.
    #[must_use]
    pub fn sessions(&self) -> usize {
        self.sessions.count()
    }

    /// The recorded outcome of a request of `owner`; `None` if the request has not been applied.
    #[must_use]
    pub fn answer(&self, owner: Owner, session: u64, seq: u64) -> Option<Outcome> {
        self.sessions.answer(owner, session, seq)
    }
}

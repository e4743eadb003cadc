//! Which requests were carried out already: a request carries a session and a number, and acts once.
//!
//! A client's session belongs to its owner: to others it does not exist. A member's session carries the
//! requests of all its callers. Answers are kept by owner there, so that nobody gets the answer of somebody
//! else.

mod stored;

use std::collections::BTreeMap;

use replication::NodeId;

use crate::{Caller, KvState, Outcome, Owner, native};
pub(crate) use stored::{OwnedSessions, StoredSessions};

/// Sessions of clients that exist at a time. At the limit, a new one replaces the one that was unused for the
/// longest time.
const CLIENT_SESSIONS_MAX: usize = 4096;
/// Sessions of members that exist at a time; each start of a member opens one. At the limit, a new one
/// replaces the one that was unused for the longest time.
const MEMBER_SESSIONS_MAX: usize = 1024;
/// A client's session ends when it is not used for so long, by the log's time.
const IDLE_MS_MAX: u64 = 24 * 3600 * 1000;
/// Answers that a client's session keeps; older ones are forgotten.
const CLIENT_OUTCOMES_MAX: usize = 1024;
/// Answers that a member's session keeps: more than it has requests under way.
const MEMBER_OUTCOMES_MAX: usize = 32_768;
/// Bytes of values that are kept with an answer. If a refused swap found a larger value, its answer is not
/// kept: it changed nothing, and is evaluated anew when it is repeated.
pub(crate) const VALUE_BYTES_KEPT_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct Sessions {
    last: u64,
    open: BTreeMap<u64, Session>,
}

#[derive(Debug)]
struct Session {
    member: Option<NodeId>,
    /// `NOBODY` for a member's session.
    owner: Owner,
    used_ms: u64,
    /// Requests with a lower number are not carried out any more.
    floor: u64,
    /// The answers by request number and owner.
    outcomes: BTreeMap<(u64, Owner), Outcome>,
}

/// The request to look up.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Attempt {
    pub(crate) session: u64,
    pub(crate) seq: u64,
    /// The client never repeats requests with a lower number.
    pub(crate) floor: u64,
    pub(crate) caller: Caller,
    /// Whether this only cancels the request of the same number.
    pub(crate) cancels: bool,
}

impl Attempt {
    /// The original request of a remembered write; it may have been ordered already.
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

/// Whether a request is carried out.
pub(crate) enum Admission {
    /// The request is to be carried out.
    New,
    /// The request is not carried out; this is its answer.
    Settled(Outcome),
}

impl Sessions {
    /// Makes the ids of all later sessions greater than `number`.
    pub(crate) fn count_from(&mut self, number: u64) {
        self.last = self.last.max(number);
    }

    /// Opens a session and returns its id. At the limit, another session ends.
    pub(crate) fn open(&mut self, member: Option<NodeId>, owner: Owner, now_ms: u64) -> u64 {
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

    /// Looks a request up before it is carried out.
    pub(crate) fn admit(&mut self, attempt: Attempt, now_ms: u64) -> Admission {
        let (seq, owner) = (attempt.seq, attempt.caller.owner);
        let session = self.open.get_mut(&attempt.session);
        let Some(session) = session.filter(|session| session.accepts(owner) && !session.is_expired(now_ms))
        else {
            return Admission::Settled(Outcome::NoSession);
        };
        session.used_ms = now_ms;
        // In a member's session only that member raises the floor and begins requests. Others come with a
        // ticket, to ask for an answer or to cancel.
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

    /// Keeps the answer of a request that was carried out.
    pub(crate) fn record(&mut self, id: u64, seq: u64, owner: Owner, outcome: &Outcome) {
        let session = self.open.get_mut(&id);
        let Some(session) = session.filter(|session| session.accepts(owner) && seq >= session.floor) else {
            return;
        };
        if let Outcome::Differs {
            value: Some(value), ..
        } = outcome
            && value.as_ref().len() > VALUE_BYTES_KEPT_MAX
        {
            return;
        }
        let kept = match outcome {
            Outcome::Transacted {
                holds,
                made,
                revision,
            } => Outcome::Transacted {
                holds: *holds,
                made: native::without_large_values(made, VALUE_BYTES_KEPT_MAX),
                revision: *revision,
            },
            // A transaction that changed nothing is answered anew.
            Outcome::Txn { done, .. } if done.bytes() > VALUE_BYTES_KEPT_MAX && !done.changes() => return,
            Outcome::Txn { done, .. } if done.bytes() > VALUE_BYTES_KEPT_MAX => Outcome::Forgotten,
            // The same two cases on a member that has not gathered the reads.
            Outcome::Withheld { fallback, .. } if **fallback == Outcome::Cancelled => return,
            Outcome::Withheld { .. } => Outcome::Forgotten,
            other => other.clone(),
        };
        session.outcomes.insert((seq, owner), kept);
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

    /// What became of a request: its answer; [`Outcome::NoSession`] or [`Outcome::Forgotten`] where that is
    /// not known; none when it has not been carried out.
    pub(crate) fn answer(&self, owner: Owner, id: u64, seq: u64) -> Option<Outcome> {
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

impl Session {
    /// Whether the session may carry requests of this owner.
    fn accepts(&self, owner: Owner) -> bool {
        self.member.is_some() || self.owner == owner
    }

    /// Whether the session was idle for too long. Members' sessions never end by time: a member that was cut
    /// off for long still merges its remembered writes under them.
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

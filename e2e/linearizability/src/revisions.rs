//! Checks the client history of an MVCC store with revisions, such as etcd.
//!
//! Watches report every change with its revision. The checker replays them to rebuild the store revision by revision,
//! and every response must match: a transaction's keys change together and only if its conditions hold, a read returns
//! the state at its revision, and revisions respect real-time order. So there is no search, and the outcome of a
//! request without a response is known.
//!
//! The checker covers one set of keys that no other client writes. Start with [`Call`] and [`check`].

mod replay;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use replay::Replay;

/// What the store holds for a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The stored text.
    pub value: String,
    /// The revision at which the key was created.
    pub created: u64,
    /// The revision that wrote the value.
    pub modified: u64,
    /// How often the key was written since it was created, from 1.
    pub version: u64,
}

/// All keys of the store at one revision.
pub type Keys = BTreeMap<String, Record>;

/// A change of one key, as a watch reports it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Event {
    /// The revision that made the change.
    pub revision: u64,
    /// The key.
    pub key: String,
    /// The new value, the key's creation revision and its version; `None` for a deletion.
    pub put: Option<(String, u64, u64)>,
}

/// A transaction that writes at least one key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Change {
    /// The value that it stores under all its keys, unique to this transaction.
    pub value: String,
    /// The revision that must have written each of these keys last; 0 if the key must be absent.
    pub compare: BTreeMap<String, u64>,
    /// The keys that get the value.
    pub puts: Vec<String>,
    /// The keys to delete if they exist. Disjoint from `puts`.
    pub deletes: Vec<String>,
}

/// What a client asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Change several keys at once.
    Change(Change),
    /// Read all keys.
    Read {
        /// The revision at which they are read; 0 for the present one.
        revision: u64,
        /// Whether the member that is asked may be behind the others.
        local: bool,
    },
    /// Discard the history before a revision.
    Compact {
        /// The revision, which stays readable.
        revision: u64,
    },
    /// Watch all changes from a revision on, for a while.
    Watch {
        /// The revision.
        from: u64,
    },
}

/// The outcome of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// It was carried out.
    Done {
        /// The revision of the store, which is that of the change if one was made.
        revision: u64,
        /// Whether the conditions of a change held; true for all other requests.
        holds: bool,
        /// The keys, if they were read. A change reads them after it has written.
        keys: Option<Keys>,
    },
    /// The events of a watch, in the order received.
    Told(Vec<Event>),
    /// The revision is compacted.
    Compacted,
    /// The member does not know the revision yet.
    Future,
    /// The request has not taken effect and never will.
    Never,
    /// The outcome is unknown: the request takes effect at most once, at any time after the call.
    Unknown,
    /// The request was rejected for a reason that none of these requests should cause.
    Refused(String),
}

/// One request of one client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// The client's name, used only in failure messages.
    pub client: String,
    /// What was asked for.
    pub request: Request,
    /// The time of the call, in nanoseconds on a clock that all clients share.
    pub called: u64,
    /// When the response arrived.
    pub returned: u64,
    /// The response.
    pub answer: Answer,
}

/// What was checked. A caller that looks at these figures notices a run that checked nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Checked {
    /// Transactions that changed keys.
    pub changes: usize,
    /// How many of them changed several keys.
    pub several: usize,
    /// How many of them got no response.
    pub unanswered: usize,
    /// Successful reads of the current revision.
    pub reads: usize,
    /// Successful reads of an older revision.
    pub old_reads: usize,
    /// Compactions that were carried out.
    pub compactions: usize,
    /// Reads and watches of revisions that were compacted.
    pub refused: usize,
}

impl std::ops::AddAssign for Checked {
    fn add_assign(&mut self, other: Self) {
        self.changes += other.changes;
        self.several += other.several;
        self.unanswered += other.unanswered;
        self.reads += other.reads;
        self.old_reads += other.old_reads;
        self.compactions += other.compactions;
        self.refused += other.refused;
    }
}

impl std::fmt::Display for Checked {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            changes,
            several,
            unanswered,
            reads,
            old_reads,
            compactions,
            refused,
        } = self;
        write!(
            f,
            "{changes} transactions ({several} of several keys, {unanswered} unanswered), {reads} reads and {old_reads} of \
             old revisions, {compactions} compactions ({refused} refused after them)"
        )
    }
}

/// Checks all calls of all clients, given in any order. The error describes the violation.
///
/// The keys must be absent before the first call, no revision may be 0, and some watch must have reported each change.
pub fn check(calls: &[Call]) -> Result<Checked, String> {
    let replay = Replay::of(calls)?;
    let mut checked = Checked {
        changes: replay.changes.len(),
        ..Checked::default()
    };
    let is_compaction = |call: &&Call| matches!(call.request, Request::Compact { .. });
    let compactions: Vec<&Call> = calls.iter().filter(is_compaction).collect();
    for call in calls {
        check_answer(call, &replay)
            .and_then(|()| check_compaction(call, &compactions))
            .map_err(|why| format!("{why}\n{call}"))?;
        count(call, &replay, &mut checked);
    }
    check_order(calls, &replay)?;
    Ok(checked)
}

fn count(call: &Call, replay: &Replay<'_>, checked: &mut Checked) {
    match (&call.request, &call.answer) {
        (Request::Change(change), answer) if replay.changes.contains_key(&*change.value) => {
            checked.several += usize::from(change.puts.len() + change.deletes.len() > 1);
            checked.unanswered += usize::from(*answer == Answer::Unknown);
        }
        (Request::Read { revision, .. }, Answer::Done { revision: newest, .. }) => {
            let is_old = (1..*newest).contains(revision);
            checked.old_reads += usize::from(is_old);
            checked.reads += usize::from(!is_old);
        }
        (Request::Compact { .. }, Answer::Done { .. }) => checked.compactions += 1,
        (Request::Read { .. } | Request::Watch { .. }, Answer::Compacted) => checked.refused += 1,
        _ => {}
    }
}

/// Checks a response against the store at the revision that it names.
fn check_answer(call: &Call, replay: &Replay<'_>) -> Result<(), String> {
    let read_at = |asked: u64, revision: u64| if asked == 0 { revision } else { asked };
    match (&call.request, &call.answer) {
        (_, Answer::Refused(why)) => Err(format!("refused: {why}")),
        (Request::Change(change), answer) => {
            let made = replay.changes.get(&*change.value);
            match answer {
                Answer::Done {
                    revision,
                    holds,
                    keys,
                } => {
                    if *holds != (made == Some(revision)) {
                        return Err(format!("watches were told that it took place at {made:?}"));
                    }
                    if !holds && replay.holds(change, *revision) {
                        return Err("the conditions hold".to_owned());
                    }
                    replay.check_keys(keys.as_ref(), *revision)
                }
                Answer::Unknown => Ok(()),
                _ if made.is_some() => Err(format!("it took place at {made:?}")),
                _ => Ok(()),
            }
        }
        (Request::Read { revision: asked, .. }, Answer::Done { revision, keys, .. }) => {
            if revision < asked {
                return Err("the response is older than the revision that was read".to_owned());
            }
            replay.check_keys(keys.as_ref(), read_at(*asked, *revision))
        }
        // Clients learn revisions only from members, so a member that consults a quorum must know the revision too.
        (Request::Read { local: false, .. } | Request::Compact { .. }, Answer::Future) => {
            Err("a known revision is said to be in the future".to_owned())
        }
        _ => Ok(()),
    }
}

/// Checks that revisions are refused after a compaction, and not without one.
fn check_compaction(call: &Call, compactions: &[&Call]) -> Result<(), String> {
    let (asked, is_local) = match call.request {
        Request::Read { revision, local } if revision > 0 => (revision, local),
        Request::Watch { from } => (from, true),
        // Nothing can be compacted twice.
        Request::Compact { revision } => (revision.saturating_sub(1), true),
        _ => return Ok(()),
    };
    let others = compactions.iter().copied();
    let mut later = others.filter(|other| {
        let is_later = matches!(other.request, Request::Compact { revision } if revision > asked);
        is_later && !std::ptr::eq(*other, call)
    });
    match call.answer {
        Answer::Compacted => {
            let is_explained =
                later.any(|other| other.called < call.returned && other.answer != Answer::Never);
            is_explained
                .then_some(())
                .ok_or_else(|| "no client has compacted it".to_owned())
        }
        Answer::Done { .. } if !is_local => {
            let earlier = later
                .find(|other| other.returned < call.called && matches!(other.answer, Answer::Done { .. }));
            earlier.map_or(Ok(()), |earlier| {
                Err(format!("the revision was compacted before, by\n{earlier}\n"))
            })
        }
        _ => Ok(()),
    }
}

/// Checks real-time order: a call that starts after a response must see at least that revision, and a change must
/// create a greater one.
fn check_order(calls: &[Call], replay: &Replay<'_>) -> Result<(), String> {
    let mut answered: Vec<(u64, u64, &Call)> = Vec::new();
    for call in calls {
        let revision = match &call.answer {
            Answer::Done { revision, .. } => Some(*revision),
            Answer::Told(events) => events.last().map(|event| event.revision),
            _ => None,
        };
        answered.extend(revision.map(|revision| (call.returned, revision, call)));
    }
    answered.sort_by_key(|(returned, ..)| *returned);
    let mut answered = answered.into_iter().peekable();
    let mut by_call: Vec<&Call> = calls.iter().collect();
    by_call.sort_by_key(|call| call.called);
    let mut newest: Option<(u64, &Call)> = None;
    for call in by_call {
        while let Some((_, revision, earlier)) = answered.next_if(|(returned, ..)| *returned < call.called) {
            if newest.is_none_or(|(known, _)| revision > known) {
                newest = Some((revision, earlier));
            }
        }
        let made = match &call.request {
            Request::Change(change) => replay.changes.get(&*change.value),
            _ => None,
        };
        let is_local = matches!(call.request, Request::Read { local: true, .. });
        let (revision, is_new) = match (made, &call.answer) {
            (Some(made), _) => (*made, true),
            (None, Answer::Done { revision, .. }) if !is_local => (*revision, false),
            _ => continue,
        };
        if let Some((known, earlier)) = newest
            && (revision < known || is_new && revision == known)
        {
            return Err(format!(
                "revision {known} was known before this call:\n{earlier}\nand it got revision {revision}:\n{call}"
            ));
        }
    }
    Ok(())
}

impl std::fmt::Display for Call {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ms = |ns: u64| format!("{}.{:06}", ns / 1_000_000, ns % 1_000_000);
        let Self {
            client,
            request,
            answer,
            ..
        } = self;
        write!(
            f,
            "{} .. {} {client}: {request:?}: {answer:?}",
            ms(self.called),
            ms(self.returned)
        )
    }
}

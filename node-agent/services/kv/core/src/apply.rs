//! Applies one request of a log entry: deduplicates it by its session, then dispatches its change.

use replication::{LogTime, StateChange};

use crate::auth::AuthError;
use crate::session::{Admission, Attempt};
use crate::{Change, Declined, KvState, Lifetime, Outcome, Owner, Request};

impl KvState {
    pub(crate) fn apply_request(&mut self, at: LogTime, request: Request) -> Outcome {
        if request.session != 0 && request.change.reads() {
            self.with_large_reads(at, request.id(), |state| state.apply_once(at, request))
        } else {
            self.apply_once(at, request)
        }
    }

    /// Applies a request, unless its session already has an outcome for it.
    fn apply_once(&mut self, at: LogTime, request: Request) -> Outcome {
        let Request {
            session,
            seq,
            floor,
            change,
        } = request;
        let (caller, change) = change.split_caller();
        let owner = caller.owner;
        if session == 0 {
            return self.apply_change(at, owner, change);
        }
        let attempt = Attempt {
            session,
            seq,
            floor,
            caller,
            cancels: matches!(change, Change::Cancel),
        };
        match self.sessions.admit(attempt, at.unix_ms) {
            Admission::Settled(outcome) => outcome,
            Admission::New => {
                // The proposing member may not have known yet that authentication is enabled.
                let outcome = match self.auth.is_enabled && owner == Owner::NONE && !attempt.cancels {
                    true => Outcome::Declined(Declined::Auth(AuthError::Anonymous)),
                    false => self.apply_change(at, owner, change),
                };
                self.sessions.record(attempt, &outcome, at.unix_ms);
                outcome
            }
        }
    }

    pub(crate) fn apply_change(&mut self, at: LogTime, owner: Owner, change: Change) -> Outcome {
        self.unless_alarmed(change, |state, change| state.dispatch(at, owner, change))
    }

    fn dispatch(&mut self, at: LogTime, owner: Owner, change: Change) -> Outcome {
        match change {
            Change::Set { key, value } => self.apply_set(at, key, value, Lifetime::Forever),
            Change::SetFor { key, value, lifetime } => self.apply_set(at, key, value, lifetime),
            Change::Delete { key } => self.apply_delete(&key),
            Change::Swap { key, old, new } => self.apply_swap(at, key, &old, new, Lifetime::Forever),
            Change::SwapFor {
                key,
                old,
                new,
                lifetime,
            } => self.apply_swap(at, key, &old, new, lifetime),
            Change::Transact(transaction) => self.apply_native_txn(at, transaction),
            Change::Txn(txn) => self.apply_etcd_txn(at, *txn),
            Change::Grant { ttl_ms } => self.grant_log_timed(at, owner, None, ttl_ms),
            Change::GrantAs { lease, ttl_ms } => self.grant_log_timed(at, owner, Some(lease), ttl_ms),
            Change::KeepAlive { lease } => match self.leases.keep_alive(lease, at) {
                Some(ttl_ms) => Outcome::Leased { lease, ttl_ms },
                None => Outcome::NoLease,
            },
            Change::Revoke { lease } => self.revoke(lease),
            Change::OpenLease(new) => self.open_lease(at, new, owner),
            Change::ExpireLeases(due) => self.expire_leases(&due),
            Change::Trim { revision } => {
                self.upgrade();
                self.history.trim(revision.min(self.revision));
                self.done()
            }
            Change::Auth(change) => self.change_auth(*change),
            Change::AsUser { user, stamp, change } => {
                self.apply_as_user(at, owner, (&user, stamp), *change, false)
            }
            Change::AsLeaseUser { user, stamp, change } => {
                self.apply_as_user(at, owner, (&user, stamp), *change, true)
            }
            Change::RaiseAlarm(alarm) => self.raise_alarm(alarm),
            Change::DisarmAlarm(alarm) => self.disarm_alarm(alarm),
            // `State::apply` has already expired everything that is due.
            Change::Expire => self.done(),
            Change::KeepPast { bytes_max } => self.enable_mvcc(bytes_max),
            Change::KeepDeleted => {
                self.history.keep_deleted();
                self.done()
            }
            Change::Compact { revision } => self.compact(revision),
            Change::Append { journal, value } => self.append(at, journal, value),
            Change::RemoveJournal { journal } => self.remove_journal(&journal),
            Change::Extract { server, digests } => self.extract(&server, &digests),
            Change::ExtractAt { server, coverage } => self.extract_at(server, &coverage),
            Change::BeginFormat19 => self.begin_format_19(),
            Change::Open { member } => Outcome::Opened {
                session: self.sessions.open(member, owner, at.unix_ms),
            },
            Change::OpenAbove { member, above } => {
                self.sessions.count_from(above);
                self.apply_change(at, owner, Change::Open { member })
            }
            Change::Cancel => Outcome::Cancelled,
            Change::Merge { member, remembered } => {
                let unowned = remembered.into_iter().map(|write| (Owner::NONE, write));
                self.merge(at, member, unowned)
            }
            Change::MergeFor { member, remembered } => self.merge(at, member, remembered.into_iter()),
            Change::Mirror(update) => self.apply_mirrored(update),
            // Only a `Change::By` inside another `Change::By` gets here, and members never propose such a change.
            Change::By { caller, change } => self.apply_change(at, caller.owner, *change),
            Change::Guarded { writable, change } => match self.may_use_leases(owner, &writable, &change) {
                true => self.apply_change(at, owner, *change),
                false => Outcome::Declined(Declined::ForeignLease),
            },
        }
    }

    fn remove_journal(&mut self, journal: &str) -> Outcome {
        if !self.journals.remove(journal) {
            return Outcome::differs(None);
        }
        self.note_change(|| StateChange::Other(format!("removed the journal {journal}")));
        self.done()
    }

    /// [`Outcome::Done`] at the current revision.
    pub(crate) const fn done(&self) -> Outcome {
        Outcome::Done {
            revision: self.revision,
        }
    }
}

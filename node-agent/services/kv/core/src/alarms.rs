//! etcd's alarms that an administrator has raised. They need log format 12.
//!
//! The types here are stored on disk, and their encoding must stay compatible.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{Change, Declined, KvState, Outcome, Step};

/// Maximum number of raised alarms. Clients choose the member IDs, which need not exist.
pub(crate) const ALARMS_MAX: usize = 64;

/// What an alarm says, the gravest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AlarmKind {
    /// The data may be wrong. The store refuses all changes of keys and leases.
    Corrupt,
    /// The store is full. It refuses puts and new leases.
    NoSpace,
}

impl AlarmKind {
    /// The alarm's name in etcd.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Corrupt => "CORRUPT",
            Self::NoSpace => "NOSPACE",
        }
    }
}

/// An alarm. It affects the whole group, whichever member it names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Alarm {
    /// What it says.
    pub kind: AlarmKind,
    /// The ID of the member that it is about.
    pub member: u64,
}

impl KvState {
    /// The raised alarms.
    #[must_use]
    pub const fn alarms(&self) -> &BTreeSet<Alarm> {
        &self.alarms
    }

    /// The alarm that forbids a change, if any. Renewals and expiry continue, and so do the merges of offline writes,
    /// which have been acknowledged.
    #[must_use]
    pub fn alarm_against(&self, change: &Change) -> Option<AlarmKind> {
        let gravest = self.alarms.first()?.kind;
        let adds = match change {
            Change::Set { .. }
            | Change::SetFor { .. }
            | Change::Swap { .. }
            | Change::SwapFor { .. }
            | Change::Append { .. }
            | Change::Grant { .. }
            | Change::GrantAs { .. }
            | Change::OpenLease(_) => true,
            Change::Transact(transaction) => {
                let mut steps = transaction.then.iter().chain(&transaction.otherwise);
                steps.any(|step| matches!(step, Step::Set { .. }))
            }
            Change::Txn(txn) => {
                let mut puts = false;
                txn.puts(&mut |_| puts = true);
                puts
            }
            Change::Delete { .. }
            | Change::RemoveJournal { .. }
            | Change::Revoke { .. }
            | Change::Compact { .. } => false,
            _ => return None,
        };
        (adds || gravest == AlarmKind::Corrupt).then_some(gravest)
    }

    /// Applies a change with `apply`, unless an alarm forbids it.
    pub(crate) fn unless_alarmed(
        &mut self,
        change: Change,
        apply: impl FnOnce(&mut Self, Change) -> Outcome,
    ) -> Outcome {
        match self.alarm_against(&change) {
            Some(kind) => Outcome::Declined(Declined::Alarm(kind)),
            None => apply(self, change),
        }
    }

    pub(crate) fn raise_alarm(&mut self, alarm: Alarm) -> Outcome {
        if self.alarms.len() >= ALARMS_MAX && !self.alarms.contains(&alarm) {
            return Outcome::Full;
        }
        self.alarms.insert(alarm);
        self.done()
    }

    pub(crate) fn disarm_alarm(&mut self, alarm: Alarm) -> Outcome {
        match self.alarms.remove(&alarm) {
            true => self.done(),
            false => Outcome::differs(None),
        }
    }
}

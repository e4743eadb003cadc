//! Carries transactions out.

use kv_api::{Comparison, Condition, Row, Step, Transaction, Value};
use replication::LogTime;
use serde::{Deserialize, Serialize};

use super::{Item, KvState, Origin, Outcome};

/// What one step of a transaction did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Made {
    /// The key was set or removed.
    Changed {
        /// The store's revision after the change.
        revision: u64,
    },
    /// The key that was to be removed was absent.
    Absent,
    /// What a `Get` read.
    Found {
        /// The value; none for an absent key.
        value: Option<Value>,
        /// The store's revision at which the value was written; 0 for an absent key.
        revision: u64,
    },
    /// In the answer to a repeated request: a `Get` read a value that was too large to be kept.
    Forgotten,
}

impl From<&Made> for Row {
    fn from(made: &Made) -> Self {
        match made {
            Made::Changed { revision } => Self {
                valid: Some(true),
                revision: Some(*revision),
                ..Self::default()
            },
            Made::Found {
                value: Some(value),
                revision,
            } => Self {
                valid: Some(true),
                value: value.clone(),
                revision: Some(*revision),
                ..Self::default()
            },
            Made::Forgotten => Self {
                valid: Some(true),
                forgotten: true,
                ..Self::default()
            },
            Made::Absent | Made::Found { value: None, .. } => Self {
                valid: Some(false),
                ..Self::default()
            },
        }
    }
}

/// The results as a session keeps them: values that exceed `bytes_max` together are left out.
pub(super) fn kept(made: &[Made], bytes_max: usize) -> Vec<Made> {
    let mut room = bytes_max;
    made.iter()
        .map(|one| match one {
            Made::Found {
                value: Some(value), ..
            } if value.as_ref().len() > room => Made::Forgotten,
            Made::Found {
                value: Some(value), ..
            } => {
                room -= value.as_ref().len();
                one.clone()
            }
            _ => one.clone(),
        })
        .collect()
}

impl KvState {
    pub(super) fn transact(&mut self, at: LogTime, transaction: Transaction) -> Outcome {
        let holds = transaction.compare.iter().all(|one| self.holds(one));
        let steps = if holds {
            transaction.then
        } else {
            transaction.otherwise
        };
        if steps
            .iter()
            .filter_map(Step::lease)
            .any(|lease| !self.leases.has(lease))
        {
            return Outcome::NoLease;
        }
        let take = |state: &mut Self| steps.into_iter().map(|one| state.take_step(at, one)).collect();
        let made = self.together(take);
        Outcome::Transacted {
            holds,
            made,
            revision: self.revision,
        }
    }

    fn holds(&self, comparison: &Comparison) -> bool {
        let item = self.get(&*comparison.key);
        match &comparison.condition {
            Condition::Value(value) => item.is_some_and(|item| item.value == *value),
            Condition::Revision(revision) => item.map_or(0, |item| item.revision) == *revision,
            Condition::Exists(exists) => item.is_some() == *exists,
        }
    }

    fn take_step(&mut self, at: LogTime, step: Step) -> Made {
        let outcome = match step {
            Step::Set { key, value, lifetime } => {
                self.set_for(key.into(), value, lifetime, Origin::quorum(at), at)
            }
            Step::Delete { key } => self.delete(key.as_bytes()),
            Step::Get { key } => {
                let item = self.get(&*key);
                return Made::Found {
                    value: item.map(|item: &Item| item.value.clone()),
                    revision: item.map_or(0, |item| item.revision),
                };
            }
        };
        match outcome {
            Outcome::Done { revision } => Made::Changed { revision },
            _ => Made::Absent,
        }
    }
}

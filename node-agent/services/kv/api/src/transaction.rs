//! Transactions: a list of comparisons chooses one of two lists of steps, which is executed atomically.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Lifetime, Value};

/// Maximum number of comparisons in a transaction, and of steps in each branch.
pub const STEPS_MAX: usize = 128;

/// A transaction. Stored on disk: variants and fields are only appended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Transaction {
    /// The comparisons that choose the branch.
    pub compare: Vec<Comparison>,
    /// The steps to execute if all comparisons hold.
    pub then: Vec<Step>,
    /// The steps to execute if a comparison fails.
    pub otherwise: Vec<Step>,
}

/// A condition on one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Comparison {
    /// The key to test.
    pub key: Arc<str>,
    /// The condition that must hold.
    pub condition: Condition,
}

/// A condition on the current state of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum Condition {
    /// The key has this value.
    Value(Value),
    /// The key was last written at this revision; 0 means that it is absent.
    Revision(u64),
    /// The key exists (`true`) or is absent (`false`).
    Exists(bool),
}

/// One step of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum Step {
    /// Stores a value.
    Set {
        /// The key to write.
        key: Arc<str>,
        /// The new value.
        value: Value,
        /// The key's TTL or lease.
        lifetime: Lifetime,
    },
    /// Deletes a key.
    Delete {
        /// The key to delete.
        key: Arc<str>,
    },
    /// Reads a key. It sees the writes of earlier steps.
    Get {
        /// The key to read.
        key: Arc<str>,
    },
}

impl Step {
    /// ID of the lease that the step attaches a key to.
    #[must_use]
    pub fn lease(&self) -> Option<u64> {
        match self {
            Self::Set { lifetime, .. } => lifetime.lease(),
            Self::Delete { .. } | Self::Get { .. } => None,
        }
    }
}

impl Transaction {
    /// IDs of the leases that the steps of both branches attach keys to.
    pub fn leases(&self) -> impl Iterator<Item = u64> {
        self.then.iter().chain(&self.otherwise).filter_map(Step::lease)
    }

    /// Total size of all keys and values in bytes, including those of the comparisons.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let compared = self.compare.iter().map(|one| {
            one.key.len()
                + match &one.condition {
                    Condition::Value(value) => value.len(),
                    Condition::Revision(_) | Condition::Exists(_) => 0,
                }
        });
        let done = self.then.iter().chain(&self.otherwise).map(|one| match one {
            Step::Set { key, value, .. } => key.len() + value.len(),
            Step::Delete { key } | Step::Get { key } => key.len(),
        });
        compared.chain(done).sum()
    }
}

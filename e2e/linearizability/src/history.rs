//! What clients did and saw.

use std::collections::BTreeMap;

/// What a client asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// The key's value, consistently.
    Get,
    /// Store a value.
    Set(String),
    /// Remove the key.
    Delete,
    /// Store `new` if `old` is there. An empty `old` is also met by an absent key.
    Swap {
        /// The expected value.
        old: String,
        /// The value after the swap.
        new: String,
    },
}

/// What the client learned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// A definite response.
    ///
    /// | action | `valid` | `value` |
    /// |---|---|---|
    /// | get | the key exists | its value, empty if it is absent |
    /// | set | always true | ignored |
    /// | delete | the key existed and was deleted; false if it was absent | ignored |
    /// | swap | `old` matched and `new` was stored | ignored if valid; else the current value |
    Answered {
        /// Whether it took effect, or the key was there.
        valid: bool,
        /// The current value.
        value: String,
    },
    /// `timeout` or a rejection: the operation has not taken effect and never will.
    Never,
    /// No response, or an inconclusive one: the operation takes effect at most once, at any time after the call.
    Unknown,
}

/// One operation of one client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// The client's name, used only in failure messages.
    pub client: String,
    /// The key.
    pub key: String,
    /// What was asked for.
    pub action: Action,
    /// The time of the call, in nanoseconds on a clock that all clients share.
    pub called: u64,
    /// When the response or the failure arrived. Ignored for unknown outcomes.
    pub returned: u64,
    /// What the client learned.
    pub outcome: Outcome,
}

/// Everything that all clients did and saw, in any order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    /// The operations.
    pub operations: Vec<Operation>,
}

impl History {
    /// The operations of each key, by the time of their call.
    pub(crate) fn by_key(&self) -> BTreeMap<&str, Vec<&Operation>> {
        let mut keys: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
        for operation in &self.operations {
            keys.entry(&operation.key).or_default().push(operation);
        }
        for operations in keys.values_mut() {
            operations.sort_by_key(|operation| (operation.called, operation.returned));
        }
        keys
    }
}

impl std::fmt::Display for Operation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.action {
            Action::Get => write!(f, "get")?,
            Action::Set(value) => write!(f, "set {value:?}")?,
            Action::Delete => write!(f, "delete")?,
            Action::Swap { old, new } => write!(f, "swap {old:?} -> {new:?}")?,
        }
        match (&self.action, &self.outcome) {
            (_, Outcome::Unknown) => write!(f, ": unknown"),
            (_, Outcome::Never) => write!(f, ": timeout or refused"),
            (Action::Get | Action::Delete, Outcome::Answered { valid: false, .. }) => write!(f, ": absent"),
            (Action::Set(_), Outcome::Answered { valid: false, .. }) => write!(f, ": no"),
            (Action::Get, Outcome::Answered { value, .. }) => write!(f, ": {value:?}"),
            (Action::Swap { .. }, Outcome::Answered { valid: false, value }) => {
                write!(f, ": no, {value:?} is there")
            }
            (_, Outcome::Answered { .. }) => write!(f, ": done"),
        }
    }
}

//! What a service adds to its [`State`] for point-in-time recovery.

use std::collections::BTreeMap;

use crate::contract::state::{LogTime, State};

/// A state whose archived log an administrator can search and replay.
pub trait Recoverable: State {
    /// Like [`State::apply`], and returns what the command has changed. Leave out values and secrets.
    fn apply_and_describe(&mut self, at: LogTime, command: Self::Command) -> Vec<StateChange>;

    /// The revision that clients see; `None` if the service has none.
    fn client_revision(&self) -> Option<u64> {
        None
    }

    /// Like [`State::apply`], but stops within the command once the state has reached `revision`.
    fn apply_up_to(&mut self, at: LogTime, command: Self::Command, _revision: u64) {
        self.apply(at, command);
    }

    /// The credentials and access rules in the state.
    fn credentials(&self) -> Credentials {
        Credentials::new()
    }
}

/// Credentials and rules by their names, such as `the user alice`. The values are only compared, and never shown.
pub type Credentials = BTreeMap<String, Vec<u8>>;

/// One effect of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StateChange {
    /// The key or file with this name was written.
    Stored(String),
    /// The key or file with this name was deleted.
    Deleted(String),
    /// Any other effect, in words.
    Other(String),
}

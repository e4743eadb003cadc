//! What a service adds to its [`State`] for restores and point-in-time recovery.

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

    /// Whether the state alone keeps out every client without a credential.
    fn requires_login(&self) -> bool {
        false
    }

    /// What protects the clients of this state, and so never goes back in time. `None` if the state has nothing of that.
    fn carry_over(&self) -> Option<CarryOver<Self>> {
        None
    }

    /// A copy with plaintexts in place of the encrypted passwords, only for comparisons; `None` if the service encrypts
    /// none. `secrets` is from a backup's header, and a password that it cannot decrypt is empty.
    ///
    /// # Errors
    /// When `secrets` is malformed.
    fn decrypted(&self, _secrets: Option<&str>) -> Result<Option<Self>, String> {
        Ok(None)
    }

    /// The passwords of a [decrypted](Recoverable::decrypted) state.
    fn passwords(&self) -> Credentials {
        Credentials::new()
    }

    /// The files whose content is stored outside the state.
    fn contents(&self) -> Vec<FileContent> {
        Vec::new()
    }

    /// The command that removes one of these files; `None` if the state lacks it.
    ///
    /// # Errors
    /// When no file can have this path.
    fn removal_of(&self, _path: &str) -> Result<Option<Self::Command>, String> {
        Err("this service has no files to skip".to_owned())
    }
}

/// Gives an earlier state the credentials of a later one. It changes the state, or returns commands that do.
pub type CarryOver<S> = Box<dyn Fn(&mut S) -> Result<Vec<<S as State>::Command>, String> + Send + Sync>;

/// A file that a state refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileContent {
    /// The file's name.
    pub path: String,
    /// The SHA-256 of its content.
    pub sha256: [u8; 32],
    /// Its size.
    pub bytes: u64,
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

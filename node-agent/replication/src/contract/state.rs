//! The deterministic state machine that a service implements.

use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::contract::summary::Words;

/// When and where in the log a command was ordered. The leader stamps the time into the entry (see
/// [`Replica::unix_ms`]); it never goes back from one entry to the next. [`State::apply`] may know
/// no other time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogTime {
    /// Milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// The index of the log entry; unique, so it can serve as an id or a version.
    pub index: u64,
}

/// The deterministic half of a service: the same commands in the same order give the same bytes
/// on every replica.
pub trait State: Default + Send + Sync + 'static {
    /// One log entry. A stored format (postcard): variants and fields are only appended, golden
    /// bytes are tested.
    type Command: Serialize + DeserializeOwned + Send + Sync + 'static;
    /// What [`State::apply`] tells the proposer; refusals are outcomes too. Never stored, never sent to
    /// another member.
    type Outcome: Send + Sync + 'static;
    /// The service's name. It is noted in the member's data directory, so that no other service starts there.
    /// When it is empty, nothing is noted.
    const SERVICE: &'static str = "";

    /// Applies one command. Total: no error, no panic, no clock, no randomness, no I/O,
    /// no hash-ordered iteration.
    fn apply(&mut self, at: LogTime, command: Self::Command) -> Self::Outcome;

    /// Whether [`State::apply`] may need more than some milliseconds for this command. It is then applied on a thread
    /// of its own, and heartbeats go on meanwhile. A needless `true` costs two changes of thread.
    fn may_take_long(&self, _at: LogTime, _command: &Self::Command) -> bool {
        false
    }

    /// The whole state as bytes, version first. Equal states give equal bytes.
    fn snapshot(&self) -> Vec<u8>;

    /// Writes the bytes of [`State::snapshot`] to `to`. Implement it where the state can do so without making a copy first.
    ///
    /// # Errors
    /// When `to` fails.
    fn write_snapshot(&self, to: &mut dyn io::Write) -> io::Result<()> {
        to.write_all(&self.snapshot())
    }

    /// The state as it is now, as a function that writes the bytes of [`State::snapshot`]. Commands wait until this returns, and
    /// no longer. Implement it where the state can share what is large with the function.
    fn freeze(&self) -> Frozen {
        let mut bytes = Vec::new();
        let written = self.write_snapshot(&mut bytes);
        written.expect("a vector takes everything");
        Box::new(move |to| to.write_all(&bytes))
    }

    /// The inverse of [`State::snapshot`].
    ///
    /// # Errors
    /// When the bytes are not a snapshot of a version that this program reads.
    fn restore(bytes: &[u8]) -> Result<Self, RestoreError>;

    /// The same as [`State::restore`], of bytes that are read one after the other. Implement it where the state can do so without
    /// holding all of them in memory.
    ///
    /// # Errors
    /// Also when `from` fails.
    fn read(from: &mut dyn io::Read) -> Result<Self, RestoreError> {
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes).map_err(|error| RestoreError {
            reason: error.to_string(),
        })?;
        Self::restore(&bytes)
    }

    /// Makes the state's own counters go on from `number`; called when a group is founded from a backup.
    /// `number` is greater than every number that the old group gave out. This is for numbers that the state
    /// draws itself and that clients see; those made from [`LogTime::index`] are new anyway.
    fn count_from(&mut self, _number: u64) {}

    /// Says what a command does, for people who look at the log. Values, passwords and what users write to each
    /// other are left out: whoever reaches the admin port sees these words.
    #[must_use]
    fn describe(_command: &Self::Command) -> Words {
        Words::default()
    }
}

/// A state as it was at one moment. Each call writes all of its bytes, while the state itself goes on.
pub type Frozen = Box<dyn Fn(&mut dyn io::Write) -> io::Result<()> + Send + Sync>;

/// Bytes that are no snapshot this program can read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("state unreadable: {reason}")]
pub struct RestoreError {
    /// What was found and what was expected.
    pub reason: String,
}

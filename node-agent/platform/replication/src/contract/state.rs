//! The deterministic state machine that a service implements.

use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::contract::summary::EntrySummary;

/// The timestamp and log index of a command. The leader writes the timestamp into the entry (see
/// [`Replica::unix_ms`](crate::Replica::unix_ms)), and it never decreases from one entry to the next. [`State::apply`]
/// must use no other clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogTime {
    /// The log's clock in milliseconds, for TTLs. It starts at the Unix time, and then counts elapsed time. For a date that
    /// people see, add the offset of [`State::set_wall_offset`].
    pub unix_ms: u64,
    /// The index of the log entry; unique, so it can serve as an id or a version.
    pub index: u64,
}

/// The deterministic half of a service: the same commands in the same order give the same bytes
/// on every replica.
pub trait State: Default + Send + Sync + 'static {
    /// The payload of one log entry. It is stored with postcard, so only append variants and fields, and test the
    /// golden bytes.
    type Command: Serialize + DeserializeOwned + Send + Sync + 'static;
    /// The result that [`State::apply`] returns to the proposer, including rejections. It is never stored or sent to
    /// another member.
    type Outcome: Send + Sync + 'static;
    /// The service's name. It is recorded in the data directory, so that no other service can start on it. An empty
    /// name is not recorded.
    const SERVICE: &'static str = "";
    /// Whether the leader may send half as many heartbeats while its log is idle. That saves CPU time, and leaves a fifth
    /// less margin before a delayed heartbeat ends its lease. It suits a service whose reads confirm the leader themselves.
    const RESTS_WHEN_IDLE: bool = false;

    /// Applies one command. Must not fail or panic, and must not use clocks, randomness, I/O or hash-ordered iteration.
    fn apply(&mut self, at: LogTime, command: Self::Command) -> Self::Outcome;

    /// Tells the state by how many milliseconds the group's wall time is ahead of [`LogTime::unix_ms`]. The value comes from
    /// the log, so [`State::apply`] may use it. It is set before each command, and does not belong in a snapshot.
    fn set_wall_offset(&mut self, _offset_ms: i64) {}

    /// Whether the command stores no new data. Such a command is accepted on a full disk, so that deletions can free it.
    fn only_frees(_command: &Self::Command) -> bool {
        false
    }

    /// Whether [`State::apply`] may need more than a few milliseconds for this command. It then runs on a separate
    /// thread, so that heartbeats continue. A needless `true` costs two thread switches.
    fn may_take_long(&self, _at: LogTime, _command: &Self::Command) -> bool {
        false
    }

    /// Hands over what [`State::apply`] has removed from the state, if freeing it would take long. It is called after
    /// each command, and the result is dropped on another thread.
    fn take_garbage(&mut self) -> Option<Garbage> {
        None
    }

    /// Whether a member should not hold this state and that of a new snapshot at once. It then drops this one first, and
    /// its readers wait until the snapshot is loaded.
    fn is_large(&self) -> bool {
        false
    }

    /// An estimate of the snapshot's size in bytes, which is read after each command. When it has halved, the member takes a
    /// snapshot, so that the disk space returns.
    fn weight(&self) -> u64 {
        0
    }

    /// Serialises the whole state, starting with a format version. Equal states give equal bytes.
    fn snapshot(&self) -> Vec<u8>;

    /// Writes the bytes of [`State::snapshot`] to `to`. Override it if the state can be streamed without a copy in
    /// memory.
    ///
    /// # Errors
    /// When writing to `to` fails.
    fn write_snapshot(&self, to: &mut dyn io::Write) -> io::Result<()> {
        to.write_all(&self.snapshot())
    }

    /// Captures the current state as a function that writes the bytes of [`State::snapshot`] later. Commands are
    /// blocked only until `freeze` returns. Override it if the state can share its large parts with that function.
    fn freeze(&self) -> Frozen {
        let mut bytes = Vec::new();
        let written = self.write_snapshot(&mut bytes);
        written.expect("a vector takes everything");
        Box::new(move |to| to.write_all(&bytes))
    }

    /// The inverse of [`State::snapshot`].
    ///
    /// # Errors
    /// When the bytes are not a snapshot in a supported format version.
    fn restore(bytes: &[u8]) -> Result<Self, RestoreError>;

    /// Like [`State::restore`], from a reader. Override it if the state can be decoded without buffering the whole
    /// snapshot. A state with [`Blob`](crate::Blob)s must, and must not read ahead: a blob's place in the file is where
    /// `from` stands when it is decoded.
    ///
    /// # Errors
    /// As [`State::restore`], and when reading from `from` fails.
    fn read(from: &mut dyn io::Read) -> Result<Self, RestoreError> {
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes).map_err(|error| RestoreError {
            reason: error.to_string(),
        })?;
        Self::restore(&bytes)
    }

    /// Makes the state's own counters continue from `number`, so that a group restored from a backup repeats no number
    /// of the old group. `number` is greater than every number that the old group issued.
    ///
    /// Override it if the state generates numbers that clients see. Numbers derived from [`LogTime::index`] need no
    /// adjustment, because log indexes never repeat.
    fn count_from(&mut self, _number: u64) {}

    /// Announces, during a salvage, that entries before the next one are lost. Override it if later commands would be
    /// rejected for lack of bookkeeping. Afterwards the state only applies entries, and is then saved as a snapshot.
    fn skip_lost_entries(&mut self) {}

    /// Summarises a command for administrators who inspect the log. Leave out values, passwords and users' messages:
    /// every client of the admin port can see the summary.
    #[must_use]
    fn describe(_command: &Self::Command) -> EntrySummary {
        EntrySummary::default()
    }
}

/// A point-in-time copy of a state. Each call writes the whole snapshot, while the live state keeps changing.
pub type Frozen = Box<dyn Fn(&mut dyn io::Write) -> io::Result<()> + Send + Sync>;

/// Memory that a state no longer needs; see [`State::take_garbage`].
pub type Garbage = Box<dyn Send>;

/// A snapshot that cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("state unreadable: {reason}")]
pub struct RestoreError {
    /// What was found and what was expected.
    pub reason: String,
}

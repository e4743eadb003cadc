//! Replays archived log entries on the state of a backup. No clock runs, so a lease expires at the same entry as it did
//! in the group.

use std::any::Any;
use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::contract::config::{ConfigHistory, ConfigVersion};
use crate::contract::recoverable::{Credentials, FileContent, Recoverable, StateChange};
use crate::contract::state::{Frozen, LogTime, RestoreError, State};
use crate::storage::backup::{Backup, BackupHeader, TakenBackup};
use crate::storage::blob::spill::Spill;
use crate::storage::facts::Stamp;
use crate::storage::log_hash::LogHash;

/// A committed log entry that matters to a restore. Archives store it with postcard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedEntry {
    /// The entry's log index.
    pub index: u64,
    /// The group's wall time in milliseconds since the Unix epoch; 0 if the entry has none.
    pub unix_ms: u64,
    /// What the entry does.
    pub change: ArchivedChange,
}

/// The payload of an [`ArchivedEntry`]. It is stored, so only append variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ArchivedChange {
    /// A service's encoded command.
    Command(Bytes),
    /// A new version of the configuration, encrypted as in a backup. Version 0 means that backups hold none.
    Config(ConfigVersion),
    /// Versions of the configuration, encrypted with a rotated secret.
    Reencrypted(Vec<ConfigVersion>),
    /// The log's clock in milliseconds, where it differs from the wall time, and a service's encoded command.
    DatedCommand(u64, Bytes),
}

impl ArchivedEntry {
    pub(crate) const fn of_command(index: u64, stamp: Stamp, command: Bytes) -> Self {
        Self {
            index,
            unix_ms: stamp.wall_ms,
            change: match stamp.wall_offset_ms() {
                0 => ArchivedChange::Command(command),
                _ => ArchivedChange::DatedCommand(stamp.clock_ms, command),
            },
        }
    }

    /// A command's wall time minus the log's clock, in milliseconds; `None` for another kind of entry.
    #[must_use]
    pub const fn wall_offset_ms(&self) -> Option<i64> {
        match self.change {
            ArchivedChange::Command(_) | ArchivedChange::DatedCommand(..) => {
                Some(self.stamp().wall_offset_ms())
            }
            _ => None,
        }
    }

    const fn stamp(&self) -> Stamp {
        let wall_ms = self.unix_ms;
        match self.change {
            ArchivedChange::DatedCommand(clock_ms, _) => Stamp { clock_ms, wall_ms },
            _ => Stamp::new(wall_ms, 0),
        }
    }

    /// Decodes the entry's command; `None` for another kind of entry.
    ///
    /// # Errors
    /// When the command belongs to another service or a newer version.
    pub fn command<S: State>(&self) -> Result<Option<S::Command>, RestoreError> {
        let (ArchivedChange::Command(bytes) | ArchivedChange::DatedCommand(_, bytes)) = &self.change else {
            return Ok(None);
        };
        postcard::from_bytes(bytes)
            .map(Some)
            .map_err(|error| RestoreError {
                reason: format!(
                    "log entry {}, which a newer version may have written: {error}",
                    self.index
                ),
            })
    }
}

/// The state of a backup, with later entries applied. The caller supplies each entry once, in log order.
pub struct Replay {
    header: BackupHeader,
    /// The times of the last command.
    stamp: Stamp,
    log_hash: LogHash,
    config: ConfigHistory,
    state: Box<dyn AnyState>,
    mode: Mode,
    spill: Option<Spill>,
}

#[derive(Clone, Copy)]
enum Mode {
    Apply,
    Describe,
    UpTo(u64),
}

impl Replay {
    /// Decodes the state of a backup.
    ///
    /// # Errors
    /// When it is no state of `S`.
    pub fn of<S: Recoverable>(backup: &Backup) -> Result<Self, RestoreError> {
        Ok(Self {
            header: backup.header.clone(),
            stamp: Stamp::new(backup.clock_ms(), backup.state.wall_offset_ms),
            log_hash: backup.state.log_hash,
            config: backup.state.config.clone(),
            state: Box::new(backup.state.decode::<S>()?),
            mode: Mode::Apply,
            spill: None,
        })
    }

    /// Keeps the large values of later entries out of memory.
    pub fn spill_to(&mut self, spill: Spill) {
        self.spill = Some(spill);
    }

    /// Makes [`Replay::apply`] return the changes.
    pub const fn describe_changes(&mut self) {
        self.mode = Mode::Describe;
    }

    /// Makes [`Replay::apply`] stop within the entry that reaches `revision`.
    pub const fn stop_at_revision(&mut self, revision: u64) {
        self.mode = Mode::UpTo(revision);
    }

    /// Applies the next entry.
    ///
    /// # Errors
    /// When its command cannot be decoded. The state is then unchanged.
    pub fn apply(&mut self, entry: &ArchivedEntry) -> Result<Vec<StateChange>, RestoreError> {
        let words = match &entry.change {
            ArchivedChange::Command(_) | ArchivedChange::DatedCommand(..) => {
                let at = LogTime {
                    unix_ms: self.stamp.clock_ms.max(entry.stamp().clock_ms),
                    index: entry.index,
                };
                let mut replay = || self.state.replay(at, entry, self.mode);
                let changes = match &mut self.spill {
                    Some(spill) => spill.take(replay)?,
                    None => replay()?,
                };
                self.stamp = Stamp::new(at.unix_ms, entry.stamp().wall_offset_ms());
                (self.header.unix_ms, self.header.index) = (self.stamp.wall_ms, at.index);
                return Ok(changes);
            }
            ArchivedChange::Config(next) => {
                let changed = self.config.with(self.config.version(), next.clone());
                self.config = changed.ok().filter(|_| next.version > 0).unwrap_or_default();
                "changed the configuration"
            }
            ArchivedChange::Reencrypted(versions) => {
                self.reencrypt(versions);
                "changed the group's encryption keys"
            }
        };
        self.header.index = entry.index;
        Ok(vec![StateChange::Other(words.to_owned())])
    }

    /// Applies an encoded command that no log has, at the index and the time of the last entry.
    ///
    /// # Errors
    /// As [`Replay::apply`].
    pub fn amend(&mut self, command: Bytes) -> Result<(), RestoreError> {
        self.apply(&ArchivedEntry::of_command(self.header.index, self.stamp, command))
            .map(drop)
    }

    /// The hash of the log in the backup, or the one that [`Replay::set_log_hash`] has set.
    #[must_use]
    pub const fn log_hash(&self) -> LogHash {
        self.log_hash
    }

    /// Sets the hash of the log up to the last applied entry. An archived entry lacks the bytes that were hashed.
    pub const fn set_log_hash(&mut self, hash: LogHash) {
        self.log_hash = hash;
    }

    /// The wall time minus the log's clock at the last command, in milliseconds.
    #[must_use]
    pub const fn wall_offset_ms(&self) -> i64 {
        self.stamp.wall_offset_ms()
    }

    /// Replaces each version of the configuration by the one in `versions` with the same number and time, if there is one.
    pub fn reencrypt(&mut self, versions: &[ConfigVersion]) {
        let replaced = self.config.versions().iter().map(|own| {
            versions
                .iter()
                .find(|new| (new.version, new.unix_ms) == (own.version, own.unix_ms))
                .unwrap_or(own)
                .clone()
        });
        self.config = ConfigHistory::new(replaced.collect(), &[]);
    }

    /// Adds a secret that later entries need. The header separates its secrets by commas.
    pub fn add_secret(&mut self, secret: &str) {
        match &mut self.header.secret {
            Some(known) if known.split(',').any(|one| one == secret) => {}
            Some(known) => *known = format!("{secret},{known}"),
            None => self.header.secret = Some(secret.to_owned()),
        }
    }

    /// The backup's header, with the index of the last applied entry and the timestamp of the last command.
    #[must_use]
    pub const fn header(&self) -> &BackupHeader {
        &self.header
    }

    /// The group's configuration, encrypted as in a backup.
    #[must_use]
    pub const fn config(&self) -> &ConfigHistory {
        &self.config
    }

    /// The state; `None` if it belongs to another service.
    #[must_use]
    pub fn state<S: State>(&self) -> Option<&S> {
        (&*self.state as &dyn Any).downcast_ref()
    }

    /// Replaces the group's configuration.
    pub fn set_config(&mut self, versions: Vec<ConfigVersion>) {
        self.config = ConfigHistory::new(versions, &[]);
    }

    /// See [`Recoverable::client_revision`].
    #[must_use]
    pub fn revision(&self) -> Option<u64> {
        self.state.revision()
    }

    /// See [`Recoverable::credentials`].
    #[must_use]
    pub fn credentials(&self) -> Credentials {
        self.state.access()
    }

    /// See [`Recoverable::requires_login`].
    #[must_use]
    pub fn requires_login(&self) -> bool {
        self.state.is_closed()
    }

    /// See [`Recoverable::carry_over`].
    #[must_use]
    pub fn accounts(&self) -> Accounts {
        Accounts {
            carry_over: self.state.accounts(),
            secrets: self.header.secret.clone(),
        }
    }

    /// Replaces this state's credentials by those of a later one.
    ///
    /// # Errors
    /// When they belong to another service, or would lock every client out.
    pub fn set_accounts(&mut self, latest: &Accounts) -> Result<(), String> {
        let Some(carry_over) = &latest.carry_over else {
            return Ok(());
        };
        for command in carry_over(&mut *self.state)? {
            self.amend(command).map_err(|error| error.to_string())?;
        }
        for secret in latest.secrets.iter().flat_map(|secrets| secrets.split(',')) {
            self.add_secret(secret);
        }
        Ok(())
    }

    /// See [`Recoverable::passwords`].
    ///
    /// # Errors
    /// As [`Recoverable::decrypted`].
    pub fn passwords(&self) -> Result<Credentials, String> {
        let plain = self.state.plain(self.header.secret.as_deref())?;
        Ok(plain.map(|state| state.plain_passwords()).unwrap_or_default())
    }

    /// Like [`Replay::freeze`], with bytes that do not depend on the key of the passwords. They are only for comparisons.
    ///
    /// # Errors
    /// As [`Recoverable::decrypted`].
    pub fn freeze_decrypted(&self) -> Result<Frozen, String> {
        let plain = self.state.plain(self.header.secret.as_deref())?;
        Ok(plain.as_ref().unwrap_or(&self.state).frozen())
    }

    /// See [`Recoverable::contents`].
    #[must_use]
    pub fn contents(&self) -> Vec<FileContent> {
        self.state.files()
    }

    /// Removes a file, and returns whether the state had it.
    ///
    /// # Errors
    /// As [`Recoverable::removal_of`].
    pub fn remove_file(&mut self, path: &str) -> Result<bool, String> {
        let Some(command) = self.state.removal(path)? else {
            return Ok(false);
        };
        self.amend(command)
            .map(|()| true)
            .map_err(|error| error.to_string())
    }

    /// See [`State::freeze`].
    #[must_use]
    pub fn freeze(&self) -> Frozen {
        self.state.frozen()
    }

    /// A backup of the current state, which is restored like any other.
    ///
    /// # Errors
    /// When serialising the state fails.
    pub fn to_backup(&self) -> io::Result<TakenBackup> {
        let header = BackupHeader {
            format: BackupHeader::FORMAT,
            ..self.header.clone()
        };
        let (config, state) = (self.config.clone(), self.freeze());
        TakenBackup::with_config(header, self.wall_offset_ms(), self.log_hash, config, state)
    }
}

/// The credentials of a state, for [`Replay::set_accounts`].
pub struct Accounts {
    carry_over: Option<AnyCarryOver>,
    /// The keys of its passwords, separated by commas.
    secrets: Option<String>,
}

type AnyCarryOver = Box<dyn Fn(&mut dyn Any) -> Result<Vec<Bytes>, String> + Send + Sync>;

fn encoded(command: &impl Serialize) -> Result<Bytes, String> {
    postcard::to_allocvec(command)
        .map(Bytes::from)
        .map_err(|error| error.to_string())
}

/// A [`Recoverable`] without its type, so that a replay's callers are compiled once for all services.
trait AnyState: Any + Send + Sync {
    fn replay(
        &mut self,
        at: LogTime,
        entry: &ArchivedEntry,
        mode: Mode,
    ) -> Result<Vec<StateChange>, RestoreError>;
    fn revision(&self) -> Option<u64>;
    fn access(&self) -> Credentials;
    fn frozen(&self) -> Frozen;
    fn is_closed(&self) -> bool;
    fn accounts(&self) -> Option<AnyCarryOver>;
    fn plain(&self, secrets: Option<&str>) -> Result<Option<Box<dyn AnyState>>, String>;
    fn plain_passwords(&self) -> Credentials;
    fn files(&self) -> Vec<FileContent>;
    fn removal(&self, path: &str) -> Result<Option<Bytes>, String>;
}

impl<S: Recoverable> AnyState for S {
    fn replay(
        &mut self,
        at: LogTime,
        entry: &ArchivedEntry,
        mode: Mode,
    ) -> Result<Vec<StateChange>, RestoreError> {
        let mut changes = Vec::new();
        self.set_wall_offset(entry.stamp().wall_offset_ms());
        match (entry.command::<S>()?, mode) {
            (None, _) => {}
            (Some(command), Mode::Apply) => drop(self.apply(at, command)),
            (Some(command), Mode::Describe) => changes = self.apply_and_describe(at, command),
            (Some(command), Mode::UpTo(revision)) => self.apply_up_to(at, command, revision),
        }
        drop(self.take_garbage());
        Ok(changes)
    }

    fn revision(&self) -> Option<u64> {
        self.client_revision()
    }

    fn access(&self) -> Credentials {
        self.credentials()
    }

    fn frozen(&self) -> Frozen {
        self.freeze()
    }

    fn is_closed(&self) -> bool {
        self.requires_login()
    }

    fn accounts(&self) -> Option<AnyCarryOver> {
        let carry_over = self.carry_over()?;
        Some(Box::new(move |earlier: &mut dyn Any| {
            let earlier = earlier
                .downcast_mut()
                .ok_or("the moment belongs to another service")?;
            carry_over(earlier)?.iter().map(encoded).collect()
        }))
    }

    fn plain(&self, secrets: Option<&str>) -> Result<Option<Box<dyn AnyState>>, String> {
        Ok(self.decrypted(secrets)?.map(|state| Box::new(state) as _))
    }

    fn plain_passwords(&self) -> Credentials {
        self.passwords()
    }

    fn files(&self) -> Vec<FileContent> {
        self.contents()
    }

    fn removal(&self, path: &str) -> Result<Option<Bytes>, String> {
        self.removal_of(path)?.as_ref().map(encoded).transpose()
    }
}

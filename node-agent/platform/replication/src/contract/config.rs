//! The versions of a group's configuration. They are replicated beside the service's state, and their bytes are opaque
//! to this crate.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::contract::errors::ProposeError;

/// Maximum size of one version, in bytes.
pub const CONFIG_BYTES_MAX: usize = 4 << 20;
/// Maximum number of versions in the history. Older ones are dropped.
pub const CONFIG_VERSIONS_MAX: usize = 20;
/// Maximum total size of the history, in bytes. Every snapshot and backup holds all of it.
pub(crate) const HISTORY_BYTES_MAX: usize = 4 * CONFIG_BYTES_MAX;

/// Maximum size of the wrapped data keys, in bytes.
pub(crate) const KEYS_BYTES_MAX: usize = 48 << 10;

/// One version of a group's configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigVersion {
    /// Counts from 1. An edge cache stores version 0 when its group turns out to have no configuration.
    pub version: u64,
    /// When the leader accepted the version, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// The configuration, at most [`CONFIG_BYTES_MAX`] bytes.
    pub bytes: Bytes,
}

/// The newest versions of a group's configuration, oldest first, and the group's wrapped data keys. Clones share them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConfigHistory {
    versions: Arc<[ConfigVersion]>,
    keys: Arc<[u8]>,
}

/// A change of how the group's data is encrypted. It is stored on disk, so only append variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum KeyChange {
    /// Replaces the wrapped data keys, which may have up to 48 KiB.
    Keys {
        /// The keys that must still be stored.
        former: Bytes,
        /// The keys to store.
        next: Bytes,
    },
    /// Replaces the bytes of the version with the same number, time and length. It is no new version.
    Version(ConfigVersion),
}

/// Encrypts a version for a reader that lacks the group's data keys: an edge cache, or a restore. It returns `None` if
/// this member cannot decrypt the version, and no bytes if such a reader should get no configuration.
pub type ExportConfig = Arc<dyn Fn(&[u8], ExportTo) -> Option<Bytes> + Send + Sync>;

/// Reads what has protected the group's data from a version that was exported for a backup; `None` if nothing has. The
/// result holds no secret.
pub type ReadLabel = fn(&[u8]) -> Option<Vec<u8>>;

/// Where an exported configuration goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExportTo {
    /// An edge cache.
    EdgeCache,
    /// A backup.
    Backup,
}

/// Why a new version was not stored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The group's newest version is not the one that the change was based on.
    #[error("the configuration has changed meanwhile: it now has version {0}")]
    Outdated(u64),
    /// The configuration has this many bytes.
    #[error("the configuration has {0} bytes, but the limit is {CONFIG_BYTES_MAX}")]
    TooLarge(usize),
    /// The log entry was not committed, or its outcome is unknown.
    #[error(transparent)]
    Propose(ProposeError),
}

/// Turns the configuration in a backup, which may be empty, into the versions that the restored group begins with. An error
/// stops the restore until its next attempt. It runs on a blocking thread.
pub type RestoreConfig = Arc<dyn Fn(&ConfigHistory) -> Result<Vec<ConfigVersion>, String> + Send + Sync>;

impl ConfigHistory {
    pub(crate) fn new(versions: Vec<ConfigVersion>, keys: &[u8]) -> Self {
        Self {
            versions: versions.into(),
            keys: keys.into(),
        }
    }

    /// The group's wrapped data keys; empty if it has none.
    #[must_use]
    pub fn keys(&self) -> &[u8] {
        &self.keys
    }

    /// The history after `change`; `None` if the change is outdated or too large.
    pub(crate) fn rekeyed(&self, change: KeyChange) -> Option<Self> {
        let mut versions = self.versions.to_vec();
        match change {
            KeyChange::Keys { former, next } => {
                (former == self.keys() && next.len() <= KEYS_BYTES_MAX).then(|| Self::new(versions, &next))
            }
            KeyChange::Version(next) => {
                let identity = |one: &ConfigVersion| (one.version, one.unix_ms, one.bytes.len());
                let at = versions
                    .iter()
                    .rposition(|stored| identity(stored) == identity(&next))?;
                versions[at] = next;
                Some(Self::new(versions, self.keys()))
            }
        }
    }

    /// The versions, oldest first: at most 20, and fewer if they are large.
    #[must_use]
    pub fn versions(&self) -> &[ConfigVersion] {
        &self.versions
    }

    /// The version in force; `None` if the group has no configuration.
    #[must_use]
    pub fn newest(&self) -> Option<&ConfigVersion> {
        self.versions.last().filter(|newest| newest.version > 0)
    }

    /// The number of the version in force; 0 if there is none.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.newest().map_or(0, |newest| newest.version)
    }

    /// The history with `next` appended, if the version in force is `follows`.
    pub(crate) fn with(&self, follows: u64, next: ConfigVersion) -> Result<Self, ConfigError> {
        if follows != self.version() {
            return Err(ConfigError::Outdated(self.version()));
        }
        let mut bytes = next.bytes.len();
        let fits = |older: &&ConfigVersion| {
            bytes += older.bytes.len();
            bytes <= HISTORY_BYTES_MAX
        };
        let kept = self
            .versions
            .iter()
            .rev()
            .take(CONFIG_VERSIONS_MAX - 1)
            .take_while(fits)
            .count();
        let older = self.versions[self.versions.len() - kept..].iter().cloned();
        Ok(Self::new(older.chain([next]).collect(), self.keys()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(versions: u64, bytes: usize) -> ConfigHistory {
        let bytes = Bytes::from(vec![0; bytes]);
        (0..versions).fold(ConfigHistory::default(), |history, follows| {
            let next = ConfigVersion {
                version: follows + 1,
                unix_ms: 0,
                bytes: bytes.clone(),
            };
            history.with(follows, next).unwrap()
        })
    }

    #[test]
    fn the_history_is_bounded_by_count_and_by_size() {
        let numbers =
            |history: ConfigHistory| Vec::from_iter(history.versions().iter().map(|one| one.version));
        assert_eq!(numbers(after(25, 1)), Vec::from_iter(6..=25));
        assert_eq!(numbers(after(6, CONFIG_BYTES_MAX)), [3, 4, 5, 6]);
    }

    #[test]
    fn keys_outlast_new_versions_and_an_outdated_change_cannot_replace_them() {
        let first = KeyChange::Keys {
            former: Bytes::new(),
            next: "keys".into(),
        };
        let history = after(1, 1)
            .rekeyed(first.clone())
            .unwrap()
            .with(1, ConfigVersion::default())
            .unwrap();
        assert_eq!((history.keys(), history.rekeyed(first)), (&b"keys"[..], None));
    }

    #[test]
    fn a_change_of_an_older_version_is_refused() {
        let refused = after(2, 1).with(1, ConfigVersion::default());
        assert_eq!(refused, Err(ConfigError::Outdated(2)));
    }
}

//! The group's data keys, wrapped for the log and for snapshots.
//!
//! The configuration and a hub's passwords have a keyring each, because the admin token and `passwordKeyFile` can be
//! lost separately. A *master key*, which comes from one of those two, wraps the keyring.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::cipher::{self, Key, Unreadable};

/// Maximum number of keys in a keyring. Older ones are unused, because the leader re-encrypts after each rotation.
const KEYS_MAX: usize = 32;
/// Maximum number of keyrings that are kept although their master key is lost, in case it turns up.
const LOCKED_MAX: usize = 4;

/// The content of the log entry, in JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Stored {
    /// The credentials in force.
    pub(super) credentials: Fingerprint,
    pub(super) configuration: Keyring,
    pub(super) passwords: Keyring,
}

impl Stored {
    /// An entry that cannot be parsed counts as locked, so that no rotation drops the keys in it.
    pub(super) fn parse(bytes: &[u8]) -> Self {
        let locked = || Keyring(Vec::from_iter((!bytes.is_empty()).then(|| hex::encode(bytes))));
        serde_json::from_slice(bytes).unwrap_or_else(|_| Self {
            credentials: Fingerprint::default(),
            configuration: locked(),
            passwords: locked(),
        })
    }
}

/// Identifies credentials without revealing them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Fingerprint {
    /// The digest of the admin token and the secret.
    pub(super) access: String,
    pub(super) password_key: Option<String>,
}

impl Fingerprint {
    /// Whether the credentials are the same. A member without a password key matches any.
    pub(super) fn matches(&self, other: &Self) -> bool {
        let password_keys = self.password_key.as_ref().zip(other.password_key.as_ref());
        self.access == other.access && password_keys.is_none_or(|(own, other)| own == other)
    }
}

/// Encrypted lists of keys in hexadecimal, newest first. There are several only after a master key was lost.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Keyring(Vec<String>);

/// The keys that a member has for the configuration, or for the passwords.
#[derive(Clone)]
pub struct DataKeys {
    /// The key that encrypts: the newest data key, or else the master key.
    pub current: Key,
    /// The keys that decrypt.
    pub all: Arc<[Key]>,
    /// Whether `current` is a data key. The group then has log format 7.
    pub is_unwrapped: bool,
    /// Whether the group has a data key that this member cannot unwrap.
    pub is_locked: bool,
}

impl DataKeys {
    /// Encrypts with the newest key.
    pub fn seal(&self, bytes: Vec<u8>) -> Vec<u8> {
        cipher::seal(&self.current, bytes)
    }

    /// Decrypts with whichever key fits.
    pub fn open(&self, bytes: &[u8]) -> Result<Vec<u8>, Unreadable> {
        cipher::open(&self.all, bytes)
    }
}

fn wrapping_key(master: &Key) -> Key {
    cipher::derive(master, "keyring")
}

fn unwrap_list(list: &str, masters: &[Key]) -> Option<Vec<Key>> {
    let keys = Vec::from_iter(masters.iter().map(wrapping_key));
    Some(
        cipher::open(&keys, &hex::decode(list).ok()?)
            .ok()?
            .as_chunks()
            .0
            .to_vec(),
    )
}

impl Keyring {
    /// Unwraps what `masters` can, of which the first is in force. `None` if there are none.
    pub(super) fn unwrap_with(&self, masters: &[Key]) -> Option<DataKeys> {
        let lists = Vec::from_iter(self.0.iter().map(|list| unwrap_list(list, masters)));
        let newest = lists.first().and_then(|list| list.as_ref()?.first().copied());
        let mut all = Vec::new();
        for key in lists.iter().flatten().flatten().chain(masters) {
            if !all.contains(key) {
                all.push(*key);
            }
        }
        Some(DataKeys {
            current: newest.or(masters.first().copied())?,
            all: all.into(),
            is_unwrapped: newest.is_some(),
            is_locked: newest.is_none() && !lists.is_empty(),
        })
    }

    /// Adds a random data key, and wraps the keyring with `next`. It keeps the `masters`, which may have encrypted data
    /// themselves, and the lists that they cannot unwrap.
    pub(super) fn rotated(&self, masters: &[Key], next: Option<Key>) -> Self {
        let Some((next, known)) = next.zip(self.unwrap_with(masters)) else {
            return self.clone();
        };
        let older = known
            .all
            .iter()
            .filter(|key| !masters.contains(key))
            .take(KEYS_MAX.saturating_sub(masters.len() + 1));
        let newest: Key = rand::random();
        let keys = [&newest]
            .into_iter()
            .chain(older)
            .chain(masters)
            .flatten()
            .copied()
            .collect();
        let locked = self
            .0
            .iter()
            .filter(|list| unwrap_list(list, masters).is_none())
            .take(LOCKED_MAX);
        Self(
            [hex::encode(cipher::seal(&wrapping_key(&next), keys))]
                .into_iter()
                .chain(locked.cloned())
                .collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: Key = [1; 32];
    const NEW: Key = [2; 32];

    fn sealed(keyring: &Keyring, master: Key) -> Vec<u8> {
        keyring.unwrap_with(&[master]).unwrap().seal(b"text".to_vec())
    }

    fn opens(keyring: &Keyring, masters: &[Key], bytes: &[u8]) -> bool {
        keyring.unwrap_with(masters).unwrap().open(bytes).is_ok()
    }

    #[test]
    fn new_master_key_opens_everything_and_the_old_one_nothing_later() {
        let (none, before) = (Keyring::default(), Keyring::default().rotated(&[OLD], Some(OLD)));
        let after = before.rotated(&[OLD], Some(NEW));
        let later = sealed(&after, NEW);
        for bytes in [&sealed(&none, OLD), &sealed(&before, OLD), &later] {
            assert!(opens(&after, &[NEW], bytes));
        }
        assert!(!opens(&before, &[OLD], &later) && !opens(&after, &[OLD], &later));
        assert!(!opens(&none, &[NEW], &later), "the master key only wraps");
    }

    #[test]
    fn replaced_keyring_opens_again_when_its_master_key_turns_up() {
        let lost = Keyring::default().rotated(&[OLD], Some(OLD));
        assert!(lost.unwrap_with(&[NEW]).unwrap().is_locked);
        let replaced = lost.rotated(&[NEW], Some(NEW));
        assert!(!replaced.unwrap_with(&[NEW]).unwrap().is_locked);
        assert!(opens(&replaced, &[NEW, OLD], &sealed(&lost, OLD)));
    }

    #[test]
    fn entry_that_cannot_be_parsed_is_locked_and_outlasts_a_rotation() {
        let entry = r#"{"passwords": {"of": "a later version"}}"#;
        let keyring = Stored::parse(entry.as_bytes()).passwords;
        assert!(keyring.unwrap_with(&[OLD]).unwrap().is_locked);
        assert!(keyring.rotated(&[OLD], Some(NEW)).0.contains(&hex::encode(entry)));
        assert_eq!(Stored::parse(b""), Stored::default());
    }

    #[test]
    fn keyring_stays_bounded_and_keeps_the_previous_data_key() {
        let mut keyring = Keyring::default();
        for byte in 0..100 {
            let (before, next) = (sealed(&keyring, [byte; 32]), [byte + 1; 32]);
            keyring = keyring.rotated(&[[byte; 32]], Some(next));
            assert!(opens(&keyring, &[next], &before));
            assert!(unwrap_list(&keyring.0[0], &[next]).unwrap().len() <= KEYS_MAX);
        }
    }
}

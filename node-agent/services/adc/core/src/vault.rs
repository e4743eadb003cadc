//! Encrypts passwords at rest. Pure.
//!
//! ADC authenticates by hashing the password with a challenge, so the hub needs the password itself and cannot store a
//! one-way hash. The log and snapshots hold it encrypted with ChaCha20-Poly1305 under the group's data key. The nick is
//! the associated data, so a password does not decrypt under another nick.
//!
//! ```text
//! | nonce, 12 bytes | encrypted password | tag, 16 bytes |
//! ```

use std::sync::Arc;

use data_encoding::HEXLOWER_PERMISSIVE;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use crate::state::SealedPassword;

/// Bytes of the group's key.
pub const KEY_BYTES: usize = 32;

/// A nonce. It must never repeat under one key, so it is drawn at random.
pub type NonceBytes = [u8; NONCE_LEN];

/// Encrypts and decrypts passwords.
pub struct Vault(Box<dyn Fn() -> VaultKeys + Send + Sync>);

/// The keys of a vault at one moment.
#[derive(Clone)]
pub struct VaultKeys {
    /// The key that encrypts.
    pub current: [u8; KEY_BYTES],
    /// Further keys that decrypt.
    pub others: Arc<[[u8; KEY_BYTES]]>,
    /// Whether the group has a newer key, which this member cannot unwrap. Nothing should be encrypted then.
    pub is_locked: bool,
}

fn cipher(key: &[u8; KEY_BYTES]) -> LessSafeKey {
    LessSafeKey::new(
        UnboundKey::new(&CHACHA20_POLY1305, key).expect("the key has the length of the algorithm's keys"),
    )
}

/// An encrypted password that cannot be read: it has another key, belongs to another nick, or is damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the password cannot be decrypted with this group's key")]
pub struct SealBroken;

impl Vault {
    /// A vault with the keys in a backup's header, which are separated by commas.
    ///
    /// # Errors
    /// When one of them is no key.
    pub fn of_backup(secrets: &str) -> Result<Self, &'static str> {
        let keys = secrets
            .split(',')
            .map(|text| HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()?.try_into().ok());
        let keys: Vec<_> = keys
            .collect::<Option<_>>()
            .ok_or("the key of its passwords does not have 64 hexadecimal digits")?;
        let keys = VaultKeys {
            current: keys[0],
            others: keys[1..].into(),
            is_locked: false,
        };
        Ok(Self::with_keys(move || keys.clone()))
    }

    /// A vault with that key.
    #[must_use]
    pub fn new(key: &[u8; KEY_BYTES]) -> Self {
        let keys = VaultKeys {
            current: *key,
            others: Arc::default(),
            is_locked: false,
        };
        Self::with_keys(move || keys.clone())
    }

    /// A vault whose keys may change. It calls `keys` at each use.
    #[must_use]
    pub fn with_keys(keys: impl Fn() -> VaultKeys + Send + Sync + 'static) -> Self {
        Self(Box::new(keys))
    }

    /// The keys in force.
    pub fn keys(&self) -> VaultKeys {
        self.0()
    }

    /// Encrypts a password for a folded nick.
    #[must_use]
    pub fn seal(&self, folded_nick: &str, password: &str, nonce: NonceBytes) -> SealedPassword {
        let mut sealed = password.as_bytes().to_vec();
        let aad = Aad::from(folded_nick.as_bytes());
        cipher(&self.keys().current)
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, &mut sealed)
            .expect("a password is far shorter than the longest message");
        SealedPassword([&nonce[..], &sealed].concat())
    }

    /// Decrypts a password that was sealed for this folded nick.
    ///
    /// # Errors
    /// When the key or the nick is another one, or the bytes are damaged.
    pub fn open(&self, folded_nick: &str, sealed: &SealedPassword) -> Result<String, SealBroken> {
        let ((nonce, sealed), keys) = (sealed.0.split_first_chunk().ok_or(SealBroken)?, self.keys());
        let open = |key| {
            let (mut opened, aad) = (sealed.to_vec(), Aad::from(folded_nick.as_bytes()));
            let opened = cipher(key).open_in_place(Nonce::assume_unique_for_key(*nonce), aad, &mut opened);
            String::from_utf8(opened.ok()?.to_vec()).ok()
        };
        [&keys.current]
            .into_iter()
            .chain(keys.others.iter())
            .find_map(open)
            .ok_or(SealBroken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seal_opens_for_its_nick_and_key_only() {
        let vault = Vault::new(&[1; KEY_BYTES]);
        let sealed = vault.seal("op", "geheim", [9; NONCE_LEN]);
        assert!(!sealed.0.windows(6).any(|bytes| bytes == b"geheim"));
        assert_eq!(vault.open("op", &sealed).as_deref(), Ok("geheim"));
        assert_eq!(vault.open("other", &sealed), Err(SealBroken));
        assert_eq!(Vault::new(&[2; KEY_BYTES]).open("op", &sealed), Err(SealBroken));
        for length in 0..sealed.0.len() {
            let cut = SealedPassword(sealed.0[..length].to_vec());
            assert_eq!(vault.open("op", &cut), Err(SealBroken));
        }
    }
}

//! Encrypts the group's configuration, and wraps its data keys.
//!
//! ```text
//! | format, 1 byte | nonce, 12 bytes | plaintext, encrypted with ChaCha20-Poly1305 | tag, 16 bytes |
//! ```

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;

use crate::Label;
use crate::legacy::{FORMAT_DETAILED, FORMAT_LABELLED, FORMAT_RESTRICTED};

pub(crate) type Key = [u8; 32];

const FORMAT: u8 = 1;
/// A [`Label`] in JSON, a zero byte, and then all of [`FORMAT`].
const FORMAT_WITH_RULES: u8 = 5;
/// HKDF salt, which separates these keys from other uses of the token. Stored configurations depend on it.
const SALT: &[u8] = b"quorate group configuration 1";
/// Length of a digest. It only has to tell a few values apart.
const DIGEST_BYTES: usize = 8;

/// Data that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// No known key decrypts it.
    #[error("it was encrypted with another secret or admin token")]
    OtherKey,
    /// Its format is newer than this build.
    #[error("it was written by a newer version of Quorate")]
    Newer,
}

/// Derives the key for one purpose. Knowing it reveals nothing about `secret`, or about the other keys.
pub(super) fn derive(secret: &[u8], purpose: &str) -> Key {
    let (secret, mut key) = (Salt::new(HKDF_SHA256, SALT).extract(secret), Key::default());
    secret
        .expand(&[purpose.as_bytes()], HKDF_SHA256)
        .and_then(|bytes| bytes.fill(&mut key))
        .expect("one block of the hash is enough for a key");
    key
}

/// The key of the configuration in backups, on the way to edge caches, and in a group without data keys.
pub(super) fn key_of(token: &str) -> Key {
    derive(token.as_bytes(), "encryption")
}

/// The key of the backups that a group takes while `master` is the key of its admin token.
pub(super) fn backup_key(master: &Key) -> String {
    hex::encode(derive(master, "archive"))
}

/// The key of the backups that a group with this admin token takes.
pub fn backup_key_of(token: &str) -> String {
    backup_key(&key_of(token))
}

/// A digest of `value` that members can compare, and that reveals nothing without the `secret`.
pub(super) fn digest(secret: &[u8], value: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &derive(secret, "digests"));
    hex::encode(&hmac::sign(&key, value.as_bytes()).as_ref()[..DIGEST_BYTES])
}

fn cipher(key: &Key) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key).expect("the key has the algorithm's length"))
}

pub(super) fn seal(key: &Key, mut bytes: Vec<u8>) -> Vec<u8> {
    let nonce: [u8; NONCE_LEN] = rand::random();
    cipher(key)
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut bytes)
        .expect("a configuration is far shorter than the longest message");
    [&[FORMAT], &nonce[..], &bytes].concat()
}

/// Gives an encrypted configuration this label, unencrypted.
pub fn with_label(sealed: &[u8], label: &Label) -> Vec<u8> {
    let text = serde_json::json!(label).to_string();
    [&[FORMAT_WITH_RULES], text.as_bytes(), &[0], split_label(sealed).1].concat()
}

/// The label of an encrypted configuration; `None` if nothing is known to have protected the backup's data.
pub fn label_of(sealed: &[u8]) -> Option<Label> {
    let text = String::from_utf8_lossy(split_label(sealed).0);
    match *sealed.first()? {
        FORMAT_RESTRICTED | FORMAT_LABELLED | FORMAT_DETAILED => Some(Label::of_lines(&text)),
        FORMAT_WITH_RULES => Some(serde_json::from_str(&text).unwrap_or_else(|_| Label::unnamed())),
        _ => None,
    }
}

/// Whether there is a configuration besides the label. An etcd snapshot has none.
pub fn has_config(sealed: &[u8]) -> bool {
    !split_label(sealed).1.is_empty()
}

fn split_label(bytes: &[u8]) -> (&[u8], &[u8]) {
    match (bytes, bytes.iter().position(|byte| *byte == 0)) {
        ([FORMAT_LABELLED..=FORMAT_WITH_RULES, ..], Some(end)) => (&bytes[1..end], &bytes[end + 1..]),
        _ => (&[], bytes),
    }
}

/// Decrypts with the first of `keys` that fits.
pub(super) fn open(keys: &[Key], bytes: &[u8]) -> Result<Vec<u8>, Unreadable> {
    let [FORMAT | FORMAT_RESTRICTED, sealed @ ..] = split_label(bytes).1 else {
        return Err(Unreadable::Newer);
    };
    let (nonce, sealed) = sealed.split_first_chunk().ok_or(Unreadable::OtherKey)?;
    let open = |key| {
        let mut opened = sealed.to_vec();
        let opened =
            cipher(key).open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut opened);
        Some(opened.ok()?.to_vec())
    };
    keys.iter().find_map(open).ok_or(Unreadable::OtherKey)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configuration_of_each_format_opens_and_names_its_rules_without_the_key() {
        let (key, mut label) = ([7; 32], Label::default());
        let plain = seal(&key, b"options".to_vec());
        label.required.insert("a".to_owned());
        let stored = [
            &b"\x05"[..],
            br#"{"formerRules":[],"required":["a"],"rules":null}"#,
            &[0],
            &plain,
        ]
        .concat();
        assert_eq!(label_of(&with_label(&plain, &label)), label_of(&stored));
        for (bytes, label) in [
            ([&[2], &plain[1..]].concat(), Some(Label::unnamed())),
            ([&b"\x03`a`\0"[..], &plain].concat(), Some(label.clone())),
            (
                [&b"\x04{\"name\":\"`a`\"}\0"[..], &plain].concat(),
                Some(label.clone()),
            ),
            (stored, Some(label)),
            (plain, None),
        ] {
            assert_eq!(
                (open(&[key], &bytes).unwrap(), label_of(&bytes)),
                (b"options".to_vec(), label)
            );
        }
    }

    #[test]
    fn stored_configuration_opens_only_with_its_token() {
        let sealed = hex::decode("01070707070707070707070707e41653ee18a7d42a95f2ff8316bba543c5ce80cd53ec246f0e0b36454e701f2b257fc349598bac31332ca87d4677c1e0231f43ba412147f6b598d10113a65966eb093c658d2112583f6528d31eebb06db91782a00b3ebc1580f3557d03562f48b4bd30458476283b56bfdc2be96308185016e247c872787190a0f873cbbac7451228f5643a120bcb3890815926cdb8fa7c868e5027bc3174f2").unwrap();
        let opened = String::from_utf8(open(&[key_of("token")], &sealed).unwrap()).unwrap();
        assert!(opened.contains(r#""service.tokensFile":"hush""#), "{opened}");
        assert_eq!(open(&[key_of("other")], &sealed), Err(Unreadable::OtherKey));
    }
}

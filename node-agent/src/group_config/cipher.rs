//! Encrypts versions of the group's configuration, which hold tokens, passwords and private keys.
//!
//! ```text
//! | format = 1 | nonce, 12 bytes | JSON of `Version`, encrypted with ChaCha20-Poly1305 | tag, 16 bytes |
//! ```
//!
//! The key is derived from the admin token, which every member has in a file and which is never in the log.

use operator_api::config::group::GroupConfig;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};
use ring::hmac;
use serde::{Deserialize, Serialize};

/// The file, beside the admin token's, that keeps the token from before the last rotation of the group's secret.
pub(crate) const FORMER_TOKEN_FILE: &str = "former-token";

const FORMAT: u8 = 1;
/// HKDF salt, which separates these keys from other uses of the token. Stored configurations depend on it.
const SALT: &[u8] = b"quorate group configuration 1";
/// Length of an option's digest. It only has to tell a few values apart.
const DIGEST_BYTES: usize = 8;

/// The content of one version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Version {
    /// `None` makes members run from their own files.
    pub(super) config: Option<GroupConfig>,
    pub(super) comment: String,
    /// The options that differ from the version before.
    pub(super) changed: Vec<String>,
}

/// A version that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unreadable {
    #[error("it was encrypted with another secret or admin token")]
    OtherKey,
    #[error("it was written by a newer version of Quorate")]
    Newer,
}

/// The keys of one admin token.
pub(super) struct Cipher {
    key: LessSafeKey,
    digests: hmac::Key,
}

impl Cipher {
    pub(super) fn new(token: &str) -> Self {
        let secret: Prk = Salt::new(HKDF_SHA256, SALT).extract(token.as_bytes());
        let short = "one block of the hash is enough for a key";
        let key: UnboundKey = secret
            .expand(&[b"encryption"], &CHACHA20_POLY1305)
            .expect(short)
            .into();
        Self {
            key: LessSafeKey::new(key),
            digests: secret
                .expand(&[b"digests"], hmac::HMAC_SHA256)
                .expect(short)
                .into(),
        }
    }

    pub(super) fn seal(&self, version: &Version) -> Vec<u8> {
        self.seal_with(version, rand::random())
    }

    fn seal_with(&self, version: &Version, nonce: [u8; NONCE_LEN]) -> Vec<u8> {
        let mut sealed = serde_json::to_vec(version).expect("a configuration is JSON");
        self.key
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut sealed)
            .expect("a configuration is far shorter than the longest message");
        [&[FORMAT], &nonce[..], &sealed].concat()
    }

    pub(super) fn open(&self, bytes: &[u8]) -> Result<Version, Unreadable> {
        let sealed = bytes.strip_prefix(&[FORMAT]).ok_or(Unreadable::Newer)?;
        let (nonce, sealed) = sealed.split_first_chunk().ok_or(Unreadable::OtherKey)?;
        let mut opened = sealed.to_vec();
        let opened = self
            .key
            .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut opened);
        serde_json::from_slice(opened.map_err(|_| Unreadable::OtherKey)?).map_err(|_| Unreadable::Newer)
    }

    /// A digest of an option's value that members can compare, and that reveals nothing without the token.
    pub(super) fn digest(&self, value: &str) -> String {
        hex::encode(&hmac::sign(&self.digests, value.as_bytes()).as_ref()[..DIGEST_BYTES])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version() -> Version {
        let mut config = GroupConfig::default();
        config.store("service.tokensFile", "hush".to_owned());
        Version {
            config: Some(config),
            ..Version::default()
        }
    }

    #[test]
    fn a_version_has_these_bytes_and_opens_only_with_its_token() {
        let sealed = Cipher::new("token").seal_with(&version(), [7; NONCE_LEN]);
        expect_test::expect!["01070707070707070707070707e41653ee18a7d42a95f2ff8316bba543c5ce80cd53ec246f0e0b36454e701f2b257fc349598bac31332ca87d4677c1e0231f43ba412147f6b598d10113a65966eb093c658d2112583f6528d31eebb06db91782a00b3ebc1580f3557d03562f48b4bd30458476283b56bfdc2be96308185016e247c872787190a0f873cbbac7451228f5643a120bcb3890815926cdb8fa7c868e5027bc3174f2"].assert_eq(&hex::encode(&sealed));
        assert_eq!(Cipher::new("token").open(&sealed), Ok(version()));
        assert_eq!(Cipher::new("other").open(&sealed), Err(Unreadable::OtherKey));
    }
}

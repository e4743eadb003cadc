//! Users' tokens with an expiry. Pure.
//!
//! ```text
//! "qx1." base64url( public key, 32 bytes | expiry in Unix milliseconds, u64 big-endian | Ed25519 signature, 64 bytes )
//! ```
//!
//! The signing key is derived from the password, and the store holds only a digest of the public key. So every member and
//! edge cache can verify a token, only the first login writes, and a backup contains no credential.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use sha2::{Digest as _, Sha256};

const PREFIX: &str = "qx1.";
/// The first bytes of a public key's digest. They tell it from the digest of a token that never expires.
const TAG: [u8; 8] = *b"expiring";

/// Issues the tokens of one user.
pub(crate) struct Signer(Ed25519KeyPair);

impl Signer {
    /// Derives the key from a secret that only the password yields.
    pub(crate) fn new(secret: &str) -> Self {
        let seed = Sha256::new()
            .chain_update("quorate kv signer\0")
            .chain_update(secret)
            .finalize();
        Self(Ed25519KeyPair::from_seed_unchecked(&seed).expect("any 32 bytes are a seed"))
    }

    /// What the store records for all tokens of this signer.
    pub(crate) fn digest(&self) -> [u8; 32] {
        digest(self.0.public_key().as_ref())
    }

    pub(crate) fn token(&self, expires_ms: u64) -> String {
        let expiry = expires_ms.to_be_bytes();
        let parts = [
            self.0.public_key().as_ref(),
            &expiry,
            self.0.sign(&expiry).as_ref(),
        ]
        .concat();
        format!("{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(parts))
    }
}

/// The digest of a token's signer, and its expiry; `None` for any other or altered token.
pub(super) fn verify(token: &[u8]) -> Option<([u8; 32], u64)> {
    let bytes = BASE64_URL_SAFE_NO_PAD
        .decode(token.strip_prefix(PREFIX.as_bytes())?)
        .ok()?;
    let (key, rest) = bytes.split_first_chunk::<32>()?;
    let (expiry, signature) = rest.split_first_chunk()?;
    UnparsedPublicKey::new(&ED25519, key)
        .verify(expiry, signature)
        .ok()?;
    Some((digest(key), u64::from_be_bytes(*expiry)))
}

pub(super) fn is_of_signer(digest: &[u8; 32]) -> bool {
    digest.starts_with(&TAG)
}

fn digest(public_key: &[u8]) -> [u8; 32] {
    let mut digest: [u8; 32] = Sha256::digest(public_key).into();
    digest[..TAG.len()].copy_from_slice(&TAG);
    digest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_with_any_altered_character_is_invalid() {
        let signer = Signer::new("secret");
        let token = signer.token(7).into_bytes();
        assert_eq!(verify(&token), Some((signer.digest(), 7)));
        assert_ne!(signer.digest(), Signer::new("other").digest());
        for place in 0..token.len() {
            let mut altered = token.clone();
            altered[place] = if token[place] == b'A' { b'B' } else { b'A' };
            assert_eq!(verify(&altered), None, "{place}");
        }
    }
}

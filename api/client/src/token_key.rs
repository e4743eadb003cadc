//! The TLS key by which a member proves that it knows the client's admin token, before the client sends that token. So
//! the admin port needs no CA, and the proof also holds through a port forward.

use ring::digest::{SHA256, digest};
use ring::hmac;
use ring::signature::{Ed25519KeyPair, KeyPair as _};

/// The PKCS #8 prefix of a 32-byte Ed25519 key (RFC 8410 §7).
const ED25519_PKCS8: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Derives a key and its name from a token. Members and clients of all versions must derive the same.
#[derive(Debug, Clone)]
pub struct TokenKey(hmac::Key);

impl TokenKey {
    /// The key of a token.
    #[must_use]
    pub fn of_token(token: &[u8]) -> Self {
        Self::of_sha256(digest(&SHA256, token).as_ref())
    }

    /// The key of the token with this SHA-256 digest.
    #[must_use]
    pub fn of_sha256(digest: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, digest))
    }

    /// The server name (SNI) by which a client asks for this key.
    #[must_use]
    pub fn server_name(&self) -> String {
        format!(
            "{}.admin.quorate",
            hex::encode(&hmac::sign(&self.0, b"admin TLS name").as_ref()[..16])
        )
    }

    /// The private key, in PKCS #8.
    #[must_use]
    pub fn private_key(&self) -> Vec<u8> {
        [ED25519_PKCS8, hmac::sign(&self.0, b"admin TLS key").as_ref()].concat()
    }

    /// Signs a pass to the status page, in hexadecimal.
    #[must_use]
    pub fn sign_pass(&self, claims: &str) -> String {
        hex::encode(hmac::sign(&self.0, format!("status page {claims}").as_bytes()))
    }

    pub(crate) fn public_key(&self) -> Vec<u8> {
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&self.private_key());
        pair.expect("any 32 bytes are a key")
            .public_key()
            .as_ref()
            .to_vec()
    }
}

//! The token table, which has digests in place of secrets. Requests are checked against it, and members send it to edge
//! caches. Pure.

use std::sync::Arc;

use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, HeaderMap};
use kv_api::Refusal;
use kv_core::Owner;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::{Grant, Level, Rights, SCHEME};

/// The SHA-256 digest of a token. It identifies the token, but client ports do not accept it as a credential.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenDigest(pub(crate) [u8; 32]);

impl TokenDigest {
    pub(crate) fn of(token: &[u8]) -> Self {
        // The fixed prefix keeps this digest distinct from hashes that other software computes of the same secret
        // (domain separation).
        let hash = Sha256::new().chain_update("quorate kv token\0");
        Self(hash.chain_update(token).finalize().into())
    }

    /// Compares in constant time.
    pub(super) fn is(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl std::fmt::Debug for TokenDigest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TokenDigest")
    }
}

/// The credential that a client presented.
#[derive(Debug, Clone)]
pub enum Credential {
    /// A bearer token, as its digest.
    Token(TokenDigest),
    /// A user's token with an expiry, as the digest of its signer and a time in Unix milliseconds.
    Expiring(TokenDigest, u64),
    /// The common name of a verified client certificate. It has the rights of the first token of that name.
    Certificate(Arc<str>),
}

impl Credential {
    /// The bearer token in a request's headers, if there is one.
    pub(crate) fn bearer(headers: &HeaderMap) -> Option<Self> {
        let (scheme, rest) = headers
            .get(AUTHORIZATION)?
            .as_bytes()
            .split_at_checked(SCHEME.len())?;
        // RFC 9110 §11.1: the scheme's name is case-insensitive.
        if !scheme.eq_ignore_ascii_case(SCHEME.as_bytes()) {
            return None;
        }
        let token = rest.strip_prefix(b" ")?;
        Some(match super::expiring::verify(token) {
            Some((signer, expires_ms)) => Self::Expiring(TokenDigest(signer), expires_ms),
            None => Self::Token(TokenDigest::of(token)),
        })
    }
}

/// One entry of the tokens file. Edge caches receive and store this format, so it must stay compatible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TokenRule {
    pub(super) name: String,
    pub(super) digest: TokenDigest,
    pub(super) access: Level,
    pub(super) prefix: Arc<str>,
    /// Derived from `name`.
    pub(super) owner: Owner,
}

/// The entries of a tokens file in their order, with digests in place of the tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenTable(pub(super) Vec<TokenRule>);

impl TokenTable {
    /// The number of entries.
    pub(crate) const fn count(&self) -> usize {
        self.0.len()
    }

    /// The digest of a credential's token; `None` for a certificate whose name matches no token.
    pub(crate) fn digest_of(&self, credential: &Credential) -> Option<TokenDigest> {
        match credential {
            Credential::Token(digest) | Credential::Expiring(digest, _) => Some(*digest),
            Credential::Certificate(name) => self
                .0
                .iter()
                .find(|rule| rule.name == **name)
                .map(|rule| rule.digest),
        }
    }

    /// The rights of a credential. A missing or unknown one is refused with 401.
    pub(crate) fn grant(&self, credential: Option<&Credential>) -> Result<Grant, Refusal> {
        let unauthorized = |sentence| Refusal::new(StatusCode::UNAUTHORIZED, sentence);
        let credential = credential
            .ok_or_else(|| unauthorized("this store requires a token: send `Authorization: Bearer TOKEN`"))?;
        let granted = self
            .digest_of(credential)
            .and_then(|digest| self.granted(&digest));
        Ok(Grant {
            granted: Some(granted.ok_or_else(|| unauthorized("the token is not valid for this store"))?),
            ..Grant::unrestricted(Some(credential))
        })
    }

    /// The rights of each token of an owner.
    pub(super) fn rights_of(&self, owner: Owner) -> impl Iterator<Item = Rights> {
        let named = self.0.iter().filter(move |rule| rule.owner == owner);
        named.filter_map(|rule| self.granted(&rule.digest))
    }

    fn granted(&self, digest: &TokenDigest) -> Option<Rights> {
        // All entries are compared, so that the timing reveals nothing about them.
        let granting: Vec<_> = self.0.iter().filter(|rule| rule.digest.is(digest)).collect();
        let first = granting.first()?;
        let entries = granting.iter().map(|rule| (rule.access, &*rule.prefix));
        Some(Rights::of_token(&first.name, first.owner, entries))
    }
}

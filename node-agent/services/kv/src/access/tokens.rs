//! The tokens file, and how a request's token is looked up in it. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use kv_api::Refusal;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::{Grant, Granted, Level, SCHEME};
use crate::state::Owner;

/// The SHA-256 digest of a token. It identifies the token, and no client port accepts it in the token's place.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TokenDigest([u8; 32]);

impl TokenDigest {
    fn of(token: &[u8]) -> Self {
        // The label keeps these digests apart from those that other software makes of the same secret.
        let hash = Sha256::new().chain_update("quorate kv token\0");
        Self(hash.chain_update(token).finalize().into())
    }

    /// The digest of the bearer token in a request's headers; none if they have none.
    pub(crate) fn carried(headers: &HeaderMap) -> Option<Self> {
        headers.get(AUTHORIZATION).and_then(carried).map(Self::of)
    }

    /// Compares in constant time.
    fn is(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl std::fmt::Debug for TokenDigest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TokenDigest")
    }
}

/// The tokens file.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    tokens: Vec<Entry>,
}

/// One grant. A token that has several stands in several entries.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Entry {
    /// Name of the token in answers and logs.
    name: String,
    token: String,
    access: Level,
    /// How the names begin that the token may be used for; empty for all names.
    #[serde(default)]
    prefix: Arc<str>,
    /// The owner of numbered requests that carry the token. It follows from the name.
    #[serde(skip)]
    owner: Owner,
    #[serde(skip)]
    digest: TokenDigest,
}

impl std::fmt::Debug for Entry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The token is a secret and is never shown.
        write!(f, "{} {:?} {:?}", self.name, self.access, self.prefix)
    }
}

/// The tokens that are in force.
#[derive(Debug, Clone)]
pub struct Tokens {
    entries: Vec<Entry>,
}

impl Tokens {
    /// Reads the tokens file. The error says what is wrong, and never what a token is.
    ///
    /// # Errors
    /// When the file is malformed, or a token in it is too short, too long, or cannot be sent in a header.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        // serde_json's own message would quote a value of the wrong type, and that may be a secret.
        let mut file: File = serde_json::from_slice(bytes).map_err(|error| {
            format!(
                "line {}, column {}: expected {{\"tokens\":[{{\"name\":…,\"token\":…,\"access\":\"read|write|admin\",\
                 \"prefix\":…}}]}} and nothing else",
                error.line(),
                error.column()
            )
        })?;
        if file.tokens.len() > TOKENS_MAX {
            return Err(format!(
                "there are {} tokens: at most {TOKENS_MAX} are allowed",
                file.tokens.len()
            ));
        }
        for (number, entry) in file.tokens.iter_mut().enumerate() {
            let number = number + 1;
            if entry.name.is_empty() {
                return Err(format!("token {number} has no name"));
            }
            let is_sendable = entry.token.bytes().all(|byte| byte.is_ascii_graphic());
            if !is_sendable || !(TOKEN_BYTES_MIN..=TOKEN_BYTES_MAX).contains(&entry.token.len()) {
                return Err(format!(
                    "token {number} (`{}`) must have {TOKEN_BYTES_MIN} to {TOKEN_BYTES_MAX} visible ASCII characters",
                    entry.name.escape_debug()
                ));
            }
            entry.owner = Owner::of(&entry.name);
            entry.digest = TokenDigest::of(entry.token.as_bytes());
        }
        Ok(Self { entries: file.tokens })
    }

    /// How many grants there are.
    #[must_use]
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// The names of the tokens.
    #[must_use]
    pub fn names(&self) -> BTreeSet<String> {
        self.entries.iter().map(|entry| entry.name.clone()).collect()
    }

    /// The levels and prefixes that the tokens of this name grant.
    #[must_use]
    pub fn rules(&self, name: &str) -> Vec<(Level, Arc<str>)> {
        let named = self.entries.iter().filter(|entry| entry.name == name);
        named.map(|entry| (entry.access, entry.prefix.clone())).collect()
    }

    /// The header with which a client of this name shows its token, the first one of the file; none if nobody has the name.
    #[must_use]
    pub fn header_of(&self, name: &str) -> Option<HeaderValue> {
        let entry = self.entries.iter().find(|entry| entry.name == name)?;
        let mut header = HeaderValue::from_str(&format!("{SCHEME} {}", entry.token)).ok()?;
        header.set_sensitive(true);
        Some(header)
    }

    /// Whether there is such a token of this name. All tokens are compared, each in constant time.
    #[must_use]
    pub fn has(&self, name: &str, token: &str) -> bool {
        let mut found = false;
        for entry in &self.entries {
            let is_same = bool::from(entry.token.as_bytes().ct_eq(token.as_bytes()));
            found |= is_same && entry.name == name;
        }
        found
    }

    /// What the token in a request's header grants. All tokens are compared, each in constant time.
    ///
    /// # Errors
    /// When the request carries no token, or an unknown one.
    pub fn grant(&self, headers: &HeaderMap) -> Result<Grant, Refusal> {
        self.grant_to(TokenDigest::carried(headers))
    }

    /// What the token with this digest grants.
    pub(crate) fn grant_to(&self, credential: Option<TokenDigest>) -> Result<Grant, Refusal> {
        let digest = credential
            .ok_or_else(|| unauthorized("this store asks for a token: send `Authorization: Bearer TOKEN`"))?;
        // All are compared, so that the time this takes tells nothing about them.
        let same = |entry: &&Entry| entry.digest.is(&digest);
        let granting: Vec<_> = self.entries.iter().filter(same).collect();
        let Some(first) = granting.first() else {
            return Err(unauthorized("this store knows no such token"));
        };
        let rules = granting.iter();
        let granted = Granted {
            name: first.name.clone(),
            owner: first.owner,
            rules: rules.map(|entry| (entry.access, entry.prefix.clone())).collect(),
        };
        Ok(Grant {
            granted: Some(granted),
            credential,
            authorization: None,
        })
    }
}

fn carried(header: &HeaderValue) -> Option<&[u8]> {
    let (scheme, rest) = header.as_bytes().split_at_checked(SCHEME.len())?;
    // RFC 9110 §11.1: the scheme's name is case-insensitive.
    if !scheme.eq_ignore_ascii_case(SCHEME.as_bytes()) {
        return None;
    }
    rest.strip_prefix(b" ")
}

fn unauthorized(sentence: &str) -> Refusal {
    Refusal::new(StatusCode::UNAUTHORIZED, sentence)
}

/// A limit, because the token of each request is compared with all tokens.
const TOKENS_MAX: usize = 1000;

/// As many characters as 96 bits have in base64: nobody guesses such a token.
const TOKEN_BYTES_MIN: usize = 16;
/// Well below what a header may hold.
const TOKEN_BYTES_MAX: usize = 1024;

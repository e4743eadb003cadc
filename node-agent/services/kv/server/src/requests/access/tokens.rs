//! Parses the tokens file. Pure.

use std::collections::BTreeSet;
use std::sync::Arc;

use hyper::header::HeaderMap;
use kv_api::Refusal;
use kv_core::Owner;
use serde::Deserialize;

use super::table::{Credential, TokenDigest, TokenRule, TokenTable};
use super::{Grant, Level};

/// The JSON structure of the tokens file.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct TokensFile {
    tokens: Vec<TokenEntry>,
}

/// One rule. A token with several rules appears in several entries.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct TokenEntry {
    /// The token's name, for error messages and logs.
    name: String,
    token: String,
    access: Level,
    /// Key prefix that the token may access; empty for all keys.
    #[serde(default)]
    prefix: Arc<str>,
}

impl std::fmt::Debug for TokenEntry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The token is a secret and is never shown.
        write!(f, "{} {:?} {:?}", self.name, self.access, self.prefix)
    }
}

/// A parsed tokens file.
#[derive(Debug, Clone)]
pub struct Tokens {
    entries: Vec<TokenEntry>,
    table: TokenTable,
}

impl Tokens {
    /// Parses a tokens file. The error message never contains a token.
    ///
    /// # Errors
    /// When the file is malformed, or a token in it is too short, too long, or cannot be sent in a header.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        // serde_json's own message would quote a value of the wrong type, and that may be a secret.
        let file: TokensFile = serde_json::from_slice(bytes).map_err(|error| {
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
        for (number, entry) in file.tokens.iter().enumerate() {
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
        }
        let rule = |entry: &TokenEntry| TokenRule {
            name: entry.name.clone(),
            digest: TokenDigest::of(entry.token.as_bytes()),
            access: entry.access,
            prefix: entry.prefix.clone(),
            owner: Owner::of(&entry.name),
        };
        Ok(Self {
            table: TokenTable(file.tokens.iter().map(rule).collect()),
            entries: file.tokens,
        })
    }

    /// The number of entries in the file.
    #[must_use]
    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// The names of the tokens.
    #[must_use]
    pub fn names(&self) -> BTreeSet<String> {
        self.entries.iter().map(|entry| entry.name.clone()).collect()
    }

    /// The permissions of the tokens with this name.
    #[must_use]
    pub fn role(&self, name: &str) -> Vec<kv_core::auth::Permission> {
        let named = self.entries.iter().filter(|entry| entry.name == name);
        named.map(|entry| entry.access.on(&entry.prefix)).collect()
    }

    /// Whether `token` is a token with this name. All tokens are compared, each in constant time.
    #[must_use]
    pub fn has(&self, name: &str, token: &str) -> bool {
        let (digest, mut found) = (TokenDigest::of(token.as_bytes()), false);
        for rule in &self.table.0 {
            found |= rule.digest.is(&digest) && rule.name == name;
        }
        found
    }

    /// The rights of the token in a request's headers. All tokens are compared, each in constant time.
    ///
    /// # Errors
    /// When the request carries no token, or an unknown one.
    pub fn grant(&self, headers: &HeaderMap) -> Result<Grant, Refusal> {
        self.table.grant(Credential::bearer(headers).as_ref())
    }

    /// The same entries without their secrets.
    pub(crate) const fn table(&self) -> &TokenTable {
        &self.table
    }
}

/// Maximum number of entries. Each request's token is compared with all of them.
const TOKENS_MAX: usize = 1000;

/// Minimum token length: 96 bits in base64, which is too long to guess.
const TOKEN_BYTES_MIN: usize = 16;
/// Maximum token length, well below the size limit for headers.
const TOKEN_BYTES_MAX: usize = 1024;

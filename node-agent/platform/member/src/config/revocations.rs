//! The record of a store's revoked tokens.
//!
//! A token that leaves the tokens file is revoked for good. Each version inherits the record, so an old file or a rollback
//! may list such a token again, but the store does not get it.

use std::collections::BTreeSet;

use operator_api::config::KV_USER_PREFIX;
use operator_api::config::group::GroupConfig;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::config::credentials::entries;
use crate::config::effects::TOKENS;

/// The record forgets the oldest beyond this number, because each version holds a copy of it.
const TOKENS_MAX: usize = 4096;
/// Length of a digest in bytes. Two tokens would share one by chance once in 2^64 pairs.
const DIGEST_BYTES: usize = 8;

/// The digests of the revoked tokens, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Revoked(Vec<String>);

impl Revoked {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records the tokens that a change removes.
    pub(super) fn note(&mut self, before: &GroupConfig, after: &GroupConfig) {
        let [listed, kept] = [before, after].map(digests);
        // A file that brings a revoked token back is outdated, so the tokens that it lacks are only newer than it. A dropped
        // file revokes nothing either.
        let is_outdated = kept.difference(&listed).any(|digest| self.0.contains(digest));
        if is_outdated || !after.files.contains_key(TOKENS) {
            return;
        }
        let new = listed.difference(&kept).filter(|digest| !self.0.contains(digest));
        let new = Vec::from_iter(new.cloned());
        self.0.extend(new);
        self.0.drain(..self.0.len().saturating_sub(TOKENS_MAX));
    }

    /// Removes the revoked tokens from `config`, and returns their names.
    pub(super) fn enforce(&self, config: &mut GroupConfig) -> BTreeSet<String> {
        let is_revoked = |entry: &Value| digest(entry).is_some_and(|digest| self.0.contains(&digest));
        let (revoked, valid): (Vec<_>, Vec<_>) = entries(config, TOKENS).into_iter().partition(is_revoked);
        if !revoked.is_empty() {
            config.store(TOKENS, json!({"tokens": valid}).to_string());
        }
        let names = revoked.iter().filter_map(|entry| entry["name"].as_str());
        names.map(base::printable).collect()
    }
}

fn digests(config: &GroupConfig) -> BTreeSet<String> {
    let mut entries = entries(config, TOKENS);
    // The operator makes these again, and leaves one out while its grants are not allowed.
    let is_of_operator = |entry: &Value| {
        entry["name"]
            .as_str()
            .is_some_and(|name| name.starts_with(KV_USER_PREFIX))
    };
    entries.retain(|entry| !(config.is_managed && is_of_operator(entry)));
    entries.iter().filter_map(digest).collect()
}

fn digest(entry: &Value) -> Option<String> {
    Some(hex::encode(
        &Sha256::digest(entry["token"].as_str()?)[..DIGEST_BYTES],
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 3] = ["a", "b", "c"];

    /// A file with the tokens whose bits are set in `set`.
    fn file(set: usize) -> GroupConfig {
        let listed = (0..NAMES.len()).filter(|bit| set >> bit & 1 == 1);
        let entries = Vec::from_iter(listed.map(|bit| json!({"name": NAMES[bit], "token": NAMES[bit]})));
        let mut config = GroupConfig::default();
        config.store(TOKENS, json!({"tokens": entries}).to_string());
        config
    }

    #[test]
    fn in_every_sequence_of_four_files_exactly_the_listed_tokens_that_were_never_revoked_are_valid() {
        for sequence in 0..8_usize.pow(4) {
            let (mut record, mut listed, mut revoked) = (Revoked::default(), 0, 0);
            for next in (0..4).map(|step| sequence >> (3 * step) & 7) {
                record.note(&file(listed), &file(next));
                if next & !listed & revoked == 0 {
                    revoked |= listed & !next;
                }
                listed = next;
                let mut in_force = file(listed);
                record.enforce(&mut in_force);
                assert_eq!(in_force, file(listed & !revoked), "{sequence:o}");
            }
        }
    }

    #[test]
    fn store_that_drops_its_file_can_take_it_back() {
        let mut record = Revoked::default();
        record.note(&file(7), &GroupConfig::default());
        assert!(record.enforce(&mut file(7)).is_empty());
    }
}

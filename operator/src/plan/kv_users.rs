//! The passwords of `KvUser`s, and their entries in a store's tokens file. Pure.

use operator_api::config::KV_USER_PREFIX;
use operator_api::resources::{KvAccess, KvGrant, KvUserSpec};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Maximum number of entries that members accept in a tokens file.
const ENTRIES_MAX: usize = 1000;

/// A user's passwords.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Credentials {
    pub password: String,
    /// The password before the last rotation, while it is still valid.
    pub previous: Option<String>,
    /// The value of `spec.rotation` that `password` was made for.
    pub rotation: i32,
    /// Its value before that. Returning to it is a revert, and no further rotation.
    pub former_rotation: i32,
    /// When `password` was made, in Unix seconds.
    pub rotated_at: i64,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Credentials of rotation {}", self.rotation)
    }
}

/// A tokens file, whose entries the members check.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TokensFile {
    tokens: Vec<Value>,
}

/// The name of the tokens of the user with this name, which is also its user name for etcd's clients.
pub(crate) fn token_name(user: &str) -> String {
    format!("{KV_USER_PREFIX}{user}")
}

/// The credentials that a user should have at `now`, in Unix seconds. `fresh` makes a password.
pub(crate) fn credentials(
    found: Option<Credentials>,
    spec: &KvUserSpec,
    now: i64,
    fresh: impl FnOnce() -> String,
) -> Credentials {
    let mut next = match found {
        Some(found) if found.rotation == spec.rotation => found,
        // A revert keeps the passwords. It is recorded, so that the next raise rotates.
        Some(found) if found.former_rotation == spec.rotation => Credentials {
            rotation: spec.rotation,
            ..found
        },
        found => Credentials {
            password: fresh(),
            former_rotation: found.as_ref().map_or(spec.rotation, |found| found.rotation),
            previous: found.map(|found| found.password),
            rotation: spec.rotation,
            rotated_at: now,
        },
    };
    next.previous
        .take_if(|_| now.saturating_sub(next.rotated_at) >= spec.overlap_seconds.into());
    next
}

/// Whether a store with these `allowedGrants` may give this grant.
pub(crate) fn is_allowed(grant: &KvGrant, allowed: &[KvGrant]) -> bool {
    let covers =
        |most: &KvGrant| grant.prefix.starts_with(&most.prefix) && grant.access as u8 <= most.access as u8;
    allowed.is_empty() || allowed.iter().any(covers)
}

impl TokensFile {
    /// `None` if the text is no tokens file.
    pub(crate) fn read(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    pub(crate) fn text(&self) -> String {
        json!(self).to_string()
    }

    /// Splits the entries into those of an administrator and those of users.
    pub(crate) fn split(self) -> (Self, Self) {
        let is_of_user = |entry: &Value| {
            entry["name"]
                .as_str()
                .is_some_and(|name| name.starts_with(KV_USER_PREFIX))
        };
        let (of_users, own) = self.tokens.into_iter().partition(is_of_user);
        (Self { tokens: own }, Self { tokens: of_users })
    }

    /// The entries of one user.
    pub(crate) fn only(&self, user: &str) -> Self {
        let name = token_name(user);
        Self {
            tokens: self
                .tokens
                .iter()
                .filter(|entry| entry["name"] == name)
                .cloned()
                .collect(),
        }
    }

    /// One entry for each grant and each valid password of a user.
    pub(crate) fn of_user(user: &str, spec: &KvUserSpec, credentials: &Credentials) -> Self {
        let passwords = [&credentials.password].into_iter().chain(&credentials.previous);
        let tokens = passwords.flat_map(|token| {
            spec.grants.iter().map(move |grant| {
                let access = match grant.access {
                    KvAccess::Read => "read",
                    KvAccess::Write => "write",
                    KvAccess::Admin => "admin",
                };
                json!({"name": token_name(user), "token": token, "access": access, "prefix": grant.prefix})
            })
        });
        Self {
            tokens: tokens.collect(),
        }
    }

    /// Adds entries that the group has accepted before, unless this file has their names.
    pub(crate) fn append(&mut self, mut kept: Self) {
        kept.tokens
            .retain(|entry| self.tokens.iter().all(|own| own["name"] != entry["name"]));
        self.tokens.append(&mut kept.tokens);
    }

    /// Adds a user's entries. The error is a condition's reason and message.
    pub(crate) fn add(&mut self, entries: &Self) -> Result<(), (&'static str, String)> {
        let name = entries.tokens.first().map(|entry| &entry["name"]);
        if let Some(taken) = self.tokens.iter().find(|entry| Some(&entry["name"]) == name) {
            return Err((
                "NameTaken",
                format!("the store's tokens file has the name {} already", taken["name"]),
            ));
        }
        if self.tokens.len() + entries.tokens.len() > ENTRIES_MAX {
            let why = format!(
                "a store has at most {ENTRIES_MAX} grants, and those of a user count twice during a rotation"
            );
            return Err(("TooManyGrants", why));
        }
        self.tokens.extend_from_slice(&entries.tokens);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(rotation: i32) -> KvUserSpec {
        let grants = json!([{"prefix": "a/", "access": "Write"}]);
        serde_json::from_value(
            json!({"cluster": {"name": "s"}, "grants": grants, "rotation": rotation, "overlapSeconds": 60}),
        )
        .unwrap()
    }

    #[test]
    fn former_password_stays_valid_until_the_overlap_ends() {
        let step =
            |found, rotation, now: i64| credentials(found, &spec(rotation), now, || format!("made at {now}"));
        let first = step(None, 0, 10);
        assert_eq!(step(Some(first.clone()), 0, 500), first);
        let rotated = step(Some(first), 1, 1000);
        assert_eq!(
            (rotated.password.as_str(), rotated.previous.as_deref()),
            ("made at 1000", Some("made at 10"))
        );
        assert_eq!(TokensFile::of_user("app", &spec(1), &rotated).tokens.len(), 2);
        assert_eq!(step(Some(rotated.clone()), 1, 1059), rotated);
        let reverted = step(Some(rotated.clone()), 0, 1059);
        assert_eq!(
            (&reverted.password, &reverted.previous),
            (&rotated.password, &rotated.previous)
        );
        assert_ne!(step(Some(reverted), 1, 1059).password, rotated.password);
        assert_eq!(step(Some(rotated), 1, 1060).previous, None);
        let dropped = step(Some(step(None, 3, 10)), 0, 20);
        assert_eq!(step(Some(dropped.clone()), 3, 30).previous, dropped.previous);
    }

    #[test]
    fn user_takes_neither_a_name_of_the_file_nor_more_room_than_it_has() {
        let entries =
            |user: &str| TokensFile::of_user(user, &spec(0), &credentials(None, &spec(0), 0, String::new));
        let mut file = TokensFile::read(r#"{"tokens": [{"name": "ops"}, {"name": "kvuser/app"}]}"#).unwrap();
        assert_eq!(file.add(&entries("app")).unwrap_err().0, "NameTaken");
        (2..ENTRIES_MAX).for_each(|user| file.add(&entries(&user.to_string())).unwrap());
        assert_eq!(file.add(&entries("last")).unwrap_err().0, "TooManyGrants");
        assert_eq!(file.split().0.text(), r#"{"tokens":[{"name":"ops"}]}"#);
    }

    #[test]
    fn grant_must_lie_within_an_allowed_one() {
        for (prefix, access, expected) in [
            ("a/b", "Read", true),
            ("a/", "Write", true),
            ("a/", "Admin", false),
            ("", "Read", false),
        ] {
            let grant = serde_json::from_value(json!({"prefix": prefix, "access": access})).unwrap();
            assert_eq!(
                is_allowed(&grant, &spec(0).grants),
                expected,
                "{access} on {prefix}"
            );
        }
    }
}

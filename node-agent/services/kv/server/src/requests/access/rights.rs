//! What one client may do. Pure.
//!
//! A token is a user with one role of its own, so [`permits`] decides for both. It stays outside the table of users,
//! because a token and a user may share a name, even `root`.

use std::sync::Arc;

use kv_core::Owner;
use kv_core::auth::{Access, Auth, Need, Permission, permits};
use kv_core::etcd::Span;

use super::Level;

#[derive(Debug, Clone)]
pub(super) struct Rights {
    pub(super) name: String,
    pub(super) owner: Owner,
    /// A token's permissions, each on a prefix.
    role: Vec<Permission>,
    /// Whether a token has `admin` on all keys.
    is_root: bool,
    /// For a user, the users and roles at the time of the authentication.
    pub(super) users: Option<Arc<Auth>>,
}

impl Level {
    /// The permission that an entry of the tokens file gives.
    pub(crate) fn on(self, prefix: &str) -> Permission {
        Permission {
            span: Span::of_prefix(prefix.as_bytes()),
            access: if self == Self::Read {
                Access::Read
            } else {
                Access::ReadWrite
            },
        }
    }
}

impl Rights {
    /// The rights of a token with these entries.
    pub(super) fn of_token<'a>(
        name: &str,
        owner: Owner,
        entries: impl IntoIterator<Item = (Level, &'a str)>,
    ) -> Self {
        let (mut role, mut is_root) = (Vec::new(), false);
        for (level, prefix) in entries {
            role.push(level.on(prefix));
            is_root |= level == Level::Admin && prefix.is_empty();
        }
        Self {
            name: name.to_owned(),
            owner,
            role,
            is_root,
            users: None,
        }
    }

    pub(super) fn of_user(name: &str, users: &Arc<Auth>) -> Self {
        Self {
            users: Some(users.clone()),
            ..Self::of_token(name, Owner::of_user(name), [])
        }
    }

    pub(super) fn permits(&self, need: Need<'_>) -> bool {
        match &self.users {
            Some(users) => users.permits(&self.name, need),
            None => self.is_root || permits(self.role.iter(), need),
        }
    }

    /// Whether the client is a user, or a token with any permission.
    pub(super) const fn has_any(&self) -> bool {
        self.users.is_some() || !self.role.is_empty()
    }

    /// The prefixes of a token's permissions that have this `access`.
    pub(super) fn prefixes(&self, access: Access) -> impl Iterator<Item = &str> {
        let role = self.role.iter().filter(move |one| one.access == access);
        role.filter_map(|one| one.span.key.text())
    }

    /// Leaves a token only what the `other` one may do too.
    pub(super) fn narrow(&mut self, other: &Self) {
        let common = |(one, other): (&Permission, &Permission)| {
            // If one prefix extends the other, both cover only the longer prefix.
            let span = [(one, other), (other, one)]
                .into_iter()
                .find_map(|(long, short)| long.span.key.starts_with(&short.span.key).then_some(&long.span))?;
            let access = if one.access == other.access {
                one.access
            } else {
                Access::Read
            };
            Some(Permission {
                span: span.clone(),
                access,
            })
        };
        let pairs = self
            .role
            .iter()
            .flat_map(|one| other.role.iter().map(move |other| (one, other)));
        self.role = pairs.filter_map(common).collect();
        self.is_root &= other.is_root;
    }
}

#[cfg(test)]
mod tests {
    use kv_core::Key;
    use kv_core::etcd::End;
    use proptest::prelude::*;

    use super::*;

    type Entries = Vec<(Level, String)>;

    fn entries() -> impl Strategy<Value = Entries> {
        let level = prop::sample::select(&[Level::Read, Level::Write, Level::Admin][..]);
        prop::collection::vec((level, "[ab]{0,2}"), 0..4)
    }

    fn token(entries: &Entries) -> Rights {
        Rights::of_token(
            "root",
            Owner::of("root"),
            entries.iter().map(|(level, prefix)| (*level, &**prefix)),
        )
    }

    /// The manual's rule.
    fn has(entries: &Entries, needed: Level, key: &str) -> bool {
        entries
            .iter()
            .any(|(level, prefix)| *level >= needed && key.starts_with(prefix))
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn token_gets_exactly_the_keys_under_the_prefixes_of_both_its_files(
            group in entries(), cache in entries(), from in "[abc]{1,3}", to in "[abc]{1,3}",
        ) {
            let mut rights = token(&group);
            rights.narrow(&token(&cache));
            let both = |level, key: &str| has(&group, level, key) && has(&cache, level, key);
            prop_assert_eq!(rights.permits(Need::Admin), both(Level::Admin, ""));
            let one = Span::one(Key::from(&*from));
            prop_assert_eq!(rights.permits(Need::Read(&one)), both(Level::Read, &from));
            prop_assert_eq!(rights.permits(Need::Write(&one)), both(Level::Write, &from));
            let range = Span { end: End::Before(Key::from(&*to)), ..one };
            let keys = ["", "a", "b", "c"].map(|first| ["", "a", "b", "c", "~"].map(|last| format!("{first}{last}")));
            for key in keys.as_flattened().iter().filter(|key| range.has(key.as_bytes())) {
                prop_assert!(!rights.permits(Need::Write(&range)) || both(Level::Write, key), "{}", key);
            }
        }
    }
}

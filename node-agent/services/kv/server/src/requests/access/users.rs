//! The rights of the users of etcd's Auth API. Pure.

use std::sync::Arc;

use kv_core::Owner;
use kv_core::auth::{Access, Auth, Permission, User, UserToken};
use kv_core::etcd::{End, Span};
use sha2::{Digest as _, Sha256};

use super::expiring::is_of_signer;
use super::table::{Credential, TokenDigest, TokenRule};
use super::{Grant, Level, Rights};

/// The rights of the user with this token or certificate; `None` if there is none. With `must_expire`, here and below, a
/// token without an expiry counts as absent.
pub(super) fn grant(auth: &Arc<Auth>, credential: &Credential, must_expire: bool) -> Option<Grant> {
    let name = match credential {
        Credential::Token(digest) | Credential::Expiring(digest, _) => auth
            .user_of(&digest.0)
            .filter(|_| !must_expire || is_of_signer(&digest.0))?,
        Credential::Certificate(name) => auth.users.get_key_value(name)?.0,
    };
    Some(Grant {
        granted: Some(Rights::of_user(name, auth)),
        ..Grant::unrestricted(Some(credential))
    })
}

/// The credential of the user without a token for whom an edge cache has forwarded this digest.
pub(super) fn certified_at_cache(auth: &Auth, digest: &TokenDigest, must_expire: bool) -> Option<Credential> {
    let mut users = auth
        .users
        .iter()
        .filter(|(_, user)| token_of(user, must_expire).is_none());
    let (name, _) = users.find(|(name, _)| digest_for_caches(name, None).is(digest))?;
    Some(Credential::Certificate(name.clone()))
}

/// The users as entries of a tokens file, which is what edge caches understand. Permissions that are not on a prefix, and
/// those to write without reading, are left out, so an edge cache allows at most what a member does.
pub(super) fn rules(auth: &Auth, must_expire: bool) -> impl Iterator<Item = TokenRule> {
    auth.users.iter().flat_map(move |(name, user)| {
        let root = auth.is_root(name).then(|| (Level::Admin, "".into()));
        let rule =
            |permission| as_rule(permission).unwrap_or_else(|| (Level::Read, OTHER_PERMISSIONS.into()));
        let rules = root.into_iter().chain(auth.permissions(name).map(rule));
        rules.map(move |(access, prefix)| TokenRule {
            name: name.to_string(),
            digest: digest_for_caches(name, token_of(user, must_expire)),
            access,
            prefix,
            owner: Owner::of_user(name),
        })
    })
}

/// The prefix of the rule that stands for a user's permission which no rule can express, such as one on a single key.
pub(super) const OTHER_PERMISSIONS: &str = "\0other permissions\0";

fn token_of(user: &User, must_expire: bool) -> Option<UserToken> {
    user.token.filter(|digest| !must_expire || is_of_signer(digest))
}

/// No token has the digest of a user who has not logged in, because tokens are hashed with another prefix.
fn digest_for_caches(name: &str, token: Option<UserToken>) -> TokenDigest {
    let hash = || Sha256::new().chain_update("quorate kv user\0").chain_update(name);
    TokenDigest(token.unwrap_or_else(|| hash().finalize().into()))
}

fn as_rule(Permission { span, access }: &Permission) -> Option<(Level, Arc<str>)> {
    let level = match access {
        Access::Read => Level::Read,
        Access::ReadWrite => Level::Write,
        Access::Write => return None,
    };
    let prefix = match (&span.key[..], &span.end) {
        ([0], End::Nowhere) => "",
        (key, _) => span.key.text().filter(|_| *span == Span::of_prefix(key))?,
    };
    Some((level, prefix.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grant_for_a_stream_releases_the_table_of_users_and_must_be_renewed() {
        let mut auth = Auth::default();
        auth.users
            .entry("root".into())
            .or_default()
            .roles
            .insert("root".into());
        let auth = Arc::new(auth);
        let kept = grant(&auth, &Credential::Certificate("root".into()), false)
            .unwrap()
            .for_stream();
        assert_eq!(Arc::strong_count(&auth), 1);
        assert!(kept.is_outdated(&auth) && kept.check(Level::Read, "key").is_err());
    }
}

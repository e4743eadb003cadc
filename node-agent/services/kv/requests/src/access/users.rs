//! The rights of the users of etcd's Auth API. Pure.

use std::sync::Arc;

use kv_store::Owner;
use kv_store::auth::{Access, Auth, Permission, User};
use kv_store::etcd::{End, Span};
use sha2::{Digest as _, Sha256};

use super::table::{Credential, TokenDigest, TokenRule};
use super::{Grant, Level, TokenRights};

/// The rights of the user with this token or certificate; `None` if there is none.
pub(super) fn grant(auth: &Arc<Auth>, credential: &Credential) -> Option<Grant> {
    let name = match credential {
        Credential::Token(digest) => auth.user_of(&digest.0)?,
        Credential::Certificate(name) => auth.users.get_key_value(name)?.0,
    };
    let rights = TokenRights {
        name: name.to_string(),
        owner: Owner::of_user(name),
        rules: Vec::new(),
        users: Some(auth.clone()),
    };
    Some(Grant {
        granted: Some(rights),
        ..Grant::unrestricted(Some(credential))
    })
}

/// The credential of the user without a token for whom an edge cache has forwarded this digest.
pub(super) fn certified_at_cache(auth: &Auth, digest: &TokenDigest) -> Option<Credential> {
    let mut users = auth.users.iter().filter(|(_, user)| user.token.is_none());
    let (name, _) = users.find(|(name, user)| digest_for_caches(name, user).is(digest))?;
    Some(Credential::Certificate(name.clone()))
}

/// The users as entries of a tokens file, which is what edge caches understand. Permissions that are not on a prefix, and
/// those to write without reading, are left out, so an edge cache allows at most what a member does.
pub(super) fn rules(auth: &Auth) -> impl Iterator<Item = TokenRule> {
    auth.users.iter().flat_map(|(name, user)| {
        let root = auth.is_root(name).then(|| (Level::Admin, "".into()));
        let rules = root.into_iter().chain(auth.permissions(name).filter_map(as_rule));
        rules.map(|(access, prefix)| TokenRule {
            name: name.to_string(),
            digest: digest_for_caches(name, user),
            access,
            prefix,
            owner: Owner::of_user(name),
        })
    })
}

/// No token has the digest of a user who has not logged in, because tokens are hashed with another prefix.
fn digest_for_caches(name: &str, user: &User) -> TokenDigest {
    let hash = || Sha256::new().chain_update("quorate kv user\0").chain_update(name);
    TokenDigest(user.token.unwrap_or_else(|| hash().finalize().into()))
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

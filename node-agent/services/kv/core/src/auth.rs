//! Users, roles and permissions on key ranges, with the rules of etcd's Auth API. They need log format 5.
//!
//! Members hash passwords before they propose a change, so the log holds only hashes. All types here are stored on disk,
//! and their encoding must stay compatible.

mod needs;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use replication::LogTime;
use serde::{Deserialize, Serialize};

use crate::{Change, Declined, End, Key, KvState, Outcome, Owner, Span, Value};
pub use needs::Need;

/// The role with all rights, and the user who must have it while authentication is enabled.
pub const ROOT: &str = "root";
/// Maximum size of all users, roles and permissions. A change that adds to a larger table is refused.
pub const AUTH_BYTES_MAX: usize = 4 << 20;
/// What each user, role, membership and permission counts towards [`AUTH_BYTES_MAX`], besides its name or keys.
const ENTRY_COST: usize = 64;

/// The SHA-256 digest of the token that a user gets for the password.
pub type UserToken = [u8; 32];

/// All users and roles.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Auth {
    /// Whether clients must authenticate, and users can.
    pub is_enabled: bool,
    /// The number of changes so far.
    pub revision: u64,
    /// The users by name.
    pub users: BTreeMap<Arc<str>, User>,
    /// The permissions of each role, sorted by their first keys.
    pub roles: BTreeMap<Arc<str>, Vec<Permission>>,
    #[serde(skip)]
    by_token: BTreeMap<UserToken, Arc<str>>,
    /// What counts towards [`AUTH_BYTES_MAX`].
    #[serde(skip)]
    bytes: usize,
}

/// One user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// `None` for a user who authenticates only by a client certificate.
    pub password: Option<PasswordHash>,
    /// The names of the user's roles. [`ROOT`] need not exist as a role.
    pub roles: BTreeSet<Arc<str>>,
    /// The [`Auth::revision`] at which the password was set. Requests under an earlier password are declined.
    pub stamp: u64,
    /// `None` until the first login with this password.
    pub token: Option<UserToken>,
}

/// A bcrypt hash in its textual form. `Debug` hides it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PasswordHash(pub Value);

impl std::fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("PasswordHash")
    }
}

/// The right to use a range of keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permission {
    /// The keys.
    pub span: Span,
    /// What may be done with them.
    pub access: Access,
}

/// What a [`Permission`] allows. Writing does not imply reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    /// Read and watch.
    Read,
    /// Put and delete.
    Write,
    /// Both.
    ReadWrite,
}

/// A change of users or roles.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthChange {
    /// Requires authentication from now on.
    Enable,
    /// Stops requiring it. Users and roles stay.
    Disable,
    /// Adds a user with this name and password.
    AddUser(Arc<str>, Option<PasswordHash>),
    /// Deletes a user.
    DeleteUser(Arc<str>),
    /// Replaces a user's password, unless the user has none.
    SetPassword(Arc<str>, PasswordHash),
    /// Gives a user (first) a role (second).
    GrantRole(Arc<str>, Arc<str>),
    /// Takes a role (second) from a user (first).
    RevokeRole(Arc<str>, Arc<str>),
    /// Adds a role without permissions.
    AddRole(Arc<str>),
    /// Deletes a role, and takes it from all users.
    DeleteRole(Arc<str>),
    /// Gives a role a permission, or replaces the one for the same keys.
    GrantPermission(Arc<str>, Permission),
    /// Takes the permission for exactly these keys from a role.
    RevokePermission(Arc<str>, Span),
    /// Records a user's token, if the password still has this [`User::stamp`].
    SetToken(Arc<str>, u64, UserToken),
}

/// Why a change was declined on account of users or roles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[expect(missing_docs, reason = "each variant's message says what it means")]
pub enum AuthError {
    #[error("the store requires authentication")]
    Anonymous,
    #[error("the user's token is no longer valid")]
    Outdated,
    #[error("the user lacks a permission")]
    Denied,
    #[error("the user `root` does not exist")]
    NoRootUser,
    #[error("the user `root` does not have the role `root`")]
    NoRootRole,
    #[error("`root` must keep its rights while authentication is enabled")]
    RootNeeded,
    #[error("the user already exists")]
    UserExists,
    #[error("the user does not exist")]
    NoUser,
    #[error("the role already exists")]
    RoleExists,
    #[error("the role does not exist")]
    NoRole,
    #[error("the user does not have the role")]
    RoleNotGranted,
    #[error("the role does not have the permission")]
    PermissionNotGranted,
    #[error("users, roles and permissions have reached their limit of 4 MiB: delete some")]
    Full,
}

impl Auth {
    /// Recomputes the index of tokens and the size, which are not stored.
    pub(crate) fn indexed(mut self) -> Self {
        let tokens = self
            .users
            .iter()
            .filter_map(|(name, user)| Some((user.token?, name.clone())));
        self.by_token = tokens.collect();
        let users = self.users.keys().map(|name| self.user_bytes(name));
        self.bytes = users
            .chain(self.roles.keys().map(|name| self.role_bytes(name)))
            .sum();
        self
    }

    /// The name of the user with this token.
    #[must_use]
    pub fn user_of(&self, token: &UserToken) -> Option<&Arc<str>> {
        self.by_token.get(token)
    }

    /// Whether a user has the role [`ROOT`].
    #[must_use]
    pub fn is_root(&self, user: &str) -> bool {
        self.users.get(user).is_some_and(|user| user.roles.contains(ROOT))
    }

    /// The permissions of all roles of a user.
    pub fn permissions<'a>(&'a self, user: &str) -> impl Iterator<Item = &'a Permission> + use<'a> {
        let roles = self.users.get(user).into_iter().flat_map(|user| &user.roles);
        roles.filter_map(|role| self.roles.get(role)).flatten()
    }

    /// Whether a user has a right.
    #[must_use]
    pub fn permits(&self, user: &str, need: Need<'_>) -> bool {
        self.is_root(user) || permits(self.permissions(user), need)
    }

    /// Whether a change asks for what already holds. etcd takes no revision for those, but a log entry would.
    #[must_use]
    pub fn already_has(&self, change: &AuthChange) -> bool {
        match change {
            AuthChange::Disable => !self.is_enabled,
            AuthChange::GrantRole(user, role) => {
                self.users.get(user).is_some_and(|user| user.roles.contains(role))
            }
            _ => false,
        }
    }

    fn user_bytes(&self, name: &str) -> usize {
        self.users.get(name).map_or(0, |user| {
            let own = name.len() + user.password.as_ref().map_or(0, |hash| hash.0.len());
            user.roles
                .iter()
                .map(|role| role.len())
                .chain([own])
                .map(|bytes| bytes + ENTRY_COST)
                .sum()
        })
    }

    fn role_bytes(&self, name: &str) -> usize {
        self.roles.get(name).map_or(0, |all| {
            all.iter()
                .map(|one| one.span.bytes())
                .chain([name.len()])
                .map(|bytes| bytes + ENTRY_COST)
                .sum()
        })
    }

    /// Makes a change, or none if it fails. It tries the change on a copy of only the users and the role that matter.
    fn apply(&mut self, change: AuthChange) -> Result<(), AuthError> {
        let (users, role) = match &change {
            AuthChange::Enable | AuthChange::Disable => (vec![], None),
            AuthChange::AddUser(user, _)
            | AuthChange::DeleteUser(user)
            | AuthChange::SetPassword(user, _)
            | AuthChange::SetToken(user, ..)
            | AuthChange::RevokeRole(user, _) => (vec![&**user], None),
            AuthChange::GrantRole(user, role) => (vec![&**user], Some(role)),
            AuthChange::AddRole(role)
            | AuthChange::GrantPermission(role, _)
            | AuthChange::RevokePermission(role, _) => (vec![], Some(role)),
            AuthChange::DeleteRole(role) => (
                self.users
                    .iter()
                    .filter(|(_, user)| user.roles.contains(role))
                    .map(|(name, _)| &**name)
                    .collect(),
                Some(role),
            ),
        };
        let users = users
            .into_iter()
            .chain([ROOT])
            .filter_map(|name| self.users.get_key_value(name));
        let before = Self {
            users: users.map(|(name, user)| (name.clone(), user.clone())).collect(),
            roles: BTreeMap::from_iter(
                role.and_then(|role| Some((role.clone(), self.roles.get(role)?.clone()))),
            ),
            by_token: BTreeMap::new(),
            ..*self
        }
        .indexed();
        let after = before.clone().changed(change)?;
        let bytes = self.bytes - before.bytes + after.bytes;
        if bytes > self.bytes.max(AUTH_BYTES_MAX) {
            return Err(AuthError::Full);
        }
        (self.is_enabled, self.revision, self.bytes) = (after.is_enabled, after.revision, bytes);
        replace(&mut self.users, &before.users, after.users);
        replace(&mut self.roles, &before.roles, after.roles);
        replace(&mut self.by_token, &before.by_token, after.by_token);
        Ok(())
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut User, AuthError> {
        self.users.get_mut(name).ok_or(AuthError::NoUser)
    }

    fn role_mut(&mut self, name: &str) -> Result<&mut Vec<Permission>, AuthError> {
        self.roles.get_mut(name).ok_or(AuthError::NoRole)
    }

    /// The table after a change.
    fn changed(mut self, change: AuthChange) -> Result<Self, AuthError> {
        let ensure = |holds: bool, otherwise| if holds { Ok(()) } else { Err(otherwise) };
        let stamp = self.revision + 1;
        // These two take no revision in etcd either.
        let keeps_revision = matches!(change, AuthChange::SetToken(..) | AuthChange::Enable);
        match change {
            AuthChange::Enable => {
                ensure(self.users.contains_key(ROOT), AuthError::NoRootUser)?;
                ensure(self.is_root(ROOT), AuthError::NoRootRole)?;
                self.is_enabled = true;
            }
            AuthChange::Disable => self.is_enabled = false,
            AuthChange::AddUser(name, password) => {
                let user = User {
                    password,
                    stamp,
                    ..User::default()
                };
                ensure(self.users.insert(name, user).is_none(), AuthError::UserExists)?;
            }
            AuthChange::DeleteUser(name) => ensure(self.users.remove(&name).is_some(), AuthError::NoUser)?,
            AuthChange::SetPassword(name, hash) => {
                let user = self.user_mut(&name)?;
                (user.password, user.stamp, user.token) = (user.password.take().map(|_| hash), stamp, None);
            }
            AuthChange::GrantRole(name, role) => {
                let exists = &*role == ROOT || self.roles.contains_key(&role);
                self.user_mut(&name)?.roles.insert(role);
                ensure(exists, AuthError::NoRole)?;
            }
            AuthChange::RevokeRole(name, role) => {
                ensure(
                    self.user_mut(&name)?.roles.remove(&role),
                    AuthError::RoleNotGranted,
                )?;
            }
            AuthChange::AddRole(name) => ensure(
                self.roles.insert(name, Vec::new()).is_none(),
                AuthError::RoleExists,
            )?,
            AuthChange::DeleteRole(name) => {
                ensure(!self.is_enabled || &*name != ROOT, AuthError::RootNeeded)?;
                ensure(self.roles.remove(&name).is_some(), AuthError::NoRole)?;
                for user in self.users.values_mut() {
                    user.roles.remove(&name);
                }
            }
            AuthChange::GrantPermission(role, new) => {
                let all = self.role_mut(&role)?;
                all.retain(|other| other.span != new.span);
                all.insert(all.partition_point(|other| other.span.key <= new.span.key), new);
            }
            AuthChange::RevokePermission(role, span) => {
                let revoked = self
                    .role_mut(&role)?
                    .extract_if(.., |one| one.span == span)
                    .count();
                ensure(revoked > 0, AuthError::PermissionNotGranted)?;
            }
            AuthChange::SetToken(name, stamp, token) => {
                let user = self.user_mut(&name)?;
                ensure(user.stamp == stamp, AuthError::Outdated)?;
                user.token = Some(token);
            }
        }
        ensure(!self.is_enabled || self.is_root(ROOT), AuthError::RootNeeded)?;
        self.revision += u64::from(!keeps_revision);
        Ok(self.indexed())
    }
}

fn replace<K: Ord, V>(all: &mut BTreeMap<K, V>, before: &BTreeMap<K, V>, after: BTreeMap<K, V>) {
    for key in before.keys() {
        all.remove(key);
    }
    all.extend(after);
}

/// Whether the permissions of a user or a token give a right. Several may together cover a span.
pub fn permits<'a>(permissions: impl Iterator<Item = &'a Permission>, need: Need<'_>) -> bool {
    let without = |excluded| permissions.filter(move |one| one.access != excluded);
    match need {
        Need::Read(span) => covers(without(Access::Write), span),
        Need::Write(span) => covers(without(Access::Read), span),
        Need::WriteSomewhere => without(Access::Read).next().is_some(),
        Need::Admin => false,
    }
}

/// Whether the permissions together contain every key of the span.
fn covers<'a>(permissions: impl Iterator<Item = &'a Permission>, span: &Span) -> bool {
    let mut spans = permissions.map(|permission| &permission.span);
    if span.end == End::Here {
        return spans.any(|one| one.has(&span.key));
    }
    let mut spans: Vec<&Span> = spans.collect();
    spans.sort_by_key(|one| &one.key);
    // The empty key does not exist, so etcd's permission on all keys starts at the zero byte.
    let mut uncovered = span.key.clone().max(Key::from("\0"));
    for one in spans {
        if one.key > uncovered {
            break;
        }
        uncovered = match &one.end {
            End::Nowhere => return true,
            End::Before(end) => uncovered.max(end.clone()),
            End::Here => uncovered.max(Key::from(&[&one.key[..], &[0]].concat()[..])),
        };
        if matches!(&span.end, End::Before(end) if *end <= uncovered && uncovered > span.key) {
            return true;
        }
    }
    false
}

impl KvState {
    /// The users and roles. A change replaces a shared allocation, so [`Arc::ptr_eq`] shows that a copy is current.
    #[must_use]
    pub const fn auth(&self) -> &Arc<Auth> {
        &self.auth
    }

    /// Replaces the users and roles of an imported state.
    #[must_use]
    pub fn with_auth(mut self, auth: Auth) -> Self {
        self.upgrade();
        self.auth = Arc::new(auth.indexed());
        self
    }

    pub(crate) fn change_auth(&mut self, change: AuthChange) -> Outcome {
        self.upgrade();
        match Arc::make_mut(&mut self.auth).apply(change) {
            Ok(()) => self.done(),
            Err(why) => Outcome::Declined(Declined::Auth(why)),
        }
    }

    /// Applies a user's change if the user may make it now. The proposing member may have checked older permissions.
    /// With `shares_leases`, a user who may write no key may change leases too.
    pub(crate) fn apply_as_user(
        &mut self,
        at: LogTime,
        owner: Owner,
        (user, stamp): (&str, u64),
        change: Change,
        shares_leases: bool,
    ) -> Outcome {
        let auth = &self.auth;
        if !auth.is_enabled || auth.users.get(user).is_none_or(|user| user.stamp != stamp) {
            return Outcome::Declined(Declined::Auth(AuthError::Outdated));
        }
        let mut check = |need: Need<'_>| auth.permits(user, need).then_some(()).ok_or(());
        let is_permitted = shares_leases && change.is_of_lease() || change.check_needs(&mut check).is_ok();
        if !is_permitted || !self.user_may_use_leases(owner, user, &change) {
            return Outcome::Declined(Declined::Auth(AuthError::Denied));
        }
        match change {
            // As in etcd, a user's lease has no owner.
            Change::OpenLease(_) => self.apply_change(at, Owner::NONE, change),
            change => self.apply_change(at, owner, change),
        }
    }

    /// As in etcd 3.7, renewing a lease needs the same rights as revoking it. Members check this before a renewal, because
    /// old log entries must keep their meaning.
    #[must_use]
    pub fn user_may_renew(&self, user: &str, lease: u64) -> bool {
        self.user_may_use_leases(Owner::of_user(user), user, &Change::Revoke { lease })
    }

    /// Whether a user may read all keys of a lease. etcd 3.7 requires that to list the keys, or the lease.
    #[must_use]
    pub fn user_may_read_lease(&self, user: &str, lease: u64) -> bool {
        self.permits_leased_keys(lease, |span| self.auth.permits(user, Need::Read(span)))
    }

    fn permits_leased_keys(&self, lease: u64, permits: impl Fn(&Span) -> bool) -> bool {
        let keys = self.leases.keys(lease);
        let Some((keys, first, last)) = keys.and_then(|keys| Some((keys, keys.first()?, keys.last()?)))
        else {
            return true;
        };
        // One check usually covers all keys, however many there are.
        let is_within_one = permits(&Span {
            key: first.clone(),
            end: End::Before(last.clone()),
        }) && permits(&Span::one(last.clone()));
        is_within_one || keys.iter().all(|key| permits(&Span::one(key.clone())))
    }

    /// As in etcd, revoking a lease or attaching a key to it needs the right to write all of its keys.
    fn user_may_use_leases(&self, owner: Owner, user: &str, change: &Change) -> bool {
        let leases = match change {
            _ if self.auth.is_root(user) => return true,
            Change::KeepAlive { lease } => return !self.is_foreign_lease(*lease, owner),
            Change::Revoke { lease } => vec![*lease],
            change => change.leases(),
        };
        let may_write = |span: &Span| self.auth.permits(user, Need::Write(span));
        let may_use =
            |lease| !self.is_foreign_lease(lease, owner) && self.permits_leased_keys(lease, may_write);
        leases.into_iter().all(may_use)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_of_a_part_gives_the_result_of_changing_the_whole_table() {
        let (mut auth, mut seed) = (Auth::default(), 1_u32);
        for _ in 0..5000 {
            seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            let [kind, user, role, _] = seed.to_be_bytes();
            let token = [user % 3; 32];
            let [user, role] =
                [user, role].map(|name| Arc::<str>::from([ROOT, "a", "b"][usize::from(name % 3)]));
            let span = Span::of_prefix(user.as_bytes());
            let change = match kind % 12 {
                0 => AuthChange::Enable,
                1 => AuthChange::Disable,
                2 => AuthChange::AddUser(user, None),
                3 => AuthChange::DeleteUser(user),
                4 => AuthChange::SetPassword(user, PasswordHash(b"hash"[..].into())),
                5 => AuthChange::GrantRole(user, role),
                6 => AuthChange::RevokeRole(user, role),
                7 => AuthChange::AddRole(role),
                8 => AuthChange::DeleteRole(role),
                9 => AuthChange::GrantPermission(
                    role,
                    Permission {
                        span,
                        access: Access::Read,
                    },
                ),
                10 => AuthChange::RevokePermission(role, span),
                _ => AuthChange::SetToken(
                    user.clone(),
                    auth.users.get(&user).map_or(0, |user| user.stamp),
                    token,
                ),
            };
            let (before, whole) = (auth.clone(), auth.clone().changed(change.clone()));
            assert_eq!(auth.apply(change).err(), whole.clone().err());
            assert_eq!(auth, whole.unwrap_or(before));
        }
    }
}

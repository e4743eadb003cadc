//! Keeps a key-value store closed when it goes back to a moment before `auth enable`. No I/O.

use std::sync::Arc;

use anyhow::{Context, ensure};
use kv::state::auth::{Auth, AuthChange};
use kv::state::{Change, Command, KvState, Request};
use replication::{Credentials, Replay};

/// The users and roles of a store that requires authentication.
pub(super) struct StoreUsers {
    auth: Arc<Auth>,
    credentials: Credentials,
}

impl StoreUsers {
    /// `None` for a store without authentication, and for other services.
    pub(super) fn if_enabled(replay: &Replay) -> Option<Self> {
        let auth = replay.state::<KvState>()?.auth();
        auth.is_enabled.then(|| Self {
            auth: auth.clone(),
            credentials: replay.credentials(),
        })
    }

    /// Replaces the users and roles of an open store by these, and enables authentication.
    pub(super) fn enable_in(&self, open: &mut Replay) -> anyhow::Result<()> {
        let former = open
            .state::<KvState>()
            .context("the moment belongs to another service")?
            .auth();
        let requests = self.changes_from(former).into_iter().map(|change| Request {
            session: 0,
            seq: 0,
            floor: 0,
            change: Change::Auth(Box::new(change)),
        });
        let command = postcard::to_allocvec(&Command::Batch(requests.collect()))?;
        open.amend(command.into())?;
        ensure!(
            open.credentials() == self.credentials,
            "the store was open at this moment, and declines the latest users: choose a moment after `auth enable`, or use `kv restore`"
        );
        Ok(())
    }

    fn changes_from(&self, former: &Auth) -> Vec<AuthChange> {
        let mut changes = Vec::from_iter(former.users.keys().cloned().map(AuthChange::DeleteUser));
        changes.extend(former.roles.keys().cloned().map(AuthChange::DeleteRole));
        for (role, permissions) in &self.auth.roles {
            changes.push(AuthChange::AddRole(role.clone()));
            changes.extend(
                permissions
                    .iter()
                    .map(|one| AuthChange::GrantPermission(role.clone(), one.clone())),
            );
        }
        for (name, user) in &self.auth.users {
            changes.push(AuthChange::AddUser(name.clone(), user.password.clone()));
            changes.extend(
                user.roles
                    .iter()
                    .map(|role| AuthChange::GrantRole(name.clone(), role.clone())),
            );
        }
        changes.push(AuthChange::Enable);
        changes
    }
}

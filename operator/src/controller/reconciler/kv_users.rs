//! Adds the tokens of a store's `KvUser`s to its configuration, and keeps their Secrets and statuses.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::error_chain;
use k8s_openapi::jiff::Timestamp;
use kube::{Resource as _, ResourceExt as _};
use operator_api::config::group::GroupConfig;
use operator_api::resources::KvUser;
use serde_json::json;
use tokio::time::Instant;

use super::GroupReconciler;
use crate::apply::{self, Apply};
use crate::build::kv_user;
use crate::certificates::token;
use crate::decoded::Decoded;
use crate::kinds::Group;
use crate::members::{AdminEndpoint, StepError};
use crate::memory::{ResourceState, SECRET_FRESH_FOR, UserSecret};
use crate::names::{NO_TOKENS, TOKENS_OPTION, default_user};
use crate::plan::kv_users::{Credentials, TokensFile, credentials, is_allowed};
use crate::records::{self, Update};
use crate::status::records::Standing;
use crate::validate::hash;

/// A user, with its entries of the tokens file, or why it has none.
struct User {
    resource: Arc<Decoded<KvUser>>,
    /// `None` if its Secret could not be read, so that it keeps the entries that the group has.
    entries: Option<TokensFile>,
    standing: Standing,
}

impl<K: Group> GroupReconciler<'_, K> {
    /// Sends a store's configuration with its users.
    pub(super) async fn send_with_users(
        &self,
        mut config: GroupConfig,
        (leader, token): (&AdminEndpoint, &str),
        memory: &mut ResourceState,
    ) -> Result<(), Apply> {
        let (index, key) = (&self.context.users, super::key_of(self.group));
        let (mut resources, deleted) = index
            .of(&key)
            .map(|listed| (listed.wanted, listed.deleted))
            .unzip();
        let client = &self.context.shared.client;
        if self.context.shared.sets_finalizers(&key.namespace) {
            records::add_finalizers(client, resources.as_deref().unwrap_or_default()).await;
        }
        let name = default_user(&key.name);
        let is_listed = |users: &Vec<Arc<Decoded<KvUser>>>| users.iter().any(|user| user.name_any() == name);
        let is_missing = resources.is_some() && !resources.iter().chain(&deleted).any(is_listed);
        // Its error must not hold up a revocation.
        let created = match is_missing && self.resource.has_default_user() {
            true => apply::kv_user::create(client, &kv_user::default(self.group)).await,
            false => Ok(()),
        };
        // If there is no room for all, the oldest keep their access.
        resources.iter_mut().for_each(|all| {
            all.sort_by_key(|user| user.meta().creation_timestamp.as_ref().map(|time| time.0))
        });
        let is_closed = config.options.contains_key(TOKENS_OPTION);
        let mut users = Vec::new();
        for resource in resources.iter().flatten() {
            users.push(self.user(resource, is_closed, memory).await);
        }
        let uids = BTreeSet::from_iter(users.iter().filter_map(|user| user.resource.uid()));
        memory.users.retain(|uid, _| uids.contains(uid));
        if self.group.admits_only_users {
            config.store(TOKENS_OPTION, NO_TOKENS.to_owned());
        }
        let (sent, flaw) = match is_closed {
            true => {
                self.send_tokens(
                    config,
                    resources.is_some().then_some(&mut users),
                    (leader, token),
                    memory,
                )
                .await
            }
            false => (self.send(config, (leader, token), memory).await, None),
        };
        index.note(&key, sent.as_ref().map_err(|error| error_chain(error)).copied());
        sent?;
        records::finish_deletions(client, index, deleted.unwrap_or_default()).await;
        let updates = users
            .into_iter()
            .filter_map(|user| Update::of(&user.resource, user.standing, |_| {}));
        let updates = Vec::from_iter(updates);
        records::write(client, updates).await;
        flaw.map_or(created, Err)
    }

    /// Sends the administrator's tokens and those of `users`, which is `None` while they are not listed. If the former
    /// are missing or invalid, the group keeps its copy, so that no mistake there delays a revocation. That mistake is
    /// the second result.
    async fn send_tokens(
        &self,
        mut config: GroupConfig,
        mut users: Option<&mut Vec<User>>,
        (leader, token): (&AdminEndpoint, &str),
        memory: &mut ResourceState,
    ) -> (Result<(), Apply>, Option<Apply>) {
        let given = config.files.get(TOKENS_OPTION).map(|text| TokensFile::read(text));
        let mut flaw = matches!(given, Some(None)).then_some(Apply::InvalidTokens);
        let mut own = given.flatten();
        let are_known = users
            .as_ref()
            .is_some_and(|users| users.iter().all(|user| user.entries.is_some()));
        loop {
            let (kept_own, kept_users) = match own.is_some() && are_known {
                true => Default::default(),
                false => match self.stored_tokens(leader, token).await {
                    Ok(Some(stored)) => stored.split(),
                    Ok(None) if own.is_some() => Default::default(),
                    // The group has never stored a file, so it has no user either.
                    Ok(None) => return (Err(flaw.unwrap_or(Apply::InvalidTokens)), None),
                    Err(error) => return (Err(error), None),
                },
            };
            let is_given = own.is_some();
            let mut file = own.take().unwrap_or(kept_own);
            match users.as_deref_mut() {
                Some(users) => add(&mut file, users, &kept_users),
                None => file.append(kept_users),
            }
            config.store(TOKENS_OPTION, file.text());
            match self.send(config.clone(), (leader, token), memory).await {
                Err(refusal @ Apply::Config(StepError::Refused { .. })) if is_given => flaw = Some(refusal),
                sent => return (sent, flaw),
            }
        }
    }

    async fn stored_tokens(&self, leader: &AdminEndpoint, token: &str) -> Result<Option<TokensFile>, Apply> {
        let shown = self
            .context
            .shared
            .members
            .client(leader, Some(token.to_owned()))
            .config(None)
            .await;
        let shown = shown.map_err(|error| Apply::Config(StepError::new(&leader.name, error)))?;
        let text = shown
            .config
            .files
            .get(TOKENS_OPTION)
            .filter(|_| !shown.is_from_files);
        Ok(text.and_then(|text| TokensFile::read(text)))
    }

    async fn user(
        &self,
        resource: &Arc<Decoded<KvUser>>,
        is_closed: bool,
        memory: &mut ResourceState,
    ) -> User {
        let (name, store) = (resource.name_any(), &self.group.names.resource);
        let refused = |standing| (Some(TokensFile::default()), standing);
        let (entries, standing) = match records::whole(resource) {
            Err(standing) => refused(standing),
            // Closing the store here would lock out its other clients, and deleting the last user would open it again.
            // The first user's Secret still tells its applications where the store is.
            Ok(_) if !is_closed && name != default_user(store) => refused(Standing::Stalled(
                "StoreIsOpen",
                format!("the KvCluster {store} admits every client: set its `access` to `Closed`"),
            )),
            Ok(user) => match self.credentials(user, memory).await {
                Ok(credentials) => {
                    let mut spec = user.spec.clone();
                    spec.grants
                        .retain(|grant| is_allowed(grant, self.resource.allowed_grants()));
                    let standing = match user.spec.grants.iter().find(|grant| !spec.grants.contains(grant)) {
                        Some(grant) => Standing::Stalled(
                            "GrantNotAllowed",
                            format!(
                                "`tokens.allowedGrants` of {store} does not cover the grant on `{}`",
                                grant.prefix
                            ),
                        ),
                        None => Standing::InForce(format!(
                            "the store accepts the credentials in the Secret {name}, of rotation {}",
                            credentials.rotation
                        )),
                    };
                    (Some(TokensFile::of_user(&name, &spec, &credentials)), standing)
                }
                Err(Apply::NotOurs(taken)) if taken.is_of_predecessor => {
                    refused(Standing::Pending("NameTaken", taken.to_string()))
                }
                Err(Apply::NotOurs(taken)) => refused(Standing::Stalled("NameTaken", taken.to_string())),
                Err(error) => (None, Standing::Pending("ReconcileFailed", error_chain(&error))),
            },
        };
        User {
            resource: Arc::clone(resource),
            entries,
            standing,
        }
    }

    /// The user's credentials, once they are in its Secret.
    async fn credentials(&self, user: &KvUser, memory: &mut ResourceState) -> Result<Credentials, Apply> {
        let (client, uid) = (&self.context.shared.client, user.uid().unwrap_or_default());
        let (url, ca) = (
            self.addresses.of_store(self.group),
            self.resource
                .server_certificate()
                .and(memory.server_ca.clone())
                .and_then(|(ca, _)| ca),
        );
        let next = |found| {
            let next = credentials(found, &user.spec, Timestamp::now().as_second(), token);
            let secret = kv_user::secret(user, &next, &url, ca.as_deref());
            (next, hash(&json!(secret).to_string()), secret)
        };
        if let Some(known) = memory
            .users
            .get(&uid)
            .filter(|known| known.at.elapsed() < SECRET_FRESH_FOR)
            && next(Some(known.credentials.clone())).1 == known.hash
        {
            return Ok(known.credentials.clone());
        }
        let found = apply::kv_user::read(client, user).await?;
        let (credentials, hash, secret) = next(found.as_ref().and_then(kv_user::credentials));
        apply::kv_user::write(client, user, found.as_ref(), &secret).await?;
        let known = UserSecret {
            credentials: credentials.clone(),
            hash,
            at: Instant::now(),
        };
        memory.users.insert(uid, known);
        Ok(credentials)
    }
}

/// Adds each user's entries to the file, or says in its standing why not. `kept` has those that the group has now.
fn add(file: &mut TokensFile, users: &mut [User], kept: &TokensFile) {
    for user in users {
        let entries = user
            .entries
            .clone()
            .unwrap_or_else(|| kept.only(&user.resource.name_any()));
        if let Err((reason, why)) = file.add(&entries) {
            user.standing = Standing::Stalled(reason, why);
        }
    }
}

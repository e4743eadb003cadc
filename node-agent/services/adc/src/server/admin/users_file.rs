//! Makes the hub's accounts follow the file of registered users.

use std::collections::{BTreeMap, BTreeSet};

use adc_core::state::{FileChange, Order, OrderError, folded};

use super::{BULK_ACCOUNTS_MAX, HubAdmin, HubAdminError, Registration};

impl HubAdmin {
    /// Registers the file's users, and removes the accounts that came from the file but are no longer in it. An account
    /// that a command has changed or removed stays so until its entry goes, or has a new password. A nick with
    /// several entries keeps its account as it is. Returns the nicks that the hub refused, each with the reason. Only works on
    /// the leader.
    ///
    /// # Errors
    /// When this member does not lead, or the outcome is unknown.
    pub async fn follow_file(&self, by: &str, users: &[Registration]) -> Result<Vec<String>, HubAdminError> {
        self.follow_file_but(by, users, &|_| false).await
    }

    /// Like [`Self::follow_file`] for a file that may be rolled back. It leaves the accounts alone that a command has changed
    /// or removed, because the former file could not bring that back.
    ///
    /// # Errors
    /// As for [`Self::follow_file`].
    pub async fn try_file(&self, by: &str, users: &[Registration]) -> Result<Vec<String>, HubAdminError> {
        let is_overridden =
            |nick: &str| self.read(|state| state.overridden(&folded(nick, &self.limits)).is_some());
        self.follow_file_but(by, users, &is_overridden).await
    }

    async fn follow_file_but(
        &self,
        by: &str,
        users: &[Registration],
        is_spared: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<Vec<String>, HubAdminError> {
        let (mut removals, mut users) = (self.removals(users), self.unambiguous(users));
        removals.retain(|removal| !matches!(removal, FileChange::Remove(nick) if is_spared(nick)));
        users.retain(|user| !is_spared(&user.nick));
        for removal in &removals {
            // The file's own order spares an account that an owner has registered again, as to reset its password.
            if let FileChange::Remove(nick) = removal
                && let key = folded(nick, &self.limits)
                && self.read(|state| state.account(&key).is_some() && !state.is_listed(&key))
            {
                self.order_one(by, Order::RemoveAccount { nick: nick.clone() })
                    .await?;
            }
        }
        self.apply_file(by, removals, users).await
    }

    /// Leaves out the nicks that have several entries, unless they have no account: guests could take those, so the last
    /// entry counts.
    fn unambiguous<'a>(&self, users: &'a [Registration]) -> Vec<&'a Registration> {
        let mut entries = BTreeMap::<_, Vec<usize>>::new();
        for (index, user) in users.iter().enumerate() {
            entries
                .entry(folded(&user.nick, &self.limits))
                .or_default()
                .push(index);
        }
        entries.retain(|key, indexes| {
            indexes.len() == 1
                || self.read(|state| state.account(key).is_none() && state.overridden(key).is_none())
        });
        let last = BTreeSet::from_iter(entries.values().filter_map(|indexes| indexes.last()));
        last.into_iter().map(|index| &users[*index]).collect()
    }

    /// Commits `changes`, and those that `users` need.
    async fn apply_file(
        &self,
        by: &str,
        mut changes: Vec<FileChange>,
        users: Vec<&Registration>,
    ) -> Result<Vec<String>, HubAdminError> {
        let is_freed = |change: &&FileChange| matches!(change, FileChange::Remove(nick) if self.read(|state| state.is_listed(&folded(nick, &self.limits))));
        let mut room = self.room_for_accounts() + changes.iter().filter(is_freed).count();
        let mut refused = Vec::new();
        for user in users {
            let Some(change) = self.change_for(user)? else {
                continue;
            };
            let is_new = self.read(|state| state.account(&folded(&user.nick, &self.limits)).is_none());
            if is_new && matches!(change, FileChange::Put(_)) {
                let Some(left) = room.checked_sub(1) else {
                    refused.push(format!("{}: {}", user.nick, OrderError::TooMany("accounts")));
                    continue;
                };
                room = left;
            }
            changes.push(change);
        }
        for changes in changes.chunks(BULK_ACCOUNTS_MAX) {
            let changes = changes.to_vec();
            self.order_one(by, Order::FollowFile { changes }).await?;
        }
        Ok(refused)
    }

    fn removals(&self, users: &[Registration]) -> Vec<FileChange> {
        let kept: BTreeSet<String> = users
            .iter()
            .map(|user| folded(&user.nick, &self.limits))
            .collect();
        self.read(|state| {
            let known: BTreeSet<&str> = state.listed().chain(state.overridden_nicks()).collect();
            let gone = known.into_iter().filter(|key| !kept.contains(*key));
            // A nick leads to another key if `exact_nicks` has changed since it was registered.
            let nick = |key: &str| {
                let nick = state.account(key).map(|account| account.nick.as_str());
                nick.filter(|nick| folded(nick, &self.limits) == key)
                    .unwrap_or(key)
                    .to_owned()
            };
            gone.map(|key| FileChange::Remove(nick(key))).collect()
        })
    }

    fn change_for(&self, user: &Registration) -> Result<Option<FileChange>, HubAdminError> {
        let key = folded(&user.nick, &self.limits);
        // Read both at once: a command may override the entry at any moment.
        let (overridden, listed) = self.read(|state| {
            let listed = state.account(&key).filter(|_| state.is_listed(&key));
            (state.overridden(&key).cloned(), listed.cloned())
        });
        let is_overridden = overridden.is_some();
        Ok(
            match overridden
                .or(listed)
                .filter(|entry| self.has_password(entry, user))
            {
                Some(entry) if entry.class == user.class => None,
                Some(_) if is_overridden => Some(FileChange::Class {
                    nick: user.nick.clone(),
                    class: user.class,
                }),
                _ => Some(FileChange::Put(self.account(user)?)),
            },
        )
    }
}

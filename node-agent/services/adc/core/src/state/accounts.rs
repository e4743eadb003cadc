//! Changes accounts, and decides between the users file and commands.
//!
//! A command *overrides* an account that came from the file. The directory remembers the file's entry at that moment,
//! and the leader ignores the entry until it changes. So the file undoes neither a new password nor a removal.

use serde::{Deserialize, Serialize};

use super::{
    Account, AdcState, Class, Departure, Effect, Limits, Order, OrderError, Ordered, SealedPassword, folded,
};
use crate::message::fold_nick;

/// What a guest is told when the users file or a renaming registers its nick.
const NICK_REGISTERED: &str = "This nick is registered now: come back with its password";
/// Maximum number of changes that the audit entry of a bulk change names.
const NAMED_CHANGES_MAX: usize = 10;

/// A difference between the users file and the directory. A stored format: variants are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileChange {
    /// The file has a new entry, or a new password.
    Put(Account),
    /// The file has a new class for an overridden account. The password stays, and a removed account stays removed.
    Class {
        /// The registered nick.
        nick: String,
        /// The new class.
        class: Class,
    },
    /// The file no longer has this nick.
    Remove(String),
}

impl AdcState {
    /// The entry of the users file for a folded nick, as it was when a command changed or removed the account.
    #[must_use]
    pub fn overridden(&self, folded: &str) -> Option<&Account> {
        self.extension.as_ref()?.overridden.get(folded)
    }

    /// The folded nicks for which [`AdcState::overridden`] has an entry.
    pub fn overridden_nicks(&self) -> impl Iterator<Item = &str> {
        let nicks = self
            .extension
            .iter()
            .flat_map(|extension| extension.overridden.keys());
        nicks.map(String::as_str)
    }

    /// Remembers the file's entry for an account that is about to change.
    fn override_entry(&mut self, key: &str) {
        if let (Some(extension), Some(account)) = (&mut self.extension, self.accounts.get(key))
            && self.listed.contains(key)
        {
            let entry = extension.overridden.entry(key.to_owned());
            entry.or_insert_with(|| account.clone());
        }
    }

    fn forget_entry(&mut self, key: &str) {
        if let Some(extension) = &mut self.extension {
            extension.overridden.remove(key);
        }
    }

    pub(super) fn follow_file(&mut self, by: &str, changes: Vec<FileChange>, limits: &Limits) -> String {
        let apply = |change| match change {
            FileChange::Put(account) => {
                self.list_account(by, account.nick, account.class, account.password, limits)
            }
            FileChange::Class { nick, class } => Ok(self.reclassify(&nick, class, limits)),
            FileChange::Remove(nick) => {
                let removed = self.unlist_account(&nick, limits);
                self.forget_entry(&folded(&nick, limits));
                removed.or_else(|_| Ok(format!("no longer lists {nick}")))
            }
        };
        summary(changes.into_iter().map(apply).collect())
    }

    fn reclassify(&mut self, nick: &str, class: Class, limits: &Limits) -> String {
        let key = folded(nick, limits);
        if let Some(entry) = self.extend().overridden.get_mut(&key) {
            entry.class = class;
        }
        let Some(account) = self.accounts.get_mut(&key) else {
            return format!("left {nick} unregistered");
        };
        // The file cannot promote an account that an owner has replaced: it may belong to another person now.
        account.class = if self.listed.contains(&key) {
            class
        } else {
            class.min(account.class)
        };
        self.account_changes += 1;
        format!("registered {nick} as {}", account.class.name())
    }

    /// Whether `nick` has an account only under the other value of `exact_nicks`. An account keeps the form in which it was
    /// registered, because its password is encrypted for that.
    #[must_use]
    pub fn is_stranded(&self, nick: &str, exact_nicks: bool) -> bool {
        let key = fold_nick(nick, exact_nicks);
        let other = self.accounts.get(&fold_nick(nick, !exact_nicks));
        !self.accounts.contains_key(&key)
            && other.is_some_and(|other| fold_nick(&other.nick, exact_nicks) == key)
    }

    /// Creates an account, unless the nick has one.
    pub(super) fn import_account(&mut self, account: Account, limits: &Limits) -> Ordered {
        if self.accounts.contains_key(&folded(&account.nick, limits)) {
            return Ok(format!("kept the account {}", account.nick));
        }
        self.put_account(account.nick, account.class, account.password, limits)
    }

    pub(super) fn put_account(
        &mut self,
        nick: String,
        class: Class,
        password: SealedPassword,
        limits: &Limits,
    ) -> Ordered {
        if class == Class::Guest {
            return Err(OrderError::Invalid(
                "an account's class must be registered, operator or owner, not guest",
            ));
        }
        if crate::message::check_nick(&nick).is_err() {
            return Err(OrderError::Invalid("this nick is invalid"));
        }
        let key = folded(&nick, limits);
        let accounts = u32::try_from(self.accounts.len()).unwrap_or(u32::MAX);
        if !self.accounts.contains_key(&key) && accounts >= limits.accounts_max {
            return Err(OrderError::TooMany("accounts"));
        }
        let what = format!("registered {nick} as {}", class.name());
        self.account_changes += 1;
        self.superseded.extend(self.by_nick.get(&key));
        self.override_entry(&key);
        self.listed.remove(&key);
        self.accounts.insert(
            key,
            Account {
                nick,
                class,
                password,
            },
        );
        Ok(what)
    }

    pub(super) fn list_account(
        &mut self,
        by: &str,
        nick: String,
        class: Class,
        password: SealedPassword,
        limits: &Limits,
    ) -> Ordered {
        let key = folded(&nick, limits);
        let what = self.put_account(nick, class, password, limits)?;
        let holder = self.user_by_nick(&key).filter(|user| user.class == Class::Guest);
        if let Some(sid) = holder.map(|holder| holder.sid) {
            // This guest logged in before the nick was registered. Disconnect it, so that it must prove with the
            // password that it owns the nick.
            let departure = Departure::Kicked {
                by: by.to_owned(),
                reason: NICK_REGISTERED.to_owned(),
                until_unix_ms: None,
                banned: false,
            };
            self.depart(sid, departure);
        }
        self.forget_entry(&key);
        self.listed.insert(key);
        Ok(what)
    }

    pub(super) fn unlist_account(&mut self, nick: &str, limits: &Limits) -> Ordered {
        if !self.listed.contains(&folded(nick, limits)) {
            return Err(OrderError::NotFound(format!("{nick} of the file")));
        }
        let removed = self.remove_account(nick, limits);
        self.forget_entry(&folded(nick, limits));
        removed
    }

    /// The order that disconnects the guest whose nick `renaming` will register.
    pub(super) fn displaced_by(&self, renaming: &Order, limits: &Limits) -> Option<Order> {
        let Order::RenameAccount {
            nick,
            new_nick,
            former,
            ..
        } = renaming
        else {
            return None;
        };
        self.renamable(nick, new_nick, former, limits).ok()?;
        self.user_by_nick(&folded(new_nick, limits))
            .filter(|user| user.class == Class::Guest)?;
        Some(Order::Kick {
            nick: new_nick.clone(),
            reason: NICK_REGISTERED.to_owned(),
        })
    }

    /// The account `nick`, if it may get the new one, and its stored password is still `former`.
    fn renamable(
        &self,
        nick: &str,
        new_nick: &str,
        former: &SealedPassword,
        limits: &Limits,
    ) -> Result<&Account, OrderError> {
        let (key, new_key) = (folded(nick, limits), folded(new_nick, limits));
        let account = self.account(&key);
        let account = account.ok_or_else(|| OrderError::NotFound(format!("account {nick}")))?;
        let refusal = if account.password != *former {
            Some("the account has just changed: try again")
        } else if crate::message::check_nick(new_nick).is_err() || super::is_reference(new_nick) {
            Some("the new nick is invalid")
        } else if new_key != key && self.accounts.contains_key(&new_key) {
            Some("the new nick is registered already")
        } else if self.is_listed(&key) {
            // A later removal from the file would miss the renamed account.
            Some("this account comes from usersFile: rename it there")
        } else if [&key, &new_key]
            .iter()
            .any(|key| self.mutes.contains_key(*key) || self.has_nick_ban(key))
        {
            Some("one of the nicks is banned or muted: lift that first")
        } else {
            None
        };
        refusal.map_or(Ok(account), |refusal| Err(OrderError::Invalid(refusal)))
    }

    /// Gives an account another nick, if its stored password is still `former`.
    pub(super) fn rename_account(
        &mut self,
        nick: &str,
        new_nick: String,
        (former, password): (&SealedPassword, SealedPassword),
        limits: &Limits,
    ) -> Ordered {
        let (key, new_key) = (folded(nick, limits), folded(&new_nick, limits));
        let account = self.renamable(nick, &new_nick, former, limits)?;
        let (class, what) = (
            account.class,
            format!("renamed the account {} to {new_nick}", account.nick),
        );
        let user = self.user_by_nick(&key).filter(|user| user.class > Class::Guest);
        if let Some((front, sid)) = user.and_then(|user| Some((user.home.front()?, user.sid))) {
            let text =
                format!("Your account is called {new_nick} now: enter this nick in your client's settings.");
            self.effects.push(Effect::Answered { front, sid, text });
        }
        self.account_changes += 1;
        self.accounts.remove(&key);
        self.accounts.insert(
            new_key,
            Account {
                nick: new_nick,
                class,
                password,
            },
        );
        Ok(what)
    }

    pub(super) fn remove_account(&mut self, nick: &str, limits: &Limits) -> Ordered {
        let key = folded(nick, limits);
        self.account_changes += 1;
        self.override_entry(&key);
        self.listed.remove(&key);
        match self.accounts.remove(&key) {
            Some(_) => Ok(format!("removed the account {nick}")),
            None => Err(OrderError::NotFound(format!("account {nick}"))),
        }
    }
}

/// Describes a bulk change for one entry of the audit log.
pub(super) fn summary(results: Vec<Ordered>) -> String {
    let more = results.len().saturating_sub(NAMED_CHANGES_MAX);
    let named = results.into_iter().take(NAMED_CHANGES_MAX);
    let mut parts: Vec<String> = named
        .map(|result| result.unwrap_or_else(|error| error.to_string()))
        .collect();
    parts.extend((more > 0).then(|| format!("and {more} more")));
    parts.join("; ")
}

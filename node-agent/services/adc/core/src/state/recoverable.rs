//! The hub's part of point-in-time recovery. Pure.

use std::collections::{BTreeMap, BTreeSet};

use replication::{CarryOver, Credentials, LogTime, Recoverable, State, StateChange};

use super::bans::Bans;
use super::{Account, AdcState, Ban, Command, SealedPassword};
use crate::vault::Vault;

impl Recoverable for AdcState {
    /// Returns the new lines of the audit log. Chat and logins are no changes that an administrator takes back.
    fn apply_and_describe(&mut self, at: LogTime, command: Command) -> Vec<StateChange> {
        let newest = self.audit.back().cloned();
        self.apply(at, command);
        let added = self
            .audit()
            .rev()
            .take_while(|entry| Some(*entry) != newest.as_ref())
            .count();
        let added = self.audit().skip(self.audit.len() - added);
        added
            .map(|entry| StateChange::Other(format!("{}: {}", entry.by, entry.what)))
            .collect()
    }

    fn carry_over(&self) -> Option<CarryOver<Self>> {
        let latest = self.accounts_and_bans();
        Some(Box::new(move |earlier| {
            earlier.set_accounts_and_bans(latest.clone());
            Ok(Vec::new())
        }))
    }

    fn decrypted(&self, secrets: Option<&str>) -> Result<Option<Self>, String> {
        let mut state = Self::restore(&self.snapshot()).map_err(|error| error.to_string())?;
        if let Some(vault) = secrets.map(Vault::of_backup).transpose()? {
            state.reseal_some(|name, sealed| {
                Some(SealedPassword(
                    vault.open(name, sealed).unwrap_or_default().into(),
                ))
            });
        }
        Ok(Some(state))
    }

    fn passwords(&self) -> Credentials {
        let named = |account: &Account| {
            (
                format!("the password of {}", account.nick),
                account.password.0.clone(),
            )
        };
        self.accounts().map(named).collect()
    }

    /// Passwords are missing, because only their plaintexts can be compared.
    fn credentials(&self) -> Credentials {
        let accounts = self
            .accounts()
            .map(|account| (format!("the account {}", account.nick), vec![account.class as u8]));
        let bans = self
            .bans()
            .map(|(_, ban)| (format!("the ban of {}", ban.target), Vec::new()));
        let bots = self.bots().map(|bot| {
            (
                format!("the bot {}", bot.profile.nick),
                bot.profile.token.clone().into(),
            )
        });
        accounts.chain(bans).chain(bots).collect()
    }
}

/// A hub's accounts with their encrypted passwords, and its bans.
#[derive(Debug, Clone)]
pub struct AccountsAndBans {
    accounts: BTreeMap<String, Account>,
    listed: BTreeSet<String>,
    /// `None` in a state without an extension.
    overridden: Option<BTreeMap<String, Account>>,
    bans: BTreeMap<u64, Ban>,
    ban_links: BTreeMap<u64, Option<String>>,
    last_ban: u64,
}

impl AdcState {
    /// What a restore takes from the latest state, when the rest goes back to an earlier one.
    #[must_use]
    pub fn accounts_and_bans(&self) -> AccountsAndBans {
        AccountsAndBans {
            accounts: self.accounts.clone(),
            listed: self.listed.clone(),
            overridden: self
                .extension
                .as_ref()
                .map(|extension| extension.overridden.clone()),
            bans: self.bans.clone(),
            ban_links: self.ban_links.clone(),
            last_ban: self.last_ban,
        }
    }

    /// Replaces the accounts and bans of a state that is being restored. A user who resumes a session is checked against
    /// them like any other.
    pub fn set_accounts_and_bans(&mut self, latest: AccountsAndBans) {
        (self.accounts, self.listed) = (latest.accounts, latest.listed);
        if latest.overridden.is_some() || self.is_extended() {
            self.extend().overridden = latest.overridden.unwrap_or_default();
        }
        self.bans = Bans::default();
        for (id, ban) in latest.bans {
            self.bans.insert(id, ban);
        }
        (self.ban_links, self.last_ban) = (latest.ban_links, self.last_ban.max(latest.last_ban));
    }
}

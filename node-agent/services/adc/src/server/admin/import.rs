//! Adds the accounts and bans of another hub, and names what cannot be added.

use std::collections::{BTreeMap, BTreeSet};

use adc_core::session::bot::read_ban_target;
use adc_core::state::{Account, BanTarget, Class, Order, folded};

use super::{BULK_ACCOUNTS_MAX, HubAdmin, HubAdminError, Registration};

/// Maximum number of bans in one log entry. Applying each looks at every user.
const BULK_BANS_MAX: usize = 100;

/// The result of an import.
#[derive(Debug, Default)]
pub struct Imported {
    /// Number of new accounts.
    pub accounts: usize,
    /// Number of new bans.
    pub bans: usize,
    /// Number of entries that the hub already had.
    pub unchanged: usize,
    /// The entries that were left out, each with the reason.
    pub conflicts: Vec<String>,
    /// The nick and class of each new operator and owner.
    pub privileged: Vec<(String, Class)>,
}

impl HubAdmin {
    /// Creates these accounts, and bans these targets permanently. It changes no existing account, so it is safe to
    /// repeat. With `is_dry_run` it only reports. Only works on the leader.
    ///
    /// # Errors
    /// When this member does not lead, or the outcome is unknown.
    pub async fn import(
        &self,
        by: &str,
        (users, targets): (&[Registration], &[String]),
        is_dry_run: bool,
    ) -> Result<Imported, HubAdminError> {
        self.confirm_leadership().await?;
        let mut imported = Imported::default();
        let accounts = self.new_accounts(users, &mut imported)?;
        let bans = self.new_bans(targets, &mut imported);
        (imported.accounts, imported.bans) = (accounts.len(), bans.len());
        let privileged = accounts.iter().filter(|account| account.class >= Class::Operator);
        imported.privileged = privileged
            .map(|account| (account.nick.clone(), account.class))
            .collect();
        let order = |accounts: &[Account], bans: &[BanTarget]| Order::Import {
            accounts: accounts.to_vec(),
            bans: bans.to_vec(),
        };
        let mut orders = Vec::new();
        if !is_dry_run {
            orders.extend(
                accounts
                    .chunks(BULK_ACCOUNTS_MAX)
                    .map(|accounts| order(accounts, &[])),
            );
            orders.extend(bans.chunks(BULK_BANS_MAX).map(|bans| order(&[], bans)));
        }
        for order in orders {
            self.order(by, order).await?;
        }
        Ok(imported)
    }

    fn new_accounts(
        &self,
        users: &[Registration],
        imported: &mut Imported,
    ) -> Result<Vec<Account>, HubAdminError> {
        let (mut accounts, mut seen, room) = (Vec::new(), BTreeMap::new(), self.room_for_accounts());
        for user in users {
            let key = folded(&user.nick, &self.limits);
            let conflict = if let Err(error) = user.check() {
                error.to_string()
            } else if let Some(first) = seen.get(&key) {
                format!("the hub takes this for the same nick as {first}")
            } else if self.is_registered(user) {
                imported.unchanged += 1;
                seen.insert(key, &user.nick);
                continue;
            } else if self.read(|state| state.account(&key).is_some()) {
                "the hub has this account with another password or class".to_owned()
            } else if self.read(|state| state.bot(&user.nick).is_some()) {
                "a bot has this nick".to_owned()
            } else if user.class == Class::Owner && self.read(|state| state.has_nick_ban(&key)) {
                "this nick is banned, and no ban would keep out an owner".to_owned()
            } else if accounts.len() == room {
                "accountsMax is reached".to_owned()
            } else {
                accounts.push(self.account(user)?);
                seen.insert(key, &user.nick);
                continue;
            };
            imported
                .conflicts
                .push(format!("account {}: {conflict}", user.nick));
        }
        Ok(accounts)
    }

    fn is_owner(&self, folded_nick: &str) -> bool {
        self.read(|state| {
            state
                .account(folded_nick)
                .is_some_and(|account| account.class == Class::Owner)
        })
    }

    fn new_bans(&self, targets: &[String], imported: &mut Imported) -> Vec<BanTarget> {
        let (mut known, count): (BTreeSet<BanTarget>, _) = self.read(|state| {
            let permanent = state.bans().filter(|(_, ban)| ban.until_unix_ms.is_none());
            (
                permanent.map(|(_, ban)| ban.target.clone()).collect(),
                state.bans().len(),
            )
        });
        let room = usize::try_from(self.limits.bans_max)
            .unwrap_or(usize::MAX)
            .saturating_sub(count);
        let mut bans = Vec::new();
        for text in targets {
            let target = read_ban_target(text).and_then(|target| match target {
                BanTarget::Nick(nick) => match adc_core::message::check_nick(&nick) {
                    Ok(()) => Ok(BanTarget::Nick(folded(&nick, &self.limits))),
                    Err(error) => Err(error.to_string()),
                },
                target => Ok(target),
            });
            match target {
                Ok(target) if known.contains(&target) => imported.unchanged += 1,
                Ok(BanTarget::Nick(nick)) if self.is_owner(&nick) => {
                    let why = "this nick is an owner, whom no ban keeps out: remove the account first";
                    imported.conflicts.push(format!("ban {text}: {why}"));
                }
                Ok(_) if bans.len() == room => {
                    imported.conflicts.push(format!("ban {text}: bansMax is reached"))
                }
                Ok(target) => {
                    known.insert(target.clone());
                    bans.push(target);
                }
                Err(error) => imported.conflicts.push(format!("ban {text}: {error}")),
            }
        }
        bans
    }
}

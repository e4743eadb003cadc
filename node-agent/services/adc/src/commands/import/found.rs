//! The entries of another hub's files, in this hub's terms.

use std::collections::BTreeSet;

use adc_core::message::{check_nick, fold_nick};
use adc_core::session::bot::read_ban_target;
use adc_core::state::{BanTarget, Class};
use operator_api::admin::hub::HubNewAccount;

/// What the files hold.
#[derive(Default)]
pub(super) struct Found {
    now_unix_seconds: i64,
    pub(super) accounts: Vec<HubNewAccount>,
    /// The targets of permanent bans.
    pub(super) bans: Vec<String>,
    /// The targets of the other bans, each with the seconds that it has left.
    pub(super) timed_bans: Vec<(String, u64)>,
    /// Nicks that no user may take, without a ban on any user.
    pub(super) denied: Vec<String>,
    /// The nicks in files of `mod_auth_simple` so far, in ASCII lower case. uhub reads no later entry for them.
    pub(super) shadowing: BTreeSet<String>,
    /// The entries that have no counterpart here, each with the reason. They never show a password.
    pub(super) skipped: Vec<String>,
    /// Whether a file is of Luadch, which admits no guests as it is shipped.
    pub(super) is_of_luadch: bool,
}

impl Found {
    /// No entries. Bans that end before this time are dropped.
    pub(super) fn at(now_unix_seconds: i64) -> Self {
        Self {
            now_unix_seconds,
            ..Self::default()
        }
    }

    /// Lists an entry as left out if it was not added.
    pub(super) fn note(&mut self, entry: impl FnOnce() -> String, added: Result<(), String>) {
        if let Err(reason) = added {
            self.skipped.push(format!("{}: {reason}", entry()));
        }
    }

    pub(super) fn add_account(&mut self, nick: &str, class: Class, password: &str) {
        self.accounts.push(HubNewAccount {
            nick: nick.to_owned(),
            class: class.name().to_owned(),
            password: password.to_owned(),
        });
    }

    /// Adds a ban of `nick:NICK`, `cid:CID` or an address, which is permanent without an end.
    pub(super) fn add_ban(&mut self, target: String, until_unix_seconds: Option<i64>) {
        match until_unix_seconds.map(|until| u64::try_from(until.saturating_sub(self.now_unix_seconds))) {
            None => self.bans.push(target),
            Some(Ok(seconds @ 1..)) => self.timed_bans.push((target, seconds)),
            Some(_) => {}
        }
    }

    pub(super) fn add_address_ban(
        &mut self,
        address: &str,
        until_unix_seconds: Option<i64>,
    ) -> Result<(), String> {
        match read_ban_target(address) {
            Ok(BanTarget::Network { .. } | BanTarget::Range { .. }) => {
                self.add_ban(address.to_owned(), until_unix_seconds);
                Ok(())
            }
            _ => Err(format!("{address} is not an address, a network or a range")),
        }
    }

    pub(super) fn deny(&mut self, nick: &str) -> Result<(), String> {
        check_nick(nick).map_err(|error| error.to_string())?;
        if nick.contains('*') {
            return Err(format!(
                "in forbiddenNicks, the * of {nick} would stand for any text"
            ));
        }
        self.denied.push(nick.to_owned());
        Ok(())
    }

    /// Leaves out the accounts that the former hub kept out, but this one would admit: `forbiddenNicks` holds only for
    /// guests, and no ban holds for owners.
    pub(super) fn drop_barred_accounts(&mut self) {
        let fold = |nick: &str| fold_nick(nick, false);
        let targets = self
            .bans
            .iter()
            .chain(self.timed_bans.iter().map(|(target, _)| target));
        let banned = BTreeSet::from_iter(
            targets
                .filter_map(|target| target.strip_prefix("nick:"))
                .map(fold),
        );
        let denied = BTreeSet::from_iter(self.denied.iter().map(|nick| fold(nick)));
        let is_barred = |account: &mut HubNewAccount| {
            let nick = fold(&account.nick);
            denied.contains(&nick) || account.class == Class::Owner.name() && banned.contains(&nick)
        };
        for account in self.accounts.extract_if(.., is_barred) {
            self.skipped.push(format!(
                "account {}: the former hub refuses this nick, but here the account could log in",
                account.nick
            ));
        }
    }
}

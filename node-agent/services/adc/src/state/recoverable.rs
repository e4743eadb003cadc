//! The hub's part of point-in-time recovery. Pure.

use replication::{Credentials, LogTime, Recoverable, State, StateChange};

use super::{AdcState, Command};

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

//! Applies account changes and bans to connected users. A user whose rights were reduced or whose password changed must log in
//! again.

use std::collections::{BTreeMap, BTreeSet};

use adc_core::message::Sid;
use adc_core::state::{Account, AdcState, Class, Departure, Event, LinkId, SealedPassword};
use adc_core::vault::Vault;

use super::super::id_map::IdMap;
use super::{Client, Hub};

/// The message that a user gets before it is disconnected.
const LOST: &str = "Your account was changed: please log in again.";

/// The account state with which this member's users logged in.
#[derive(Debug, Default)]
pub(super) struct Rights {
    /// The value of [`AdcState::account_changes`] when the users' rights were last checked.
    seen: u64,
    /// The number of the last ban when the guests' nicks were last checked.
    seen_ban: u64,
    /// Encrypted passwords that each user logged in with, or has set since.
    passwords: BTreeMap<LinkId, Vec<SealedPassword>>,
    /// Users who were told that they get more rights when they log in again.
    told: BTreeSet<Sid>,
}

impl Rights {
    /// Remembers a password that a user came in with, or has chosen for its own nick.
    pub(super) fn knows(&mut self, link: LinkId, password: SealedPassword) {
        self.passwords.entry(link).or_default().push(password);
    }

    /// Records that a user has already been told that its nick is registered.
    pub(super) fn is_told(&mut self, sid: Sid) {
        self.told.insert(sid);
    }

    /// Forgets users that are gone.
    fn tidy(&mut self, clients: &IdMap<LinkId, Client>) {
        self.passwords.retain(|link, _| clients.contains_key(link));
    }

    /// Whether the account's password has changed since the user logged in. `false` if the user's login password is
    /// unknown.
    fn has_old_password(
        &self,
        link: LinkId,
        nick: &str,
        password: &SealedPassword,
        vault: Option<&Vault>,
    ) -> bool {
        // A new data key changes the ciphertext of an unchanged password.
        let open = |sealed| vault?.open(nick, sealed).ok();
        let is_same =
            |known| known == password || open(known).is_some_and(|text| Some(text) == open(password));
        self.passwords
            .get(&link)
            .is_some_and(|known| !known.iter().any(is_same))
    }
}

impl Hub {
    /// Checks the rights of this member's users if any account changed.
    pub(super) fn follow_accounts(&mut self) {
        let changes = self.replica.local(AdcState::account_changes);
        if std::mem::replace(&mut self.logins.rights.seen, changes) != changes {
            self.check_rights();
        }
    }

    /// After a new ban, disconnects the guests whose nicks are disguises of a banned one. The log cannot, because
    /// stored entries of bans must keep their meaning.
    pub(super) fn follow_bans(&mut self) {
        let last = self.replica.local(AdcState::last_ban);
        if std::mem::replace(&mut self.logins.rights.seen_ban, last) == last {
            return;
        }
        let (now, is_exact) = (self.replica.unix_ms(), self.options.limits.exact_nicks);
        let disguised: Vec<Sid> = self.replica.local(|state| {
            // Nearly all disguises need other characters than ASCII, and the next login finds the rest.
            let guests = state
                .users()
                .filter(|user| user.class == Class::Guest && !user.nick.is_ascii());
            let banned = guests.filter(|user| state.is_banned_in_disguise(now, &user.nick, is_exact));
            banned.map(|user| user.sid).collect()
        });
        for sid in disguised {
            let Some(link) = self.link_of(sid) else { continue };
            self.cut(link, sid);
            let departure = Departure::Dropped {
                reason: "the nick looks like a banned one".to_owned(),
            };
            self.batcher.put(Event::Leave { sid, departure });
        }
    }

    /// Whether the client has proved a password that its account no longer has.
    pub(super) fn has_outdated_password(&self, state: &AdcState, link: LinkId, sid: Sid) -> bool {
        state.user(sid).is_some_and(|user| {
            let (nick, rights) = (&user.folded_nick, &self.logins.rights);
            let is_old = |account: &Account| {
                rights.has_old_password(link, nick, &account.password, self.vault.as_deref())
            };
            state.account(nick).is_some_and(is_old)
        })
    }

    /// Disconnects users whose rights were reduced or whose password changed. Notifies users who would get more rights.
    pub(super) fn check_rights(&mut self) {
        let mut lost = Vec::new();
        let mut to_come = Vec::new();
        self.replica.local(|state| {
            for (link, client) in &self.clients {
                let Client::User { sid } = client else { continue };
                let Some(user) = state.user(*sid) else { continue };
                if self.has_outdated_password(state, *link, *sid) || state.has_lost_rights(user) {
                    lost.push((*link, *sid));
                } else if let Some(class) = state.class_to_come(user) {
                    to_come.push((*sid, class));
                }
            }
        });
        for (link, sid) in lost {
            self.say_to(sid, LOST);
            self.cut(link, sid);
            let departure = Departure::Moved;
            self.batcher.put(Event::Leave { sid, departure });
        }
        let known = std::mem::take(&mut self.logins.rights.told);
        for (sid, class) in to_come {
            self.logins.rights.told.insert(sid);
            if !known.contains(&sid) {
                let class = class.name();
                let text =
                    format!("Your nick is registered as {class} now: log in again to get the new rights.");
                self.say_to(sid, &text);
            }
        }
        self.logins.rights.tidy(&self.clients);
    }
}

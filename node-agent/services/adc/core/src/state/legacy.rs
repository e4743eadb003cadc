//! The rules that only stored logs and snapshots need: those from before the extension of log format 6, and bans from before
//! log format 8, which record no nick. Archives replay such logs, so these rules never change. Pure.

use std::collections::BTreeSet;

use replication::LogTime;

use super::{
    AdcState, Ban, BanTarget, Class, Limits, Order, OrderError, Ordered, SNAPSHOT_VERSION, Snapshot, folded,
};

/// A snapshot without the extension, and the folded nicks of the accounts from the users file.
type Unextended = (Snapshot, BTreeSet<String>);

/// Decodes the `body` of a snapshot of version 1 or 2, and returns the remaining bytes too.
pub(super) fn decode(version: u8, body: &[u8]) -> postcard::Result<(Unextended, &[u8])> {
    if version != SNAPSHOT_VERSION {
        return postcard::take_from_bytes(body);
    }
    let (snapshot, rest) = postcard::take_from_bytes(body)?;
    Ok(((snapshot, BTreeSet::new()), rest))
}

impl AdcState {
    /// Applies an [`Order::Mute`], which covers only the nick of a connected user.
    pub(super) fn mute_nick(
        &mut self,
        at: LogTime,
        by: &str,
        class: Class,
        nick: &str,
        for_ms: Option<u64>,
        limits: &Limits,
    ) -> Ordered {
        let sid = self.below(class, nick, limits)?;
        let Some(user) = self.users.get(&sid) else {
            return Err(OrderError::NoSuchUser(nick.to_owned()));
        };
        self.put_mute(at, by, user.folded_nick.clone(), for_ms)?;
        Ok(format!("muted {nick}"))
    }

    /// Until the directory is extended, it cannot record that a change overrides an entry of the users file.
    pub(super) fn check_change_lasts(&self, order: &Order, limits: &Limits) -> Result<(), OrderError> {
        match order {
            Order::PutAccount { nick, .. } | Order::RemoveAccount { nick } => {
                self.check_not_filed(&folded(nick, limits))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the users file would not undo a change of the account of this folded nick.
    ///
    /// # Errors
    /// When the account comes from the file, and the leader has yet to extend the directory.
    pub fn check_not_filed(&self, folded: &str) -> Result<(), OrderError> {
        if self.is_listed(folded) && !self.is_extended() {
            return Err(OrderError::Invalid(
                "the hub is converting the accounts from usersFile: try again",
            ));
        }
        Ok(())
    }

    /// Whether a ban that records no nick was made together with an earlier ban of this folded nick. Its reason alone does not
    /// tell, because an operator may have typed it like that.
    pub(super) fn follows_ban_of(&self, id: u64, nick: &str) -> bool {
        let Some((ban, (reason, _))) = self
            .bans
            .get(&id)
            .and_then(|ban| Some((ban, split_mark(&ban.reason)?)))
        else {
            return false;
        };
        let of_nick = BanTarget::Nick(nick.to_owned());
        let is_origin = |other: &Ban| other.target == of_nick && other.by == ban.by && other.reason == reason;
        self.bans.range(..id).any(|(_, other)| is_origin(other))
    }
}

/// Splits a ban's reason into the operator's text, and the nick that was appended to it.
pub(super) fn split_mark(reason: &str) -> Option<(&str, &str)> {
    reason.strip_suffix(')')?.rsplit_once(" (as ")
}

//! Handles users whose account was removed or demoted while they are connected. A session keeps the class that it
//! logged in with. So members disconnect such users, and the leader rejects their orders before proposing them. The
//! check is not part of `apply`, so that every version applies a log entry identically.

use super::{AdcState, Class, Departure, Event, Order, User};
use crate::message::Sid;

impl AdcState {
    /// A user's effective class: its login class, capped by its account's current class. An unknown SID counts as a
    /// guest.
    #[must_use]
    pub fn class_now(&self, sid: Sid) -> Class {
        let user = self.users.get(&sid);
        user.map_or(Class::Guest, |user| user.class.min(self.class_of_account(user)))
    }

    /// Whether a user came in with more rights than its account gives now: it has to log in again.
    #[must_use]
    pub fn has_lost_rights(&self, user: &User) -> bool {
        user.class > self.class_of_account(user)
    }

    /// The higher class that a user would get by logging in again, because its nick was registered or promoted after
    /// its login. `None` if the class would not be higher.
    #[must_use]
    pub fn class_to_come(&self, user: &User) -> Option<Class> {
        Some(self.class_of_account(user)).filter(|class| *class > user.class)
    }

    /// How often accounts changed, as this member knows it. The count starts again when a snapshot is
    /// restored.
    #[must_use]
    pub const fn account_changes(&self) -> u64 {
        self.account_changes
    }

    /// Whether a registered user's account has changed since its login. Its `+passwd` would write the account as it was, and so
    /// undo an owner's new password or class.
    #[must_use]
    pub fn has_outdated_login(&self, sid: Sid) -> bool {
        self.users.get(&sid).is_some_and(|user| {
            user.class > Class::Guest
                && (self.superseded.contains(&sid) || self.class_to_come(user).is_some())
        })
    }

    /// Replaces each order from a user who has lost the right to it with an event that disconnects that user. The leader
    /// calls this before it proposes the events.
    pub fn refuse_the_dismissed(&self, events: &mut [Event]) {
        for event in events {
            if let Event::Order { sid, order } = event
                && let Some(user) = self.users.get(sid)
                && (self.has_lost_rights(user)
                    || matches!(order, Order::Register { .. }) && self.has_outdated_login(*sid))
            {
                *event = Event::Leave {
                    sid: *sid,
                    departure: Departure::Moved,
                };
            }
        }
    }

    fn class_of_account(&self, user: &User) -> Class {
        let account = self.accounts.get(&user.folded_nick);
        account.map_or(Class::Guest, |account| account.class)
    }
}

//! Ties the bans of a person's client and address to the ban of the nick, so that they are lifted together.

use super::legacy::split_mark;
use super::{AdcState, BanTarget, Limits, Order, folded};

impl Order {
    /// Makes the bans among the result of [`AdcState::orders_for`] record their nick.
    pub fn linked(orders: Vec<Self>) -> Vec<Self> {
        let mut nick = None;
        let link = |order| match order {
            Self::Ban {
                target: BanTarget::Nick(ref banned),
                ..
            } => {
                nick = Some(banned.clone());
                order
            }
            Self::Ban {
                target,
                for_ms,
                reason,
            } => Self::LinkedBan {
                target,
                for_ms,
                reason,
                nick: nick.clone(),
            },
            order => order,
        };
        orders.into_iter().map(link).collect()
    }
}

impl AdcState {
    /// The orders that lift all bans that belong to a nick.
    #[must_use]
    pub fn bans_of(&self, nick: &str, limits: &Limits) -> Vec<Order> {
        let nick = folded(nick, limits);
        let its = self
            .bans
            .keys()
            .filter(|id| self.claimed_nick(**id, limits).as_ref() == Some(&nick));
        its.filter(|id| self.nick_of_ban(**id, limits).is_some())
            .map(|id| Order::Unban { id: *id })
            .collect()
    }

    /// The folded nick that a ban belongs to.
    pub(super) fn nick_of_ban(&self, id: u64, limits: &Limits) -> Option<String> {
        let (ban, nick) = (self.bans.get(&id)?, self.claimed_nick(id, limits)?);
        if self.ban_links.contains_key(&id) || matches!(ban.target, BanTarget::Nick(_)) {
            return Some(nick);
        }
        self.follows_ban_of(id, &nick).then_some(nick)
    }

    fn claimed_nick(&self, id: u64, limits: &Limits) -> Option<String> {
        let ban = self.bans.get(&id)?;
        match (&ban.target, self.ban_links.get(&id)) {
            (BanTarget::Nick(nick), _) => Some(nick.clone()),
            (_, Some(link)) => link.clone(),
            (_, None) => Some(folded(split_mark(&ban.reason)?.1, limits)),
        }
    }
}

/// The end of a ban's reason that tells operators whose client or address it is.
pub(super) fn mark(nick: &str) -> String {
    format!(" (as {nick})")
}

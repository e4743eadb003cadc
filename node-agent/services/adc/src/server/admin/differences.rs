//! Says what an order would change, so that a command can be checked, and commits nothing if it is repeated.

use adc_core::state::{AdcState, BanTarget, Class, Limits, Order, folded};
use operator_api::admin::Difference;

use super::{HubAdmin, HubAdminError, Registration};

impl HubAdmin {
    /// What `order` would change. A message, a kick, and a ban or mute with a time always count as a change. Only works
    /// on the leader.
    ///
    /// # Errors
    /// When the order would be refused.
    pub async fn differences(&self, order: Order) -> Result<Vec<Difference>, HubAdminError> {
        self.confirm_leadership().await?;
        self.read(|state| {
            let orders = state.orders_for(Class::Owner, order, &self.limits);
            let orders = orders.map_err(HubAdminError::Refused)?;
            Ok(Vec::from_iter(
                orders.iter().filter_map(|order| self.difference(state, order)),
            ))
        })
    }

    fn difference(&self, state: &AdcState, order: &Order) -> Option<Difference> {
        let key = |nick: &str| folded(nick, &self.limits);
        let event =
            |of: &str, field, text: &str| Some(Difference::new(of, field, None, Some(text.to_owned())));
        match order {
            Order::Ban { target, for_ms, .. } => {
                let mut bans = state
                    .bans()
                    .filter(|(_, ban)| is_same(&ban.target, target, &self.limits));
                let is_banned = for_ms.is_none() && bans.any(|(_, ban)| ban.until_unix_ms.is_none());
                (!is_banned).then(|| Difference::creation(&format!("ban of {target}")))
            }
            Order::Unban { id } => {
                let (_, ban) = state.bans().find(|(other, _)| other == id)?;
                Some(Difference::removal(&format!("ban of {}", ban.target)))
            }
            Order::Mute { nick, for_ms } | Order::MutePerson { nick, for_ms, .. } => {
                let is_muted = state
                    .mute(&key(nick))
                    .is_some_and(|mute| mute.until_unix_ms.is_none());
                (!is_muted || for_ms.is_some()).then(|| Difference::creation(&format!("mute of {nick}")))
            }
            Order::Unmute { nick } => state
                .mute(&key(nick))
                .map(|_| Difference::removal(&format!("mute of {nick}"))),
            Order::Topic { topic } => (state.topic() != topic.as_deref())
                .then(|| Difference::new("hub", "topic", state.topic().map(str::to_owned), topic.clone())),
            Order::ClearHistory => state
                .history()
                .next()
                .map(|_| Difference::removal("chat history")),
            Order::PutAccount {
                nick,
                class,
                password,
            } => {
                let (of, name) = (format!("account {nick}"), |class: Class| {
                    Some(class.name().to_owned())
                });
                let Some(account) = state.account(&key(nick)) else {
                    return Some(Difference::new(&of, "class", None, name(*class)));
                };
                if account.class != *class {
                    return Some(Difference::new(&of, "class", name(account.class), name(*class)));
                }
                let wanted = Registration {
                    nick: nick.clone(),
                    class: *class,
                    password: self.vault.as_ref()?.open(&key(nick), password).ok()?,
                };
                let is_same = account.nick == *nick && self.has_password(account, &wanted);
                (!is_same).then(|| Difference::new(&of, "login", Some("present".into()), Some("new".into())))
            }
            Order::RemoveAccount { nick } => {
                let exists =
                    state.account(&key(nick)).is_some() || state.is_stranded(nick, self.limits.exact_nicks);
                exists.then(|| Difference::removal(&format!("account {nick}")))
            }
            Order::Kick { nick, reason } => event(&format!("user {nick}"), "kick", reason),
            Order::Tell { nick, text } => event(&format!("user {nick}"), "message", text),
            Order::Redirect { nick, address, .. } | Order::RedirectForGood { nick, address, .. } => {
                event(&format!("user {nick}"), "redirect", address)
            }
            Order::Announce { text } | Order::TellOperators { text } => event("hub", "message", text),
            _ => event("hub", "order", "new"),
        }
    }
}

fn is_same(one: &BanTarget, other: &BanTarget, limits: &Limits) -> bool {
    match (one, other) {
        (BanTarget::Nick(one), BanTarget::Nick(other)) => folded(one, limits) == folded(other, limits),
        _ => one == other,
    }
}

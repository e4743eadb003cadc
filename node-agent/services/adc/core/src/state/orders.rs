//! Executes operators' orders: kicks, bans, mutes, redirects, topic and accounts. Every executed order is recorded in
//! the audit log.

use std::sync::Arc;

use replication::{LogTime, NodeId};
use serde::{Deserialize, Serialize};

use super::accounts::summary;
use super::{
    Account, Activity, AdcState, Ban, BanTarget, BotMessage, BotProfile, Class, Departure, Effect,
    FileChange, Limits, Mute, SealedPassword, folded,
};
use crate::message::Sid;

/// Maximum number of entries of the audit. The oldest ones are dropped.
const AUDIT_ENTRIES_MAX: usize = 1000;
/// Bytes of a reason, a topic or an address in an order; longer ones are refused.
const TEXT_BYTES_MAX: usize = 1024;
/// Nicks that may be muted at once.
const MUTES_MAX: usize = 10_000;
/// The reason of every imported ban. uhub stores none.
const IMPORTED: &str = "this ban was imported from the former hub";

/// An operator's order. A stored format: variants and fields are only appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Removes a user, who may come back at once.
    Kick {
        /// Nick of the user.
        nick: String,
        /// The reason that the user is told.
        reason: String,
    },
    /// Bans a nick, client or network, and removes the connected users that match.
    Ban {
        /// Who is banned. A nick is normalized when the order is executed.
        target: BanTarget,
        /// How long the ban lasts, in milliseconds; for ever if `None`.
        for_ms: Option<u64>,
        /// The reason that the banned are told.
        reason: String,
    },
    /// Lifts a ban.
    Unban {
        /// The number of the ban, as lists of bans show it.
        id: u64,
    },
    /// Silences a nick in the main chat.
    Mute {
        /// Nick of a user who is here.
        nick: String,
        /// How long the mute lasts, in milliseconds; until it is lifted if `None`.
        for_ms: Option<u64>,
    },
    /// Lets a nick speak again.
    Unmute {
        /// The muted nick; its user need not be here.
        nick: String,
    },
    /// Sends a user to another hub.
    Redirect {
        /// Nick of the user.
        nick: String,
        /// The other hub. Several are separated by commas: the client may choose.
        address: String,
        /// The reason that the user is told.
        reason: String,
    },
    /// Sets or clears the topic.
    Topic {
        /// The new topic; `None` clears it.
        topic: Option<String>,
    },
    /// Makes an account, or changes it.
    PutAccount {
        /// The nick that is registered.
        nick: String,
        /// The rights of the account; not [`Class::Guest`].
        class: Class,
        /// The password that clients with this nick have to prove.
        password: SealedPassword,
    },
    /// Removes an account.
    RemoveAccount {
        /// The registered nick.
        nick: String,
    },
    /// A user registers its own nick, or changes its password.
    Register {
        /// The password that the user chose.
        password: SealedPassword,
    },
    /// Makes or changes an account that is in the file of registered users. A guest who has the nick is
    /// removed.
    ListAccount {
        /// The nick that is registered.
        nick: String,
        /// The rights of the account; not [`Class::Guest`].
        class: Class,
        /// The password that clients with this nick have to prove.
        password: SealedPassword,
    },
    /// Removes an account because the file of registered users does not name it any more. An account that was
    /// changed by other means since is kept.
    UnlistAccount {
        /// The registered nick.
        nick: String,
    },
    /// Redirects a user to another hub permanently (ADC-EXT, RDEX).
    RedirectForGood {
        /// Nick of the user.
        nick: String,
        /// The other hub; several are separated by commas.
        address: String,
        /// The reason that the user is told.
        reason: String,
    },
    /// Silences a nick in the main chat, and whichever user has one of these CIDs or addresses.
    MutePerson {
        /// The nick, under which the mute is listed and lifted. Its user need not be here.
        nick: String,
        /// The CID and the address that the mute also covers.
        covered: Vec<BanTarget>,
        /// How long the mute lasts, in milliseconds; until it is lifted if `None`.
        for_ms: Option<u64>,
    },
    /// Sends all users a message from the hub.
    Announce {
        /// The message.
        text: String,
    },
    /// Sends one user a message from the hub. Not recorded in the audit log.
    Tell {
        /// Nick of the user.
        nick: String,
        /// The message.
        text: String,
    },
    /// Writes in the operators' chat. Not recorded in the audit log.
    TellOperators {
        /// The message.
        text: String,
    },
    /// Deletes the chat history.
    ClearHistory,
    /// Applies changes of the users file, with one entry in the audit log.
    FollowFile {
        /// The changes, in order.
        changes: Vec<FileChange>,
    },
    /// Adds another hub's accounts and bans, with one entry in the audit log. Existing accounts stay as they are.
    Import {
        /// The accounts to create.
        accounts: Vec<Account>,
        /// The targets to ban permanently.
        bans: Vec<BanTarget>,
    },
    /// Like [`Order::Ban`], and records whether the ban belongs to a nick.
    LinkedBan {
        /// The client or the addresses.
        target: BanTarget,
        /// How long the ban lasts, in milliseconds; for ever if `None`.
        for_ms: Option<u64>,
        /// The reason that the banned are told.
        reason: String,
        /// The nick with whose bans this one is lifted; `None` if it stands alone.
        nick: Option<String>,
    },
    /// Gives an account another nick.
    RenameAccount {
        /// The registered nick.
        nick: String,
        /// The new nick.
        new_nick: String,
        /// The account's stored password. The order fails if that has changed since.
        former: SealedPassword,
        /// The same password, encrypted for the new nick.
        password: SealedPassword,
    },
    /// Adds a bot, or replaces its profile.
    PutBot(BotProfile),
    /// Removes a bot. Only proposed while the directory has it.
    RemoveBot {
        /// The bot's nick.
        nick: String,
    },
    /// Sends a bot's message. Only proposed while the directory has the bot. Not recorded in the audit log.
    BotSays {
        /// The name of the bot's token.
        token: String,
        /// The message.
        message: BotMessage,
    },
}

impl Order {
    /// The lowest class that may give this order.
    pub(super) const fn class_needed(&self) -> Class {
        match self {
            Self::Register { .. } => Class::Guest,
            Self::PutAccount { .. }
            | Self::RemoveAccount { .. }
            | Self::ListAccount { .. }
            | Self::UnlistAccount { .. }
            | Self::FollowFile { .. }
            | Self::RenameAccount { .. }
            | Self::PutBot(_)
            | Self::RemoveBot { .. }
            | Self::BotSays { .. }
            | Self::Import { .. } => Class::Owner,
            _ => Class::Operator,
        }
    }
}

/// The result of an order, as a message for its author.
pub type Ordered = Result<String, OrderError>;

/// Why an order was not carried out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OrderError {
    /// No connected user has this nick.
    #[error("no connected user is called {0}")]
    NoSuchUser(String),
    /// The target's class is not lower than the operator's.
    #[error("you may not do this to {0}, whose rank is not below yours")]
    Outranked(String),
    /// The operator's class does not allow it.
    #[error("you may not do this")]
    NotAllowed,
    /// There is no such ban, mute or account.
    #[error("there is no {0}")]
    NotFound(String),
    /// The limit of accounts, bans or mutes is reached.
    #[error("there are too many {0} already")]
    TooMany(&'static str),
    /// The order is invalid, for this reason.
    #[error("{0}")]
    Invalid(&'static str),
}

/// An entry of the audit: an order that was carried out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// When it was carried out, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// Nick or name of the order's author.
    pub by: String,
    /// What was done, as a text.
    pub what: String,
}

impl AdcState {
    /// Executes an order that a user gave in the chat, and responds to that user.
    pub(super) fn order_from_inside(
        &mut self,
        at: LogTime,
        front: NodeId,
        sid: Sid,
        order: Order,
        limits: Limits,
    ) {
        let Some(user) = self.users.get(&sid) else { return };
        let (by, class) = (user.nick.to_string(), user.class);
        let is_echoed = matches!(order, Order::TellOperators { .. });
        let ordered = match order {
            Order::Register { password } => self.register(at, sid, password, limits),
            order => self.order(at, &by, class, order, limits),
        };
        if is_echoed && ordered.is_ok() {
            return;
        }
        let text = ordered.unwrap_or_else(|error| error.to_string());
        self.effects.push(Effect::Answered { front, sid, text });
    }

    pub(super) fn order(
        &mut self,
        at: LogTime,
        by: &str,
        class: Class,
        order: Order,
        limits: Limits,
    ) -> Ordered {
        if class < order.class_needed() {
            return Err(OrderError::NotAllowed);
        }
        if order.is_extended() {
            self.extend();
        }
        let is_audited = !matches!(
            order,
            Order::Tell { .. } | Order::TellOperators { .. } | Order::BotSays { .. }
        );
        let what = self.execute(at, by, class, order, limits)?;
        if is_audited {
            self.record(at, by, what.clone());
        }
        Ok(what)
    }

    #[expect(clippy::too_many_lines, reason = "one arm for each order")]
    fn execute(&mut self, at: LogTime, by: &str, class: Class, order: Order, limits: Limits) -> Ordered {
        Ok(match order {
            Order::Kick { nick, reason } => self.kick(by, class, &nick, reason, &limits)?,
            Order::Ban {
                target,
                for_ms,
                reason,
            } => self.ban(at, by, class, target, for_ms, reason, &limits)?,
            Order::LinkedBan {
                target,
                for_ms,
                reason,
                nick,
            } => {
                let what = self.ban(at, by, class, target, for_ms, reason, &limits)?;
                self.ban_links
                    .insert(self.last_ban, nick.map(|nick| folded(&nick, &limits)));
                what
            }
            Order::Unban { id } => match self.bans.remove(id) {
                Some(ban) => {
                    self.ban_links.remove(&id);
                    format!("lifted ban {id} of {}", ban.target)
                }
                None => return Err(OrderError::NotFound(format!("ban {id}"))),
            },
            Order::Mute { nick, for_ms } => self.mute_nick(at, by, class, &nick, for_ms, &limits)?,
            Order::Unmute { nick } => match self.mutes.remove(&folded(&nick, &limits)) {
                Some(_) => {
                    self.forget_lifted_mutes();
                    format!("let {nick} speak again")
                }
                None => return Err(OrderError::NotFound(format!("mute of {nick}"))),
            },
            Order::Redirect {
                nick,
                address,
                reason,
            } => {
                let by = by.to_owned();
                self.redirect(
                    class,
                    &nick,
                    Departure::Redirected { by, address, reason },
                    &limits,
                )?
            }
            Order::RedirectForGood {
                nick,
                address,
                reason,
            } => {
                let by = by.to_owned();
                let departure = Departure::RedirectedForGood { by, address, reason };
                self.redirect(class, &nick, departure, &limits)?
            }
            Order::Topic { topic } => self.set_topic(topic)?,
            Order::PutAccount {
                nick,
                class,
                password,
            } => self.put_account(nick, class, password, &limits)?,
            Order::RemoveAccount { nick } => self.remove_account(&nick, &limits)?,
            Order::ListAccount {
                nick,
                class,
                password,
            } => self.list_account(by, nick, class, password, &limits)?,
            Order::UnlistAccount { nick } => self.unlist_account(&nick, &limits)?,
            Order::Register { .. } => {
                return Err(OrderError::Invalid(
                    "self-registration is only possible for a connected user, in the chat",
                ));
            }
            Order::MutePerson {
                nick,
                covered,
                for_ms,
            } => {
                self.check_rank(class, &nick, &limits)?;
                let key = folded(&nick, &limits);
                self.put_mute(at, by, key.clone(), for_ms)?;
                self.cover(&key, covered);
                format!("muted {nick}")
            }
            Order::Announce { text } => self.announce(&text)?,
            Order::Tell { nick, text } => self.tell(&nick, text, &limits)?,
            Order::TellOperators { text } => self.tell_operators(by, &text)?,
            Order::ClearHistory => self.clear_history(),
            Order::RenameAccount {
                nick,
                new_nick,
                former,
                password,
            } => self.rename_account(&nick, new_nick, (&former, password), &limits)?,
            Order::PutBot(profile) => self.put_bot(profile, &limits)?,
            Order::RemoveBot { nick } => self.remove_bot(&nick)?,
            Order::BotSays { token, message } => self.bot_says(at, &token, message, &limits)?,
            Order::FollowFile { changes } => self.follow_file(by, changes, &limits),
            Order::Import { accounts, bans } => {
                let accounts = accounts.into_iter();
                let mut results: Vec<_> = accounts.map(|one| self.import_account(one, &limits)).collect();
                for target in bans {
                    results.push(self.ban(at, by, class, target, None, IMPORTED.to_owned(), &limits));
                }
                format!("import: {}", summary(results))
            }
        })
    }

    fn set_topic(&mut self, topic: Option<String>) -> Ordered {
        check_text(topic.as_deref().unwrap_or_default())?;
        let topic: Option<Arc<str>> = topic.map(Into::into);
        self.topic.clone_from(&topic);
        self.effects.push(Effect::Topic { topic: topic.clone() });
        Ok(topic.map_or("cleared the topic".to_owned(), |topic| {
            format!("set the topic: {topic}")
        }))
    }

    fn register(&mut self, at: LogTime, sid: Sid, password: SealedPassword, limits: Limits) -> Ordered {
        let Some(user) = self.users.get(&sid) else {
            return Err(OrderError::NotAllowed);
        };
        let nick = user.nick.to_string();
        if self.accounts.contains_key(&user.folded_nick) && user.class == Class::Guest {
            return Err(OrderError::NotAllowed);
        }
        let class = user.class.max(Class::Registered);
        // A user of the users file must not escape a later removal from it by choosing a password.
        let listed = Some(user.folded_nick.clone()).filter(|key| self.is_extended() && self.is_listed(key));
        let what = self.put_account(nick.clone(), class, password, &limits)?;
        self.listed.extend(listed);
        self.superseded.remove(&sid);
        self.record(at, &nick, what);
        Ok("you are registered; your client asks for the password next time".to_owned())
    }

    fn record(&mut self, at: LogTime, by: &str, what: String) {
        self.publish(Activity::order(by, &what));
        if self.audit.len() == AUDIT_ENTRIES_MAX {
            self.audit.pop_front();
        }
        self.audit.push_back(AuditEntry {
            unix_ms: self.wall_ms(at.unix_ms),
            by: by.to_owned(),
            what,
        });
    }

    /// The user with that nick, if it ranks below `class`.
    pub(super) fn below(&self, class: Class, nick: &str, limits: &Limits) -> Result<Sid, OrderError> {
        let user = self
            .user_by_nick(&folded(nick, limits))
            .ok_or_else(|| OrderError::NoSuchUser(nick.to_owned()))?;
        if user.class >= class {
            return Err(OrderError::Outranked(nick.to_owned()));
        }
        Ok(user.sid)
    }

    fn kick(&mut self, by: &str, class: Class, nick: &str, reason: String, limits: &Limits) -> Ordered {
        check_text(&reason)?;
        let sid = self.below(class, nick, limits)?;
        let what = format!("kicked {nick}: {reason}");
        self.depart(
            sid,
            Departure::Kicked {
                by: by.to_owned(),
                reason,
                until_unix_ms: None,
                banned: false,
            },
        );
        Ok(what)
    }

    #[expect(
        clippy::too_many_arguments,
        reason = "the order's own fields, and who gives it when"
    )]
    fn ban(
        &mut self,
        at: LogTime,
        by: &str,
        class: Class,
        target: BanTarget,
        for_ms: Option<u64>,
        reason: String,
        limits: &Limits,
    ) -> Ordered {
        check_text(&reason)?;
        let target = match target {
            BanTarget::Nick(nick) => BanTarget::Nick(folded(&nick, limits)),
            target => target,
        };
        if u32::try_from(self.bans.len()).unwrap_or(u32::MAX) >= limits.bans_max {
            return Err(OrderError::TooMany("bans"));
        }
        let hit: Vec<_> = self
            .users_hit_by(&target)
            .map(|user| (user.sid, user.class))
            .collect();
        if let BanTarget::Nick(nick) = &target
            && hit.iter().any(|(_, hit)| *hit >= class)
        {
            return Err(OrderError::Outranked(nick.clone()));
        }
        let until_unix_ms = for_ms.map(|length| at.unix_ms.saturating_add(length));
        let what = format!("banned {target}: {reason}");
        self.last_ban += 1;
        self.bans.insert(
            self.last_ban,
            Ban {
                target,
                until_unix_ms,
                reason: reason.clone(),
                by: by.to_owned(),
            },
        );
        for (sid, hit) in hit {
            // A banned network may contain users whose class is at least that of the ban's author. Those users stay
            // connected.
            if hit < class {
                self.depart(
                    sid,
                    Departure::Kicked {
                        by: by.to_owned(),
                        reason: reason.clone(),
                        until_unix_ms,
                        banned: true,
                    },
                );
            }
        }
        Ok(what)
    }

    pub(super) fn put_mute(
        &mut self,
        at: LogTime,
        by: &str,
        key: String,
        for_ms: Option<u64>,
    ) -> Result<(), OrderError> {
        let covered = self
            .extension
            .as_ref()
            .map_or(0, |extension| extension.muted.len());
        // A mute covers a CID and an address, and more if the nick is muted again.
        if self.mutes.len() >= MUTES_MAX || covered >= 2 * MUTES_MAX {
            return Err(OrderError::TooMany("mutes"));
        }
        self.mutes.insert(
            key,
            Mute {
                until_unix_ms: for_ms.map(|length| at.unix_ms.saturating_add(length)),
                by: by.to_owned(),
            },
        );
        Ok(())
    }
}

pub(super) fn check_text(text: &str) -> Result<(), OrderError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(OrderError::Invalid("that text is too long"));
    }
    Ok(())
}

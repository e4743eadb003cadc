//! Bots: programs outside the hub that have a nick in the user list, take commands and write messages.
//!
//! A bot has no connection and no session, so no member's failure affects it. It acts through the admin token that its
//! profile names.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use replication::LogTime;
use serde::{Deserialize, Serialize};

use super::activity::ACTIVITIES_MAX;
use super::{Activity, ActivityKind, AdcState, ChatLine, Effect, Limits, Order, OrderError, Ordered, folded};
use crate::message::{Cid, Sid, check_nick, escape, fold_nick};

/// Maximum number of bots, and of the commands of each. `+help` lists them all.
const BOTS_MAX: usize = 32;
const COMMANDS_MAX: usize = 32;
/// Maximum bytes of a command's name, and of a description or a command's help.
const NAME_BYTES_MAX: usize = 32;
const HELP_BYTES_MAX: usize = 256;
/// Maximum bytes of a bot's message.
const MESSAGE_BYTES_MAX: usize = 4096;

/// What the administrator decides about a bot. A stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BotProfile {
    /// The nick in the user list.
    pub nick: String,
    /// The name of the admin token that acts as this bot.
    pub token: String,
    /// The description in the user list.
    pub description: String,
    /// The bot's commands in lower case and without a prefix, each with its text for `+help`.
    pub commands: BTreeMap<String, String>,
}

/// A bot in the directory. A stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bot {
    /// Its nick, token and commands.
    pub profile: BotProfile,
    /// The SID that clients know it by.
    pub sid: Sid,
    /// The highest numbers of the events that it has responded to: as many as a member keeps events.
    answered: BTreeSet<u64>,
}

/// A message from a bot. A stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BotMessage {
    /// The text, unescaped.
    pub text: String,
    /// The nick of the only recipient; `None` for all users.
    pub to: Option<String>,
    /// Whether the recipient's client shows a private message instead of a line in the main chat.
    pub is_private: bool,
    /// The number of the event that this responds to. A second response to it is not sent.
    pub event: Option<u64>,
}

impl Bot {
    /// The bot's `INF` fields, escaped. `CT1` marks a bot (ADC 1.0.3, INF).
    #[must_use]
    pub fn inf(&self) -> Arc<str> {
        let BotProfile {
            nick, description, ..
        } = &self.profile;
        let (cid, nick, description) = (Cid::of_bot(&key_of(nick)), escape(nick), escape(description));
        format!("ID{cid} NI{nick} DE{description} CT1 SS0 SF0 SL0").into()
    }
}

impl BotProfile {
    fn check(&self) -> Result<(), &'static str> {
        let is_name = |name: &String| {
            name.len() <= NAME_BYTES_MAX
                && name.starts_with(char::is_alphabetic)
                && name
                    .chars()
                    .all(|letter| letter.is_alphanumeric() || "-_".contains(letter))
                && name.to_lowercase() == *name
        };
        let is_line = |text: &String| text.len() <= HELP_BYTES_MAX && !text.contains(char::is_control);
        if check_nick(&self.nick).is_err() || super::is_reference(&self.nick) {
            Err("this nick is invalid")
        } else if self.token.is_empty() || !is_line(&self.token) {
            Err("the token's name is invalid")
        } else if self.commands.len() > COMMANDS_MAX {
            Err("a bot may have at most 32 commands")
        } else if !self.commands.keys().all(is_name) {
            Err(
                "a command's name must begin with a letter, and have at most 32 bytes of lowercase letters, digits, - or _",
            )
        } else if !self.commands.values().chain([&self.description]).all(is_line) {
            Err("a description or a command's help must be one line of at most 256 bytes")
        } else {
            Ok(())
        }
    }
}

/// Case never tells bots apart, so that a change of `exactNicks` loses none.
fn key_of(nick: &str) -> String {
    fold_nick(nick, false)
}

impl AdcState {
    /// All bots, by nick.
    pub fn bots(&self) -> impl ExactSizeIterator<Item = &Bot> {
        self.bots.values()
    }

    /// The bot with this nick, in any case.
    #[must_use]
    pub fn bot(&self, nick: &str) -> Option<&Bot> {
        // Every login asks, and most hubs have no bot.
        self.bots.first_key_value()?;
        self.bots.get(&key_of(nick))
    }

    /// The bot that the admin token with this name acts as.
    #[must_use]
    pub fn bot_by_token(&self, token: &str) -> Option<&Bot> {
        self.bots().find(|bot| bot.profile.token == token)
    }

    /// The bot with this SID.
    #[must_use]
    pub fn bot_by_sid(&self, sid: Sid) -> Option<&Bot> {
        self.bots().find(|bot| bot.sid == sid)
    }

    /// Refuses an order that cannot succeed because of the bots, before it is written. A hub without bots may have
    /// members that cannot read their orders.
    pub(super) fn check_bots(&self, order: &Order, limits: &Limits) -> Result<(), OrderError> {
        match order {
            Order::PutBot(profile) => self.check_profile(profile, limits),
            Order::RemoveBot { nick } if self.bot(nick).is_none() => Err(no_bot(nick)),
            Order::BotSays { token, .. } if self.bot_by_token(token).is_none() => Err(no_token()),
            Order::PutAccount { nick, .. } | Order::RenameAccount { new_nick: nick, .. }
                if self.bot(nick).is_some() =>
            {
                Err(OrderError::Invalid("a bot has this nick"))
            }
            _ => Ok(()),
        }
    }

    fn check_profile(&self, profile: &BotProfile, limits: &Limits) -> Result<(), OrderError> {
        profile.check().map_err(OrderError::Invalid)?;
        let (key, nick) = (key_of(&profile.nick), folded(&profile.nick, limits));
        let is_taken = self.user_by_nick(&nick).is_some() || self.account(&nick).is_some();
        if !self.bots.contains_key(&key) {
            if is_taken {
                return Err(OrderError::Invalid("a user or an account has this nick"));
            }
            if self.bots.len() >= BOTS_MAX {
                return Err(OrderError::TooMany("bots"));
            }
        }
        for (_, other) in self.bots.iter().filter(|(other, _)| **other != key) {
            if other.profile.token == profile.token {
                return Err(OrderError::Invalid("another bot has this token"));
            }
            if profile
                .commands
                .keys()
                .any(|name| other.profile.commands.contains_key(name))
            {
                return Err(OrderError::Invalid("another bot has one of these commands"));
            }
        }
        Ok(())
    }

    pub(super) fn put_bot(&mut self, profile: BotProfile, limits: &Limits) -> Ordered {
        self.check_profile(&profile, limits)?;
        let key = key_of(&profile.nick);
        let (verb, sid, answered) = match self.bots.remove(&key) {
            Some(former) => ("changed", former.sid, former.answered),
            None => ("added", self.free_sid(), BTreeSet::new()),
        };
        let what = format!("{verb} the bot {}", profile.nick);
        let bot = Bot {
            profile,
            sid,
            answered,
        };
        self.effects.push(Effect::Bot {
            sid,
            inf: Some(bot.inf()),
        });
        self.bots.insert(key, bot);
        Ok(what)
    }

    /// Allocates a SID that no user or bot has. Most SIDs are always free, so this ends.
    fn free_sid(&mut self) -> Sid {
        loop {
            let sid = Sid::from_number(self.next_sid);
            self.next_sid = self.next_sid.wrapping_add(1);
            if self.user(sid).is_none() && self.bot_by_sid(sid).is_none() {
                return sid;
            }
        }
    }

    pub(super) fn remove_bot(&mut self, nick: &str) -> Ordered {
        let bot = self.bots.remove(&key_of(nick)).ok_or_else(|| no_bot(nick))?;
        self.effects.push(Effect::Bot {
            sid: bot.sid,
            inf: None,
        });
        Ok(format!("removed the bot {}", bot.profile.nick))
    }

    /// Publishes a user's command or private message for one bot.
    pub(super) fn call_bot(&mut self, sid: Sid, bot: Sid, text: String, is_private: bool) {
        let Some((user, bot)) = self.user(sid).zip(self.bot_by_sid(bot)) else {
            return;
        };
        let kind = if is_private {
            ActivityKind::Private
        } else {
            ActivityKind::Command
        };
        self.publish(Activity::of(kind, user, text.into()).only_for(&bot.profile.token));
    }

    pub(super) fn bot_says(
        &mut self,
        at: LogTime,
        token: &str,
        message: BotMessage,
        limits: &Limits,
    ) -> Ordered {
        let BotMessage {
            text,
            to,
            is_private,
            event,
        } = message;
        let bot = self.bot_by_token(token).ok_or_else(no_token)?;
        if text.trim().is_empty() || text.len() > MESSAGE_BYTES_MAX {
            return Err(OrderError::Invalid("a message must have 1 to 4096 bytes"));
        }
        if event.is_some_and(|event| event >= self.next_activity()) {
            return Err(OrderError::Invalid("there is no event with this number"));
        }
        if event.is_some_and(|event| bot.answered.contains(&event)) {
            return Ok("the response to this event was sent already".to_owned());
        }
        let (from, nick, text) = (bot.sid, bot.profile.nick.clone(), Arc::from(escape(&text)));
        match to {
            Some(to) => {
                let user = self.user_by_nick(&folded(&to, limits));
                let place = user.and_then(|user| Some((user.home.front()?, user.sid)));
                let (front, to) = place.ok_or(OrderError::NoSuchUser(to))?;
                self.effects.push(Effect::BotSaid {
                    front,
                    from,
                    to,
                    text,
                    is_private,
                });
            }
            None if is_private => return Err(OrderError::Invalid("a private message needs a recipient")),
            None => {
                let line = ChatLine {
                    number: self.effects.next(),
                    unix_ms: self.wall_ms(at.unix_ms),
                    sid: from,
                    nick: nick.as_str().into(),
                    text,
                    third_person: false,
                };
                self.add_to_chat(line, limits);
            }
        }
        if let Some((event, bot)) = event.zip(self.bots.get_mut(&key_of(&nick))) {
            bot.answered.insert(event);
            if bot.answered.len() > ACTIVITIES_MAX {
                bot.answered.pop_first();
            }
        }
        Ok("sent".to_owned())
    }
}

fn no_bot(nick: &str) -> OrderError {
    OrderError::NotFound(format!("bot {nick}"))
}

const fn no_token() -> OrderError {
    OrderError::Invalid("this token belongs to no bot: `quorate-agent adc bot add` makes one that does")
}

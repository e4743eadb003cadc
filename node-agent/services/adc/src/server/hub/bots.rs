//! Shows the bots to this member's users, and passes users' commands and private messages to them.

use std::collections::BTreeMap;
use std::sync::Arc;

use adc_core::message::{LineBuilder, Message, Sid, unescape};
use adc_core::session::bot::for_bot;
use adc_core::state::{Departure, Event};
use bytes::{Bytes, BytesMut};

use super::super::events::ToWorker;
use super::super::{render, roster};
use super::Hub;

impl Hub {
    /// Tells all users that a bot has joined or changed, or without `inf` that it has left.
    pub(super) fn show_bot(&mut self, sid: Sid, inf: Option<Arc<str>>) {
        match inf {
            Some(inf) if self.bots.get(&sid) == Some(&inf) => {}
            Some(inf) => {
                roster::put_inf(&mut self.broadcast.lines, sid, &inf);
                self.broadcast.lines_count += 1;
                self.bots.insert(sid, inf);
            }
            None => {
                if self.bots.remove(&sid).is_some() {
                    self.all(render::gone(sid, &Departure::Left, None).as_bytes());
                }
            }
        }
    }

    /// Tells all users how these bots differ from those that they know.
    pub(super) fn show_bots(&mut self, bots: BTreeMap<Sid, Arc<str>>) {
        for sid in Vec::from_iter(self.bots.keys().copied().filter(|sid| !bots.contains_key(sid))) {
            self.show_bot(sid, None);
        }
        for (sid, inf) in bots {
            self.show_bot(sid, Some(inf));
        }
    }

    /// The bots' part of the user list; `None` if there are none.
    pub(super) fn bot_lines(&self) -> Option<Bytes> {
        let mut lines = BytesMut::new();
        for (sid, inf) in &self.bots {
            roster::put_inf(&mut lines, *sid, inf);
        }
        (!lines.is_empty()).then(|| lines.freeze())
    }

    /// The lines of `+help` about the bots' commands, each after a line break.
    pub(super) fn bot_help(&self) -> String {
        self.replica.local(|state| {
            let lines = state.bots().flat_map(|bot| {
                let nick = &bot.profile.nick;
                bot.profile
                    .commands
                    .iter()
                    .map(move |(name, help)| match help.as_str() {
                        "" => format!("\n!{name}: a command of {nick}"),
                        help => format!("\n!{name}: {help} ({nick})"),
                    })
            });
            lines.collect()
        })
    }

    /// Passes a command to the bot that has it. Returns whether one does.
    pub(super) fn calls_bot(&mut self, sid: Sid, typed: &str) -> bool {
        let Some((name, arguments)) = for_bot(typed) else {
            return false;
        };
        let bot = self.replica.local(|state| {
            let mut bots = state.bots();
            bots.find(|bot| bot.profile.commands.contains_key(&name))
                .map(|bot| bot.sid)
        });
        let Some(bot) = bot else { return false };
        // A bot may repeat the arguments to all users.
        match self.options.policy.screen_chat(self.author(sid), arguments) {
            Ok(()) => {
                let text = format!("{name} {arguments}").trim_end().to_owned();
                self.batcher.put(Event::CallBot {
                    sid,
                    bot,
                    text,
                    is_private: false,
                });
            }
            Err(refusal) => self.say_to(sid, &refusal),
        }
        true
    }

    /// Passes a user's direct line to a bot, if it is a message. A bot has no files, and nothing to search.
    pub(super) fn write_to_bot(&mut self, sid: Sid, bot: Sid, line: &str) {
        if let Ok(message) = Message::parse(line.trim_end_matches('\n').as_bytes())
            && &message.command == b"MSG"
        {
            let text = unescape(message.params().next().unwrap_or_default()).into_owned();
            self.batcher.put(Event::CallBot {
                sid,
                bot,
                text,
                is_private: true,
            });
        }
    }

    /// Sends a bot's escaped text to one user of this member.
    pub(super) fn deliver_from_bot(&mut self, from: Sid, to: Sid, text: &str, is_private: bool) {
        let Some(link) = self.link_of(to) else { return };
        let line = if is_private {
            let line = LineBuilder::new(&format!("DMSG {from} {to}"));
            line.raw(text).named("PM", from)
        } else {
            // ncdc drops a direct message without `PM`. Every client shows a `BMSG` in its main chat.
            LineBuilder::new(&format!("BMSG {from}")).raw(text)
        };
        self.seal();
        self.order(
            link,
            ToWorker::One {
                link,
                lines: line.end().into(),
            },
        );
    }
}

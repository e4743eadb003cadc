//! Queues private messages for users who are reconnecting after their member or their network failed. They get the
//! messages when they return; if they do not, the senders are notified. Also handles private messages whose senders
//! have left.

use std::collections::{BTreeMap, VecDeque};

use adc_core::message::{Cid, LineBuilder, Message, Sid, fields, unescape};
use adc_core::peer::Relayed;
use adc_core::session::Reach;

use super::Hub;

/// Maximum number of queued private messages at this member, and per user. A further message is dropped, and its sender
/// is notified. Each message has at most `lineBytesMax` bytes, so by default the queue takes at most 16 MiB.
const MESSAGES_MAX: usize = 1000;
const MESSAGES_PER_USER_MAX: usize = 100;
/// Number of recently departed users who are remembered, for late messages from and to them. Such messages arrive
/// within a round trip.
const DEPARTED_MAX: usize = 256;

/// A private message that waits for its recipient.
#[derive(Debug)]
struct QueuedMessage {
    from: Sid,
    /// The sender's nick: the sender may be gone when the message is delivered.
    nick: String,
    line: String,
}

/// Queued messages, by the recipient's CID, because a user may return with another SID.
#[derive(Debug, Default)]
pub(super) struct OfflineMessages {
    by_reader: BTreeMap<Cid, Vec<QueuedMessage>>,
    /// The users who left last, the latest at the end.
    departed: VecDeque<Departed>,
}

/// What late messages need to know of a session that has ended.
#[derive(Debug)]
struct Departed {
    sid: Sid,
    nick: String,
    cid: Option<Cid>,
}

/// Whether a message was kept.
enum QueueResult {
    /// The message was queued, and is the sender's first for this recipient.
    First,
    Further,
    Not,
}

impl OfflineMessages {
    fn keep(&mut self, reader: Cid, letter: QueuedMessage) -> QueueResult {
        let count: usize = self.by_reader.values().map(Vec::len).sum();
        let letters = self.by_reader.entry(reader).or_default();
        if count >= MESSAGES_MAX || letters.len() >= MESSAGES_PER_USER_MAX {
            return QueueResult::Not;
        }
        let is_first = letters.iter().all(|other| other.from != letter.from);
        letters.push(letter);
        if is_first {
            QueueResult::First
        } else {
            QueueResult::Further
        }
    }
}

/// Whether the recipient of a message is online.
enum Reader {
    Here(Sid),
    Away,
    Gone,
}

impl Hub {
    /// Remembers a user who is about to leave the roster.
    pub(super) fn note_departure(&mut self, sid: Sid) {
        if self.chat.offline_messages.departed.len() == DEPARTED_MAX {
            self.chat.offline_messages.departed.pop_front();
        }
        let (nick, cid) = (self.nick_of(sid), self.cid_of(sid));
        self.chat
            .offline_messages
            .departed
            .push_back(Departed { sid, nick, cid });
    }

    /// Makes a relayed line deliverable even if its sender has left. A departure goes through the Raft log and can
    /// overtake the sender's last lines, and clients drop lines from unknown users. In that case the hub forwards a
    /// private message in its own name. If the sender is still known, the line is returned unchanged.
    pub(super) fn with_known_sender(&self, relayed: Relayed) -> Option<Relayed> {
        let line = &relayed.line;
        let from = line.get(SENDER).filter(|_| !line.starts_with('I'));
        let from = from.and_then(|from| from.parse::<Sid>().ok());
        let Some(gone) = from.filter(|from| self.roster.get(*from).is_none()) else {
            return Some(relayed);
        };
        if !matches!(relayed.reach, Reach::One(_) | Reach::Echo(_)) || sender(line).is_none() {
            return None;
        }
        let nick = self.nick_of(gone);
        let text = format!("{nick} wrote to you before leaving: {}", text_of(line));
        Some(Relayed {
            line: LineBuilder::new("IMSG").arg(&text).end(),
            ..relayed
        })
    }

    /// Keeps a line for a user that is away, if it is a private message.
    pub(super) fn queue_offline_message(&mut self, to: Sid, line: String) {
        let Some(from) = sender(&line) else { return };
        let reader = self.replica.local(|state| {
            // A client that reconnects just as its member is declared lost gets a new SID.
            let user = state.user(to).or_else(|| state.user_by_cid(&self.cid_of(to)?))?;
            Some((user.cid, user.nick.clone(), user.orphan_until().is_some()))
        });
        let Some((cid, reader, is_away)) = reader else {
            return;
        };
        let (nick, text) = (self.nick_of(from), text_of(&line));
        let letter = QueuedMessage { from, nick, line };
        match self.chat.offline_messages.keep(cid, letter) {
            QueueResult::First if is_away => {
                let text =
                    format!("{reader} is away for a moment, and gets your message after reconnecting.");
                self.say_to(from, &text);
            }
            QueueResult::First | QueueResult::Further => {}
            QueueResult::Not => {
                let text = format!(
                    "{reader} is away and the message queue is full, so this message was dropped: {text}"
                );
                self.say_to(from, &text);
            }
        }
    }

    /// Delivers messages to recipients who have returned, and notifies the senders if a recipient did not return.
    pub(super) fn deliver_offline_messages(&mut self) {
        let readers: Vec<Cid> = self.chat.offline_messages.by_reader.keys().copied().collect();
        for cid in readers {
            match self.reader(&cid) {
                Reader::Away => {}
                Reader::Gone => {
                    for letter in self
                        .chat
                        .offline_messages
                        .by_reader
                        .remove(&cid)
                        .unwrap_or_default()
                    {
                        let text = format!(
                            "Your message was not delivered, its recipient did not come back: {}",
                            text_of(&letter.line)
                        );
                        self.say_to(letter.from, &text);
                    }
                }
                Reader::Here(sid) => {
                    for letter in self
                        .chat
                        .offline_messages
                        .by_reader
                        .remove(&cid)
                        .unwrap_or_default()
                    {
                        let line = self.delivered(letter, sid);
                        let reach = Reach::One(sid);
                        self.deliver(Relayed { reach, line });
                    }
                }
            }
        }
    }

    /// Passes the queued messages to another member, because this one is stopping and keeps them only in memory.
    pub(super) fn pass_on_offline_messages(&mut self) {
        let peers = self.relays.open_peers();
        let Some(peer) = peers.max_by_key(|peer| self.maintenance.is_surely_there(*peer)) else {
            return;
        };
        for (cid, letters) in std::mem::take(&mut self.chat.offline_messages.by_reader) {
            let Some(to) = self.replica.local(|state| Some(state.user_by_cid(&cid)?.sid)) else {
                continue;
            };
            for QueuedMessage { mut line, .. } in letters {
                line.replace_range(READER, &to.to_string());
                let reach = Reach::One(to);
                // The messages are fewer than a relay's queue holds, unless that member is far behind.
                self.relays.put(peer, Relayed { reach, line }).ok();
            }
        }
    }

    /// Looks up a recipient in the user list that this member's clients know.
    fn reader(&self, cid: &Cid) -> Reader {
        let user = self
            .replica
            .local(|state| state.user_by_cid(cid).map(|user| (user.sid, user.home.link())));
        match user {
            None => Reader::Gone,
            Some((_, None)) => Reader::Away,
            Some((sid, home)) => {
                let is_told = self.roster.get(sid).is_some_and(|entry| entry.home == home);
                let is_in = home.is_some_and(|(front, _)| front != self.me) || self.link_of(sid).is_some();
                if is_told && is_in {
                    Reader::Here(sid)
                } else {
                    Reader::Away
                }
            }
        }
    }

    /// Rewrites the line with the recipient's current SID. If the sender has left, the hub sends it and names the
    /// author.
    fn delivered(&self, letter: QueuedMessage, to: Sid) -> String {
        if self.roster.get(letter.from).is_none() {
            let text = format!(
                "{} wrote to you while you were away: {}",
                letter.nick,
                text_of(&letter.line)
            );
            return LineBuilder::new("IMSG").arg(&text).end();
        }
        let mut line = letter.line;
        line.replace_range(READER, &to.to_string());
        line
    }

    fn nick_of(&self, sid: Sid) -> String {
        match self.inf_field(sid, "NI") {
            Some(nick) => unescape(nick).into_owned(),
            None => self.departed(sid).map_or("A user", |user| &user.nick).to_owned(),
        }
    }

    fn cid_of(&self, sid: Sid) -> Option<Cid> {
        match self.inf_field(sid, "ID") {
            Some(cid) => cid.parse().ok(),
            None => self.departed(sid)?.cid,
        }
    }

    fn inf_field(&self, sid: Sid, name: &str) -> Option<&str> {
        fields(&self.roster.get(sid)?.inf).find_map(|field| field.strip_prefix(name))
    }

    fn departed(&self, sid: Sid) -> Option<&Departed> {
        self.chat
            .offline_messages
            .departed
            .iter()
            .rfind(|user| user.sid == sid)
    }
}

/// Positions of the sender's and the recipient's SIDs in `DMSG AAAB AAAC ...`.
const SENDER: std::ops::Range<usize> = 5..9;
const READER: std::ops::Range<usize> = 10..14;

/// The sender of a private message; none when the line is something else.
fn sender(line: &str) -> Option<Sid> {
    let message = Message::parse(line.trim_end_matches('\n').as_bytes()).ok()?;
    message.from().filter(|_| &message.command == b"MSG")
}

fn text_of(line: &str) -> String {
    let text = line.trim_end_matches('\n').split(' ').nth(3);
    unescape(text.unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_messages_are_told_from_other_lines() {
        let line = "EMSG AAAB AAAC are\\syou\\sthere? PMAAAB\n";
        assert_eq!(sender(line), Some(Sid::from_number(0)));
        assert_eq!(
            (&line[READER], text_of(line).as_str()),
            ("AAAC", "are you there?")
        );
        assert_eq!(sender("DCTM AAAB AAAC ADC/1.0 1412 x\n"), None);
        assert_eq!(sender(""), None);
    }
}

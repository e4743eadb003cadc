//! The session state NORMAL (logged in): which messages a user may send, and how they are routed (ADC 1.0.3, "Message
//! types").

use std::borrow::Cow;
use std::time::Duration;

use super::flood::Verdict;
use super::{Output, Reach, Session, bot, login};
use crate::message::{Header, LineBuilder, Message, Sid, unescape, without_tags};
use crate::state::{Class, Departure};

/// Commands that only the hub sends, or that only the hub receives: never relayed.
const HUBS_OWN: [&[u8; 3]; 6] = [b"SUP", b"SID", b"GPA", b"PAS", b"QUI", b"CMD"];
/// Commands that make the recipient connect or respond to an address. They are relayed to one user, never broadcast.
const TO_ONE: [&[u8; 3]; 7] = [b"CTM", b"RCM", b"NAT", b"RNT", b"RES", b"GET", b"SND"];

impl Session {
    pub(super) fn normal(&mut self, now: Duration, class: Class, message: &Message<'_>) {
        if message.from().is_some_and(|from| from != self.sid) {
            // The line carries another user's SID. It may be a late line from the client's old session, so it is
            // dropped without an error, as uhub does.
            return;
        }
        if let Header::Hub = message.header {
            self.for_hub(message);
            return;
        }
        if HUBS_OWN.contains(&&message.command) {
            return;
        }
        if !self.passes(now, class, message) {
            return;
        }
        match message.header {
            Header::Broadcast(_) if &message.command == b"INF" => self.update(class, message),
            Header::Broadcast(_) => self.for_all(message),
            Header::Feature { wanted, .. } => {
                let passes = match &message.command {
                    b"INF" => false,
                    b"SCH" => self.is_search_long_enough(message),
                    b"MSG" => self.is_own_reply(message) && !self.takes_command(message),
                    command => !TO_ONE.contains(&command),
                };
                if passes {
                    self.relay(Reach::Selected(wanted.as_str().to_owned()), message);
                }
            }
            Header::Direct { to, .. } => self.for_one(to, false, message),
            Header::Echo { to, .. } => self.for_one(to, true, message),
            // Ignore these message types: only the hub may send `I`, and `C` and `U` are sent directly between clients.
            Header::Hub | Header::Info | Header::Clients => {}
        }
    }

    fn relay(&mut self, reach: Reach, message: &Message<'_>) {
        let line = [message.raw(), "\n"].concat();
        self.out.push(Output::Relay { reach, line });
    }

    /// Flood control; operators are not limited.
    fn passes(&mut self, now: Duration, class: Class, message: &Message<'_>) -> bool {
        if class >= Class::Operator {
            return true;
        }
        let to_all = matches!(message.header, Header::Broadcast(_) | Header::Feature { .. });
        let (bucket, what) = match (&message.command, to_all) {
            // Clients show a user's status like a message.
            (b"MSG" | b"STA", true) => (&mut self.buckets.chat, "talk"),
            (b"MSG", false) => (&mut self.buckets.private, "talk"),
            (b"STA", false) if message.from().is_some() => (&mut self.buckets.private, "talk"),
            (b"SCH", _) => (&mut self.buckets.search, "search"),
            (b"INF", _) => (&mut self.buckets.info, "update"),
            _ => (&mut self.buckets.other, "send"),
        };
        match bucket.take(now) {
            Verdict::Pass => true,
            Verdict::First => {
                let text = format!("You {what} too much: some of it is dropped");
                self.send(LineBuilder::new("ISTA 110").arg(&text));
                false
            }
            Verdict::Again => false,
        }
    }

    fn for_hub(&mut self, message: &Message<'_>) {
        match &message.command {
            b"SUP" => {
                let gives_up = |name| message.params().any(|param| param == name);
                if gives_up("RMBASE") || gives_up("RMTIGR") {
                    let text = "This hub needs BASE and TIGR";
                    let status = LineBuilder::new("ISTA 245").arg(text).named("FC", "BASE");
                    self.refuse(status, text, None);
                }
            }
            b"QUI" => self.close(Departure::Left),
            b"ZON" => {
                // The client would send compressed bytes next, which the hub cannot parse.
                let text = "This hub does not accept compressed input";
                self.refuse(
                    LineBuilder::new("ISTA 244").arg(text).named("FC", "HZON"),
                    text,
                    None,
                );
            }
            b"GET" | b"SND" => {
                // The `FC` field names the missing feature (ADC 1.0.3, STA 45). Only a Bloom filter request belongs to
                // a feature, so for other requests `FC` names the command.
                let is_filter = message.params().next() == Some("blom");
                let missing = if is_filter { "BLOM" } else { message.fourcc() };
                let text = "This hub does not serve Bloom filters or files";
                self.send(LineBuilder::new("ISTA 145").arg(text).named("FC", missing));
            }
            b"PAS" => {
                let status = LineBuilder::new("ISTA 144").arg("No password was requested");
                self.send(status.named("FC", "HPAS"));
            }
            // A status message needs no response. Unknown commands are ignored.
            _ => {}
        }
    }

    fn update(&mut self, class: Class, message: &Message<'_>) {
        if message.named(0, "NI").is_some_and(|nick| *nick != *self.nick) {
            let text = format!(
                "A nick cannot change during a session, so you are still {}. Reconnect to use the new one.",
                self.nick
            );
            self.tell(&text);
        }
        let fields = login::update(message.params_raw(), self.origin, self.is_hybrid);
        if class == Class::Guest
            && let Err(text) = login::update_within(&fields, &self.settings)
        {
            self.refuse_code(220, &text, None);
        } else if !fields.is_empty() {
            self.out.push(Output::Update(fields));
        }
    }

    fn for_all(&mut self, message: &Message<'_>) {
        match &message.command {
            b"MSG" => {
                if !self.takes_command(message)
                    && let Some(text) = message.params().next().filter(|text| !text.is_empty())
                {
                    // Forward the extension parameters, except three: `ME` travels separately, `TS` is set by the hub,
                    // and `PM` is invalid in a broadcast.
                    let rest = message.params_raw().get(text.len() + 1..).unwrap_or_default();
                    let rest = without_tags(rest, |tag| matches!(tag, b"ME" | b"TS" | b"PM"));
                    self.out.push(Output::Say {
                        text: format!("{text} {rest}").trim_end().to_owned(),
                        third_person: message.named(1, "ME").as_deref() == Some("1"),
                    });
                }
            }
            b"SCH" => {
                if self.is_search_long_enough(message) {
                    self.relay(Reach::All, message);
                }
            }
            command if TO_ONE.contains(&command) => {}
            _ => self.relay(Reach::All, message),
        }
    }

    fn for_one(&mut self, to: Sid, echo: bool, message: &Message<'_>) {
        match &message.command {
            b"INF" => return,
            b"MSG" if !self.is_own_reply(message) => return,
            // A private message to the hub.
            b"MSG" if to == Sid::NONE => {
                if !self.takes_command(message) {
                    self.tell("This is the hub: commands begin with +, and +help lists them.");
                }
                return;
            }
            b"MSG" if bot::gives_password(&text_of(message)) => {
                self.tell("This was not sent: it looks like a command with a password. Type commands in the main chat.");
                return;
            }
            // A search result is never echoed to its sender.
            b"RES" if echo => return,
            _ => {}
        }
        let reach = if echo { Reach::Echo(to) } else { Reach::One(to) };
        self.relay(reach, message);
    }

    /// Intercepts a line that looks like a hub command, whatever its recipient. Returns whether it did.
    fn takes_command(&mut self, message: &Message<'_>) -> bool {
        let text = text_of(message);
        let is_command = bot::is_command(&text);
        if is_command {
            self.out.push(Output::Command(text.into_owned()));
        }
        is_command
    }

    /// Whether replies to this private message would go to its real sender. Clients send replies to the SID in the `PM`
    /// field.
    fn is_own_reply(&self, message: &Message<'_>) -> bool {
        let reply = message.named(1, "PM");
        reply.is_none_or(|reply| reply == self.sid.to_string())
    }

    fn tell(&mut self, text: &str) {
        self.send(LineBuilder::new("IMSG").arg(text));
    }

    /// Whether a search is long enough. Very short searches match everything and load every client.
    fn is_search_long_enough(&mut self, message: &Message<'_>) -> bool {
        let is_hash = message.params().any(|param| param.starts_with("TR"));
        let chars: usize = message
            .params()
            .filter_map(|param| param.strip_prefix("AN"))
            .map(|word| unescape(word).chars().map(letters_in).sum::<usize>())
            .sum();
        let least = self.settings.admission.search_chars_min;
        if is_hash || chars >= usize::try_from(least).unwrap_or(usize::MAX) {
            return true;
        }
        let text = format!("Search for at least {least} characters");
        self.send(LineBuilder::new("ISTA 110").arg(&text));
        false
    }
}

/// The text of a `MSG`, unescaped.
fn text_of<'a>(message: &Message<'a>) -> Cow<'a, str> {
    unescape(message.params().next().unwrap_or_default())
}

/// The weight of a character in a search's length: Chinese characters and Korean syllables count as two.
const fn letters_in(character: char) -> usize {
    let is_syllable = matches!(
        character,
        '\u{3400}'..='\u{4dbf}' | '\u{4e00}'..='\u{9fff}' | '\u{ac00}'..='\u{d7a3}' | '\u{f900}'..='\u{faff}'
            | '\u{20000}'..='\u{3ffff}'
    );
    if is_syllable { 2 } else { 1 }
}

//! Enforces mutes, the rights of each class, and the filters, before a user's line reaches other users.

use std::collections::VecDeque;

use super::super::events::{Plain, ToWorker};
use super::Hub;
use crate::message::{LineBuilder, Message, Sid, fields, unescape};
use crate::session::Reach;
use crate::state::{Class, LinkId, folded};

/// Maximum number of unanswered requests for an upload that a member remembers. Clients answer within a round trip.
const UPLOADS_MAX: usize = 1024;

/// The requests for a connection that this member's users have received, as (downloader, uploader). A user who may not
/// download may answer these, since a passive downloader cannot connect by itself.
#[derive(Debug, Default)]
pub(super) struct Uploads(VecDeque<(Sid, Sid)>);

impl Hub {
    /// Whether a message for the main chat may pass. `parameters` begin with its escaped text. If it may not, the user
    /// is told why.
    pub(super) fn may_speak(&mut self, sid: Sid, parameters: &str) -> bool {
        let (class, muted) = self.replica.local(|state| {
            let mute = state.user(sid).and_then(|user| state.mute_of(user));
            (state.class_now(sid), mute.map(|mute| mute.until_unix_ms))
        });
        let text = unescape(fields(parameters).next().unwrap_or_default());
        let lines_max = self
            .options
            .policy
            .chat_lines_max
            .filter(|_| class < Class::Operator);
        let refusal = if let Some(until) = muted {
            let left_s = until.map(|until| until.saturating_sub(self.replica.unix_ms()).div_ceil(1000));
            let for_long = left_s.map_or_else(String::new, |left_s| format!(" for {left_s} seconds more"));
            Some(format!("You are muted{for_long}: your message was not sent"))
        } else if let Some(lines_max) = lines_max.filter(|lines_max| lines_of(&text) > *lines_max) {
            Some(format!(
                "A message may have at most {lines_max} lines: yours was not sent"
            ))
        } else {
            needs(class, self.options.policy.chat, "write in the main chat")
                .or_else(|| self.filter(class, &text))
        };
        self.passes(sid, refusal)
    }

    /// Whether a line for other users may pass. If it may not, the user is told why.
    pub(super) fn may_relay(&mut self, sid: Sid, reach: &Reach, line: &str) -> bool {
        let to = match reach {
            Reach::One(to) | Reach::Echo(to) => Some(*to),
            Reach::All | Reach::Selected(_) => None,
        };
        let refusal = match (line.get(1..4), to) {
            (Some("MSG"), _) => return self.may_send_message(sid, to, line),
            (Some("SCH"), _) if self.options.policy.search > Class::Guest => {
                needs(self.class_of(sid), self.options.policy.search, "search")
            }
            (Some(command @ ("CTM" | "RCM" | "NAT" | "RNT")), Some(to))
                if self.options.policy.download > Class::Guest =>
            {
                let refusal = needs(self.class_of(sid), self.options.policy.download, "download");
                refusal.filter(|_| command == "RCM" || !self.is_answer(sid, to))
            }
            _ => None,
        };
        self.passes(sid, refusal)
    }

    fn may_send_message(&mut self, sid: Sid, to: Option<Sid>, line: &str) -> bool {
        let is_free = self.options.policy.private == Class::Guest && !self.options.policy.has_words();
        // The named parameters follow the command, two SIDs and the text.
        let is_private = to.is_some() && line.split(' ').skip(4).any(|field| field.starts_with("PM"));
        if is_private && is_free {
            return true;
        }
        let Ok(message) = Message::parse(line.trim_end_matches('\n').as_bytes()) else {
            return false;
        };
        // Clients show any other message in the main chat.
        let Some(to) = to.filter(|_| is_private) else {
            return self.may_speak(sid, message.params_raw());
        };
        let class = self.class_of(sid);
        let refusal = needs(
            class,
            self.options.policy.private,
            "send private messages, except to operators",
        )
        .filter(|_| self.class_of(to) < Class::Operator)
        .or_else(|| self.filter(class, &unescape(message.params().next().unwrap_or_default())));
        self.passes(sid, refusal)
    }

    /// Remembers that a user of this member is asked for a connection.
    pub(super) fn note_request(&mut self, to: Sid, line: &str) {
        if self.options.policy.download > Class::Guest
            && line.get(1..4) == Some("RCM")
            && let Some(from) = line.get(5..9).and_then(|from| from.parse().ok())
        {
            if self.uploads.0.len() == UPLOADS_MAX {
                self.uploads.0.pop_front();
            }
            self.uploads.0.push_back((from, to));
        }
    }

    /// Whether `to` has asked `sid` for a connection. Each request allows one answer.
    fn is_answer(&mut self, sid: Sid, to: Sid) -> bool {
        let at = self.uploads.0.iter().rposition(|request| *request == (to, sid));
        at.and_then(|at| self.uploads.0.remove(at)).is_some()
    }

    /// Redirects a client without TLS to `adcs://` if its nick's class needs TLS. Returns whether it did.
    pub(super) fn sends_to_tls(&mut self, link: LinkId, nick: &str, plain: Plain) -> bool {
        let Some(least) = self.options.policy.tls else {
            return false;
        };
        let key = folded(nick, &self.options.limits);
        let class = self
            .replica
            .local(|state| state.account(&key).map(|account| account.class));
        if class.unwrap_or_default() < least {
            return false;
        }
        let public = self.options.settings.about.address.split_once("://");
        let host = public
            .and_then(|(_, rest)| rest.split(['/', '?']).next())
            .map(str::to_owned);
        let local = plain
            .hub
            .map(|hub| std::net::SocketAddr::new(hub.ip().to_canonical(), hub.port()));
        let host = host.or_else(|| local.map(|local| local.to_string()));
        let quit = LineBuilder::new(&format!("IQUI {}", plain.sid));
        let (text, quit) = match host.zip(self.tls()) {
            Some((host, tls)) => {
                let address = format!("adcs://{host}/?kp={}", tls.keyprint());
                let text = format!("This hub needs TLS: connect to {address}");
                (text, quit.named("RD", address).named("TL", -1))
            }
            None => ("This hub needs TLS, but has no certificate yet".to_owned(), quit),
        };
        // ADC-EXT, ADCS: status 62 asks for TLS.
        let lines = (LineBuilder::new("ISTA 262").arg(&text).end() + &quit.named("MS", &text).end()).into();
        self.order(link, ToWorker::Close { link, lines });
        true
    }

    fn class_of(&self, sid: Sid) -> Class {
        self.replica.local(|state| state.class_now(sid))
    }

    fn filter(&self, class: Class, text: &str) -> Option<String> {
        let is_refused = class < Class::Operator && self.options.policy.forbids_text(text);
        is_refused.then(|| "Your message contains a word that this hub forbids: it was not sent".to_owned())
    }

    fn passes(&mut self, sid: Sid, refusal: Option<String>) -> bool {
        refusal.map(|refusal| self.say_to(sid, &refusal)).is_none()
    }
}

/// The refusal for a user whose class is below `least`.
fn needs(class: Class, least: Class, what: &str) -> Option<String> {
    (class < least).then(|| format!("You need the class {} to {what}", least.name()))
}

/// Counts lines as clients show them, which also break at Unicode's line and paragraph separators.
fn lines_of(text: &str) -> usize {
    let is_break = |letter| {
        matches!(
            letter,
            '\n' | '\r' | '\u{b}' | '\u{c}' | '\u{85}' | '\u{2028}' | '\u{2029}'
        )
    };
    text.split(is_break).count() - text.matches("\r\n").count()
}

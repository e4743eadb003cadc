//! Enforces the policy before a user's line reaches other users. `session/screening.rs` decides about texts.

use std::collections::VecDeque;

use adc_core::message::{LineBuilder, Sid};
use adc_core::session::screening::{Author, Screened, needs};
use adc_core::session::{Login, Reach};
use adc_core::state::{Class, LinkId, Mute, folded};

use super::super::events::{Plain, ToWorker};
use super::Hub;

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
        let screened = self.options.policy.screen_message(self.author(sid), parameters);
        self.passes(sid, screened.err())
    }

    /// Removes the texts that may not be shown from an `INF` update, and tells the user. Returns whether any field is left.
    pub(super) fn may_update(&mut self, sid: Sid, fields: &mut String) -> bool {
        if let Some(notice) = self.options.policy.screen_inf(fields, false, || self.author(sid)) {
            self.say_to(sid, notice);
        }
        !fields.is_empty()
    }

    /// Removes the texts that may not be shown from a login's `INF`. Returns the notice for the user, if there were any.
    pub(super) fn screen_login(&self, login: &mut Login) -> Option<&'static str> {
        let author = || {
            let (key, now) = (folded(&login.nick, &self.options.limits), self.replica.unix_ms());
            self.replica.local(|state| {
                let account = state.account(&key).filter(|_| login.knows_password);
                let class = account.map_or(Class::Guest, |account| account.class);
                author_with(
                    class,
                    state.mute_in_effect(&key, login.cid, login.address, class),
                    now,
                )
            })
        };
        self.options.policy.screen_inf(&mut login.inf, true, author)
    }

    /// The line that other users get in place of a user's line; `None` if they get none.
    pub(super) fn screen_line(&mut self, sid: Sid, reach: &Reach, line: String) -> Option<String> {
        let to = match reach {
            Reach::One(to) | Reach::Echo(to) => Some(*to),
            Reach::All | Reach::Selected(_) => None,
        };
        let refusal = match (line.get(1..4), to) {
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
        let users = || (self.author(sid), to.map_or(Class::Guest, |to| self.class_of(to)));
        match refusal.map_or_else(|| self.options.policy.screen_line(&line, users), Screened::Refuse) {
            Screened::Pass => Some(line),
            Screened::Replace(line) => Some(line),
            Screened::Refuse(refusal) => {
                self.say_to(sid, &refusal);
                None
            }
            Screened::Drop => None,
        }
    }

    pub(super) fn author(&self, sid: Sid) -> Author {
        let now = self.replica.unix_ms();
        self.replica.local(|state| {
            let mute = state
                .user(sid)
                .and_then(|user| state.mute_in_effect(&user.folded_nick, user.cid, user.address, user.class));
            author_with(state.class_now(sid), mute, now)
        })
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
        if self.options.policy.tls.is_none() {
            return false;
        }
        let key = folded(nick, &self.options.limits);
        let class = self
            .replica
            .local(|state| state.account(&key).map(|account| account.class));
        if !self.options.policy.needs_tls(class.unwrap_or_default()) {
            return false;
        }
        let public = self.options.settings.hub.public_address.as_ref();
        let host = public
            .and_then(|address| address.split_once("://"))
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

    fn passes(&mut self, sid: Sid, refusal: Option<String>) -> bool {
        refusal.map(|refusal| self.say_to(sid, &refusal)).is_none()
    }
}

fn author_with(class: Class, mute: Option<&Mute>, unix_ms: u64) -> Author {
    let until = mute.and_then(|mute| mute.until_unix_ms);
    Author {
        class,
        is_muted: mute.is_some(),
        muted_for_s: until.map(|until| until.saturating_sub(unix_ms).div_ceil(1000)),
    }
}

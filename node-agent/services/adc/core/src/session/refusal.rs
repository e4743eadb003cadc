//! Ends sessions that the hub refuses: with a status, and a `QUI` that says whether and when to come back.

use super::{Phase, Session};
use crate::message::{LineBuilder, Sid};
use crate::state::{Departure, Refusal};

/// Seconds after which a client may try a full hub again, as in uhub.
const FULL_RETRY_S: i64 = 600;
/// Seconds after which a client retries when its CID is already connected. By then a dead connection has been detected.
const TAKEN_RETRY_S: i64 = 20;

/// Why a client may not have a nick, or not at this moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Barred {
    /// The nick is registered, and there were too many wrong passwords.
    TooManyGuesses {
        /// After how many seconds the client may try again.
        wait_s: u64,
    },
    /// A guest's nick looks like the hub's name, or like a registered nick.
    Lookalike,
    /// Guests may not use this nick.
    Forbidden,
}

impl Session {
    pub(super) fn barred(&mut self, barred: Barred) {
        if !matches!(self.phase, Phase::AwaitAccount(_)) {
            return;
        }
        match barred {
            Barred::TooManyGuesses { wait_s } => {
                let text = format!("There were too many wrong passwords: try again in {wait_s} seconds");
                let wait_s = i64::try_from(wait_s).unwrap_or(i64::MAX);
                self.refuse_code(220, &text, Some(wait_s));
            }
            Barred::Lookalike => {
                let text =
                    "Your nick looks like another user's: choose another one in your client's settings";
                self.refuse_code(221, text, None);
            }
            Barred::Forbidden => {
                let text = "This hub does not allow your nick: choose another one in your client's settings";
                self.refuse_code(221, text, None);
            }
        }
    }

    /// Ends the session with a status, and a `QUI` that says after how many seconds to come back (-1: never).
    pub(super) fn refuse(&mut self, status: LineBuilder, text: &str, retry_s: Option<i64>) {
        let mut quit = LineBuilder::new(&format!("IQUI {}", self.sid)).named("MS", text);
        if let Some(retry) = retry_s {
            quit = quit.named("TL", retry);
        }
        self.send(status);
        self.send(quit);
        self.close(Departure::Dropped {
            reason: text.to_owned(),
        });
    }

    pub(super) fn refuse_code(&mut self, code: u16, text: &str, retry_s: Option<i64>) {
        self.refuse(LineBuilder::new(&format!("ISTA {code}")).arg(text), text, retry_s);
    }

    pub(super) fn timed_out(&mut self) {
        if self.sid == Sid::NONE {
            // The peer is a port probe or not an ADC client, so close without a message.
            self.close(Departure::Dropped {
                reason: "said nothing".to_owned(),
            });
        } else if matches!(self.phase, Phase::AwaitClaim) {
            // The group has no leader, which is usually brief, so ask the client to retry soon.
            self.refuse_code(210, "The hub cannot let you in right now", Some(2));
        } else {
            self.refuse_code(220, "You took too long to log in", None);
        }
    }

    fn refuse_full(&mut self) {
        let text = "The hub is full";
        self.send(LineBuilder::new("ISTA 211").arg(text));
        let quit = LineBuilder::new(&format!("IQUI {}", self.sid))
            .named("MS", text)
            .named("TL", FULL_RETRY_S);
        self.send(match &self.settings.admission.redirect_when_full {
            Some(addresses) => self.redirects.name(quit, addresses, false),
            None => quit,
        });
        self.close(Departure::Dropped {
            reason: text.to_owned(),
        });
    }

    pub(super) fn refused(&mut self, refusal: Refusal) {
        if !matches!(self.phase, Phase::AwaitClaim) {
            return;
        }
        match refusal {
            Refusal::Full => self.refuse_full(),
            Refusal::NickTaken => self.refuse_code(222, "This nick is taken", None),
            Refusal::CidTaken => {
                self.refuse_code(224, "You are connected already", Some(TAKEN_RETRY_S));
            }
            // Both refusals are races that the client did not cause, so its next attempt will succeed.
            Refusal::SidTaken | Refusal::PasswordNeeded => {
                self.refuse_code(220, "Please log in again", Some(1))
            }
            Refusal::RegisteredOnly => {
                self.refuse_code(226, "Only registered users may come in", Some(-1));
            }
            Refusal::Banned { reason, left_s } => {
                let banned = Banned::new(&reason, left_s);
                self.refuse(banned.status, &banned.text, Some(banned.retry_s));
            }
        }
    }
}

/// The refusal for a banned client.
pub(super) struct Banned {
    pub(super) status: LineBuilder,
    text: String,
    /// After how many seconds the client may come back (-1: never).
    retry_s: i64,
}

impl Banned {
    /// `left_s` is how many seconds the ban still lasts; `None` if it never ends.
    pub(super) fn new(reason: &str, left_s: Option<u64>) -> Self {
        let text = format!("You are banned: {reason}");
        let (status, retry_s) = match left_s {
            None => (LineBuilder::new("ISTA 231").arg(&text), -1),
            Some(left) => {
                let retry_s = i64::try_from(left).unwrap_or(i64::MAX);
                (
                    LineBuilder::new("ISTA 232").arg(&text).named("TL", retry_s),
                    retry_s,
                )
            }
        };
        Self {
            status,
            text,
            retry_s,
        }
    }
}

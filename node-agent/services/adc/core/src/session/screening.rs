//! Applies mutes, classes and the word filter to every text that one user's client shows to another user. Pure.
//!
//! | text | mute, `chatClassMin` | word filter |
//! |---|---|---|
//! | `MSG` without `PM`, `STA`, a bot's command, any unknown broadcast | yes | yes |
//! | the description and other texts of `INF` | yes | yes |
//! | a private message | no, but `privateClassMin` | yes |
//! | a search, a result, any unknown direct command | no | yes |

use std::borrow::Cow;

use super::Policy;
use crate::message::{LineBuilder, Message, Tag, fields, tag, unescape};
use crate::state::Class;

/// Named parameters that hold ids, hashes, addresses or features. Clients show none as text, and a random hash may
/// contain a short forbidden word.
const NOT_TEXT: [&Tag; 12] = [
    b"ID", b"KP", b"KY", b"SU", b"I4", b"I6", b"TO", b"TR", b"PR", b"PM", b"FC", b"NO",
];
/// `INF` fields in which a client names its program and language at login.
const ABOUT_CLIENT: [&Tag; 3] = [b"AP", b"VE", b"LC"];
/// The parameters of a status that the other client acts on (ADC 1.0.3, STA; ADC-EXT, ASCH).
const OF_TRANSFER: [&Tag; 4] = [b"TO", b"PR", b"FC", b"RC"];

/// The user who wants to show a text.
#[derive(Debug, Clone, Copy, Default)]
pub struct Author {
    /// Its class.
    pub class: Class,
    /// Whether an operator has muted it.
    pub is_muted: bool,
    /// Seconds that the mute still lasts; `None` if it has no end.
    pub muted_for_s: Option<u64>,
}

/// Where clients show the text of a relayed line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Nowhere,
    MainChat,
    Private,
    /// The main chat too, but the line also answers a request for a connection or a search.
    TransferStatus,
    Search,
    /// The client has sent the line by itself, so its user needs no notice.
    Automatic,
}

impl Place {
    /// Runs for every relayed line, so it does not parse it.
    fn of(line: &str) -> Self {
        let is_direct = line.starts_with(['D', 'E']);
        // The named parameters follow the command, two SIDs and the positional ones.
        let has = |positional: usize, name: &str| {
            is_direct
                && line
                    .split(' ')
                    .skip(3 + positional)
                    .any(|field| field.starts_with(name))
        };
        match line.get(1..4) {
            Some("CTM" | "RCM" | "NAT" | "RNT") => Self::Nowhere,
            Some("MSG") if has(1, "PM") => Self::Private,
            Some("STA") if has(2, "TO") => Self::TransferStatus,
            Some("MSG" | "STA") => Self::MainChat,
            Some("SCH") => Self::Search,
            _ if is_direct => Self::Automatic,
            _ => Self::MainChat,
        }
    }
}

/// What becomes of a line for other users.
#[derive(Debug, PartialEq, Eq)]
pub enum Screened {
    /// Relay the line as it is.
    Pass,
    /// Relay this line instead.
    Replace(String),
    /// Drop the line, and tell its author this.
    Refuse(String),
    /// Drop the line without a notice.
    Drop,
}

impl Policy {
    /// Screens a line for other users, with its `\n`. `users` returns the author and the recipient's class. It is called
    /// only if a rule may apply.
    pub fn screen_line(&self, line: &str, users: impl FnOnce() -> (Author, Class)) -> Screened {
        let place = Place::of(line);
        let is_free = match place {
            Place::Nowhere => true,
            Place::MainChat | Place::TransferStatus => false,
            Place::Private => self.private == Class::Guest && !self.has_words(),
            Place::Search | Place::Automatic => !self.has_words(),
        };
        if is_free {
            return Screened::Pass;
        }
        let Ok(message) = Message::parse(line.trim_end_matches('\n').as_bytes()) else {
            return Screened::Drop;
        };
        let (author, recipient) = users();
        let positional = match &message.command {
            b"SCH" | b"RES" => 0,
            b"STA" => 2,
            _ => 1,
        };
        let refusal = texts(message.params_raw(), positional).find_map(|text| match place {
            Place::MainChat | Place::TransferStatus => self.screen_chat(author, &text).err(),
            Place::Private => needs(
                author.class,
                self.private,
                "send private messages, except to operators",
            )
            .filter(|_| recipient < Class::Operator)
            .or_else(|| self.filter(author, &text)),
            Place::Nowhere | Place::Search | Place::Automatic => self.filter(author, &text),
        });
        match (refusal, place) {
            (None, _) => Screened::Pass,
            (Some(_), Place::TransferStatus) => {
                without_text(&message).map_or(Screened::Drop, Screened::Replace)
            }
            (Some(_), Place::Automatic) => Screened::Drop,
            (Some(refusal), _) => Screened::Refuse(refusal),
        }
    }

    /// Screens the escaped parameters of a message in the main chat. The error is for the author.
    pub fn screen_message(&self, author: Author, parameters: &str) -> Result<(), String> {
        texts(parameters, 1).try_for_each(|text| self.screen_chat(author, &text))
    }

    /// Screens an unescaped text for the main chat. The error is for the author.
    pub fn screen_chat(&self, author: Author, text: &str) -> Result<(), String> {
        let lines_max = self.chat_lines_max.filter(|_| author.class < Class::Operator);
        let refusal = if author.is_muted {
            let left = author
                .muted_for_s
                .map(|left_s| format!(" for {left_s} seconds more"));
            Some(format!(
                "You are muted{}: your message was not sent",
                left.unwrap_or_default()
            ))
        } else if let Some(lines_max) = lines_max.filter(|lines_max| lines_of(text) > *lines_max) {
            Some(format!(
                "A message may have at most {lines_max} lines: yours was not sent"
            ))
        } else {
            needs(author.class, self.chat, "write in the main chat").or_else(|| self.filter(author, text))
        };
        refusal.map_or(Ok(()), Err)
    }

    /// Removes the texts that may not be shown from escaped `INF` fields. Returns a notice for the user if there were
    /// any. `author` is called only if there is a text.
    pub fn screen_inf(
        &self,
        inf: &mut String,
        is_login: bool,
        author: impl FnOnce() -> Author,
    ) -> Option<&'static str> {
        // A forbidden nick is refused with its login.
        fn shown(field: &str) -> Option<&str> {
            named_text(field).filter(|_| !field.starts_with("NI"))
        }
        fields(inf).find_map(shown)?;
        let (author, mut notice) = (author(), None);
        let is_silenced = author.is_muted || author.class < self.chat;
        let mut may_stay = |field: &&str| {
            let Some(text) = shown(field) else { return true };
            let is_about_client = is_login && tag(field).is_some_and(|tag| ABOUT_CLIENT.contains(&&tag));
            if is_silenced && !is_about_client {
                notice = Some("Your description is not shown, because you may not write in the main chat");
            } else if self.filter(author, &unescape(text)).is_some() {
                notice =
                    Some("Your description is not shown, because it contains a word that this hub forbids");
            } else {
                return true;
            }
            false
        };
        let kept = Vec::from_iter(fields(inf).filter(&mut may_stay)).join(" ");
        *inf = kept;
        notice
    }

    fn filter(&self, author: Author, text: &str) -> Option<String> {
        let is_refused = author.class < Class::Operator && self.forbids_text(text);
        is_refused.then(|| "Your message contains a word that this hub forbids: it was not sent".to_owned())
    }
}

/// The refusal for a user whose class is below `least`.
pub fn needs(class: Class, least: Class, what: &str) -> Option<String> {
    (class < least).then(|| format!("You need the class {} to {what}", least.name()))
}

/// The unescaped texts among a line's parameters. The first is empty, so that a line without any is judged too.
fn texts(parameters: &str, positional: usize) -> impl Iterator<Item = Cow<'_, str>> {
    let named = fields(parameters).skip(positional).filter_map(named_text);
    [""].into_iter()
        .chain(fields(parameters).take(positional))
        .chain(named)
        .map(unescape)
}

/// The value of a named parameter, unless it is a number or one of [`NOT_TEXT`].
fn named_text(field: &str) -> Option<&str> {
    let value = match tag(field) {
        Some(tag) if NOT_TEXT.contains(&&tag) => return None,
        Some(tag) => &field[tag.len()..],
        None => field,
    };
    Some(value).filter(|value| !value.bytes().all(|byte| byte.is_ascii_digit()))
}

/// A direct status with only what its recipient acts on, so that a muted user's transfers still work. `None` if its code
/// is invalid.
fn without_text(status: &Message<'_>) -> Option<String> {
    let is_code = |code: &&str| code.len() == 3 && code.bytes().all(|byte| byte.is_ascii_digit());
    let code = status.params().next().filter(is_code)?;
    let header = status.raw().strip_suffix(status.params_raw())?.trim_end();
    let is_kept = |field: &&str| tag(field).is_some_and(|tag| OF_TRANSFER.contains(&&tag));
    let kept = Vec::from_iter(status.params().skip(2).filter(is_kept));
    Some(
        LineBuilder::new(header)
            .arg(code)
            .arg("(withheld)")
            .raw(&kept.join(" "))
            .end(),
    )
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

#[cfg(test)]
mod tests {
    use super::*;

    const GUEST: Author = Author {
        class: Class::Guest,
        is_muted: false,
        muted_for_s: None,
    };
    const MUTED: Author = Author {
        is_muted: true,
        ..GUEST
    };

    fn policy(chat: Class) -> Policy {
        let mut policy = Policy::default();
        policy.chat = chat;
        policy.forbid(&[], &["casino".to_owned()]);
        policy
    }

    fn screened(chat: Class, author: Author, line: &str) -> Screened {
        policy(chat).screen_line(&format!("{line}\n"), || (author, Class::Guest))
    }

    #[test]
    fn each_line_that_clients_show_obeys_the_rules_of_its_place() {
        for (line, is_in_chat) in [
            ("BSTA AAAB 100 TEXT", true),
            ("FSTA AAAB +TCP4 000 TEXT TOx", true),
            ("DSTA AAAB AAAC 100 TEXT", true),
            ("ESTA AAAB AAAC 141 TEXT TOx", true),
            ("DMSG AAAB AAAC TEXT", true),
            ("DMSG AAAB AAAC PMTEXT", true),
            ("FMSG AAAB +TCP4 TEXT PMAAAB", true),
            ("BRSS AAAB url TITEXT", true),
            ("EMSG AAAB AAAC TEXT PMAAAB", false),
            ("EMSG AAAB AAAC  TEXT PMAAAB", false),
            ("BSCH AAAB ANTEXT TOx", false),
            ("DRES AAAB AAAC FN/TEXT.avi SI1", false),
            ("DXYZ AAAB AAAC TEXT", false),
        ] {
            let passes =
                |chat, author, text| screened(chat, author, &line.replace("TEXT", text)) == Screened::Pass;
            assert!(passes(Class::Guest, GUEST, "hello"), "{line}");
            assert!(!passes(Class::Guest, GUEST, "my\\sCasino"), "{line}");
            assert!(
                passes(
                    Class::Guest,
                    Author {
                        class: Class::Operator,
                        ..GUEST
                    },
                    "casino"
                ),
                "{line}"
            );
            assert_eq!(passes(Class::Guest, MUTED, "hello"), !is_in_chat, "{line}");
            assert_eq!(passes(Class::Registered, GUEST, "hello"), !is_in_chat, "{line}");
        }
    }

    #[test]
    fn a_muted_user_still_transfers_files() {
        for line in [
            "DCTM AAAB AAAC ADC/1.0 1412 casino",
            "DRES AAAB AAAC FNa TRCASINO",
        ] {
            assert_eq!(screened(Class::Guest, MUTED, line), Screened::Pass);
        }
        assert_eq!(
            screened(
                Class::Guest,
                MUTED,
                "DSTA AAAB AAAC 241 spam PRADC/1.0 XXspam TO7"
            ),
            Screened::Replace("DSTA AAAB AAAC 241 (withheld) PRADC/1.0 TO7\n".to_owned())
        );
        assert_eq!(
            screened(Class::Guest, MUTED, "DSTA AAAB AAAC bad spam TO7"),
            Screened::Drop
        );
    }

    #[test]
    fn a_description_obeys_the_rules_of_the_main_chat() {
        for (author, is_login, sent, kept) in [
            (
                GUEST,
                true,
                "IDCASINO NIa DEhello SS5",
                "IDCASINO NIa DEhello SS5",
            ),
            (GUEST, true, "NIa DEcasino VEcasino SLcasino SS5", "NIa SS5"),
            (
                MUTED,
                true,
                "NIa DEhello EMa@b APncdc SUTCP4",
                "NIa APncdc SUTCP4",
            ),
            (MUTED, false, "APhello SS5", "SS5"),
            (MUTED, false, "DE SS5", "DE SS5"),
        ] {
            let mut inf = sent.to_owned();
            let notice = policy(Class::Guest).screen_inf(&mut inf, is_login, || author);
            assert_eq!((inf.as_str(), notice.is_some()), (kept, kept != sent));
        }
    }
}

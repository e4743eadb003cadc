//! What each class of users may do, and which nicks and words the hub refuses.

use super::Nat;
use crate::message::look_of;
use crate::state::Class;

/// The rights of each class, and the hub's filters. The default restricts nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Policy {
    /// The lowest class that may write in the main chat.
    pub chat: Class,
    /// The lowest class that may send private messages to users who are not operators.
    pub private: Class,
    /// The lowest class that may search.
    pub search: Class,
    /// The lowest class that may ask another user for a connection.
    pub download: Class,
    /// The lowest class that must connect with TLS; `None` if TLS is optional.
    pub tls: Option<Class>,
    /// Maximum number of lines of one message in the main chat; `None` for no limit. Operators are exempt.
    pub chat_lines_max: Option<usize>,
    /// The networks behind the hub's own NAT.
    pub nat: Nat,
    /// How long the login history keeps a session, in milliseconds.
    pub visits_for_ms: u64,
    nicks: Vec<String>,
    words: Vec<Word>,
}

/// An entry of the word filter.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Word {
    look: String,
    /// Whether a match must begin, and end, at the edge of a word.
    is_at_start: bool,
    is_at_end: bool,
}

impl Word {
    fn is_in(&self, text: &str) -> bool {
        let mut from = 0;
        while let Some(at) = text[from..].find(&self.look).map(|at| from + at) {
            let (before, after) = (&text[..at], &text[at + self.look.len()..]);
            let is_inside = self.is_at_start && before.ends_with(char::is_alphanumeric)
                || self.is_at_end && after.starts_with(char::is_alphanumeric);
            if !is_inside {
                return true;
            }
            // The next match may overlap this one.
            from = at + self.look.chars().next().map_or(1, char::len_utf8);
        }
        false
    }
}

impl Policy {
    /// Sets the nicks that guests may not use, in which `*` stands for any text, and the texts that users may not show,
    /// in which a leading or trailing space stands for the edge of a word. Both are compared by their appearance, and in
    /// any case.
    pub fn forbid(&mut self, nicks: &[String], words: &[String]) {
        let nicks = nicks.iter().map(|nick| look_of(nick, false));
        self.nicks = nicks.filter(|look| !look.is_empty()).collect();
        let words = words.iter().map(|word| Word {
            look: look_of(word, false),
            is_at_start: word.starts_with(char::is_whitespace),
            is_at_end: word.ends_with(char::is_whitespace),
        });
        self.words = words.filter(|word| !word.look.is_empty()).collect();
    }

    /// Whether guests may not use this nick: it matches a pattern, or contains a forbidden word.
    #[must_use]
    pub fn forbids_nick(&self, nick: &str) -> bool {
        let look = look_of(nick, false);
        self.nicks.iter().any(|pattern| matches(pattern, &look)) || self.forbids_text(nick)
    }

    /// Whether a user of this class must use TLS, to log in and to send a password.
    pub fn needs_tls(&self, class: Class) -> bool {
        self.tls.is_some_and(|least| class >= least)
    }

    /// Whether any words are forbidden.
    #[must_use]
    pub const fn has_words(&self) -> bool {
        !self.words.is_empty()
    }

    /// Whether an unescaped message contains a forbidden word.
    #[must_use]
    pub fn forbids_text(&self, text: &str) -> bool {
        self.has_words() && {
            let look = look_of(text, false);
            self.words.iter().any(|word| word.is_in(&look))
        }
    }
}

/// Whether the whole text matches a pattern in which `*` stands for any text.
fn matches(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(rest) = text.strip_prefix(parts.next().unwrap_or_default()) else {
        return false;
    };
    let Some(last) = parts.next_back() else {
        return rest.is_empty();
    };
    let rest = parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1));
    rest.is_some_and(|rest| rest.ends_with(last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_see_through_case_and_invisible_letters() {
        let mut policy = Policy::default();
        let nicks = ["root", "admin*", "*bot*x", "ab*ba"].map(String::from);
        policy.forbid(&nicks, &["Buy now", "\u{200b}"].map(String::from));
        for nick in ["ROOT", "admin", "Ad\u{200b}min2", "a bot, x", "abba"] {
            assert!(policy.forbids_nick(nick), "{nick}");
        }
        for nick in ["roots", "badmin", "xbot", "aba"] {
            assert!(!policy.forbids_nick(nick), "{nick}");
        }
        assert!(policy.forbids_text("so \u{ff22}U\u{200b}Y\n now!"));
        assert!(!policy.forbids_text("buy later"));
        assert!(policy.forbids_nick("BUY NOW here"));
    }

    #[test]
    fn a_space_around_an_entry_stands_for_the_edge_of_a_word() {
        let mut policy = Policy::default();
        policy.forbid(&[], &[" ass ", " bet", " ä-ä "].map(String::from));
        for text in ["ass", "an ASS!", "class ass", "betting", "xä-ä-ä"] {
            assert!(policy.forbids_text(text), "{text}");
        }
        for text in ["class", "assume", "alphabet", "cl\u{200b}ass"] {
            assert!(!policy.forbids_text(text), "{text}");
        }
    }
}

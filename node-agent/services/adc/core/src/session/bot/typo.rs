//! Recognizes mistyped hub commands. Owners type passwords into commands, so a line that only resembles a command must
//! not be broadcast.

use super::take;
use crate::message::is_invisible;
use crate::state::Class;

/// What commands may begin with: `+`, `!` as in other hubs, and the wide forms of both.
const PREFIXES: [char; 4] = ['+', '!', '\u{ff0b}', '\u{ff01}'];

/// Whether a chat line is for the hub: it starts with a command, or would reveal a password.
#[must_use]
pub fn is_command(text: &str) -> bool {
    let text = visible(text);
    let mut letters = text.chars();
    let is_prefixed = letters.next().is_some_and(|first| PREFIXES.contains(&first))
        && letters.next().is_some_and(char::is_alphabetic);
    is_prefixed || gives_password(text)
}

/// Whether any line of a text is a command that takes a password, even with a mistyped prefix.
#[must_use]
pub fn gives_password(text: &str) -> bool {
    let is_one = |line: &str| {
        let line = line.trim_start_matches(|letter: char| !letter.is_alphanumeric());
        let (command, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        let rest = rest.trim();
        match command.to_lowercase().as_str() {
            "reg" => takes_a_class(rest),
            // Luadch also takes `#` as a prefix: `#setpass nick NICK PASSWORD`.
            "setpass" => rest.starts_with("nick ") || rest.starts_with("myself "),
            "regme" | "passwd" => !rest.is_empty() && !rest.contains(char::is_whitespace),
            _ => false,
        }
    };
    text.lines().any(is_one)
}

/// Whether the text continues like the arguments of `+reg`: a nick, a class, a password.
fn takes_a_class(rest: &str) -> bool {
    let parts = take(rest).and_then(|(_, rest)| take(rest));
    // Text with a quote that is not closed may be anything, and does not count.
    parts.is_ok_and(|(class, password)| !password.is_empty() && class_named(&class).is_some())
}

/// The class with that name, in whatever case.
pub(super) fn class_named(name: &str) -> Option<Class> {
    Class::ALL
        .into_iter()
        .find(|class| class.name().eq_ignore_ascii_case(name))
}

/// Normalizes a command to `+` and lowercase letters, without leading invisible characters.
pub(super) fn corrected(command: &str) -> String {
    let command = visible(command);
    match command.strip_prefix(PREFIXES) {
        Some(name) => format!("+{}", name.to_lowercase()),
        None => command.to_lowercase(),
    }
}

/// The text without the blanks and invisible characters that it begins with.
pub(super) fn visible(text: &str) -> &str {
    text.trim_start_matches(|letter: char| letter.is_whitespace() || is_invisible(letter))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_looks_like_a_command_is_for_the_hub() {
        for text in [
            "+help",
            "!reg carol operator Hunter2",
            "+REG carol operator Hunter2",
            " \u{200b}+reg carol operator Hunter2",
            "\u{ff0b}reg carol operator Hunter2",
            "+rge carol operator Hunter2",
            "+ reg carol operator Hunter2",
            "/reg carol Operator Hunter2",
            "reg \"carol b\" owner Hunter2",
            "hello\n+reg carol operator Hunter2",
            ".regme Hunter2",
            "#setpass nick carol Hunter2",
        ] {
            assert!(is_command(text), "{text}");
        }
        for text in [
            "",
            "+",
            "+1",
            "!!!",
            "a +help",
            "reg",
            "reg is broken for me",
            "regme does not work",
            "wow!",
            "-reg? no",
        ] {
            assert!(!is_command(text), "{text}");
        }
    }
}

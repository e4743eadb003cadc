//! Translates a POSIX extended regular expression into the syntax of `regex_lite`. Pure.

use std::str::Chars;

/// Rewrites what the two syntaxes read differently. Errors are left to the regex compiler.
pub(super) fn translate(pattern: &str) -> String {
    let mut translated = String::with_capacity(pattern.len());
    let mut rest = pattern.chars();
    while let Some(character) = rest.next() {
        match character {
            '[' => bracket_expression(&mut rest, &mut translated),
            '\\' => match rest.next() {
                // `regex_lite` refuses a backslash before these characters.
                Some(other) if !other.is_ascii() => translated.push(other),
                other => translated.extend(['\\'].into_iter().chain(other)),
            },
            other => translated.push(other),
        }
    }
    translated
}

/// Translates from behind a `[` to its `]`. In between, POSIX has no escapes, nested sets or set operations
/// (POSIX.1-2024, Base Definitions §9.3.5).
fn bracket_expression(rest: &mut Chars<'_>, translated: &mut String) {
    translated.push('[');
    if rest.as_str().starts_with('^') {
        translated.extend(rest.next());
    }
    let mut is_first = true;
    while let Some(character) = rest.next() {
        let class = rest.as_str().strip_prefix(':');
        match (character, class.and_then(|class| class.split_once(":]"))) {
            (']', _) if !is_first => return translated.push(']'),
            ('[', Some((name, behind))) => {
                translated.push_str(&format!("[:{name}:]"));
                *rest = behind.chars();
            }
            ('-', _) if is_first || rest.as_str().starts_with(']') => translated.push_str("\\-"),
            ('\\' | '[' | ']' | '&' | '~', _) => translated.extend(['\\', character]),
            _ => translated.push(character),
        }
        is_first = false;
    }
}

//! Percent-encoding of paths and query values.

use std::borrow::Cow;
use std::fmt::Display;

use percent_encoding::{AsciiSet, CONTROLS, PercentEncode, percent_decode_str, utf8_percent_encode};

use crate::Refusal;

/// The characters that are escaped in paths and parameters.
const ESCAPED: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'%')
    .add(b'&')
    .add(b'+')
    .add(b'=')
    .add(b'<')
    .add(b'>')
    .add(b'?')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// Percent-encodes a path segment or query value.
pub(super) fn escaped(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, ESCAPED)
}

/// Percent-decodes a path segment or query value. `what` names it in the error message.
pub(super) fn unescaped(encoded: &str, what: impl Display) -> Result<Cow<'_, str>, Refusal> {
    // The decoder would accept a `%` that is not followed by two hex digits. Reject such a `%`, or the key would differ
    // from what the client meant.
    let is_escape = |rest: &str| {
        let digits = rest.as_bytes().get(..2);
        digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    if !encoded.split('%').skip(1).all(is_escape) {
        return Err(Refusal::bad(format!(
            "{what} has a `%` without two hexadecimal digits: write `%25` for the character itself"
        )));
    }
    percent_decode_str(encoded)
        .decode_utf8()
        .map_err(|_| Refusal::bad(format!("{what} is not valid UTF-8 after percent-decoding")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_are_resolved_or_refused() {
        assert_eq!(unescaped("a%20b%C3%BC+", "it").unwrap(), "a bü+");
        for (bad, words) in [
            ("100%zz", "it has a `%`"),
            ("100%", "it has a `%`"),
            ("%4", "it has a `%`"),
            ("%%41", "it has a `%`"),
            ("%é", "it has a `%`"),
            ("%ff", "not valid UTF-8"),
        ] {
            let refusal = unescaped(bad, "it").unwrap_err();
            assert!(refusal.sentence.contains(words), "{bad}: {refusal}");
            assert_eq!(refusal.status.as_u16(), 400);
        }
    }
}

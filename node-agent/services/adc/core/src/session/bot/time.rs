//! Parses durations such as `30m`, `30 m` and `1 week`.

/// Hint for an operator whose duration could not be parsed.
const TIMES: &str = "write one like 90s, 30m, 2h, 7d or 1w";

/// Parses a duration such as `90s`, `30m`, `2h`, `7d` or `1w` into milliseconds. A space may precede the unit, and the
/// unit may be a whole word. `None` if it is malformed or 0.
#[must_use]
pub fn parse_duration(text: &str) -> Option<u64> {
    u64::try_from(base::parse::duration(text).ok()?.as_millis())
        .ok()
        .filter(|ms| *ms > 0)
}

/// Splits a command's arguments after the nick into a leading duration, in milliseconds, and the rest.
///
/// # Errors
/// When the duration is malformed, or comes last. A typo must not result in a permanent ban.
pub(super) fn take_duration(text: &str) -> Result<(Option<u64>, &str), String> {
    let (word, rest) = split_word(text);
    if !word
        .trim_start_matches(['+', '-'])
        .starts_with(|first: char| first.is_ascii_digit())
    {
        return match text.rsplit(char::is_whitespace).next() {
            Some(last) if parse_duration(last).is_some() => Err(format!(
                "Write the time first, and the reason after it: {last} {word} ..."
            )),
            _ => Ok((None, text)),
        };
    }
    if let Some(duration) = parse_duration(word) {
        return Ok((Some(duration), rest));
    }
    let (unit, rest) = split_word(rest);
    match parse_duration(&format!("{word} {unit}")) {
        Some(duration) => Ok((Some(duration), rest)),
        None => Err(format!(
            "{word} is not a valid duration: {TIMES}. Nothing was done."
        )),
    }
}

fn split_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim_start())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_understood_or_refused() {
        const MINUTE: u64 = 60_000;
        for (text, expected) in [
            ("", (None, "")),
            ("spam", (None, "spam")),
            ("30m", (Some(30 * MINUTE), "")),
            ("30 m", (Some(30 * MINUTE), "")),
            ("30 minutes of noise", (Some(30 * MINUTE), "of noise")),
            ("1w  two  words", (Some(7 * 24 * 60 * MINUTE), "two  words")),
        ] {
            assert_eq!(take_duration(text), Ok(expected), "{text}");
        }
        for text in ["10", "10 spam", "0m", "-5m", "5x", "3 months", "1h30m", "spam 1h"] {
            assert!(take_duration(text).is_err(), "{text}");
        }
        assert_eq!(parse_duration("99999999999999999999d"), None);
        assert_eq!(parse_duration("7"), None);
        assert_eq!(parse_duration("ä"), None);
    }
}

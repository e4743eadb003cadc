//! Durations and points in time, as people type them.

use std::time::Duration;

use jiff::Timestamp;

/// Parses `90s`, `30m`, `2h`, `7d`, `1w` or `0`. A space may precede the unit, and the unit may be a whole word.
///
/// # Errors
/// A hint for the user, for any other text, or more than `u64::MAX` seconds.
pub fn duration(text: &str) -> Result<Duration, &'static str> {
    const HINT: &str = "expected a number with the unit s, m, h, d or w, such as 30m";
    let (number, unit) = text.split_at(
        text.find(|letter: char| !letter.is_ascii_digit())
            .unwrap_or(text.len()),
    );
    let unit_seconds: u64 = match unit.trim_start() {
        "" if number == "0" => 1,
        "s" | "sec" | "second" | "seconds" => 1,
        "m" | "min" | "minute" | "minutes" => 60,
        "h" | "hour" | "hours" => 3600,
        "d" | "day" | "days" => 86_400,
        "w" | "week" | "weeks" => 7 * 86_400,
        _ => return Err(HINT),
    };
    let seconds = number
        .parse()
        .ok()
        .and_then(|number| unit_seconds.checked_mul(number));
    seconds.map(Duration::from_secs).ok_or(HINT)
}

/// Parses a time with its zone (RFC 3339). With `now`, a [`duration`] means that long ago.
///
/// # Errors
/// A message that quotes the text.
pub fn time(text: &str, now: Option<Timestamp>) -> Result<Timestamp, String> {
    let ago = || now?.checked_sub(duration(text).ok()?).ok();
    text.parse().ok().or_else(ago).ok_or_else(|| {
        let or_duration = now.map_or("", |_| ", or a duration such as 2h");
        format!(
            "`{}` is not a time such as 2026-12-21T09:36:15Z{or_duration}",
            text.escape_debug()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_needs_a_whole_number_and_a_unit() {
        for (text, seconds) in [
            ("0", 0),
            ("90s", 90),
            ("26h", 93_600),
            ("1w", 604_800),
            ("2 days", 172_800),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_secs(seconds)));
        }
        for text in ["", "5", "h", "-1h", "1.5h", "1M", "99999999999999999w"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn time_needs_a_zone_and_is_relative_only_with_a_clock() {
        let noon = time("2026-12-21T12:00:00Z", None).ok();
        assert_eq!(
            time("2h", noon).unwrap(),
            time("2026-12-21T11:00:00+01:00", None).unwrap()
        );
        assert!(time("2h", None).is_err());
        assert!(time("2026-12-21T12:00:00", noon).is_err());
    }
}

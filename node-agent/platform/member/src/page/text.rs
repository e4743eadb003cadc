//! Formats numbers, sizes and times for the page, and escapes untrusted text.

use std::fmt::{self, Display, Write};
use std::time::Duration;

/// Untrusted text, escaped for use between tags and in a quoted attribute (HTML Living Standard, 13.3
/// `escape a string`).
pub struct Text<'a>(pub &'a str);

impl Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for character in base::printable(self.0).chars() {
            match character {
                '&' => f.write_str("&amp;")?,
                '<' => f.write_str("&lt;")?,
                '>' => f.write_str("&gt;")?,
                '"' => f.write_str("&quot;")?,
                '\'' => f.write_str("&#39;")?,
                character => f.write_char(character)?,
            }
        }
        Ok(())
    }
}

/// A whole number: `12,345`.
pub(super) fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (at, digit) in digits.char_indices() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A number of bytes: `512 B`, `1.5 KiB`, `64 MiB`.
pub(super) fn size(bytes: u64) -> String {
    Unit::Bytes.say(bytes as f64)
}

/// A span of time in its largest unit: `12 s`, `3 min`, `5 h`, `4 days`.
pub(super) fn span(time: Duration) -> String {
    match time.as_secs() {
        seconds @ ..60 => format!("{seconds} s"),
        seconds @ 60..3600 => format!("{} min", seconds / 60),
        seconds @ 3600..86_400 => format!("{} h", seconds / 3600),
        seconds @ 86_400..172_800 => format!("{} day", seconds / 86_400),
        seconds => format!("{} days", count(seconds / 86_400)),
    }
}

/// How long ago something was: `now`, `3 min ago`.
pub fn ago(time: Duration) -> String {
    match time.as_secs() {
        0 => "now".to_owned(),
        _ => format!("{} ago", span(time)),
    }
}

/// The time of day in UTC, as logs have it: `22:03:04`.
pub(super) fn time_of_day(unix_ms: u64) -> String {
    let seconds = unix_ms / 1000 % 86_400;
    format!(
        "{:02}:{:02}:{:02}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60
    )
}

/// What a measured value is counted in.
#[expect(missing_docs, reason = "the names say it")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    Number,
    PerSecond,
    Bytes,
    BytesPerSecond,
    Seconds,
    Percent,
}

impl Unit {
    /// The value with its unit, rounded to what people read: `1,330/s`, `1.5 MiB`, `0.4 ms`.
    pub(super) fn say(self, value: f64) -> String {
        match self {
            Self::Number => rounded(value),
            Self::PerSecond => format!("{}/s", rounded(value)),
            Self::Percent => format!("{} %", rounded(value)),
            Self::Bytes => scaled(value, 1024.0, &["B", "KiB", "MiB", "GiB", "TiB"]),
            Self::BytesPerSecond => format!("{}/s", Self::Bytes.say(value)),
            Self::Seconds if value < 1.0 => scaled(value * 1e6, 1000.0, &["µs", "ms", "s"]),
            Self::Seconds => format!("{} s", rounded(value)),
        }
    }

    /// A round value at or above `highest`, for the top of an axis.
    pub(super) fn top(self, highest: f64) -> f64 {
        let lowest = match self {
            Self::Bytes | Self::BytesPerSecond => 1024.0,
            Self::Seconds => 0.001,
            Self::Number | Self::PerSecond | Self::Percent => 1.0,
        };
        let highest = highest.max(lowest);
        match self {
            Self::Bytes | Self::BytesPerSecond => highest.log2().ceil().exp2(),
            _ => {
                let power = 10_f64.powf(highest.log10().floor());
                let steps = [1.0, 2.0, 5.0].map(|step| step * power);
                // The tolerance absorbs floating-point error in the powers.
                let fits = steps.into_iter().find(|top| *top * 1.000_001 >= highest);
                fits.unwrap_or(10.0 * power)
            }
        }
    }
}

fn scaled(mut value: f64, step: f64, units: &[&str]) -> String {
    let mut units = units.iter();
    let mut unit = units.next().copied().unwrap_or_default();
    // Switch to the next unit if rounding would reach it, so that 1023.6 B is not shown as 1,024 B.
    while value >= step - 0.5
        && let Some(next) = units.next()
    {
        value /= step;
        unit = next;
    }
    format!("{} {unit}", rounded(value))
}

/// Rounds a value for display, keeping at least two significant digits: `0.25`, `1.5`, `12`, `1,330`.
fn rounded(value: f64) -> String {
    let decimals = match value {
        ..0.995 => 2,
        ..9.95 => 1,
        _ => 0,
    };
    let text = format!("{value:.decimals$}");
    match text.parse() {
        Ok(whole) => count(whole),
        Err(_) => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_as_people_write_them() {
        assert_eq!(
            [0, 999, 12_345, 1_234_567].map(count),
            ["0", "999", "12,345", "1,234,567"]
        );
        assert_eq!(
            [0, 1000, 1536, 64 << 20, (1 << 20) - 1, 5 << 40].map(size),
            ["0 B", "1,000 B", "1.5 KiB", "64 MiB", "1 MiB", "5 TiB"]
        );
        let ago = |seconds| ago(Duration::from_secs(seconds));
        assert_eq!(
            [0, 59, 200, 7200, 90_000, 400_000].map(ago),
            [
                "now",
                "59 s ago",
                "3 min ago",
                "2 h ago",
                "1 day ago",
                "4 days ago"
            ]
        );
        assert_eq!(time_of_day(1_766_181_784_999), "22:03:04");
        for (unit, value, said) in [
            (Unit::PerSecond, 1330.4, "1,330/s"),
            (Unit::PerSecond, 0.2, "0.2/s"),
            (Unit::Number, 0.0, "0"),
            (Unit::Number, 3.0, "3"),
            (Unit::Percent, 9.96, "10 %"),
            (Unit::BytesPerSecond, 1_500_000.0, "1.4 MiB/s"),
            (Unit::Seconds, 0.000_43, "430 µs"),
            (Unit::Seconds, 0.0123, "12 ms"),
            (Unit::Seconds, 2.5, "2.5 s"),
        ] {
            assert_eq!(unit.say(value), said);
        }
    }

    #[test]
    fn axis_ends_at_a_round_value_that_is_not_exceeded() {
        for (unit, highest, top) in [
            (Unit::PerSecond, 0.0, 1.0),
            (Unit::PerSecond, 1000.0, 1000.0),
            (Unit::PerSecond, 1001.0, 2000.0),
            (Unit::Percent, 60.0, 100.0),
            (Unit::Bytes, 60_000_000.0, 67_108_864.0),
        ] {
            assert!((unit.top(highest) - top).abs() < top / 1e6, "{unit:?} {highest}");
        }
    }
}

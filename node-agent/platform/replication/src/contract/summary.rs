//! Human-readable summaries of log entries.

use std::borrow::Cow;
use std::fmt::Display;

/// Maximum number of names in a summary; further names are only counted.
const NAMES_MAX: usize = 5;
/// Longer names are truncated to this many characters.
const NAME_CHARS_MAX: usize = 100;

/// A human-readable summary of a log entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EntrySummary {
    /// The operations, without their targets: `put`, or `2 × put, delete`.
    pub what: Cow<'static, str>,
    /// The targets of the operations, such as keys or file names; may be empty. A service that restricts who may see
    /// names must hide this field.
    pub names: String,
}

impl EntrySummary {
    /// Summarises a list of changes. Each change is an operation and, optionally, the name of its target.
    pub fn of<N: Display>(changes: impl IntoIterator<Item = (&'static str, Option<N>)>) -> Self {
        let (mut whats, mut names, mut more) = (Vec::<(&str, u64)>::new(), Vec::new(), 0_u64);
        for (what, name) in changes {
            match whats.iter_mut().find(|(known, _)| *known == what) {
                Some((_, times)) => *times += 1,
                None => whats.push((what, 1)),
            }
            match name {
                Some(name) if names.len() < NAMES_MAX => names.push(short(&name.to_string())),
                Some(_) => more += 1,
                None => {}
            }
        }
        let what = match whats[..] {
            [(what, 1)] => what.into(),
            _ => {
                let counted = whats.iter().map(|(what, times)| match times {
                    1 => (*what).to_owned(),
                    _ => format!("{times} × {what}"),
                });
                counted.collect::<Vec<_>>().join(", ").into()
            }
        };
        let mut names = names.join(", ");
        if more > 0 {
            names.push_str(&format!(" and {more} more"));
        }
        Self { what, names }
    }
}

fn short(name: &str) -> String {
    match name.char_indices().nth(NAME_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &name[..end]),
        None => name.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_changes_are_counted_and_long_lists_are_cut() {
        let one = EntrySummary::of([("put", Some("a"))]);
        assert_eq!((&*one.what, one.names.as_str()), ("put", "a"));
        let keys = ["a", "b", "c", "d", "e", "f", "g"].map(|key| ("put", Some(key)));
        let many = EntrySummary::of(keys.into_iter().chain([("expire", None), ("delete", Some("h"))]));
        assert_eq!(many.what, "7 × put, expire, delete");
        assert_eq!(many.names, "a, b, c, d, e and 3 more");
        let long = EntrySummary::of([("put", Some("ü".repeat(200)))]);
        assert_eq!(long.names, format!("{}…", "ü".repeat(NAME_CHARS_MAX)));
    }
}

//! Key ranges, as reads, deletes, comparisons and watches select them.

use serde::{Deserialize, Serialize};

use crate::Key;

/// A single key or a half-open range of keys. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The first key, inclusive.
    pub key: Key,
    /// Where the span ends.
    pub end: End,
}

/// The end of a [`Span`]. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    /// The span contains only its first key.
    Here,
    /// The span ends before this key.
    Before(Key),
    /// The span has no upper bound.
    Nowhere,
}

impl Span {
    /// The span of a single key.
    #[must_use]
    pub fn one(key: Key) -> Self {
        Self { key, end: End::Here }
    }

    /// The span of all keys with a prefix.
    #[must_use]
    pub fn of_prefix(prefix: &[u8]) -> Self {
        Self {
            key: Key::from(prefix),
            end: match after_prefix(prefix) {
                Some(after) => End::Before(Key::from(&after[..])),
                None => End::Nowhere,
            },
        }
    }

    /// The span of all keys with a prefix that sort after `after`, the last key of the previous page.
    #[must_use]
    pub fn page(prefix: &str, after: Option<&str>) -> Self {
        let mut span = Self::of_prefix(prefix.as_bytes());
        if let Some(after) = after.filter(|after| *after >= prefix) {
            // Appending a zero byte gives the next possible key.
            span.key = Key::from(&[after.as_bytes(), &[0]].concat()[..]);
        }
        span
    }

    /// Whether the span contains a key.
    #[must_use]
    pub fn has(&self, key: &[u8]) -> bool {
        match &self.end {
            End::Here => *key == *self.key,
            End::Before(end) => *key >= *self.key && *key < **end,
            End::Nowhere => *key >= *self.key,
        }
    }

    /// Size of the first key and the end key in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let end = match &self.end {
            End::Before(end) => end.len(),
            End::Here | End::Nowhere => 0,
        };
        self.key.len() + end
    }
}

/// The smallest key that sorts after all keys with a prefix. `None` if the prefix is empty or all `0xff`.
#[must_use]
pub fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut after = prefix[..=last].to_vec();
    after[last] += 1;
    Some(after)
}

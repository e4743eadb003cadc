//! Tells a file's new content from what a reader sees in the middle of a rewrite.

use std::time::Duration;

use tokio::time::Instant;

/// Slightly less than the second between two polls, so that the next poll confirms a change.
const SETTLES_AFTER: Duration = Duration::from_millis(900);

/// The content of polled files. A change counts once a later poll has seen the same, because a shell or an editor
/// truncates a file before it writes, and half a file of rules may be valid.
#[derive(Debug, Clone)]
pub struct Settled<T> {
    value: T,
    /// The last reading if it differs, and when it was first seen.
    pending: Option<(T, Instant)>,
}

impl<T: PartialEq> Settled<T> {
    /// Starts from a reading that is known to be complete.
    pub const fn new(value: T) -> Self {
        Self { value, pending: None }
    }

    /// Takes a reading that was made `now`, and returns the content that counts.
    pub fn after(&mut self, reading: T, now: Instant) -> &T {
        let same = self.pending.take().filter(|(pending, _)| *pending == reading);
        let since = same.map_or(now, |(_, since)| since);
        if now - since >= SETTLES_AFTER {
            self.value = reading;
        } else if reading != self.value {
            self.pending = Some((reading, since));
        }
        &self.value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_counts_only_when_a_later_poll_confirms_it() {
        let (start, mut file) = (Instant::now(), Settled::new("old"));
        for (ms, reading, expected) in [
            (0, "", "old"),
            (50, "", "old"),
            (1000, "old", "old"),
            (2000, "", "old"),
            (3000, "ne", "old"),
            (4000, "new", "old"),
            (4500, "new", "old"),
            (5000, "new", "new"),
        ] {
            assert_eq!(
                *file.after(reading, start + Duration::from_millis(ms)),
                expected,
                "{ms} ms"
            );
        }
    }
}

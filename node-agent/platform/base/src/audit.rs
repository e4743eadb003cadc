//! Log lines about logins and changes of rights, under the target `audit`. Each kind has its own rate limit,
//! so that a flood of one hides no other.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const WINDOW: Duration = Duration::from_secs(10);
/// Lines of each kind in one [`WINDOW`]. The next line says how many were left out.
const FAILURES_MAX: u32 = 20;
const CHANGES_MAX: u32 = 1000;
/// Longer names are cut, because clients choose them.
const TEXT_BYTES_MAX: usize = 256;

/// Logs wrong credentials. `who` is the name that the client claimed, and `from` its address.
pub fn failed_login(who: &str, from: &str) {
    static LIMIT: Limit = Limit(Mutex::new(None));
    if let Some(omitted) = LIMIT.admit(FAILURES_MAX, Instant::now()) {
        tracing::warn!(target: "audit", who = cut(who), from, omitted, "failed login");
    }
}

/// Logs a change of users, rights or the configuration.
pub fn change(what: &str, who: &str, from: &str) {
    static LIMIT: Limit = Limit(Mutex::new(None));
    if let Some(omitted) = LIMIT.admit(CHANGES_MAX, Instant::now()) {
        tracing::info!(target: "audit", what = cut(what), who = cut(who), from, omitted, "administrative request");
    }
}

/// Logs a request that stores or removes a file.
pub fn file_change(what: &str, who: &str, from: &str) {
    static LIMIT: Limit = Limit(Mutex::new(None));
    if let Some(omitted) = LIMIT.admit(CHANGES_MAX, Instant::now()) {
        tracing::info!(target: "audit", what = cut(what), who = cut(who), from, omitted, "file request");
    }
}

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

/// The start of the current window, and the number of events in it.
struct Limit(Mutex<Option<(Instant, u32)>>);

impl Limit {
    /// If an event may be logged: how many were left out before it.
    fn admit(&self, max: u32, now: Instant) -> Option<u32> {
        let mut window = self.0.lock();
        let ended = window.take_if(|(start, _)| now - *start >= WINDOW);
        let (_, count) = window.get_or_insert((now, 0));
        *count = count.saturating_add(1);
        (*count <= max).then(|| ended.map_or(0, |(_, count)| count.saturating_sub(max)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_is_cut_off_and_counted_in_the_next_window() {
        let (limit, start) = (Limit(Mutex::new(None)), Instant::now());
        let admitted = [0, 1, 2, 3, 10, 11].map(|second| limit.admit(2, start + Duration::from_secs(second)));
        assert_eq!(admitted, [Some(0), Some(0), None, None, Some(2), Some(0)]);
    }
}

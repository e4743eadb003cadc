//! The tests' clock, and polling with a deadline.

use std::time::{Duration, Instant};

use anyhow::bail;

/// Default timeout when a test waits for a state. It is generous because machines are shared; a passing test never
/// waits this long.
pub const DEADLINE: Duration = Duration::from_secs(60);

/// Minimum polling interval.
const POLL_PAUSE: Duration = Duration::from_millis(10);

/// Minimum polling interval for states that change slowly.
const SLOW_POLL_PAUSE: Duration = Duration::from_millis(200);

/// Maximum polling interval, unless the probe itself takes longer.
const POLL_PAUSE_MAX: Duration = Duration::from_millis(500);

/// Each pause is this many times as long as the preceding probe, which leaves the CPU to the system under test. One
/// kubectl call takes 0.1 s of CPU time.
const PAUSE_PER_PROBE: u32 = 4;

/// Maximum number of distinct probe errors that a timeout reports.
const REASONS_MAX: usize = 5;

/// The current instant.
#[must_use]
#[expect(
    clippy::disallowed_methods,
    reason = "tests and benchmarks are drivers: their time enters here"
)]
pub fn now() -> Instant {
    Instant::now()
}

/// Polls `probe` until it succeeds, for at most `within`.
///
/// On timeout the error lists the probe's most recent distinct errors with their counts, because the very last one may
/// be the harmless one.
pub fn eventually<T>(
    what: &str,
    within: Duration,
    probe: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    poll(what, within, POLL_PAUSE, probe)
}

/// Like [`eventually`], but polls at most five times a second. Use it for states that take seconds to reach and then
/// persist.
pub fn eventually_slowly<T>(
    what: &str,
    within: Duration,
    probe: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    poll(what, within, SLOW_POLL_PAUSE, probe)
}

fn poll<T>(
    what: &str,
    within: Duration,
    pause_min: Duration,
    mut probe: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let started = now();
    let mut reasons = Vec::new();
    loop {
        let looked = now();
        match probe() {
            Ok(found) => return Ok(found),
            Err(error) => note(&mut reasons, format!("{error:#}")),
        }
        let pause = (looked.elapsed() * PAUSE_PER_PROBE).clamp(pause_min, POLL_PAUSE_MAX);
        if started.elapsed() >= within {
            let reasons: Vec<_> = reasons
                .iter()
                .rev()
                .map(|(reason, times)| format!("{reason} ({times} times)"))
                .collect();
            bail!(
                "{what}: not so after {:.1} s: {}",
                within.as_secs_f64(),
                reasons.join("; before that: ")
            );
        }
        std::thread::sleep(pause);
    }
}

/// Counts an error and moves it to the end, evicting the least recently seen one if the list is full.
fn note(reasons: &mut Vec<(String, usize)>, reason: String) {
    let known = reasons.iter().position(|(known, _)| *known == reason);
    let times = known.map_or(0, |index| reasons.remove(index).1);
    if reasons.len() == REASONS_MAX {
        reasons.remove(0);
    }
    reasons.push((reason, times + 1));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_reason_is_told() {
        let error = eventually("the sun rises", Duration::ZERO, || -> anyhow::Result<()> {
            bail!("it is dark")
        })
        .unwrap_err();
        assert!(error.to_string().contains("it is dark"), "{error}");
    }

    #[test]
    fn different_reasons_are_counted() {
        let mut reasons = Vec::new();
        for reason in ["dark", "cold", "dark", "a", "b", "c", "d"] {
            note(&mut reasons, reason.to_owned());
        }
        let expected = [("dark", 2), ("a", 1), ("b", 1), ("c", 1), ("d", 1)];
        let seen: Vec<_> = reasons
            .iter()
            .map(|(reason, times)| (reason.as_str(), *times))
            .collect();
        assert_eq!(seen, expected);
    }
}

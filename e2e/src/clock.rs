//! Time, for tests: one clock and one way to wait.

use std::time::{Duration, Instant};

use anyhow::bail;

/// How long any state may take before a test calls it a failure. Generous: machines are shared, and a test
/// that ends well never waits this long.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// The shortest pause between two looks at a state.
const POLL_PAUSE: Duration = Duration::from_millis(10);

/// The shortest one for states that come slowly.
const SLOW_POLL_PAUSE: Duration = Duration::from_millis(200);

/// The longest one, unless a look itself takes longer.
const POLL_PAUSE_MAX: Duration = Duration::from_millis(500);

/// A pause is so many times as long as the look before it: who waits leaves the processor to what it waits for. One
/// call of kubectl takes a tenth of a second of it.
const PAUSE_PER_LOOK: u32 = 4;

/// How many different reasons the error of a wait names.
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

/// Looks again and again until `probe` finds what it looks for, at most for `within`.
///
/// The probe's error says what it saw instead; the last different ones are part of this function's error, each with
/// how often it came: where tries fail in several ways, the last one alone may be the harmless one.
pub fn eventually<T>(
    what: &str,
    within: Duration,
    probe: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    poll(what, within, POLL_PAUSE, probe)
}

/// Like [`eventually`], with at most five looks a second: for states that take seconds to come, and then stay.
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
        let pause = (looked.elapsed() * PAUSE_PER_LOOK).clamp(pause_min, POLL_PAUSE_MAX);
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

/// Counts a reason and puts it last; the one that was not seen for longest makes room.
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

//! Decides when to repair the EndpointSlices that route clients to the leader. The leader writes them itself, so the
//! operator steps in only if it does not. Pure.

use std::time::Duration;

use operator_api::LeaderEpoch;

/// The state of a slice, compared with the serving leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SliceState {
    /// The slice routes to the leader.
    Right,
    /// The slice routes elsewhere, or its labels or ports differ from the Service's.
    Wrong,
    /// The slice has a later epoch than the leader's, which is given here.
    Ahead(LeaderEpoch),
}

/// What to do about a slice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repair {
    Nothing,
    /// Give the leader this much more time to update the slice.
    Wait(Duration),
    /// Write what the leader should have written.
    Write,
    /// Delete and recreate the slice, which is the only way to lower its epoch.
    Recreate,
}

/// Decides about a slice that has been in the same state for this long.
pub(crate) fn repair(state: SliceState, lasting: Duration) -> Repair {
    let (patience, repair) = match state {
        SliceState::Right => return Repair::Nothing,
        SliceState::Wrong => (WRONG_MAX, Repair::Write),
        SliceState::Ahead(_) => (AHEAD_MAX, Repair::Recreate),
    };
    match patience.saturating_sub(lasting) {
        Duration::ZERO => repair,
        left => Repair::Wait(left),
    }
}

/// How long the operator leaves a wrong slice to the leader, which normally corrects it at once.
const WRONG_MAX: Duration = Duration::from_secs(2);

/// How long a leader must keep serving before a slice with a later epoch counts as bogus. If a later leader existed,
/// this leader's lease would have expired long before.
const AHEAD_MAX: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_are_left_to_the_leader_for_a_while() {
        let ahead = SliceState::Ahead("3.2".parse().unwrap());
        let wait = |milliseconds| Repair::Wait(Duration::from_millis(milliseconds));
        for (state, milliseconds, expected) in [
            (SliceState::Right, 0, Repair::Nothing),
            (SliceState::Right, 60_000, Repair::Nothing),
            (SliceState::Wrong, 0, wait(2000)),
            (SliceState::Wrong, 1999, wait(1)),
            (SliceState::Wrong, 2000, Repair::Write),
            (ahead, 0, wait(10_000)),
            (ahead, 9999, wait(1)),
            (ahead, 10_000, Repair::Recreate),
        ] {
            let decided = repair(state, Duration::from_millis(milliseconds));
            assert_eq!(decided, expected, "{state:?} for {milliseconds} ms");
        }
    }
}

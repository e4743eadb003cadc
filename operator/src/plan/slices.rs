//! Decides when to repair the EndpointSlices that route clients to the leader. The leader writes them itself, so the
//! operator steps in only if it does not. Pure.

use std::time::Duration;

use operator_api::LeaderEpoch;

/// The state of an EndpointSlice, compared with the serving leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SliceState {
    /// The EndpointSlice routes to the leader.
    Right,
    /// The EndpointSlice routes elsewhere, or its labels or ports differ from the Service's.
    Wrong,
    /// The EndpointSlice carries a later leader epoch than the serving leader's. Holds the serving leader's epoch.
    Ahead(LeaderEpoch),
}

/// How to repair an EndpointSlice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repair {
    Nothing,
    /// Give the leader this much more time to update the EndpointSlice.
    Wait(Duration),
    /// Write the leader's address into the EndpointSlice on the leader's behalf.
    Write,
    /// Delete and recreate the EndpointSlice, because the admission policy rejects any update that lowers its leader
    /// epoch.
    Recreate,
}

/// Decides how to repair an EndpointSlice that has been in `state` for the duration `lasting`.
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

/// How long the operator waits before it repairs a wrong EndpointSlice. The leader normally corrects it at once.
const WRONG_MAX: Duration = Duration::from_secs(2);

/// How long the operator waits before it recreates an EndpointSlice whose epoch is later than the serving leader's. If
/// a later leader really existed, the serving leader's lease would expire well within this time.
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

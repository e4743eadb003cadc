//! Requeue delays: when to reconcile a group again if no watch reports a change. Pure.

use std::time::Duration;

use super::Progress;

/// The requeue delay for a group whose progress has been unchanged for `lasting`.
pub(crate) fn delay(progress: &Progress, lasting: Duration) -> Duration {
    match progress {
        Progress::Complete | Progress::Deferred(..) => COMPLETE,
        _ if is_stalled(progress, lasting) => STALLED,
        _ => MOVING,
    }
}

/// Whether a group has made no progress for so long that it should be polled less often.
pub(crate) fn is_stalled(progress: &Progress, lasting: Duration) -> bool {
    matches!(progress, Progress::Moving(..) | Progress::Halted(..)) && lasting >= STALLED_AFTER
}

/// Interval for polling the members of a group that matches its spec. A change to the group's Kubernetes objects still
/// triggers a reconcile at once.
pub(crate) const COMPLETE: Duration = Duration::from_secs(10);

/// Requeue delay while a group is changing: each step waits until the effect of the previous one is observed.
pub(crate) const MOVING: Duration = Duration::from_millis(300);

/// Requeue delay for a stalled group.
pub(crate) const STALLED: Duration = Duration::from_secs(3);

/// Time without progress after which a group counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(20);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changing_group_is_requeued_often() {
        let moving = Progress::Moving("Waiting", String::new());
        let halted = Progress::Halted("MembershipStuck", String::new());
        for (progress, seconds, expected) in [
            (&Progress::Complete, 0, COMPLETE),
            (&Progress::Complete, 1000, COMPLETE),
            (&moving, 0, MOVING),
            (&moving, 19, MOVING),
            (&moving, 20, STALLED),
            (&halted, 0, MOVING),
            (&halted, 20, STALLED),
        ] {
            let pause = delay(progress, Duration::from_secs(seconds));
            assert_eq!(pause, expected, "{progress:?} for {seconds} s");
        }
    }
}

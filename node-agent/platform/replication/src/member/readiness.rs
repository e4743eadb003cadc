//! Decides whether a member has applied enough of the log to be ready.

use std::sync::atomic::{AtomicU64, Ordering};

/// A member with more committed entries than this still to apply has to catch up again before it is ready.
const UNAPPLIED_MAX: u64 = 1024;

/// Distinguishes a member that is catching up from one that is merely busy. While clients write, some entries are
/// always committed but not yet applied.
#[derive(Debug)]
pub(crate) struct Readiness {
    /// The log index that the member must apply to become ready. It is the commit index at the first check at which the
    /// member had a leader and little lag; `u64::MAX` before that.
    must_apply: AtomicU64,
}

impl Readiness {
    pub(crate) fn new() -> Self {
        Self {
            must_apply: AtomicU64::new(u64::MAX),
        }
    }

    pub(crate) fn look(&self, has_leader: bool, applied: u64, committed: u64) -> bool {
        if !has_leader || committed.saturating_sub(applied) > UNAPPLIED_MAX {
            self.must_apply.store(u64::MAX, Ordering::Relaxed);
            return false;
        }
        applied
            >= self
                .must_apply
                .fetch_min(committed, Ordering::Relaxed)
                .min(committed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_member_stays_ready_and_one_that_catches_up_is_not() {
        let readiness = Readiness::new();
        for (has_leader, applied, committed, is_ready) in [
            (true, 3, 20, false),
            (true, 20, 21, true),
            (true, 90, 95, true),
            (true, 90, 5000, false),
            (true, 4990, 5000, false),
            (true, 5000, 5002, true),
            (false, 5002, 5002, false),
            (true, 5002, 5010, false),
        ] {
            assert_eq!(
                readiness.look(has_leader, applied, committed),
                is_ready,
                "{applied} of {committed}"
            );
        }
    }
}

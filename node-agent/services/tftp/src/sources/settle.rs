//! Decides when a source has stopped changing, so that its change can be imported as a whole. Pure: the time is an
//! argument.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tftp_core::path::FilePath;

/// The longest time that a change waits for files that are still being written.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Whether a change may be imported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Readiness {
    /// More may belong to the change: scan again.
    Changing,
    Settled,
    /// The source has been changing for [`WAIT_MAX`]. Import the files that have settled.
    Overdue,
}

/// What earlier scans of a source have seen changing.
#[derive(Debug, Default)]
pub(super) struct Settling {
    /// When the first scan after the last import took place.
    since: Option<Instant>,
    /// The files that the previous scan found removed.
    removed: BTreeSet<FilePath>,
    /// Files that have not settled since a change was overdue, such as logs. They delay no further change.
    restless: BTreeSet<FilePath>,
}

impl Settling {
    /// Records a scan. `unsettled` are the files that have changed since the previous one, and `removed` the group's
    /// files that the source no longer has.
    pub(super) fn check(&mut self, unsettled: &[FilePath], removed: &[FilePath], now: Instant) -> Readiness {
        let unsettled: BTreeSet<_> = unsettled.iter().cloned().collect();
        // A removal must last for two scans too, because `rm` often precedes the `cp` of the replacement.
        let is_removing = removed.iter().any(|path| !self.removed.contains(path));
        self.removed = removed.iter().cloned().collect();
        self.restless.retain(|path| unsettled.contains(path));
        if now.duration_since(*self.since.get_or_insert(now)) >= WAIT_MAX {
            self.restless = unsettled;
            Readiness::Overdue
        } else if is_removing || unsettled != self.restless {
            Readiness::Changing
        } else {
            Readiness::Settled
        }
    }

    /// Ends the wait: the next scan starts a new change.
    pub(super) fn finish(&mut self) {
        self.since = None;
    }
}

#[cfg(test)]
mod tests {
    use super::Readiness::{Changing, Overdue, Settled};
    use super::*;

    /// Runs scans, each with its second, its unsettled files, its removed files and the expected result.
    fn check(scans: &[(u64, &str, &str, Readiness)]) {
        let (mut settling, start) = (Settling::default(), tokio::time::Instant::now().into_std());
        let paths = |names: &str| {
            Vec::from_iter(
                names
                    .split_whitespace()
                    .map(|name| FilePath::try_new(name).unwrap()),
            )
        };
        for &(second, unsettled, removed, expected) in scans {
            let now = start + Duration::from_secs(second);
            assert_eq!(
                settling.check(&paths(unsettled), &paths(removed), now),
                expected,
                "at {second} s"
            );
            if expected != Changing {
                settling.finish();
            }
        }
    }

    #[test]
    fn removal_waits_for_the_files_that_follow_it() {
        check(&[
            (0, "", "old", Changing),
            (1, "new", "old", Changing),
            (2, "", "old", Settled),
        ]);
    }

    #[test]
    fn file_that_never_settles_delays_only_one_change() {
        check(&[
            (0, "log", "", Changing),
            (59, "log", "", Changing),
            (60, "log", "", Overdue),
            (61, "log", "", Settled),
            (200, "log new", "", Changing),
            (201, "log", "", Settled),
            (202, "", "", Settled),
            (203, "log", "", Changing),
        ]);
    }
}

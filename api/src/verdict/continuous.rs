//! The progress of continuous backup, and what it adds to the verdict. Pure.

use serde::{Deserialize, Serialize};

use super::{Finding, Reason};

/// The lag may exceed `lossSecondsMax` by this many seconds without a finding, which covers a failover.
const LAG_GRACE_SECONDS: u64 = 10;
/// For how many seconds a gap stays in the verdict. Nothing can repair it, so the finding must end by itself.
const GAP_SHOWN_SECONDS: u64 = 3600;

/// The progress of continuous backup. Times are milliseconds since the Unix epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct ContinuousStatus {
    /// The first moment since which the archive has no gap; `None` until it is known to have a base backup.
    pub from_unix_ms: Option<u64>,
    /// The last moment that can be restored.
    pub until_unix_ms: u64,
    /// The last log index in the archive.
    pub archived_index: u64,
    /// The log index up to which every change is archived. Raft's own entries alone cause no upload.
    pub covered_index: u64,
    /// The age of the oldest change that is not archived.
    pub lag_seconds: u64,
    /// The configured limit of the lag.
    pub loss_seconds_max: u32,
    /// When the last gap was found.
    pub gap_unix_ms: Option<u64>,
    /// Why the last attempt to reach the archive failed.
    pub problem: Option<String>,
}

impl ContinuousStatus {
    /// What is wrong at `now`, in seconds since the Unix epoch.
    #[must_use]
    pub fn findings(&self, now: u64) -> Vec<Finding> {
        let limit = self.loss_seconds_max;
        let lagging = match &self.problem {
            Some(why) => Some(
                Reason::BackupLagging
                    .finding(format!("continuous backup fails: {why}"))
                    .with_advice(""),
            ),
            None => (self.lag_seconds > u64::from(limit) + LAG_GRACE_SECONDS).then(|| {
                Reason::BackupLagging.finding(format!("continuous backup lags by more than {limit} s"))
            }),
        };
        let gap = self
            .gap_unix_ms
            .filter(|found| now.abs_diff(found / 1000) < GAP_SHOWN_SECONDS)
            .map(|_| {
                Reason::BackupGap.finding("continuous backup has a gap, so some moments cannot be restored")
            });
        lagging.into_iter().chain(gap).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_beyond_the_grace_and_a_recent_gap_are_findings() {
        let reasons = |lag_seconds, now| {
            let status = ContinuousStatus {
                lag_seconds,
                loss_seconds_max: 5,
                gap_unix_ms: Some(0),
                ..ContinuousStatus::default()
            };
            Vec::from_iter(status.findings(now).into_iter().map(|finding| finding.reason)).join(" ")
        };
        assert_eq!(reasons(15, 3600), "");
        assert_eq!(reasons(16, 3599), "BackupLagging BackupGap");
    }
}

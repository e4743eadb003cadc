//! Proves that the group can commit, and notices when it cannot. Clients' writes are proof enough. An idle group
//! spares its disks, and writes a probe only on request or at a sign of trouble.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::timeout;

use super::Node;
use crate::contract::config::{ConfigError, ConfigVersion};
use crate::contract::errors::{MembershipError, ProposeError};
use crate::contract::group::{Leadership, NodeId, Role, Slowness};
use crate::member::commit::commit;
use crate::membership::step;
use crate::storage::codec;
use crate::storage::progress::{SLOW_AFTER, Stall};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a write may wait before it has stalled. A busy disk can take a second or two for one flush.
const STALLED_AFTER: Duration = Duration::from_secs(4);
/// The pause between two probes grows by this factor while a sign of trouble lasts, until it reaches [`PASSING_MAX`].
const PAUSE_GROWTH: u32 = 4;
const PASSING_MAX: Duration = Duration::from_mins(2);
/// The pause from then on. With the records that follow it, a probe costs about ten flushes on ext4.
const PAUSE_MAX: Duration = Duration::from_hours(1);

const HEALTH_PART: &str = "stalled disk";

/// When a sign of trouble calls for the next probe.
struct Schedule {
    pause: Duration,
    /// For how long there has been no sign.
    calm: Duration,
}

impl Schedule {
    const FIRST: Self = Self {
        pause: SLOW_AFTER,
        calm: Duration::ZERO,
    };

    /// Takes one sample. The sign has `lasted` that long without a commit.
    fn is_due(&mut self, has_sign: bool, lasted: Duration) -> bool {
        self.calm = if has_sign {
            Duration::ZERO
        } else {
            self.calm + SAMPLE_INTERVAL
        };
        if self.calm >= self.pause.min(PASSING_MAX) {
            *self = Self::FIRST;
        }
        let is_due = lasted >= self.pause;
        if is_due {
            self.pause = match self.pause < PASSING_MAX {
                true => self.pause * PAUSE_GROWTH,
                false => PAUSE_MAX,
            };
        }
        is_due
    }
}

impl Node {
    /// Commits an entry that changes nothing.
    ///
    /// # Errors
    /// When this member does not lead a quorum, or its disk is full.
    pub async fn probe(&self) -> Result<(), MembershipError> {
        let running = step::running(&self.member)?;
        let probe = codec::config_proposal(codec::PROBE_FOLLOWS, &ConfigVersion::default());
        let committed = commit::<Result<(), ConfigError>>(&self.member, running, probe).await;
        committed.map(drop).map_err(|error| match error {
            ProposeError::NotLeader { .. } => step::not_leader(&running.raft.metrics().borrow_watched()),
            error => MembershipError::Invalid(error.to_string()),
        })
    }

    /// Watches the disk and the commits, and writes the probes. A leader whose disk stalls hands over. Never returns.
    pub fn probe_writes(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let mut schedule = Schedule::FIRST;
            let (progress, troubled, expected) =
                (&self.member.faults.progress, Stall::default(), Stall::default());
            let mut leadership = self.member.leader.leadership.subscribe();
            loop {
                base::next_tick(SAMPLE_INTERVAL).await;
                let (status, stored) = (self.status(), progress.stored.load(Relaxed));
                let waited =
                    progress
                        .disk
                        .sample(SAMPLE_INTERVAL, stored, progress.appended.load(Relaxed) > stored);
                if waited >= STALLED_AFTER + 2 * progress.flush_time() {
                    self.health().ineligible(
                        HEALTH_PART,
                        "its disk has stalled: a write has waited for over 4 s",
                    );
                } else {
                    self.health().well(HEALTH_PART);
                }
                let (applied, waits) = (status.applied_index, status.last_log_index > status.applied_index);
                // Commits need no lease, so a lease that comes and goes must not restart these measurements.
                let leads = matches!(*self.member.leader.office.borrow(), Leadership::Leader { .. });
                let commits = leads || status.role == Role::Cache;
                progress
                    .commits
                    .sample(SAMPLE_INTERVAL, applied, commits && waits);
                let is_idle = leads && !waits && status.role != Role::Cache;
                // Only a write shows that a slow disk has recovered.
                let has_slow_disk = self
                    .slow_parts()
                    .iter()
                    .any(|(_, part)| matches!(part, Slowness::Disk(_)));
                // A follower whose disk stalls cannot lengthen its promise. Clients then get too little time to try a write.
                let has_lapsed = leadership.borrow_and_update().has_changed() || !status.serving;
                let has_sign = has_slow_disk || has_lapsed;
                let troubled = troubled.sample(SAMPLE_INTERVAL, applied, is_idle && has_sign);
                let is_expected = is_idle && progress.is_commit_expected.load(Relaxed);
                let expected = expected.sample(SAMPLE_INTERVAL, applied, is_expected);
                if schedule.is_due(has_sign, troubled) || expected >= SLOW_AFTER {
                    // The next samples show the outcome.
                    timeout(SAMPLE_INTERVAL, self.probe()).await.ok();
                }
            }
        })
    }

    /// The members whose disks or links are slow. A follower knows only of its own disk.
    #[must_use]
    pub fn slow_parts(&self) -> Vec<(NodeId, Slowness)> {
        let running = self.member.running();
        running.map_or_else(Vec::new, |running| {
            running.delays.slow_parts(running.identity.node_id)
        })
    }

    /// See [`Replica::stretch`](crate::Replica::stretch).
    #[must_use]
    pub fn stretch(&self, timeout: Duration) -> Duration {
        self.member.stretch(timeout)
    }

    /// Whether this member leads, and an entry has waited for 4 s (longer in a slow group) in which none was committed and applied.
    #[must_use]
    pub fn are_writes_stalled(&self) -> bool {
        self.member.faults.progress.commits.lasts() >= self.member.stretch(STALLED_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which probes are written, while the sign of trouble is there or not.
    fn probes(schedule: &mut Schedule, has_sign: bool, time: Duration) -> Vec<u64> {
        let (stall, mut probes) = (Stall::default(), Vec::new());
        for now in (1..)
            .map(|sample| SAMPLE_INTERVAL * sample)
            .take_while(|now| *now <= time)
        {
            if schedule.is_due(
                has_sign,
                stall.sample(SAMPLE_INTERVAL, probes.len() as u64, has_sign),
            ) {
                probes.push(now.as_secs());
            }
        }
        probes
    }

    #[test]
    fn lasting_trouble_is_probed_ever_more_rarely_and_new_trouble_at_once() {
        let (mut schedule, hour) = (Schedule::FIRST, Duration::from_hours(1));
        assert_eq!(probes(&mut schedule, true, 2 * hour), [2, 10, 43, 171, 3772]);
        assert_eq!(probes(&mut schedule, false, hour).len(), 0);
        assert_eq!(probes(&mut schedule, true, Duration::from_secs(5)), [2]);
    }
}

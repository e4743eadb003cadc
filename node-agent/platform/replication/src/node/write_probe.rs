//! Proves that the group can commit, and notices when it cannot. Clients' writes are proof enough, so only an idle group
//! writes a probe.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::timeout;

use super::Node;
use crate::contract::config::{ConfigError, ConfigVersion};
use crate::contract::group::{Leadership, NodeId, Role, Slowness};
use crate::member::commit::commit;
use crate::storage::codec;
use crate::storage::progress::{SLOW_AFTER, Stall};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a write may wait before it has stalled. A busy disk can take a second or two for one flush.
const STALLED_AFTER: Duration = Duration::from_secs(4);
/// How long an idle leader waits before it writes a probe.
const IDLE_MAX: Duration = Duration::from_mins(1);

const HEALTH_PART: &str = "stalled disk";

impl Node {
    /// Watches the disk and the commits, and writes the probes. A leader whose disk stalls hands over. Never returns.
    pub fn probe_writes(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (progress, idle, expected) =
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
                let is_idle = leads && !waits;
                // Only a write shows that a slow disk has recovered.
                let has_slow_disk = self
                    .slow_parts()
                    .iter()
                    .any(|(_, part)| matches!(part, Slowness::Disk(_)));
                // A follower whose disk stalls cannot lengthen its promise. Clients then get too little time to try a write.
                let has_lapsed = leadership.borrow_and_update().has_changed() || !status.serving;
                let is_expected = has_slow_disk || has_lapsed || progress.is_commit_expected.load(Relaxed);
                let (idle, expected) = (
                    idle.sample(SAMPLE_INTERVAL, applied, is_idle),
                    expected.sample(SAMPLE_INTERVAL, applied, is_idle && is_expected),
                );
                if let Some(running) = self.member.running()
                    && (idle >= IDLE_MAX || expected >= SLOW_AFTER)
                {
                    let probe = codec::config_proposal(codec::PROBE_FOLLOWS, &ConfigVersion::default());
                    // The next samples show the outcome.
                    timeout(
                        SAMPLE_INTERVAL,
                        commit::<Result<(), ConfigError>>(&self.member, running, probe),
                    )
                    .await
                    .ok();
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

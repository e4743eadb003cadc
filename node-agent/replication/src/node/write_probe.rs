//! Proves that the group can commit, and notices when it cannot. Clients' writes are proof enough, so only an idle group
//! writes a probe.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::{sleep, timeout};

use super::Node;
use crate::contract::config::{ConfigError, ConfigVersion};
use crate::contract::features::Feature;
use crate::member::commit::commit;
use crate::storage::codec;
use crate::storage::progress::{SLOW_SAMPLES, Stall};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// Samples after which a write has stalled: 4 s. A busy disk can take a second or two for one flush.
const STALLED_SAMPLES: u32 = 8;
/// Samples after which an idle leader writes a probe: a minute.
const IDLE_SAMPLES: u32 = 120;

const HEALTH_PART: &str = "stalled disk";

impl Node {
    /// Watches the disk and the commits, and writes the probes. A leader whose disk stalls hands over. Never returns.
    pub fn probe_writes(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (progress, idle, expected) =
                (&self.member.faults.progress, Stall::default(), Stall::default());
            loop {
                sleep(SAMPLE_INTERVAL).await;
                let (status, stored) = (self.status(), progress.stored.load(Relaxed));
                match progress
                    .disk
                    .sample(stored, progress.appended.load(Relaxed) > stored)
                {
                    STALLED_SAMPLES.. => self.health().ineligible(
                        HEALTH_PART,
                        "its disk has stalled: a write has waited for over 4 s",
                    ),
                    _ => self.health().well(HEALTH_PART),
                }
                let (applied, waits) = (status.applied_index, status.last_log_index > status.applied_index);
                progress.commits.sample(applied, status.serving && waits);
                let is_idle = status.serving && !waits;
                let is_expected = progress.is_commit_expected.load(Relaxed);
                let (idle, expected) = (
                    idle.sample(applied, is_idle),
                    expected.sample(applied, is_idle && is_expected),
                );
                if let Some(running) = self.member.running()
                    && (idle >= IDLE_SAMPLES || expected >= SLOW_SAMPLES)
                    && self.supports(Feature::GroupConfig)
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

    /// Whether this member leads, and an entry has waited for 4 s in which none was committed and applied.
    #[must_use]
    pub fn are_writes_stalled(&self) -> bool {
        self.member.faults.progress.commits.samples() >= STALLED_SAMPLES
    }
}

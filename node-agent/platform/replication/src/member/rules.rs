//! Compares the configuration in force with the newest one in the log.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::Member;
use crate::contract::config::ConfigVersion;
use crate::contract::rules::{NoRules, RulesInForce};
use crate::raft::running::Running;

/// How long a request waits for a member that is joining, or is putting a new version into force.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Nothing signals the end of joining.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const STUCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn stamp(version: Option<&ConfigVersion>) -> (u64, u64) {
    version.map_or((0, 0), |version| (version.version, version.unix_ms))
}

impl Member {
    pub(crate) fn rules(&self) -> Result<RulesInForce, NoRules> {
        let Some(in_force) = self.hooks.rules.borrow().transpose()? else {
            return Ok(RulesInForce(()));
        };
        if *self.hooks.is_stuck.borrow() {
            return Err(NoRules::Stuck);
        }
        let is_current = self.running().is_some_and(|running| !running.is_joining())
            && !self.hooks.is_storing_config.load(Relaxed)
            && in_force == stamp(self.applied.config().borrow().newest());
        is_current.then_some(RulesInForce(())).ok_or(NoRules::Pending)
    }

    /// Publishes whether this member is [stuck](NoRules::Stuck). Never returns.
    pub(crate) async fn watch_progress(self: Arc<Self>, running: Running) {
        loop {
            base::next_tick(STUCK_CHECK_INTERVAL).await;
            let is_stuck = running
                .freshness()
                .is_stuck(running.delays.stretch(Duration::ZERO));
            self.hooks
                .is_stuck
                .send_if_modified(|was| std::mem::replace(was, is_stuck) != is_stuck);
        }
    }

    pub(crate) async fn await_rules(&self) -> Result<RulesInForce, NoRules> {
        let mut since = None;
        loop {
            match self.rules() {
                Err(NoRules::Pending)
                    if since.get_or_insert_with(Instant::now).elapsed() < self.stretch(WAIT_MAX) => {}
                decided => return decided,
            }
            // Boxed, because this future is a part of every request's.
            Box::pin(timeout(POLL_INTERVAL, self.hooks.rules.subscribe().changed()))
                .await
                .ok();
        }
    }
}

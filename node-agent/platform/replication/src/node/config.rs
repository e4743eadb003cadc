//! Reads and changes the group's configuration, and copies it to edge caches.

use std::convert::Infallible;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::debug;

use super::Node;
use crate::contract::config::{
    CONFIG_BYTES_MAX, ConfigError, ConfigHistory, ConfigVersion, ExportConfig, ExportTo, KeyChange,
    ReadLabel, RestoreConfig,
};
use crate::contract::errors::ProposeError;
use crate::contract::formats::FORMAT_FLOOR;
use crate::contract::rules::{NoRules, RulesInForce};
use crate::edge::upstream::UpstreamLink;
use crate::member::commit::commit;
use crate::member::rules::stamp;
use crate::raft::clock::Clock;
use crate::storage::codec;

/// Initial and maximum delay before an edge cache watches its group's configuration again. The delay doubles while
/// watches fail at once.
const WATCH_RETRY_MIN: Duration = Duration::from_millis(100);
const WATCH_RETRY_MAX: Duration = Duration::from_secs(10);

impl Node {
    /// Watches the versions of the group's configuration that this member has applied.
    #[must_use]
    pub fn config(&self) -> watch::Receiver<ConfigHistory> {
        self.member.applied.config()
    }

    /// Declares the version that the service runs (`None` if the log has none), or why it runs none. From the first
    /// call on, clients are served only while that version is the newest.
    pub fn set_rules(&self, in_force: Result<Option<&ConfigVersion>, NoRules>) {
        let next = Some(in_force.map(stamp));
        self.member
            .hooks
            .rules
            .send_if_modified(|rules| std::mem::replace(rules, next) != next);
    }

    /// See [`Replica::rules`](crate::Replica::rules).
    ///
    /// # Errors
    /// See [`NoRules`].
    pub fn rules(&self) -> Result<RulesInForce, NoRules> {
        self.member.rules()
    }

    /// See [`Replica::await_rules`](crate::Replica::await_rules).
    ///
    /// # Errors
    /// See [`NoRules`].
    pub async fn await_rules(&self) -> Result<RulesInForce, NoRules> {
        self.member.await_rules().await
    }

    /// See [`Replica::group_format`](crate::Replica::group_format).
    #[must_use]
    pub fn group_format(&self) -> u32 {
        self.member.applied.format().max(FORMAT_FLOOR)
    }

    /// The newest log format that all members are known to read; 0 outside a group. Only the leader knows more than the floor.
    #[must_use]
    pub fn members_format(&self) -> u32 {
        self.member
            .running()
            .map_or(0, |running| running.members_format())
    }

    /// States the newest log format that all edge caches read. An upgraded group commits no newer one, and none above the
    /// floor before the first call.
    pub fn set_caches_format(&self, format: u32) {
        self.member.hooks.caches_format.send_replace(format);
    }

    /// Commits `bytes` as the next version of the group's configuration, if the version in force is still `follows`
    /// (0 for none). Returns the new version. Only the leader can call this.
    ///
    /// # Errors
    /// See [`ConfigError`].
    pub fn change_config(&self, follows: u64, bytes: Bytes) -> BoxFuture<'_, Result<u64, ConfigError>> {
        Box::pin(async move {
            let next = ConfigVersion {
                version: follows.saturating_add(1),
                unix_ms: self.member.clock(Clock::wall_ms),
                bytes,
            };
            self.store_config(follows, &next).await.map(|()| next.version)
        })
    }

    async fn store_config(&self, follows: u64, next: &ConfigVersion) -> Result<(), ConfigError> {
        let not_joined = ConfigError::Propose(ProposeError::NotLeader { leader: None });
        let running = self.member.running().ok_or(not_joined)?;
        if next.bytes.len() > CONFIG_BYTES_MAX {
            return Err(ConfigError::TooLarge(next.bytes.len()));
        }
        let stored = commit(&self.member, running, codec::config_proposal(follows, next)).await;
        stored.map_err(ConfigError::Propose)?
    }

    /// Commits a change of the group's encryption. Returns `false` if it was outdated or too large, and changed
    /// nothing. Only the leader can call this.
    ///
    /// # Errors
    /// [`ConfigError::Propose`].
    pub fn change_keys<'a>(&'a self, change: &'a KeyChange) -> BoxFuture<'a, Result<bool, ConfigError>> {
        Box::pin(async move {
            let not_joined = ConfigError::Propose(ProposeError::NotLeader { leader: None });
            let running = self.member.running().ok_or(not_joined)?;
            commit(&self.member, running, codec::keys_proposal(change))
                .await
                .map_err(ConfigError::Propose)
        })
    }

    /// Sets how the configuration leaves this member. By default it is unchanged. Only the first call has an effect.
    pub fn export_config_with(&self, export: ExportConfig) {
        self.member.hooks.export_config.get_or_init(|| export);
    }

    /// Sets where [`Replica::label`](crate::Replica::label) comes from. Only the first call has an effect.
    pub fn read_label_with(&self, read: ReadLabel) {
        self.member.hooks.read_label.get_or_init(|| read);
    }

    /// Sets who decides the configuration of a restored group. By default it is that in the backup. Call it before the
    /// group is bootstrapped. Only the first call has an effect.
    pub fn restore_config_with(&self, restore: RestoreConfig) {
        self.member.hooks.restore_config.get_or_init(|| restore);
    }

    /// On an edge cache: copies each version of the followed group's configuration into the cache's own log, where it
    /// survives restarts. Never returns.
    pub fn copy_config<'a>(&'a self, upstream: &'a UpstreamLink) -> BoxFuture<'a, Infallible> {
        Box::pin(async move {
            let (mut failures, mut attempt) = (0_u32, 0);
            loop {
                let began = tokio::time::Instant::now();
                let Err(why) = self.copy_config_from(upstream, attempt).await;
                debug!(why, "the watch on the group's configuration ended; retrying");
                if began.elapsed() > WATCH_RETRY_MAX {
                    failures = 0;
                }
                let pause = base::backoff(WATCH_RETRY_MIN, WATCH_RETRY_MAX, failures);
                // New files wait for the configuration, so the backoff ends once the group responds.
                timeout(pause, upstream.accepted()).await.ok();
                (failures, attempt) = (failures.saturating_add(1), attempt.wrapping_add(1));
            }
        })
    }

    /// Whether this is a new edge cache that has neither copied its group's configuration nor heard that there is none.
    #[must_use]
    pub fn awaits_upstream_config(&self) -> bool {
        *self.member.hooks.expects_config.borrow() && self.config().borrow().newest().is_none()
    }

    async fn copy_config_from(&self, upstream: &UpstreamLink, attempt: usize) -> Result<Infallible, String> {
        let known = self.config().borrow().newest().cloned();
        // A version that was stored under a former token must be fetched again.
        let known = known
            .and_then(|known| self.member.exported(&known, ExportTo::EdgeCache))
            .unwrap_or_default();
        let mut versions = upstream.watch_config(&known, attempt).await?;
        if self.awaits_upstream_config() {
            let has_config = versions
                .has_config
                .ok_or("the member does not know the configuration yet")?;
            self.member.hooks.expects_config.send_replace(has_config);
        }
        loop {
            let next = versions.next().await?;
            let follows = self.config().borrow().version();
            let is_storing = &self.member.hooks.is_storing_config;
            is_storing.store(true, Relaxed);
            let stored = self.store_config(follows, &next).await;
            is_storing.store(false, Relaxed);
            stored.map_err(|error| error.to_string())?;
            self.member.hooks.expects_config.send_replace(next.version > 0);
        }
    }
}

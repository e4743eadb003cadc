//! Background tasks: fetching missing content, netascii conversion for running sessions, and scrubbing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use base::error_chain;
use futures::{StreamExt, stream};
use replication::Shutdown;
use tftp_core::state::{ContentHash, TftpState};
use tokio::time::sleep;

use super::{FetchError, FilesOf, Group};
use crate::content::ContentError;

/// Maximum number of concurrent background fetches. It is low because client transfers have priority for the disk and
/// the network.
const FETCHES_MAX: usize = 2;

/// Log entries arrive in bursts, so the state is checked at most this often.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// A search for missing content visits all content. This pause keeps searches to a few percent of a core.
const PAUSE_PER_CONTENT: Duration = Duration::from_micros(4);

/// How often to check for missing content even if the state is unchanged: a file may have disappeared from the disk.
const RECHECK_EVERY: Duration = Duration::from_secs(10);

/// Initial backoff after a failed fetch. It doubles up to [`RETRY_MAX`].
const RETRY_FIRST: Duration = Duration::from_millis(500);

/// Maximum backoff between two attempts to fetch the same content.
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Missing content raises an alarm once its backoff is this long: after four failed fetches.
const ALARM_AT_BACKOFF: Duration = Duration::from_secs(4);

/// Delay of the first scrub (integrity check of all content) after startup, so that it does not compete with members
/// catching up.
const SCRUB_FIRST_AFTER: Duration = Duration::from_secs(60);

/// Interval between two scrubs, which rehash all stored content to detect corruption.
const SCRUB_EVERY: Duration = Duration::from_secs(24 * 60 * 60);

/// Average read rate of a scrub (integrity check). It is a fraction of what any disk and one core can sustain.
const SCRUB_BYTES_PER_SECOND: u64 = 16 << 20;

const WRITES_HEALTH_PART: &str = "new content";
/// How long after a failed write the disk is tried again. A leader has handed over by then.
const PROBE_AFTER: Duration = Duration::from_secs(10);

/// Backoff state of content whose fetch failed.
#[derive(Debug, Clone)]
struct Retry {
    at: Instant,
    pause: Duration,
    error: FetchError,
}

impl<G: Group> FilesOf<G> {
    /// Keeps this member's disk in sync with the replicated state until shutdown is requested.
    pub async fn run(&self, until: Shutdown) {
        tokio::select! {
            () = until.requested() => {}
            () = self.keep_fetching() => {}
            () = self.keep_converting() => {}
            () = self.keep_collecting() => {}
            () = self.keep_trash() => {}
            () = self.keep_expiring_orders() => {}
            () = self.keep_scrubbing() => {}
            () = self.keep_probing_writes() => {}
            never = self.persist_uploads() => match never {},
        }
        self.inner.holds.lock().abort_all();
    }

    /// The content that the replicated state references but this member's disk lacks, with its sizes. While any is
    /// missing, this member cannot serve all files if it becomes the leader.
    #[must_use]
    pub fn missing(&self) -> BTreeMap<ContentHash, u64> {
        let referenced: Vec<_> = self.local(|state| state.referenced().collect());
        referenced
            .into_iter()
            .filter(|(hash, size)| self.inner.store.size(hash) != Some(*size))
            .collect()
    }

    /// The number of blobs that this member lacks, for its readiness. Content that was just put and is probably still
    /// being fetched does not count.
    #[must_use]
    pub fn lacking(&self) -> usize {
        let changed = self.local(TftpState::content_changed);
        if self.inner.lag.lock().is_complete_at(changed) {
            return 0;
        }
        let missing = self.needed();
        self.inner.lag.lock().lacking(&missing, changed, now())
    }

    /// The missing content that this member needs to be ready.
    pub(super) fn needed(&self) -> BTreeMap<ContentHash, u64> {
        let mut missing = self.missing();
        // A download of a damaged version references it until the download times out, even after the file is replaced.
        let mut replaced = BTreeSet::from_iter(self.inner.store.damaged());
        if !replaced.is_empty() {
            self.local(|state| {
                for (_, version) in state.files() {
                    replaced.remove(&version.content);
                }
            });
            missing.retain(|content, _| !replaced.contains(content));
        }
        missing
    }

    async fn keep_fetching(&self) {
        let mut applied = self.inner.group.applied();
        let mut retries = BTreeMap::new();
        loop {
            let seen = self.local(TftpState::content_changed);
            self.fetch_missing(&mut retries).await;
            self.report_damage(&retries);
            let now = now();
            let next_retry = retries
                .values()
                .map(|retry: &Retry| retry.at.saturating_duration_since(now))
                .min();
            let changed = async {
                while self.local(TftpState::content_changed) == seen {
                    if applied.changed().await.is_err() {
                        return std::future::pending().await;
                    }
                    sleep(DEBOUNCE).await;
                }
                let contents = self.local(|state| state.referenced().len());
                sleep(
                    PAUSE_PER_CONTENT
                        .saturating_mul(u32::try_from(contents).unwrap_or(u32::MAX))
                        .min(RECHECK_EVERY),
                )
                .await;
            };
            tokio::select! {
                () = changed => {}
                () = self.inner.store.damage_found() => {}
                () = sleep(next_retry.unwrap_or(RECHECK_EVERY).min(RECHECK_EVERY)) => {}
            }
        }
    }

    /// Lets another member lead, which may have a sound or larger disk.
    pub(super) fn report_failed_write(&self, error: &ContentError) {
        let alarm = format!("it could not store a file: {}", error_chain(error));
        self.inner.group.health().avoid_leading(WRITES_HEALTH_PART, alarm);
        self.inner.write_failed.notify_one();
    }

    /// Ends the alarm of [`Self::report_failed_write`] once the disk takes a file again.
    async fn keep_probing_writes(&self) {
        let probe = async || {
            let mut writer = self.inner.store.writer(1).await?;
            writer.write(vec![0].into()).await?;
            writer.seal().await
        };
        loop {
            self.inner.write_failed.notified().await;
            sleep(PROBE_AFTER).await;
            match probe().await {
                Ok(_) => self.inner.group.health().well(WRITES_HEALTH_PART),
                Err(_) => self.inner.write_failed.notify_one(),
            }
        }
    }

    /// Raises an alarm about damaged or missing files that could not be replaced.
    fn report_damage(&self, retries: &BTreeMap<ContentHash, Retry>) {
        let (mut damaged, health) = (
            BTreeSet::from_iter(self.inner.store.damaged()),
            self.inner.group.health(),
        );
        let overdue = retries
            .iter()
            .filter(|(_, retry)| retry.pause >= ALARM_AT_BACKOFF);
        if let Some((_, retry)) = overdue
            .clone()
            .find(|(_, retry)| matches!(retry.error, FetchError::Storage(_)))
        {
            // Another member has the content, and should serve it.
            let error = error_chain(&retry.error);
            return health.ineligible(
                "content",
                format!("{error}: check that disk, or replace this member"),
            );
        }
        damaged.extend(overdue.map(|(content, _)| *content));
        let alarm = self.local(|state| {
            damaged.first()?;
            let mut files = state.files().filter(|(_, version)| damaged.contains(&version.content));
            let (first, count) = (files.next()?.1.content, 1 + files.count());
            // The alarm is public, and access rules may hide the names.
            Some(format!(
                "{count} files are damaged or missing on this member's disk, and no intact copy is reachable: store them again. \
                 The first has the SHA-256 {first}, which `files ls` shows"
            ))
        });
        match alarm {
            Some(alarm) => health.trouble("content", alarm),
            None => health.well("content"),
        }
    }

    /// Fetches all missing content that is not in backoff.
    async fn fetch_missing(&self, retries: &mut BTreeMap<ContentHash, Retry>) {
        let missing = self.missing();
        retries.retain(|hash, _| missing.contains_key(hash));
        let started = now();
        let due: Vec<_> = missing
            .into_iter()
            .filter(|(hash, _)| retries.get(hash).is_none_or(|retry| retry.at <= started))
            .collect();
        let mut fetches = stream::iter(due)
            .map(|(hash, size)| async move { (hash, self.obtain(hash, Some(size), None).await) })
            .buffer_unordered(FETCHES_MAX);
        while let Some((content, fetched)) = fetches.next().await {
            let Err(error) = fetched else {
                tracing::info!(%content, "content fetched");
                retries.remove(&content);
                continue;
            };
            let pause = retries
                .get(&content)
                .map_or(RETRY_FIRST, |retry| base::backoff(retry.pause, RETRY_MAX, 1));
            tracing::warn!(
                %content, error = error_chain(&error), again_in = ?pause,
                "a file's content could not be fetched from the other members; retrying"
            );
            retries.insert(
                content,
                Retry {
                    at: now() + pause,
                    pause,
                    error,
                },
            );
        }
    }

    /// Creates the netascii conversions of running sessions on every member, so that a new leader can resume
    /// immediately.
    async fn keep_converting(&self) {
        let mut applied = self.inner.group.applied();
        loop {
            let wanted: Vec<_> = self.local(|state| state.netascii_contents().collect());
            for content in wanted {
                match self.inner.store.netascii(content).await {
                    // Missing content is being fetched, and is converted in a later pass.
                    Ok(_) | Err(ContentError::Missing(_)) => {}
                    Err(error) => {
                        tracing::warn!(
                            %content, error = error_chain(&error),
                            "a file's content could not be converted to netascii, TFTP's text mode"
                        )
                    }
                }
            }
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { return std::future::pending().await },
                () = sleep(RECHECK_EVERY) => {}
            }
            sleep(DEBOUNCE).await;
        }
    }

    async fn keep_scrubbing(&self) {
        sleep(SCRUB_FIRST_AFTER).await;
        loop {
            self.scrub().await;
            sleep(SCRUB_EVERY).await;
        }
    }

    /// Rehashes all referenced content at a limited rate. Corrupt content is fetched again.
    pub async fn scrub(&self) {
        let referenced: Vec<_> = self.local(|state| state.referenced().collect());
        for (content, size) in referenced {
            if let Err(error) = self.inner.store.verify(content).await {
                tracing::error!(
                    %content, error = error_chain(&error),
                    "a file's content cannot be read to verify its checksum; check this member's disk"
                );
            }
            sleep(Duration::from_millis(
                size.saturating_mul(1000) / SCRUB_BYTES_PER_SECOND,
            ))
            .await;
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "this is the driver of the background work: time enters here"
)]
pub(super) fn now() -> Instant {
    Instant::now()
}

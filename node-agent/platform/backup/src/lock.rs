//! The lock that lets one process at a time write to an archive.
//!
//! A writer creates the empty file `meta/ID-0.lock` and then lists the folder. It holds the lock if no other writer's file
//! is there. This needs neither file locks nor conditional requests, which many file servers and S3 servers lack.
//!
//! The holder renews the lock: it creates `ID-1.lock`, checks that `ID-0.lock` is still there, and removes that. A waiting
//! writer removes a file that it has seen for [`LockTimers::expiry`], so the machines' clocks need not agree. A holder that was
//! only paused then misses its file, and knows that it has lost the lock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::chunks::from_bytes;
use super::note;
use super::storage::{META, Storage};

/// The lock of an archive. If it is dropped without [`Lock::release`], it expires.
#[derive(Debug)]
pub(super) struct Lock {
    holder: Arc<LockHolder>,
    renewing: JoinSet<()>,
}

/// The timers of a lock.
#[derive(Debug, Clone, Copy)]
pub(super) struct LockTimers {
    /// The pause between two renewals.
    renewal: Duration,
    /// How long a waiting writer sees no renewal before it takes the lock.
    expiry: Duration,
    /// How long a writer waits for a holder that is alive.
    wait_max: Duration,
}

impl LockTimers {
    /// The default timers. The lock survives five failed renewals in a row. The maximum wait is longer than most
    /// backups, but short enough that hourly cron jobs do not pile up.
    pub(super) const DEFAULT: Self = Self {
        renewal: Duration::from_secs(5),
        expiry: Duration::from_secs(30),
        wait_max: Duration::from_secs(600),
    };
}

#[derive(Debug)]
struct LockHolder {
    storage: Arc<Storage>,
    timers: LockTimers,
    id: String,
    lease: Mutex<LockLease>,
}

#[derive(Debug)]
struct LockLease {
    /// The sequence number in the name of the holder's lock file; each renewal increments it.
    number: u64,
    /// A time shortly before the holder's file was created.
    since: Instant,
}

impl Lock {
    /// Waits for the lock, for at most [`LockTimers::wait_max`].
    pub(super) async fn take(storage: Arc<Storage>, timers: LockTimers) -> anyhow::Result<Self> {
        let holder = Arc::new(LockHolder {
            storage,
            timers,
            id: uuid::Uuid::new_v4().simple().to_string(),
            lease: Mutex::new(LockLease {
                number: 0,
                since: Instant::now(),
            }),
        });
        holder.acquire().await?;
        let renewer = Arc::clone(&holder);
        let mut renewing = JoinSet::new();
        renewing.spawn(async move {
            loop {
                sleep(timers.renewal).await;
                // Ignore the error here: if renewals keep failing, `confirm` reports it.
                renewer.renew(&mut *renewer.lease.lock().await).await.ok();
            }
        });
        Ok(Self { holder, renewing })
    }

    /// Fails unless this process still holds the lock, and will for some seconds more. Call it before each step that another
    /// writer must not overlap.
    pub(super) async fn confirm(&self) -> anyhow::Result<()> {
        let mut lease = self.holder.lease.lock().await;
        match lease.since.elapsed() > self.holder.timers.expiry / 2 {
            true => self.holder.renew(&mut lease).await,
            false => self.holder.expect_file(lease.number).await,
        }
    }

    /// Releases the lock, so that the next writer need not wait for its expiry.
    pub(super) async fn release(mut self) {
        let lease = self.holder.lease.lock().await;
        self.renewing.shutdown().await;
        if let Err(error) = self.holder.remove(&self.holder.file(lease.number)).await {
            note(format_args!(
                "the archive's lock could not be released, so the next backup waits until it expires: {error:#}"
            ));
        }
    }
}

impl LockHolder {
    async fn acquire(&self) -> anyhow::Result<()> {
        let (place, started) = (&self.storage.place, Instant::now());
        let (mut first_seen, mut has_warned) = (BTreeMap::new(), false);
        loop {
            let others = self.files().await?;
            let now = Instant::now();
            first_seen.retain(|file, _| others.contains(file));
            for file in &others {
                first_seen.entry(file.clone()).or_insert(now);
            }
            let has_expired = |seen: &Instant| now - *seen >= self.timers.expiry;
            if first_seen.values().all(has_expired) && self.claim(&others).await? {
                return Ok(());
            }
            ensure!(
                started.elapsed() < self.timers.wait_max,
                "the archive {place} is still locked after {} s: another `quorate-agent backup` is writing to it",
                self.timers.wait_max.as_secs()
            );
            if !std::mem::replace(&mut has_warned, true) {
                note(format_args!(
                    "waiting for the lock of the archive {place}; if its holder has died, it expires in {} s",
                    self.timers.expiry.as_secs()
                ));
            }
            // Two writers that collided must not retry at the same moment.
            sleep(Duration::from_millis(rand::random_range(RETRY_AFTER_MS))).await;
        }
    }

    /// Replaces the `expired` lock files with this writer's. Returns false if another writer claimed the lock
    /// concurrently.
    async fn claim(&self, expired: &BTreeSet<String>) -> anyhow::Result<bool> {
        for file in expired {
            // Not fatal: credentials without delete permission can still add backups.
            if let Err(error) = self.remove(file).await {
                note(format_args!(
                    "an expired lock file could not be removed: {error:#}"
                ));
            }
        }
        let own = self.file(0);
        self.lease.lock().await.since = Instant::now();
        self.create(&own).await?;
        let is_alone = self.files().await.map(|files| {
            let mut files = files.iter();
            files.all(|file| *file == own || expired.contains(file))
        });
        if !matches!(is_alone, Ok(true)) {
            self.remove(&own).await.ok();
        }
        is_alone
    }

    async fn renew(&self, lease: &mut LockLease) -> anyhow::Result<()> {
        let (since, old, new) = (
            Instant::now(),
            self.file(lease.number),
            self.file(lease.number + 1),
        );
        self.create(&new).await?;
        if let Err(error) = self.expect_file(lease.number).await {
            self.remove(&new).await.ok();
            return Err(error);
        }
        (lease.number, lease.since) = (lease.number + 1, since);
        // Ignore a failed removal: the old lock file expires by itself.
        self.remove(&old).await.ok();
        Ok(())
    }

    async fn expect_file(&self, number: u64) -> anyhow::Result<()> {
        ensure!(
            self.files().await?.contains(&self.file(number)),
            "this process has lost the lock of the archive {}, and stops writing: another writer has taken it, or \
             the server lists the lock file under another name, as some do for a prefix with `//`, `.` or `..`",
            self.storage.place
        );
        Ok(())
    }

    fn file(&self, number: u64) -> String {
        format!("{}-{number}{LOCK}", self.id)
    }

    async fn files(&self) -> anyhow::Result<BTreeSet<String>> {
        let all = self.storage.list(META).await?;
        Ok(all.into_iter().filter(|file| file.ends_with(LOCK)).collect())
    }

    /// Creates a lock file. It is empty, so that an archive on a full disk can still be locked to remove backups.
    async fn create(&self, file: &str) -> anyhow::Result<()> {
        self.storage
            .write(&format!("{META}/{file}"), from_bytes(Bytes::new()))
            .await
    }

    async fn remove(&self, file: &str) -> anyhow::Result<()> {
        self.storage.remove(&format!("{META}/{file}")).await
    }
}

/// File name suffix of lock files.
const LOCK: &str = ".lock";

/// The pause between two attempts to take the lock, in milliseconds.
const RETRY_AFTER_MS: std::ops::Range<u64> = 200..1000;

#[cfg(test)]
impl LockTimers {
    /// Timers with which a writer takes the lock from any holder at once.
    pub(super) const STEALING: Self = Self {
        expiry: Duration::ZERO,
        ..Self::DEFAULT
    };
}

#[cfg(test)]
mod tests {
    use operator_api::config::ArchiveConfig;

    use super::*;

    const IMPATIENT: LockTimers = LockTimers {
        wait_max: Duration::ZERO,
        ..LockTimers::DEFAULT
    };

    fn storage(dir: &tempfile::TempDir) -> Arc<Storage> {
        let config = ArchiveConfig {
            place: dir.path().display().to_string(),
            ..ArchiveConfig::default()
        };
        Arc::new(Storage::open(&config).unwrap())
    }

    #[tokio::test]
    async fn second_writer_gets_the_lock_only_after_the_first() {
        let dir = tempfile::tempdir().unwrap();
        let often = LockTimers {
            renewal: Duration::from_millis(1),
            ..LockTimers::DEFAULT
        };
        let first = Lock::take(storage(&dir), often).await.unwrap();
        let renewed = async {
            while first.holder.lease.lock().await.number < 2 {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), renewed)
            .await
            .unwrap();
        let error = Lock::take(storage(&dir), IMPATIENT).await.unwrap_err();
        assert!(error.to_string().contains("is still locked"), "{error}");
        first.confirm().await.unwrap();
        first.release().await;
        Lock::take(storage(&dir), IMPATIENT).await.unwrap();
    }

    #[tokio::test]
    async fn writer_that_comes_between_the_look_and_the_claim_is_seen() {
        let dir = tempfile::tempdir().unwrap();
        let late = Lock::take(storage(&dir), IMPATIENT).await.unwrap();
        let holder = Arc::clone(&late.holder);
        late.release().await;
        let first = Lock::take(storage(&dir), IMPATIENT).await.unwrap();
        assert!(!holder.claim(&BTreeSet::new()).await.unwrap());
        assert_eq!(holder.files().await.unwrap().len(), 1);
        first.confirm().await.unwrap();
    }

    #[tokio::test]
    async fn expired_lock_is_taken_and_no_renewal_brings_it_back() {
        let dir = tempfile::tempdir().unwrap();
        let paused = Lock::take(storage(&dir), LockTimers::DEFAULT).await.unwrap();
        let next = Lock::take(storage(&dir), LockTimers::STEALING).await.unwrap();
        next.confirm().await.unwrap();
        next.release().await;
        let holder = &paused.holder;
        holder.renew(&mut *holder.lease.lock().await).await.unwrap_err();
        let error = paused.confirm().await.unwrap_err();
        assert!(error.to_string().contains("has lost the lock"), "{error}");
    }
}

//! File sources: directories and URLs that the leader continuously mirrors into the group.
//!
//! Each source is synced by its own task. Every step is planned from the source and the replicated files alone, so a
//! new leader resumes where the old one stopped, and does nothing if the files are in sync.

mod directory;
mod http;
mod inotify;
mod plan;
mod sync;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use outbound::Proxies;
use prometheus::{IntGaugeVec, Opts, Registry};
use replication::{Leadership, Replica};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::files::Files;
use crate::path::FilePath;
use crate::state::TftpState;
use directory::Directory;
use http::Download;
pub use http::HttpFile;
use plan::SourceListing;
use sync::{SourceFile, SourceSync, SyncOutcome};

/// The configured sources of a group.
pub struct Sources {
    sources: Vec<(Source, SourceSync)>,
    orphans: Orphans,
    pending: PendingSources,
}

/// The file sources whose initial import has not finished since this member started. An initial import finishes when
/// all files are imported, or after `INITIAL_SCANS_MAX` scans.
#[derive(Clone)]
pub struct PendingSources {
    names: Arc<Mutex<BTreeSet<String>>>,
    replica: Replica<TftpState>,
}

impl PendingSources {
    /// The name of a file source that keeps the leader from being ready: its initial import is unfinished, and the
    /// group has none of its files yet. Always `None` on followers. A failing source blocks readiness for only
    /// `INITIAL_SCANS_MAX` scans, so that the other files get served.
    pub fn first_blocking(&self) -> Option<String> {
        if !leads(&self.replica.leadership().borrow()) {
            return None;
        }
        let names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let mut pending = names.iter();
        self.replica.local(|state| {
            let is_new = |name: &&String| !state.sourced().any(|(_, _, source)| source == name.as_str());
            pending.find(is_new).cloned()
        })
    }

    fn finish(&self, name: &str) {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        names.remove(name);
    }
}

/// A location whose files the leader copies into the group.
pub struct Source(Kind);

enum Kind {
    Directory(Directory),
    Http(Box<Download>),
}

impl Sources {
    /// Prepares the `configured` sources, keyed by their unique names, and registers their metric.
    ///
    /// `external` is the name of a source whose files another process imports at startup. It never delays readiness,
    /// and its files stay when it is not configured.
    ///
    /// # Errors
    /// When the metric is registered already.
    pub fn new(
        configured: BTreeMap<String, Source>,
        external: &'static str,
        files: &Files,
        replica: &Replica<TftpState>,
        metrics: &Registry,
    ) -> Result<Self, prometheus::Error> {
        let same = IntGaugeVec::new(
            Opts::new(
                "quorate_tftp_source_same",
                "On the leader, 1 if the group's files are in sync with the source, otherwise 0.",
            ),
            &["source"],
        )?;
        if !configured.is_empty() {
            metrics.register(Box::new(same.clone()))?;
        }
        let mut names: BTreeSet<_> = configured.keys().cloned().collect();
        names.insert(external.to_owned());
        let pending = names.iter().filter(|name| *name != external).cloned();
        let sources = configured
            .into_iter()
            .map(|(name, source)| (source, SourceSync::new(&name, files, replica, &same)))
            .collect();
        Ok(Self {
            sources,
            pending: PendingSources {
                names: Arc::new(Mutex::new(pending.collect())),
                replica: replica.clone(),
            },
            orphans: Orphans {
                names,
                files: files.clone(),
                replica: replica.clone(),
            },
        })
    }

    /// Returns a live view of the sources whose initial import is unfinished. [`Self::run`] removes each source as it
    /// finishes.
    pub fn pending(&self) -> PendingSources {
        self.pending.clone()
    }

    /// Syncs every source whenever this member is the leader. Never returns.
    pub async fn run(self) -> Infallible {
        let mut followed = JoinSet::new();
        for (source, sync) in self.sources {
            followed.spawn(follow(source, sync, self.pending.clone()));
        }
        followed.spawn(self.orphans.remove());
        // A task ends only by a panic, which is logged. The other tasks continue.
        while followed.join_next().await.is_some() {}
        std::future::pending().await
    }
}

impl Source {
    /// The files below `directory`. A non-empty `prefix` and a slash are put before each name.
    #[must_use]
    pub fn directory(directory: &Path, prefix: &str) -> Self {
        Self(Kind::Directory(Directory::new(directory, prefix)))
    }

    /// A single file that is downloaded over HTTP or HTTPS.
    ///
    /// # Errors
    /// When the URL, the path or the hash is invalid, or the CA certificates cannot be read.
    pub fn http(file: &HttpFile<'_>, proxies: Proxies) -> anyhow::Result<Self> {
        Ok(Self(Kind::Http(Box::new(Download::new(file, proxies)?))))
    }

    /// Lists the files that the source currently has.
    async fn scan(&mut self) -> SourceListing {
        match &mut self.0 {
            Kind::Directory(directory) => directory.scan().await,
            Kind::Http(download) => download.listing(),
        }
    }

    /// Waits until the source should be scanned again.
    async fn changed(&self) {
        match &self.0 {
            Kind::Directory(directory) => directory.changed().await,
            // An HTTP source never changes, because the configuration fixes its hash. Only the group's copy can change.
            Kind::Http(_) => std::future::pending().await,
        }
    }

    /// Opens a file that the last scan found.
    async fn open(&self, path: &FilePath) -> anyhow::Result<SourceFile> {
        match &self.0 {
            Kind::Directory(directory) => directory.open(path).await,
            Kind::Http(download) => download.open().await,
        }
    }
}

/// Syncs one source repeatedly while this member is the leader.
async fn follow(mut source: Source, mut sync: SourceSync, pending: PendingSources) {
    let mut leadership = sync.replica.leadership();
    let mut scans = 0_u32;
    while leadership.wait_for(leads).await.is_ok() {
        let outcome = tokio::select! {
            outcome = sync.scan(&mut source) => outcome,
            () = leadership_lost(&mut leadership) => {
                sync.reset();
                continue;
            }
        };
        scans = scans.saturating_add(1);
        if matches!(outcome, SyncOutcome::Done) || scans >= INITIAL_SCANS_MAX {
            pending.finish(&sync.name);
        }
        let pause = async {
            match outcome {
                SyncOutcome::Done => tokio::select! {
                    () = source.changed() => {}
                    () = sync.wait_for_work() => {}
                },
                SyncOutcome::Unsettled => tokio::time::sleep(SETTLE).await,
                SyncOutcome::Unavailable => tokio::time::sleep(RETRY_AFTER).await,
            }
        };
        tokio::select! {
            () = pause => {}
            () = leadership_lost(&mut leadership) => sync.reset(),
        }
    }
}

fn leads(leadership: &Leadership) -> bool {
    matches!(leadership, Leadership::Leader { .. })
}

/// Waits until this member loses leadership or shuts down. The new role is not returned, because the read guard on it
/// would keep the watch channel locked.
async fn leadership_lost(leadership: &mut watch::Receiver<Leadership>) {
    leadership.wait_for(|leadership| !leads(leadership)).await.ok();
}

/// Removes files whose source is not in the configuration.
struct Orphans {
    names: BTreeSet<String>,
    files: Files,
    replica: Replica<TftpState>,
}

impl Orphans {
    async fn remove(self) {
        let mut leadership = self.replica.leadership();
        while leadership.wait_for(leads).await.is_ok() {
            for (path, source) in self.find() {
                match self.files.remove_from(&source, path.clone()).await {
                    Ok(()) => {
                        tracing::info!(source, %path, "file removed: its source is no longer configured in `sources`")
                    }
                    Err(error) => {
                        tracing::warn!(source, %path, %error, "could not remove a file whose source is no longer configured")
                    }
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn find(&self) -> Vec<(FilePath, String)> {
        self.replica.local(|state| {
            let is_gone = |source: &str| !self.names.contains(source);
            let gone = state.sourced().filter(|(_, _, source)| is_gone(source));
            gone.map(|(path, _, source)| (path.clone(), source.to_owned()))
                .collect()
        })
    }
}

/// After this many scans, a source that keeps changing or failing no longer delays the member's readiness.
const INITIAL_SCANS_MAX: u32 = 10;

/// How often to check the group's files for changes, and for files whose source is no longer configured.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A file is imported once it has been unchanged for this long, which suggests that its writer has finished.
const SETTLE: Duration = Duration::from_secs(1);

/// Delay before the next scan when the group could not store any file.
const RETRY_AFTER: Duration = Duration::from_millis(500);

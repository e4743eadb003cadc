//! File sources: directories and URLs that are continuously mirrored into the group, by the leader or by the one member
//! that a directory is tied to.
//!
//! Each source is synced by its own task. Every step is planned from the source and the replicated files, so a new
//! leader resumes where the old one stopped, and does nothing if the files are in sync. `drift.rs` keeps it from undoing
//! the old leader's changes if their directories differ, and `contact.rs` from undoing a restore.
//!
//! A name that a source has belongs to it (`claims.rs`). No source changes or removes a file that it has not seen in its directory.

mod baseline;
mod claims;
mod contact;
mod directory;
mod drift;
mod file;
mod follow;
mod held;
mod http;
mod inotify;
mod orphans;
mod plan;
mod records;
mod settle;
mod source;
mod sync;
mod write_back;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus::{IntGaugeVec, Opts, Registry};
use replication::Replica;
use tftp_core::state::TftpState;
use tftp_server::files::Files;
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};

pub use directory::location;
use follow::{follow, leads};
pub use http::{HttpFile, download};
use orphans::Orphans;
pub use orphans::{DecisionError, SourceControl};
pub use source::{Source, is_at};
use sync::SourceSync;

/// The configured sources of a group.
pub struct Sources {
    configured: SourceUpdates,
    orphans: Orphans,
    pending: PendingSources,
}

/// Replaces the sources while they run. Clones control the same sources.
#[derive(Clone, Default)]
pub struct SourceUpdates(Arc<(Mutex<Option<SourcesByName>>, Notify)>);

type SourcesByName = BTreeMap<String, Source>;

impl SourceUpdates {
    /// Sets the sources, keyed by their unique names. Those whose settings are unchanged are not interrupted.
    pub fn set(&self, configured: BTreeMap<String, Source>) {
        *self.0.0.lock() = Some(configured);
        self.0.1.notify_one();
    }

    fn take(&self) -> Option<BTreeMap<String, Source>> {
        self.0.0.lock().take()
    }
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
        let names = self.names.lock();
        let mut pending = names.iter();
        self.replica.local(|state| {
            let is_new = |name: &&String| !state.sourced().any(|(_, _, source)| source == name.as_str());
            pending.find(is_new).cloned()
        })
    }

    fn finish(&self, name: &str) {
        let mut names = self.names.lock();
        names.remove(name);
    }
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
                "On the member that syncs the source, 1 if the group's files are in sync with it, otherwise 0.",
            ),
            &["source"],
        )?;
        metrics.register(Box::new(same.clone()))?;
        let pending = configured
            .iter()
            .filter(|(name, source)| *name != external && source.member.is_none());
        let pending = PendingSources {
            names: Arc::new(Mutex::new(pending.map(|(name, _)| name.clone()).collect())),
            replica: replica.clone(),
        };
        let updates = SourceUpdates::default();
        updates.set(configured);
        Ok(Self {
            configured: updates,
            orphans: Orphans {
                control: SourceControl {
                    files: files.clone(),
                    replica: replica.clone(),
                    configured: watch::Sender::default(),
                    same,
                },
                external,
                are_agreed: Arc::new(|| true),
            },
            pending,
        })
    }

    /// Removes the files of a source that is not configured here only while `are_agreed` returns true. It should do so
    /// when no other member has further sources, whose files a failover would otherwise remove.
    #[must_use]
    pub fn removing_orphans_if(mut self, are_agreed: Arc<dyn Fn() -> bool + Send + Sync>) -> Self {
        self.orphans.are_agreed = are_agreed;
        self
    }

    /// Returns the handle for an administrator's decisions.
    pub fn control(&self) -> SourceControl {
        self.orphans.control.clone()
    }

    /// Returns a live view of the sources whose initial import is unfinished. [`Self::run`] removes each source as it
    /// finishes.
    pub fn pending(&self) -> PendingSources {
        self.pending.clone()
    }

    /// Returns the handle that replaces the sources.
    pub fn updates(&self) -> SourceUpdates {
        self.configured.clone()
    }

    /// Syncs every source that this member is responsible for. Never returns.
    pub fn run(self) -> BoxFuture<'static, Infallible> {
        Box::pin(async move {
            // A task ends only by a panic, which is logged, or when its source changes. The other tasks continue.
            let (mut tasks, mut running) = (JoinSet::new(), BTreeMap::new());
            let (leadership, mut checks) = (self.orphans.control.replica.leadership(), 0);
            loop {
                if let Some(configured) = self.configured.take() {
                    self.replace(&mut tasks, &mut running, configured).await;
                }
                let tidy = async {
                    let is_leader = leads(&leadership.borrow());
                    self.orphans.check(is_leader, &mut checks).await;
                    tokio::time::sleep(POLL_INTERVAL).await;
                };
                tokio::select! {
                    () = self.configured.0.1.notified() => {}
                    () = tidy => {}
                }
            }
        })
    }

    /// Stops the sources that are gone or have changed, and starts the new ones.
    async fn replace(
        &self,
        tasks: &mut JoinSet<()>,
        running: &mut Running,
        configured: BTreeMap<String, Source>,
    ) {
        while tasks.try_join_next().is_some() {}
        let owners = configured
            .iter()
            .map(|(name, source)| (name.clone(), source.writable.clone()));
        self.orphans.control.files.set_owners(owners.collect());
        self.orphans.control.configured.send_modify(|known| {
            let definitions = configured
                .iter()
                .map(|(name, source)| (name.clone(), source.definition.clone()));
            known.definitions = definitions.collect();
            known.stopped.extend(
                running
                    .keys()
                    .filter(|name| !configured.contains_key(*name))
                    .cloned(),
            );
        });
        let ended = running.extract_if(.., |name, (settings, _)| {
            configured
                .get(name)
                .is_none_or(|source| source.settings != *settings)
        });
        for (name, (_, task)) in Vec::from_iter(ended) {
            // A task clears its source's alarm when it ends, so its successor must start later.
            task.abort();
            while !task.is_finished() && tasks.join_next().await.is_some() {}
            self.pending.finish(&name);
        }
        for (name, source) in configured {
            running.entry(name).or_insert_with_key(|name| {
                let sync = SourceSync::new(name, &source, &self.orphans);
                (
                    source.settings.clone(),
                    tasks.spawn(follow(source, sync, self.pending.clone())),
                )
            });
        }
    }
}

/// The settings and the task of each running source, by name.
type Running = BTreeMap<String, (String, AbortHandle)>;

/// How often to check for files whose source is no longer configured.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

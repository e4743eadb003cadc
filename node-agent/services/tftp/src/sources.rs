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

use bytes::Bytes;
use futures::stream::BoxStream;
use operator_api::config::{FileSource, LOCAL_ROOT};
use parking_lot::Mutex;
use prometheus::{IntGaugeVec, Opts, Registry};
use replication::{Leadership, Replica};
use tftp_core::state::{SourceRecord, TftpState};
use tftp_server::files::Files;
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};

pub(crate) use directory::location;
pub(crate) use http::download;
pub(crate) use source::{Source, is_at};

/// The data of a file.
pub(crate) type Chunks = BoxStream<'static, anyhow::Result<Bytes>>;

/// The configured sources of a group. Clones control the same sources.
#[derive(Clone)]
pub(crate) struct Sources {
    files: Files,
    replica: Replica<TftpState>,
    configured: Arc<Mutex<Configured>>,
    updated: Arc<Notify>,
    /// Whether no other member has further sources, whose files a failover would otherwise remove.
    are_agreed: watch::Receiver<bool>,
    /// For each source that this member syncs, 1 while the group has all of its files.
    same: IntGaugeVec,
}

/// The sources in this member's configuration.
#[derive(Default)]
struct Configured {
    /// The sources that are about to replace the running ones.
    update: Option<BTreeMap<String, Source>>,
    /// The definition of each running source, by name.
    definitions: BTreeMap<String, String>,
    /// The sources that this process has stopped, and that may still have files.
    stopped: BTreeSet<String>,
    /// The sources whose initial import has not finished since this member started. An initial import finishes when all
    /// files are imported, or after `INITIAL_SCANS_MAX` scans.
    pending: BTreeSet<String>,
}

impl Sources {
    /// Prepares the `configured` sources, keyed by their unique names, and registers their metric.
    pub(crate) fn new(
        configured: BTreeMap<String, Source>,
        files: &Files,
        replica: &Replica<TftpState>,
        are_agreed: watch::Receiver<bool>,
        metrics: &Registry,
    ) -> Result<Self, prometheus::Error> {
        let help =
            "On the member that syncs the source, 1 if the group's files are in sync with it, otherwise 0.";
        let same = IntGaugeVec::new(Opts::new("quorate_tftp_source_same", help), &["source"])?;
        metrics.register(Box::new(same.clone()))?;
        // `local` imports its directory itself, once the group is ready.
        let awaited = |(name, source): &(&String, &Source)| *name != LOCAL_ROOT && source.member.is_none();
        let pending = configured.iter().filter(awaited).map(|(name, _)| name.clone());
        let configured = Configured {
            pending: pending.collect(),
            update: Some(configured),
            ..Configured::default()
        };
        Ok(Self {
            files: files.clone(),
            replica: replica.clone(),
            configured: Arc::new(Mutex::new(configured)),
            updated: Arc::default(),
            are_agreed,
            same,
        })
    }

    /// Replaces the sources. Those whose settings are unchanged are not interrupted.
    pub(crate) fn set(&self, configured: BTreeMap<String, Source>) {
        self.configured.lock().update = Some(configured);
        self.updated.notify_one();
    }

    pub(crate) fn is_configured(&self, source: &str) -> bool {
        self.configured.lock().definitions.contains_key(source)
    }

    /// Whether this member syncs `source`, and the group has all of its files.
    pub(crate) fn is_imported(&self, source: &str) -> bool {
        // Reading the gauge of any other name would create it.
        self.is_configured(source) && self.same.with_label_values(&[source]).get() == 1
    }

    /// The name of a file source that keeps the leader from being ready: its initial import is unfinished, and the
    /// group has none of its files yet. Always `None` on followers. A failing source blocks readiness for only
    /// `INITIAL_SCANS_MAX` scans, so that the other files get served.
    pub(crate) fn first_blocking(&self) -> Option<String> {
        let pending = self.leads().then(|| self.configured.lock().pending.clone())?;
        let is_new = |state: &TftpState, name: &str| !state.sourced().any(|(.., source)| source == name);
        self.replica
            .local(|state| pending.into_iter().find(|name| is_new(state, name)))
    }

    /// Syncs every source that this member is responsible for. Never returns.
    pub(crate) async fn run(self) -> Infallible {
        // A task ends only by a panic, which is logged, or when its source changes. The other tasks continue.
        let (mut tasks, mut running, mut checks) = (JoinSet::new(), BTreeMap::new(), 0);
        loop {
            let update = self.configured.lock().update.take();
            if let Some(sources) = update {
                self.replace(&mut tasks, &mut running, sources).await;
            }
            let tidy = async {
                self.check_orphans(&mut checks).await;
                tokio::time::sleep(POLL_INTERVAL).await;
            };
            tokio::select! {
                () = self.updated.notified() => {}
                () = tidy => {}
            }
        }
    }

    /// Stops the sources that are gone or have changed, and starts the new ones.
    async fn replace(&self, tasks: &mut JoinSet<()>, running: &mut Running, new: BTreeMap<String, Source>) {
        while tasks.try_join_next().is_some() {}
        let owners = new.iter().map(|(name, own)| (name.clone(), own.writable.clone()));
        self.files.set_owners(owners.collect());
        {
            let definitions = new
                .iter()
                .map(|(name, own)| (name.clone(), own.definition.clone()));
            let gone = running.keys().filter(|name| !new.contains_key(*name));
            let mut known = self.configured.lock();
            known.definitions = definitions.collect();
            known.stopped.extend(gone.cloned());
        }
        let ended = running.extract_if(.., |name, (settings, _)| {
            new.get(name).is_none_or(|source| source.settings != *settings)
        });
        for (name, (_, task)) in Vec::from_iter(ended) {
            // A task clears its source's alarm when it ends, so its successor must start later.
            task.abort();
            while !task.is_finished() && tasks.join_next().await.is_some() {}
            self.configured.lock().pending.remove(&name);
        }
        for (name, source) in new {
            let (settings, task) = (source.settings.clone(), follow::follow(source, self.clone()));
            running
                .entry(name)
                .or_insert_with(|| (settings, tasks.spawn(task)));
        }
    }

    fn leads(&self) -> bool {
        matches!(*self.replica.leadership().borrow(), Leadership::Leader { .. })
    }

    fn record(&self, source: &str) -> Option<SourceRecord> {
        self.replica
            .local(|state| state.source_records().get(source).cloned())
    }

    fn is_accepted(&self, source: &str) -> bool {
        let accepted = self.record(source).and_then(|record| record.accepted_unix_ms);
        accepted.is_some_and(|at| self.replica.unix_ms().saturating_sub(at) < ACCEPTED_FOR_MS)
    }
}

/// The settings and the task of each running source, by name.
type Running = BTreeMap<String, (FileSource, AbortHandle)>;

/// How often to check for files whose source is no longer configured.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long an administrator's acceptance stays valid, in milliseconds. It must not apply to a later difference.
const ACCEPTED_FOR_MS: u64 = 5 * 60 * 1000;

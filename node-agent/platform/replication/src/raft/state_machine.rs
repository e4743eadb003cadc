//! A service's state under Raft: applies entries in log order; snapshots are files.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;
use std::{io, mem};

use base::{blocking, is_disk_full};
use futures::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tracing::warn;
use wal::Wal;

use crate::contract::config::{ConfigHistory, ConfigVersion, KeyChange};
use crate::contract::observer::{Observation, ObserverSlot};
use crate::contract::repairs::{Repaired, Repairs};
use crate::contract::state::{Frozen, Garbage, LogTime, RestoreError, State};
use crate::contract::summary::EntrySummary;
use crate::raft::clock::Clock;
use crate::storage::blob::recent::RecentBlobs;
use crate::storage::blob::{self, scope};
use crate::storage::codec;
use crate::storage::envelope::StateBytes;
use crate::storage::facts::Facts;
use crate::storage::log_hash::{LogHash, LogPoint};
use crate::storage::snapshot::{
    InstallState, Snapshot, SnapshotData, SnapshotFile, StateView, describe_damage,
};
use crate::storage::types::{EntryPayload, LogId, Reply, SnapshotMeta, StoredMembership, TypeConfig};

/// How long the builder waits before it retries a snapshot for which there was no space. The pause doubles up to the
/// maximum, because each attempt fills the disk for a moment.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(1);
const SNAPSHOT_RETRY_MAX: Duration = Duration::from_secs(16);

/// How long `apply` blocks Raft's thread and new readers while it waits for the state's write lock. A reader that still
/// holds the lock by then is a slow one, such as a backup. Mere retries would lose to readers on several threads.
const SHORT_READ_MAX: Duration = Duration::from_micros(500);
/// The delay between further attempts to get the write lock.
const LONG_READ_PAUSE: Duration = Duration::from_millis(1);
/// After this many attempts with a pause in between, `apply` blocks on the write lock, which also blocks new readers.
/// Otherwise overlapping slow reads could starve it.
const LONG_READS: u32 = 1000;

/// How often a reader that waits for the lock checks whether a snapshot has begun to load.
const GLANCE_PAUSE: Duration = Duration::from_millis(10);

/// How long the loading of a snapshot waits for the views of a large state to end. Writing a million keys takes a few seconds.
pub(crate) const VIEWS_END_MAX: Duration = Duration::from_secs(15);

/// Why an entry cannot be applied on Raft's thread now.
pub(crate) enum Deferred {
    /// A reader holds the state.
    Read,
    /// Applying the command may take more than a few milliseconds; see [`State::may_take_long`].
    Long,
}

/// The type-erased state of a service. openraft sees only this trait, so its code is compiled once for all services.
pub(crate) trait Machine: Send + Sync {
    /// See [`State::RESTS_WHEN_IDLE`].
    fn rests_when_idle(&self) -> bool;
    /// The log format that the applied entries record; 0 if they record none. It does not wait for the state's lock.
    fn format(&self) -> u32;
    /// See [`State::weight`]. It does not wait for the state's lock.
    fn weight(&self) -> u64;
    /// The group's clocks, which follow the applied entries. It does not wait for the state's lock.
    fn clock(&self) -> MutexGuard<'_, Clock>;
    /// The last applied log id, and the membership as of then.
    fn position(&self) -> (Option<LogId>, StoredMembership);
    /// The last applied index, and the hash of the log up to it.
    fn log_point(&self) -> LogPoint;
    /// Applies the next entry, unless that would block or take long.
    fn try_apply(&self, id: LogId, payload: &EntryPayload) -> Result<io::Result<Reply>, Deferred>;
    /// Applies the next entry. Waits for current readers, and blocks new ones.
    fn apply(&self, id: LogId, payload: &EntryPayload) -> io::Result<Reply>;
    /// True while another thread changes the state. Tasks on Raft's thread must not read the state then: they would
    /// block that thread. Only Raft's thread sets the flag, so a task that saw false may read until it next awaits.
    fn is_busy(&self) -> &watch::Sender<bool>;
    /// The last applied index; changes after each batch.
    fn index(&self) -> watch::Receiver<u64>;
    /// Publishes the applied index to the receivers of [`Machine::index`].
    fn publish(&self);
    /// Takes what the applied entries have removed from the state; see [`State::take_garbage`].
    fn take_garbage(&self) -> Vec<Garbage>;
    /// The applied versions of the group's configuration.
    fn config(&self) -> watch::Receiver<ConfigHistory>;
    /// Captures the current state, so that it can be written while further entries are applied.
    fn view(&self) -> StateView;
    /// Has a receiver for each [`Machine::view`] that still exists.
    fn views(&self) -> &watch::Sender<()>;
    /// Converts a backup's state into that of a new group, whose counters continue from `number`.
    fn renumber(&self, state: &StateBytes, number: u64) -> Result<Frozen, RestoreError>;
    /// Decodes a snapshot. The returned callback installs it as the current state.
    fn prepare(self: Arc<Self>, snapshot: &SnapshotData) -> Result<InstallState, RestoreError>;
    /// See [`State::is_large`].
    fn is_large(&self) -> bool;
    /// Drops the state, and then loads a snapshot. Readers wait meanwhile. If that fails, the process ends.
    fn replace(&self, snapshot: &SnapshotData);
    /// A separate, empty state of the same service.
    fn empty(&self) -> Arc<dyn Machine>;
    /// Makes the state's counters continue from `number`; see [`State::count_from`].
    fn count_from(&self, number: u64);
    /// See [`State::skip_lost_entries`].
    fn skip_lost_entries(&self);
    /// Holds the sender that gets the state as of the next blank entry.
    fn at_next_blank(&self) -> MutexGuard<'_, Option<oneshot::Sender<StateView>>>;
    /// Summarises an encoded command for administrators.
    fn describe(&self, command: &[u8]) -> EntrySummary;
}

/// The applied state of one member, shared with its readers.
pub(crate) struct Applied<S> {
    held: RwLock<VersionedState<S>>,
    clock: Mutex<Clock>,
    format: AtomicU32,
    weight: AtomicU64,
    index: watch::Sender<u64>,
    config: watch::Sender<ConfigHistory>,
    is_busy: watch::Sender<bool>,
    /// True during [`Machine::replace`].
    is_loading: AtomicBool,
    views: watch::Sender<()>,
    garbage: Mutex<Vec<Garbage>>,
    at_next_blank: Mutex<Option<oneshot::Sender<StateView>>>,
}

struct VersionedState<S> {
    state: S,
    last: Option<LogId>,
    membership: StoredMembership,
    clock_ms: u64,
    facts: Facts,
    log_hash: LogHash,
    /// Changed only under the state's write lock, so that a snapshot has the configuration as of its log index.
    config: watch::Sender<ConfigHistory>,
}

/// A decoded log entry.
enum Change<C> {
    /// One of Raft's own entries.
    Raft,
    /// A service's command, with the offset of the wall time in milliseconds.
    Command(LogTime, i64, C),
    Facts(Facts),
    /// A version of the group's configuration, and the version that it replaces.
    Config(u64, ConfigVersion),
    Keys(KeyChange),
}

impl<S: State> Applied<S> {
    pub(crate) fn new() -> Arc<Self> {
        let config = watch::Sender::default();
        let held = VersionedState {
            config: config.clone(),
            state: S::default(),
            last: None,
            membership: StoredMembership::default(),
            clock_ms: 0,
            facts: Facts::default(),
            log_hash: LogHash::default(),
        };
        Arc::new(Self {
            held: RwLock::new(held),
            clock: Mutex::default(),
            format: AtomicU32::default(),
            weight: AtomicU64::default(),
            index: watch::channel(0).0,
            config,
            is_busy: watch::channel(false).0,
            is_loading: AtomicBool::new(false),
            views: watch::Sender::new(()),
            garbage: Mutex::default(),
            at_next_blank: Mutex::default(),
        })
    }

    fn apply_decoded(
        &self,
        held: &mut VersionedState<S>,
        id: LogId,
        payload: &EntryPayload,
        change: Change<S::Command>,
    ) -> Reply {
        let reply = held.apply(id, payload, change);
        self.publish_facts(held);
        if let Some(garbage) = held.state.take_garbage() {
            self.garbage.lock().push(garbage);
        }
        reply
    }

    /// Reads the state under the lock.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&S) -> T) -> T {
        read(&self.held.read().state)
    }

    /// See [`Replica::glance`](crate::Replica::glance).
    pub(crate) fn glance<T>(&self, read: impl FnOnce(&S) -> T) -> Option<T> {
        while !self.is_loading.load(Ordering::Relaxed) {
            if let Some(held) = self.held.try_read_for(GLANCE_PAUSE) {
                return Some(read(&held.state));
            }
        }
        None
    }

    fn load(&self, snapshot: &SnapshotData) -> Result<VersionedState<S>, RestoreError> {
        let mut loaded = VersionedState {
            state: snapshot.state.decode()?,
            last: snapshot.meta.last_log_id,
            membership: snapshot.meta.last_membership.clone(),
            clock_ms: snapshot.clock_ms,
            facts: snapshot.facts,
            log_hash: snapshot.log_hash,
            config: self.config.clone(),
        };
        loaded.set_wall_offset(snapshot.facts.wall_offset_ms);
        Ok(loaded)
    }

    /// Returns the former state.
    fn install(
        &self,
        held: &mut VersionedState<S>,
        loaded: VersionedState<S>,
        config: ConfigHistory,
    ) -> VersionedState<S> {
        let former = mem::replace(held, loaded);
        self.config.send_replace(config);
        self.publish_facts(held);
        former
    }

    fn publish_facts(&self, held: &VersionedState<S>) {
        self.format.store(held.facts.format, Ordering::Relaxed);
        self.weight.store(held.state.weight(), Ordering::Relaxed);
        self.clock().set_applied(held.clock_ms, held.facts);
    }
}

impl<S: State> Machine for Applied<S> {
    fn rests_when_idle(&self) -> bool {
        S::RESTS_WHEN_IDLE
    }

    fn format(&self) -> u32 {
        self.format.load(Ordering::Relaxed)
    }

    fn weight(&self) -> u64 {
        self.weight.load(Ordering::Relaxed)
    }

    fn clock(&self) -> MutexGuard<'_, Clock> {
        self.clock.lock()
    }

    fn position(&self) -> (Option<LogId>, StoredMembership) {
        let held = self.held.read();
        (held.last, held.membership.clone())
    }

    fn log_point(&self) -> LogPoint {
        let held = self.held.read();
        LogPoint {
            index: held.last.map_or(0, |id| id.index),
            hash: held.log_hash,
        }
    }

    fn try_apply(&self, id: LogId, payload: &EntryPayload) -> Result<io::Result<Reply>, Deferred> {
        let mut held = self.held.try_write_for(SHORT_READ_MAX).ok_or(Deferred::Read)?;
        match held.decode(id, payload) {
            Ok(Change::Command(at, _, command)) if held.state.may_take_long(at, &command) => {
                Err(Deferred::Long)
            }
            decoded => Ok(decoded.map(|command| self.apply_decoded(&mut held, id, payload, command))),
        }
    }

    fn apply(&self, id: LogId, payload: &EntryPayload) -> io::Result<Reply> {
        let mut held = self.held.write();
        let command = held.decode(id, payload)?;
        Ok(self.apply_decoded(&mut held, id, payload, command))
    }

    fn take_garbage(&self) -> Vec<Garbage> {
        mem::take(&mut self.garbage.lock())
    }

    fn is_busy(&self) -> &watch::Sender<bool> {
        &self.is_busy
    }

    fn index(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    fn config(&self) -> watch::Receiver<ConfigHistory> {
        self.config.subscribe()
    }

    fn view(&self) -> StateView {
        let held = self.held.read();
        // The fields are dropped in this order, so the state's memory is free when the receiver ends.
        let frozen = (held.state.freeze(), self.views.subscribe());
        StateView {
            meta: SnapshotMeta {
                last_log_id: held.last,
                last_membership: held.membership.clone(),
            },
            clock_ms: held.clock_ms,
            facts: held.facts,
            log_hash: held.log_hash,
            config: held.config.borrow().clone(),
            state: Box::new(move |to| {
                let (write, _) = &frozen;
                write(to)
            }),
        }
    }

    fn views(&self) -> &watch::Sender<()> {
        &self.views
    }

    fn publish(&self) {
        let last = self.held.read().last.map_or(0, |id| id.index);
        self.index
            .send_if_modified(|index| mem::replace(index, last) != last);
    }

    fn renumber(&self, state: &StateBytes, number: u64) -> Result<Frozen, RestoreError> {
        let mut state = state.decode::<S>()?;
        state.count_from(number);
        Ok(state.freeze())
    }

    fn prepare(self: Arc<Self>, snapshot: &SnapshotData) -> Result<InstallState, RestoreError> {
        let (loaded, config) = (self.load(snapshot)?, snapshot.state.config.clone());
        Ok(Box::new(move || {
            let former = self.install(&mut self.held.write(), loaded, config);
            // Free the old state only after releasing the lock, because freeing a large state takes a while.
            drop(former);
        }))
    }

    fn is_large(&self) -> bool {
        self.read(S::is_large)
    }

    fn replace(&self, snapshot: &SnapshotData) {
        self.is_loading.store(true, Ordering::Relaxed);
        let mut held = self.held.write();
        held.state = S::default();
        heap::give_back();
        match self.load(snapshot) {
            Ok(loaded) => drop(self.install(&mut held, loaded, snapshot.state.config.clone())),
            Err(error) => blob::end_process(&format!("the leader's snapshot cannot be loaded: {error}")),
        }
        self.is_loading.store(false, Ordering::Relaxed);
    }

    fn empty(&self) -> Arc<dyn Machine> {
        Self::new()
    }

    fn skip_lost_entries(&self) {
        self.held.write().state.skip_lost_entries();
    }

    fn count_from(&self, number: u64) {
        self.held.write().state.count_from(number);
    }

    fn at_next_blank(&self) -> MutexGuard<'_, Option<oneshot::Sender<StateView>>> {
        self.at_next_blank.lock()
    }

    fn describe(&self, command: &[u8]) -> EntrySummary {
        postcard::from_bytes(command).map_or_else(
            |error| EntrySummary {
                what: format!("unreadable: {error}").into(),
                names: String::new(),
            },
            |command| S::describe(&command),
        )
    }
}

impl<S: State> VersionedState<S> {
    fn set_wall_offset(&mut self, offset_ms: i64) {
        self.facts.wall_offset_ms = offset_ms;
        self.state.set_wall_offset(offset_ms);
    }

    /// Decodes the next entry.
    fn decode(&self, id: LogId, payload: &EntryPayload) -> io::Result<Change<S::Command>> {
        let EntryPayload::Normal(proposal) = payload else {
            return Ok(Change::Raft);
        };
        let unreadable = |error: String| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("log entry {}: {error}", id.index),
            )
        };
        if let Some((follows, next)) =
            codec::decode_config(proposal).map_err(|error| unreadable(error.to_string()))?
        {
            return Ok(Change::Config(follows, next));
        }
        if let Some(change) = codec::decode_keys(proposal).map_err(|error| unreadable(error.to_string()))? {
            return Ok(Change::Keys(change));
        }
        if let Some(facts) = codec::decode_facts(proposal).map_err(|error| unreadable(error.to_string()))? {
            return Ok(Change::Facts(facts));
        }
        let (stamp, command) =
            codec::decode_command(proposal.payload()).map_err(|error| unreadable(error.to_string()))?;
        let command = scope::decode_command(&command).map_err(|error| unreadable(error.to_string()))?;
        let at = LogTime {
            // Successive leaders' clocks may differ slightly, but the log's time never goes backwards.
            unix_ms: self.clock_ms.max(stamp.clock_ms),
            index: id.index,
        };
        Ok(Change::Command(at, stamp.wall_offset_ms(), command))
    }

    /// Applies an entry. `change` is the result of [`VersionedState::decode`] for its payload.
    fn apply(&mut self, id: LogId, payload: &EntryPayload, change: Change<S::Command>) -> Reply {
        self.last = Some(id);
        match payload {
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(id), membership.clone());
            }
            EntryPayload::Normal(proposal) => self.log_hash = self.log_hash.after(id.index, proposal),
            EntryPayload::Blank => {}
        }
        match change {
            Change::Raft => Reply(None),
            Change::Facts(facts) => {
                (self.facts.format, self.facts.boot) = (self.facts.format.max(facts.format), facts.boot);
                self.set_wall_offset(facts.wall_offset_ms);
                Reply(Some(Box::new(())))
            }
            Change::Command(at, wall_offset_ms, command) => {
                self.set_wall_offset(wall_offset_ms);
                self.clock_ms = at.unix_ms;
                Reply(Some(Box::new(self.state.apply(at, command))))
            }
            Change::Keys(change) => {
                let changed = self.config.borrow().rekeyed(change);
                Reply(Some(Box::new(
                    changed.map(|config| self.config.send_replace(config)).is_some(),
                )))
            }
            Change::Config(follows, next) => {
                let changed = self.config.borrow().with(follows, next);
                let stored = changed.map(|config| drop(self.config.send_replace(config)));
                Reply(Some(Box::new(stored)))
            }
        }
    }
}

/// openraft's state machine around a service's state.
pub(crate) struct StateMachine {
    applied: Arc<dyn Machine>,
    file: SnapshotFile,
    wal: Wal,
    blobs: RecentBlobs,
    observer: ObserverSlot,
    repairs: Repairs,
}

impl StateMachine {
    pub(crate) fn new(
        applied: Arc<dyn Machine>,
        (file, wal): (SnapshotFile, Wal),
        observer: ObserverSlot,
        repairs: Repairs,
    ) -> Self {
        Self {
            applied,
            file,
            wal,
            blobs: RecentBlobs::default(),
            observer,
            repairs,
        }
    }

    /// Applies one entry without blocking Raft's only thread, which must keep sending heartbeats. Both waiting for a
    /// reader (a backup) and applying the entry (deleting a million keys) can take long.
    async fn apply_one(&self, id: LogId, payload: &EntryPayload) -> io::Result<(Reply, scope::Created)> {
        for _ in 0..LONG_READS {
            match scope::changing(|| self.applied.try_apply(id, payload)) {
                (Ok(reply), created) => return Ok((reply?, created)),
                (Err(Deferred::Long), _) => break,
                (Err(Deferred::Read), _) => tokio::time::sleep(LONG_READ_PAUSE).await,
            }
        }
        let (applied, payload) = (self.applied.clone(), payload.clone());
        self.change_apart(move || {
            let (reply, created) = scope::changing(|| applied.apply(id, &payload));
            Ok((reply?, created))
        })
        .await
    }

    /// Changes the state on another thread.
    async fn change_apart<T: Send + 'static>(
        &self,
        change: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.applied.is_busy().send_replace(true);
        let changed = blocking(change).await;
        self.applied.is_busy().send_replace(false);
        changed?
    }
}

/// A snapshot that still has to be written to its file.
pub(crate) struct SnapshotBuilder {
    applied: Arc<dyn Machine>,
    view: Option<StateView>,
    file: SnapshotFile,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let mut failures = 0;
        loop {
            let (applied, file) = (self.applied.clone(), self.file.clone());
            let view = self.view.take();
            // Write and drop the captured state on a blocking thread, because Raft's thread must stay free for
            // heartbeats.
            let written = blocking(move || file.write(&view.unwrap_or_else(|| applied.view()))).await?;
            match written {
                Ok(snapshot) => {
                    return Ok(Snapshot {
                        meta: snapshot.meta.clone(),
                        snapshot,
                    });
                }
                // A full disk is not fatal: the log is still complete, and space may be freed.
                Err(error) if is_disk_full(&error) => {
                    warn!(%error, "no disk space for a snapshot; retrying");
                    tokio::time::sleep(base::backoff(SNAPSHOT_RETRY, SNAPSHOT_RETRY_MAX, failures)).await;
                    failures += 1;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok(self.applied.position())
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + Send,
    {
        let began = Instant::now();
        while let Some((entry, responder)) = entries.try_next().await? {
            let is_blank = matches!(entry.payload, EntryPayload::Blank);
            let (reply, created) = self.apply_one(entry.log_id, &entry.payload).await?;
            if let EntryPayload::Normal(proposal) = &entry.payload {
                self.blobs.add(entry.log_id.index, proposal.payload(), created);
                self.blobs.evict(|index| self.wal.locate(index));
            }
            let waiting = is_blank.then(|| self.applied.at_next_blank().take()).flatten();
            if let Some(waiting) = waiting.filter(|waiting| !waiting.is_closed()) {
                let applied = self.applied.clone();
                blocking(move || drop(waiting.send(applied.view()))).await?;
            }
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        self.applied.publish();
        self.observer.record(Observation::Applied(began.elapsed()));
        let garbage = self.applied.take_garbage();
        if !garbage.is_empty() && !cfg!(simulation) {
            // The task only frees memory, so it needs no owner.
            drop(tokio::task::spawn_blocking(move || drop(garbage)));
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let applied = self.applied.clone();
        SnapshotBuilder {
            applied: self.applied.clone(),
            // Capturing the state fails only by a panic. The snapshot builder then captures it again, and hits the same
            // panic.
            view: blocking(move || applied.view()).await.ok(),
            file: self.file.clone(),
        }
    }

    async fn install_snapshot(&mut self, _: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        let (applied, file, prepared) = (self.applied.clone(), self.file.clone(), snapshot.prepared());
        if prepared.is_none() {
            // This member's own snapshot, a state check or a backup would keep the former state in memory.
            tokio::time::timeout(VIEWS_END_MAX, applied.views().closed())
                .await
                .ok();
        }
        self.change_apart(move || {
            let install = match prepared {
                Some(install) => install,
                None if applied.is_large() => {
                    return file.place(&snapshot).map(|()| applied.replace(&snapshot));
                }
                None => applied
                    .prepare(&snapshot)
                    .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?,
            };
            file.place(&snapshot)?;
            install();
            Ok(())
        })
        .await?;
        self.applied.publish();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let file = self.file.clone();
        let snapshot = match blocking(move || file.open()).await? {
            // The state includes everything that the snapshot held, or ends the process if a blob of it is damaged.
            Err(error) if self.file.position().is_some() => {
                let rewritten = self.get_snapshot_builder().await.build_snapshot().await?;
                self.repairs.record(Repaired::Snapshot, &describe_damage(&error));
                return Ok(Some(rewritten));
            }
            opened => opened?,
        };
        Ok(snapshot.map(|snapshot| Snapshot {
            meta: snapshot.meta.clone(),
            snapshot,
        }))
    }
}

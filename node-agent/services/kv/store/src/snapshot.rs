//! The snapshot: a version, the store itself, then the parts that are not empty, each behind its tag.
//!
//! A stored format: the fields of `Store` never change, and tags are only added. New fields of a part come in
//! a new part, under a new tag. Equal states give equal bytes.

mod mvcc;
mod stream;

use std::collections::BTreeMap;
use std::io;

use replication::{NodeId, RestoreError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use mvcc::StoredPast;
use stream::take;

use super::history::History;
use super::journal::Journals;
use super::session::{Owned, Sessions, Stored};
use super::{Item, Key, KvState, SNAPSHOT_VERSION, size};

/// The part that every snapshot has. Its fields never change.
#[derive(Serialize, Deserialize)]
struct Store {
    revision: u64,
    items: Vec<(Key, Item)>,
    sessions: Stored,
    merged: BTreeMap<NodeId, u64>,
    dropped: u64,
}

const DROPPED_LAST: u8 = 1;
const LOGS: u8 = 2;
const LEASES: u8 = 3;
const HISTORY: u8 = 4;
const JOURNALS: u8 = 5;
const OWNED_SESSIONS: u8 = 6;
const OWNED_LEASES: u8 = 7;
const EXTENT: u8 = 8;
const PAST: u8 = 9;
/// Only a group that this version or a later one restored has this part, so it has no older members.
const JOURNAL_GAPS: u8 = 10;

/// A state as it was at one moment. It shares keys and values with the state, which goes on.
pub(super) struct Frozen {
    store: Store,
    history: History,
    journals: Journals,
    /// The small parts, already written: those that come before the history, and those that come after the journals.
    before: Vec<u8>,
    after: Vec<u8>,
}

impl Frozen {
    pub(super) fn of(state: &KvState) -> Self {
        let items = state.items.iter().map(|(key, item)| (key.clone(), item.clone()));
        let (sessions, owned) = state.sessions.stored();
        let (mut before, mut after) = (Vec::new(), Vec::new());
        if !state.dropped_last.is_empty() {
            put_in(&mut before, DROPPED_LAST, &state.dropped_last);
        }
        if state.logs.servers() != 0 {
            put_in(&mut before, LOGS, &state.logs);
        }
        if !state.leases.is_untouched() {
            put_in(&mut before, LEASES, &state.leases);
        }
        if !owned.is_empty() {
            put_in(&mut after, OWNED_SESSIONS, &owned);
        }
        if !state.leases.owners().is_empty() {
            put_in(&mut after, OWNED_LEASES, state.leases.owners());
        }
        if let Some(extent) = &state.extent {
            put_in(&mut after, EXTENT, extent);
        }
        let gaps = state.journals.gaps();
        if !gaps.is_empty() {
            put_in(&mut after, JOURNAL_GAPS, &gaps);
        }
        Self {
            store: Store {
                revision: state.revision,
                items: items.collect(),
                sessions,
                merged: state.merged.clone(),
                dropped: state.dropped,
            },
            history: state.history.clone(),
            journals: state.journals.clone(),
            before,
            after,
        }
    }

    /// Writes the snapshot.
    pub(super) fn write(&self, to: &mut dyn io::Write) -> io::Result<()> {
        to.write_all(&[SNAPSHOT_VERSION])?;
        put_on(&self.store, to)?;
        to.write_all(&self.before)?;
        if !self.history.is_empty() {
            to.write_all(&[HISTORY])?;
            put_on(&self.history, to)?;
        }
        if !self.journals.is_empty() {
            to.write_all(&[JOURNALS])?;
            put_on(&self.journals, to)?;
        }
        to.write_all(&self.after)?;
        let items = self.store.items.iter().map(|(_, item)| item);
        if let Some(past) = StoredPast::of(items, &self.history) {
            to.write_all(&[PAST])?;
            put_on(&past, to)?;
        }
        Ok(())
    }
}

/// The inverse of [`Frozen::write`]. Reads one part after the other.
pub(super) fn read(from: &mut dyn io::Read) -> Result<KvState, RestoreError> {
    let version = next(from)?.ok_or_else(|| error("a snapshot of no bytes"))?;
    if version != SNAPSHOT_VERSION {
        return Err(error(format!(
            "a snapshot of version {version}, expected {SNAPSHOT_VERSION}"
        )));
    }
    let store: Store = take(from)?;
    let items: BTreeMap<_, _> = store.items.into_iter().collect();
    let mut state = KvState {
        revision: store.revision,
        bytes: items.iter().map(|(key, item)| size(key, item)).sum(),
        items,
        merged: store.merged,
        dropped: store.dropped,
        // A snapshot without a history part holds no events: the history begins after this revision.
        history: History::after(store.revision),
        ..KvState::default()
    };
    let (mut owned, mut lease_owners) = (Owned::default(), BTreeMap::new());
    while let Some(tag) = next(from)? {
        match tag {
            DROPPED_LAST => put(from, &mut state.dropped_last)?,
            LOGS => put(from, &mut state.logs)?,
            LEASES => put(from, &mut state.leases)?,
            HISTORY => put(from, &mut state.history)?,
            JOURNALS => put(from, &mut state.journals)?,
            OWNED_SESSIONS => put(from, &mut owned)?,
            OWNED_LEASES => put(from, &mut lease_owners)?,
            EXTENT => state.extent = Some(take(from)?),
            JOURNAL_GAPS => state.journals.set_gaps(take(from)?),
            // It is the last one: what it adds to is there.
            PAST => take::<StoredPast>(from)?.add_to(&mut state),
            other => {
                return Err(error(format!(
                    "part {other} of the snapshot is of a later version of this program"
                )));
            }
        }
    }
    state.sessions = Sessions::of(store.sessions, owned);
    state.leases.set_owners(lease_owners);
    state.leases.index();
    state.history.index();
    state.journals.index();
    Ok(state)
}

/// The next byte; none at the end.
fn next(from: &mut dyn io::Read) -> Result<Option<u8>, RestoreError> {
    let mut byte = [0];
    match from.read_exact(&mut byte) {
        Ok(()) => Ok(Some(byte[0])),
        Err(end) if end.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        Err(source) => Err(error(source.to_string())),
    }
}

/// Reads a part.
fn put<T: DeserializeOwned>(from: &mut dyn io::Read, place: &mut T) -> Result<(), RestoreError> {
    *place = take(from)?;
    Ok(())
}

/// Writes a part behind its tag.
fn put_in<T: Serialize>(bytes: &mut Vec<u8>, tag: u8, part: &T) {
    bytes.push(tag);
    put_on(part, bytes).expect("a vector takes everything");
}

/// Writes a part. Values in memory always serialise, so an error always comes from `to`.
fn put_on<T: Serialize>(part: &T, to: &mut dyn io::Write) -> io::Result<()> {
    postcard::to_io(part, to).map(drop).map_err(io::Error::other)
}

fn error(reason: impl Into<String>) -> RestoreError {
    RestoreError {
        reason: reason.into(),
    }
}

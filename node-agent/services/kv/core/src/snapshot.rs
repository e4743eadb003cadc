//! The snapshot format: a version byte, the base section, then each non-empty optional section behind its tag.
//!
//! The fields of `BaseSection` never change, and tags are only added. New fields go into a new section with a new tag.
//! Equal states produce equal bytes.

mod events;
mod mvcc;
mod stream;

use std::collections::BTreeMap;
use std::io;

use replication::{NodeId, RestoreError};
use serde::{Deserialize, Serialize};

use stream::{Decoder, error};

use crate::KvState;
use crate::history::History;
use crate::journal::Journals;
use crate::keyspace::Keyspace;
use crate::offline::MergeProgress;
use crate::session::keyed::{KeyedOutcomes, KeyedRecord};
use crate::session::{OwnedSessions, Sessions, StoredSessions};

const SNAPSHOT_VERSION: u8 = 2;

/// The section that every snapshot has. Its fields never change.
#[derive(Serialize, Deserialize)]
struct BaseSection {
    revision: u64,
    items: Keyspace,
    sessions: StoredSessions,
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
const MVCC: u8 = 9;
/// Tag of the section with the jumps in journal numbering. Older versions cannot read this section. That is safe,
/// because it exists only in groups that were restored by a version that can read it.
const JOURNAL_GAPS: u8 = 10;
/// Marks a state that has applied an entry of log format 5. The sections below exist only in such a state.
const DELETIONS: u8 = 11;
const LEADER_TIMED_LEASES: u8 = 12;
const AUTH: u8 = 13;
/// Replaces [`HISTORY`].
const EVENTS: u8 = 14;
/// Exists only while an alarm is raised, which needs log format 12.
const ALARMS: u8 = 15;
/// An empty section that marks a state that has applied [`Change::KeepDeleted`](crate::Change::KeepDeleted).
const KEEPS_DELETED: u8 = 16;
/// Marks a state of log format 19: whether it shares revisions, and the outcomes for idempotency keys.
const FORMAT_19: u8 = 17;
const POSITIONED_LOGS: u8 = 18;

/// A point-in-time copy of the state. It shares keys and values with the live state, which can continue to change.
pub(crate) struct FrozenState {
    store: BaseSection,
    history: History,
    journals: Journals,
    owned: OwnedSessions,
    format_19: Option<(bool, Vec<KeyedRecord>)>,
    /// The sections without values, already encoded. `before` precedes the history, and `after` follows the owned sessions.
    before: Vec<u8>,
    after: Vec<u8>,
}

impl FrozenState {
    pub(crate) fn of(state: &KvState) -> Self {
        let (sessions, owned) = state.sessions.stored();
        let (mut before, mut after) = (Vec::new(), Vec::new());
        if !state.merges.dropped_last.is_empty() {
            append_section(&mut before, DROPPED_LAST, &state.merges.dropped_last);
        }
        if state.logs.servers() != 0 {
            append_section(&mut before, LOGS, &state.logs);
        }
        if !state.leases.is_untouched() {
            append_section(&mut before, LEASES, &state.leases);
        }
        if !state.leases.owners().is_empty() {
            append_section(&mut after, OWNED_LEASES, state.leases.owners());
        }
        if let Some(extent) = &state.extent {
            append_section(&mut after, EXTENT, extent);
        }
        let gaps = state.journals.gaps();
        if !gaps.is_empty() {
            append_section(&mut after, JOURNAL_GAPS, &gaps);
        }
        if let Some(deletions) = state.history.deletions() {
            append_section(&mut after, DELETIONS, deletions);
            append_section(&mut after, LEADER_TIMED_LEASES, state.leases.leader_timed());
            append_section(&mut after, AUTH, &*state.auth);
        }
        if !state.alarms.is_empty() {
            append_section(&mut after, ALARMS, &state.alarms);
        }
        if state.keeps_deleted() {
            after.push(KEEPS_DELETED);
        }
        if state.positioned_logs.servers() != 0 {
            append_section(&mut after, POSITIONED_LOGS, &state.positioned_logs);
        }
        let keyed = state.sessions.keyed.as_ref();
        Self {
            format_19: keyed.map(|keyed| (state.shares_revisions, keyed.records())),
            store: BaseSection {
                revision: state.revision,
                items: state.keyspace.clone(),
                sessions,
                merged: state.merges.merged.clone(),
                dropped: state.merges.dropped,
            },
            history: state.history.clone(),
            journals: state.journals.clone(),
            owned,
            before,
            after,
        }
    }

    /// Writes the snapshot.
    pub(crate) fn write(&self, to: &mut dyn io::Write) -> io::Result<()> {
        to.write_all(&[SNAPSHOT_VERSION])?;
        encode(&self.store, to)?;
        to.write_all(&self.before)?;
        if self.history.deletions().is_some() {
            to.write_all(&[EVENTS])?;
            encode(&events::stored(&self.history, &self.store.items), to)?;
        } else if !self.history.is_empty() {
            to.write_all(&[HISTORY])?;
            encode(&self.history, to)?;
        }
        if !self.journals.is_empty() {
            to.write_all(&[JOURNALS])?;
            encode(&self.journals, to)?;
        }
        if !self.owned.is_empty() {
            to.write_all(&[OWNED_SESSIONS])?;
            encode(&self.owned, to)?;
        }
        to.write_all(&self.after)?;
        if let Some(section) = &self.format_19 {
            to.write_all(&[FORMAT_19])?;
            encode(section, to)?;
        }
        if let Some(mvcc) = mvcc::stored(&self.history, &self.store.items) {
            to.write_all(&[MVCC])?;
            encode(&mvcc, to)?;
        }
        Ok(())
    }
}

/// The inverse of [`FrozenState::write`].
pub(crate) fn read(from: &mut dyn io::Read) -> Result<KvState, RestoreError> {
    let from = &mut Decoder::new(from);
    let version = from.next_byte()?.ok_or_else(|| error("the snapshot is empty"))?;
    if version != SNAPSHOT_VERSION {
        return Err(error(format!(
            "the snapshot has format version {version}, expected {SNAPSHOT_VERSION}"
        )));
    }
    let store: BaseSection = from.decode()?;
    let mut state = KvState {
        revision: store.revision,
        keyspace: store.items,
        merges: MergeProgress {
            merged: store.merged,
            dropped: store.dropped,
            dropped_last: BTreeMap::new(),
        },
        // Without a history section there are no events, and the history starts after this revision.
        history: History::after(store.revision),
        ..KvState::default()
    };
    let (mut owned, mut lease_owners) = (OwnedSessions::default(), BTreeMap::new());
    let mut format_19: Option<(bool, Vec<KeyedRecord>)> = None;
    while let Some(tag) = from.next_byte()? {
        match tag {
            DROPPED_LAST => state.merges.dropped_last = from.decode()?,
            LOGS => state.logs = from.decode()?,
            LEASES => state.leases = from.decode()?,
            HISTORY => state.history = from.decode()?,
            JOURNALS => state.journals = from.decode()?,
            OWNED_SESSIONS => owned = from.decode()?,
            OWNED_LEASES => lease_owners = from.decode()?,
            EXTENT => state.extent = Some(from.decode()?),
            JOURNAL_GAPS => state.journals.set_gaps(from.decode()?),
            EVENTS => state.history = events::read(from, &state.keyspace)?,
            DELETIONS => state.history.set_deletions(from.decode()?),
            LEADER_TIMED_LEASES => state.leases.set_leader_timed(from.decode()?),
            AUTH => state.auth = from.decode::<crate::auth::Auth>()?.indexed().into(),
            ALARMS => state.alarms = from.decode()?,
            KEEPS_DELETED => state.history.keep_deleted(),
            FORMAT_19 => format_19 = Some(from.decode()?),
            POSITIONED_LOGS => state.positioned_logs = from.decode()?,
            // This section is written last, so the items and events that it annotates are already loaded.
            MVCC => mvcc::read(from, &mut state)?,
            other => {
                return Err(error(format!(
                    "the snapshot has the unknown section {other}: a newer version of Quorate wrote it"
                )));
            }
        }
    }
    state.sessions = Sessions::of(store.sessions, owned);
    if let Some((shares_revisions, records)) = format_19 {
        (state.shares_revisions, state.sessions.keyed) = (shares_revisions, Some(KeyedOutcomes::of(records)));
    }
    state.leases.set_owners(lease_owners);
    state.leases.index();
    state.journals.index();
    Ok(state)
}

/// Encodes a section behind its tag.
fn append_section<T: Serialize>(bytes: &mut Vec<u8>, tag: u8, section: &T) {
    bytes.push(tag);
    encode(section, bytes).expect("writing to a vector cannot fail");
}

/// Serializing these types cannot fail, so any error comes from `to`.
fn encode<T: Serialize>(section: &T, to: &mut dyn io::Write) -> io::Result<()> {
    postcard::to_io(section, to).map(drop).map_err(io::Error::other)
}

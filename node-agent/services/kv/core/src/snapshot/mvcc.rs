//! The snapshot section with the MVCC metadata. Stored on disk, so its encoding must stay compatible.
//!
//! It has the [`MvccWindow`](crate::history::MvccWindow), a list of every item's [`Lineage`](crate::Lineage) in key order, and a
//! list with a [`StoredTrace`] for each of the newest events. Older events have none.
//!
//! The replaced version is stored only for a key's first event. For later events it is rebuilt from the preceding one.

use std::sync::Arc;

use replication::RestoreError;
use serde::{Deserialize, Serialize};

use super::stream::{Decoder, List};
use crate::history::History;
use crate::keyspace::Keyspace;
use crate::{Event, KvState, Record, Trace};

#[derive(Serialize, Deserialize)]
struct StoredTrace {
    created: u64,
    version: u64,
    lease: u64,
    before: Option<Arc<Record>>,
}

/// `None` if MVCC history is disabled.
pub(super) fn stored<'a>(history: &'a History, keyspace: &'a Keyspace) -> Option<impl Serialize> {
    let traces = move || {
        history.traces().map(|(trace, is_first)| StoredTrace {
            created: trace.created,
            version: trace.version,
            lease: trace.lease,
            before: trace.before.clone().filter(|_| is_first),
        })
    };
    let lineages = move || keyspace.iter().map(|(_, item)| item.lineage);
    let traced = history.events().iter().filter(|event| event.trace.is_some());
    Some((
        history.mvcc()?,
        List(keyspace.len(), lineages),
        List(traced.count(), traces),
    ))
}

/// The inverse of [`stored`]. The state must already have its items and events.
pub(super) fn read(from: &mut Decoder<'_>, state: &mut KvState) -> Result<(), RestoreError> {
    let (mvcc, lineages) = from.decode()?;
    state.keyspace.set_lineages(lineages);
    state.history.set_mvcc(mvcc);
    state.history.add_traces(from.decode()?, |previous| {
        let stored: StoredTrace = from.decode()?;
        Ok(Trace {
            created: stored.created,
            version: stored.version,
            lease: stored.lease,
            before: previous.map_or(stored.before, |event| record_after(event).map(Arc::new)),
        })
    })
}

/// The key's record after an event; `None` for a delete.
fn record_after(event: &Event) -> Option<Record> {
    let trace = event.trace.as_ref()?;
    event.value.as_ref().map(|value| Record {
        value: value.clone(),
        created: trace.created,
        modified: event.revision,
        version: trace.version,
        lease: trace.lease,
    })
}

//! The snapshot section with the MVCC metadata. Stored on disk, so its encoding must stay compatible.
//!
//! The replaced version is stored only for a key's first event. For later events it is rebuilt from the preceding one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::etcd::Record;
use crate::history::{History, MvccWindow};
use crate::{Event, Item, Key, KvState, Lineage, Trace};

#[derive(Serialize, Deserialize)]
pub(super) struct StoredMvcc {
    mvcc: MvccWindow,
    /// The creation revision and version of every item, in key order.
    lineages: Vec<Lineage>,
    /// The MVCC metadata of the newest events, in event order. Older events have none.
    traces: Vec<StoredTrace>,
}

#[derive(Serialize, Deserialize)]
struct StoredTrace {
    created: u64,
    version: u64,
    lease: u64,
    before: Option<Record>,
}

impl StoredMvcc {
    /// Builds the section; `None` if MVCC history is disabled.
    pub(super) fn of<'a>(items: impl Iterator<Item = &'a Item>, history: &History) -> Option<Self> {
        let mvcc = history.mvcc()?.clone();
        let mut seen = BTreeMap::new();
        let traced = history.events().iter().filter_map(|event| {
            let trace = event.trace.as_ref()?;
            let is_first = seen.insert(&event.key, ()).is_none();
            Some(StoredTrace {
                created: trace.created,
                version: trace.version,
                lease: trace.lease,
                before: trace.before.clone().filter(|_| is_first),
            })
        });
        let traces = traced.collect();
        Some(Self {
            mvcc,
            lineages: items.map(|item| item.lineage).collect(),
            traces,
        })
    }

    /// The inverse of [`StoredMvcc::of`]. The state must already have its items and events.
    pub(super) fn add_to(self, state: &mut KvState) {
        state.keyspace.set_lineages(self.lineages);
        let events = state.history.events_mut();
        let untraced = events.len().saturating_sub(self.traces.len());
        let mut written: BTreeMap<Key, Option<Record>> = BTreeMap::new();
        let mut plain = std::mem::take(events);
        let mut plain = std::iter::from_fn(|| plain.pop_oldest());
        plain.by_ref().take(untraced).for_each(|event| events.push(event));
        for (mut event, stored) in plain.zip(self.traces) {
            let before = match written.get(&event.key) {
                Some(record) => record.clone(),
                None => stored.before,
            };
            let trace = Trace {
                created: stored.created,
                version: stored.version,
                lease: stored.lease,
                before,
            };
            written.insert(event.key.clone(), record_after(&event, &trace));
            event.trace = Some(trace.into());
            events.push(event);
        }
        state.history.set_mvcc(self.mvcc);
    }
}

/// The key's record after an event; `None` for a delete.
fn record_after(event: &Event, trace: &Trace) -> Option<Record> {
    event.value.as_ref().map(|value| Record {
        value: value.clone(),
        created: trace.created,
        modified: event.revision,
        version: trace.version,
        lease: trace.lease,
    })
}

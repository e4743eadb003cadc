//! Local range reads: all keys of the applied revision, overlaid with this member's queued offline writes.
//!
//! No clock is read here. A client watches from the revision of its read, and would never learn of an omitted key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_api::Row;
use kv_core::etcd::{Declined, Found, Pair, Range, Record, Span};
use kv_core::{Key, KvState};
use replication::Replica;

use crate::requests::outbox::Outbox;
use crate::requests::outbox::queue::PendingItem;
use crate::requests::rows::{self, StoredRow};

/// The keys with `prefix` that sort after `after`, and the store's revision. There are more than `limit` rows if more
/// keys exist.
pub(super) fn list(
    replica: &Replica<KvState>,
    outbox: &Outbox,
    (prefix, after): (&str, Option<&str>),
    limit: usize,
) -> (BTreeMap<Key, StoredRow>, u64) {
    let queued = outbox.keys(|key| key.starts_with(prefix) && after.is_none_or(|after| key > after));
    let (mut rows, revision) = replica.local(|state| {
        // Each queued write may delete a row, so one more row is read for each.
        let items = state
            .scan(&Span::page(prefix, after))
            .take(limit + 1 + queued.len());
        let rows: BTreeMap<Key, StoredRow> =
            items.map(|pair| (pair.key().clone(), rows::pair(pair))).collect();
        (rows, state.revision())
    });
    for key in queued {
        let (item, is_queued) = match outbox.shows(&key) {
            (Some(PendingItem(item)), _) => (item, true),
            (None, item) => (item, false),
        };
        let key = Key::from(key);
        match item {
            Some(item) => {
                let (row, value) = rows::item(&key, &item);
                let row = Row {
                    remembered: is_queued,
                    revision: (!is_queued).then_some(item.revision),
                    ..row
                };
                rows.insert(key, (row, value));
            }
            None => {
                rows.remove(&key);
            }
        }
    }
    (rows, revision)
}

/// The keys of a range, and the store's revision. A queued write has the revisions of its key's last committed write.
pub(super) fn range(
    replica: &Replica<KvState>,
    outbox: &Outbox,
    range: &Range,
) -> (Result<Found, Declined>, u64) {
    let queued = match range.revision {
        0 => outbox.keys(|key| range.span.has(key.as_bytes())),
        _ => BTreeSet::new(),
    };
    if queued.is_empty() {
        return replica.local(|state| (state.find(range), state.revision()));
    }
    let (pairs, revision) = overlaid(replica, outbox, &range.span, queued);
    (Ok(range.of(pairs)), revision)
}

fn overlaid(
    replica: &Replica<KvState>,
    outbox: &Outbox,
    span: &Span,
    queued: BTreeSet<Arc<str>>,
) -> (Vec<Pair>, u64) {
    let (records, revision) = replica.local(|state| {
        let stored = state.find(&Range::now(span.clone())).unwrap_or_default();
        let stored = stored.pairs.into_iter();
        let mut records: BTreeMap<Key, Record> = stored.map(|pair| (pair.key, pair.record)).collect();
        // The state's lock keeps a write from leaving the outbox between the two reads.
        for key in queued {
            match outbox.shows_in(state, &key) {
                Some(PendingItem(Some(item))) => records.entry(key.into()).or_default().value = item.value,
                Some(PendingItem(None)) => drop(records.remove(key.as_bytes())),
                None => {}
            }
        }
        (records, state.revision())
    });
    let pairs = records.into_iter().map(|(key, record)| Pair { key, record });
    (pairs.collect(), revision)
}

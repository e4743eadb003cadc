//! Local range reads: the replicated state without expired keys, overlaid with this member's queued offline writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kv_api::Row;
use kv_store::etcd::{Declined, Found, Pair, Range, Record, Span};
use kv_store::{Key, KvState};
use replication::Replica;

use crate::outbox::Outbox;
use crate::outbox::queue::PendingItem;
use crate::rows;

/// The keys with `prefix` that sort after `after`, and the store's revision. There are more than `limit` rows if more
/// keys exist.
pub(super) fn list(
    replica: &Replica<KvState>,
    outbox: &Outbox,
    (prefix, after): (&str, Option<&str>),
    limit: usize,
) -> (BTreeMap<Key, Row>, u64) {
    let (now, leaderless) = (replica.unix_ms(), super::leaderless_ms(replica));
    let queued = outbox.keys(|key| key.starts_with(prefix) && after.is_none_or(|after| key > after));
    let (mut rows, revision) = replica.local(|state| {
        let unexpired = state
            .scan(&Span::page(prefix, after))
            .filter(|pair| !state.is_overdue(pair.key(), now, leaderless));
        // Each queued write may delete a row, so one more row is read for each.
        let items = unexpired.take(limit + 1 + queued.len());
        let rows: BTreeMap<Key, Row> = items.map(|pair| (pair.key().clone(), rows::pair(pair))).collect();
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
                let row = Row {
                    remembered: is_queued,
                    revision: (!is_queued).then_some(item.revision),
                    ..rows::item(&key, &item)
                };
                rows.insert(key, row);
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
    let (now, leaderless) = (replica.unix_ms(), super::leaderless_ms(replica));
    // Without a leader, expired keys stay in the state.
    let needs_no_overlay = |state: &KvState| {
        let is_none_due = state.first_due().is_none_or(|due| due > now)
            && (leaderless == 0 || state.leader_timed_leases() == 0);
        range.revision > 0 || (queued.is_empty() && is_none_due)
    };
    let found = replica.local(|state| needs_no_overlay(state).then(|| (state.find(range), state.revision())));
    found.unwrap_or_else(|| {
        let (pairs, revision) = overlaid(replica, outbox, &range.span, queued);
        (Ok(range.of(pairs)), revision)
    })
}

fn overlaid(
    replica: &Replica<KvState>,
    outbox: &Outbox,
    span: &Span,
    queued: BTreeSet<Arc<str>>,
) -> (Vec<Pair>, u64) {
    let (now, leaderless) = (replica.unix_ms(), super::leaderless_ms(replica));
    let (records, revision) = replica.local(|state| {
        let stored = state.find(&Range::now(span.clone())).unwrap_or_default();
        let is_unexpired = |pair: &Pair| !state.is_overdue(&pair.key, now, leaderless);
        let unexpired = stored.pairs.into_iter().filter(is_unexpired);
        let mut records: BTreeMap<Key, Record> = unexpired.map(|pair| (pair.key, pair.record)).collect();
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

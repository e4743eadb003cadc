//! The positions of one stream's watches. Those that are in step share one, so an event costs only its receivers. Pure.

use std::collections::BTreeMap;

use kv_core::Event;
use kv_core::etcd::Span;

use super::span_map::SpanMap;

/// With at most this many watches, comparing them all is cheaper than an index.
const COMPARED_MAX: usize = 16;

/// The position and filter of one watch.
#[derive(Debug, Clone)]
pub struct WatchCursor {
    /// The watched keys.
    pub span: Span,
    /// The first revision that has not been sent yet.
    pub next: u64,
    /// Whether puts are filtered out.
    pub skips_puts: bool,
    /// Whether deletions are filtered out.
    pub skips_deletes: bool,
}

impl WatchCursor {
    /// Whether the watch still has to send this event.
    #[must_use]
    pub fn wants(&self, event: &Event) -> bool {
        let is_skipped = match event.value {
            Some(_) => self.skips_puts,
            None => self.skips_deletes,
        };
        event.revision >= self.next && !is_skipped && self.span.has(&event.key)
    }

    /// Whether `revision` may be reported to the client as this watch's progress. The client would resume at the
    /// revision after it. So a member that lags behind the client's previous member must report nothing, or the client
    /// would get events twice.
    #[must_use]
    pub const fn is_at(&self, revision: u64) -> bool {
        self.next == revision + 1
    }
}

pub(super) struct Cursors<T> {
    /// The filters: their `next` is 0.
    watches: BTreeMap<i64, (WatchCursor, T)>,
    /// The next revision of each watch that is not in step.
    apart: BTreeMap<i64, u64>,
    /// The next revision of all others.
    shared: u64,
    index: Option<SpanMap<i64>>,
}

impl<T> Cursors<T> {
    pub(super) const fn new() -> Self {
        Self {
            watches: BTreeMap::new(),
            apart: BTreeMap::new(),
            shared: 0,
            index: None,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.watches.len()
    }

    /// Adds a watch whose ID is not in use.
    pub(super) fn insert(&mut self, id: i64, cursor: WatchCursor, data: T) {
        self.set_next(id, cursor.next);
        if let Some(index) = &mut self.index {
            index.insert(id, &cursor.span);
        }
        self.watches.insert(id, (WatchCursor { next: 0, ..cursor }, data));
        if self.index.is_none() && self.len() > COMPARED_MAX {
            let index = self.index.insert(SpanMap::default());
            self.watches
                .iter()
                .for_each(|(id, (cursor, _))| index.insert(*id, &cursor.span));
        }
    }

    pub(super) fn remove(&mut self, id: i64) -> Option<Span> {
        let (cursor, _) = self.watches.remove(&id)?;
        self.apart.remove(&id);
        if let Some(index) = &mut self.index {
            index.remove(id, &cursor.span);
        }
        Some(cursor.span)
    }

    fn next_of(&self, id: i64) -> u64 {
        self.apart.get(&id).copied().unwrap_or(self.shared)
    }

    pub(super) fn set_next(&mut self, id: i64, next: u64) {
        if self.apart.len() == self.len() {
            self.shared = next;
        }
        if next == self.shared {
            self.apart.remove(&id);
        } else {
            self.apart.insert(id, next);
        }
    }

    pub(super) fn get(&self, id: i64) -> Option<WatchCursor> {
        Some(WatchCursor {
            next: self.next_of(id),
            ..self.watches.get(&id)?.0.clone()
        })
    }

    pub(super) fn data_mut(&mut self, id: i64) -> Option<&mut T> {
        self.watches.get_mut(&id).map(|(_, data)| data)
    }

    /// Each watch's ID, keys, next revision and data.
    pub(super) fn iter(&self) -> impl Iterator<Item = (i64, &Span, u64, &T)> {
        self.watches
            .iter()
            .map(|(id, (cursor, data))| (*id, &cursor.span, self.next_of(*id), data))
    }

    /// The next revisions that occur.
    pub(super) fn positions(&self) -> impl Iterator<Item = u64> {
        self.apart
            .values()
            .copied()
            .chain((self.apart.len() < self.len()).then_some(self.shared))
    }

    /// Moves each watch from its next revision to the one that `to` returns for it.
    pub(super) fn advance(&mut self, to: impl Fn(u64) -> u64) {
        // A watch from a future revision must not keep the many others out of step.
        if 2 * self.apart.len() > self.len() {
            self.apart = self.iter().map(|(id, _, next, _)| (id, next)).collect();
            self.shared = self.positions().min().unwrap_or_default();
        }
        self.shared = to(self.shared);
        self.apart.retain(|_, next| {
            *next = to(*next);
            *next != self.shared
        });
    }

    /// Calls `found` for each watch that wants the event.
    pub(super) fn find(&self, event: &Event, mut found: impl FnMut(i64)) {
        let check = |id| {
            if self.watches[&id].0.wants(event) && event.revision >= self.next_of(id) {
                found(id);
            }
        };
        match &self.index {
            Some(index) => drop(index.find(&event.key, check)),
            None => self.watches.keys().copied().for_each(check),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_position_and_index_give_the_results_of_separate_cursors() {
        let (mut cursors, mut separate) = (Cursors::new(), BTreeMap::new());
        for step in 0..1000_u16 {
            let (id, now) = (i64::from(step * 7 % 101), u64::from(step / 4));
            let cursor = WatchCursor {
                span: Span::of_prefix(id.to_string().as_bytes()),
                next: now + u64::from(step % 5),
                skips_puts: false,
                skips_deletes: id % 9 == 0,
            };
            cursors.remove(id);
            cursors.insert(id, cursor.clone(), ());
            separate.insert(id, cursor);
            if step % 3 == 0 {
                cursors.advance(|next| next.max(now + 2));
                separate
                    .values_mut()
                    .for_each(|cursor| cursor.next = cursor.next.max(now + 2));
            }
            let (event, mut found) = (
                Event {
                    revision: now + 2,
                    key: id.to_string().as_bytes().into(),
                    value: None,
                    trace: None,
                },
                Vec::new(),
            );
            cursors.find(&event, |id| found.push(id));
            assert_eq!(
                found,
                Vec::from_iter(separate.keys().copied().filter(|id| separate[id].wants(&event))),
                "{step}"
            );
            assert!(
                cursors
                    .iter()
                    .map(|(.., next, ())| next)
                    .eq(separate.values().map(|cursor| cursor.next))
            );
        }
        cursors.advance(|_| 1000);
        assert_eq!((cursors.positions().count(), cursors.index.is_some()), (1, true));
    }
}

//! What the history must undo in the current keys to show those of an older revision.

use std::iter::Peekable;

use super::versions::Numbers;
use super::{Event, History};
use crate::keyspace::TreeIter;
use crate::{Key, Record, Span};

/// The keys of a span that have events, in key order.
#[derive(Debug)]
pub(crate) struct Undo<'a> {
    history: &'a History,
    /// The number of the first event after the revision.
    from: u64,
    keys: Peekable<TreeIter<'a, Numbers>>,
}

impl History {
    /// The changes of a span after a readable revision.
    pub(crate) fn undo(&self, revision: u64, span: &Span) -> Undo<'_> {
        Undo {
            history: self,
            from: self.events.number_of(revision + 1),
            keys: self.versions.range(span).peekable(),
        }
    }

    /// By how many keys a span has grown since a readable revision. It visits the later events or the span's keys, whichever
    /// are fewer.
    pub(crate) fn growth_since(&self, revision: u64, span: &Span) -> isize {
        let growth = |first: &Event, last: &Event| {
            let trace = first.trace.as_ref()?;
            Some(isize::from(last.value.is_some()) - isize::from(trace.before.is_some()))
        };
        let (from, keys) = (self.events.number_of(revision + 1), self.versions.range(span));
        if self.events.end() - from < keys.len() as u64 {
            let events = self
                .events
                .since(revision + 1)
                .filter(|event| span.has(&event.key));
            return events.filter_map(|event| growth(event, event)).sum();
        }
        let of_key = |(_, numbers): (_, &Numbers)| {
            growth(
                self.events.get(numbers.first_from(from)?)?,
                self.events.get(numbers.last())?,
            )
        };
        keys.filter_map(of_key).sum()
    }
}

impl<'a> Undo<'a> {
    /// The next key that may have changed.
    pub(crate) fn peek(&mut self) -> Option<&'a Key> {
        self.keys.peek().map(|(key, _)| *key)
    }

    /// Moves past that key. If it has changed, returns what it was at the revision: its record, or `None` if it did not exist.
    #[expect(
        clippy::option_option,
        reason = "unchanged, absent and present are three results"
    )]
    pub(crate) fn take(&mut self) -> Option<Option<&'a Record>> {
        // The first event of a key after the revision has replaced what the key was then.
        let first = self.keys.next()?.1.first_from(self.from)?;
        Some(self.history.events.get(first)?.trace.as_ref()?.before.as_deref())
    }
}

//! Finds the watched spans that contain a key, without a comparison with each. Pure.

use std::collections::BTreeMap;

use kv_core::Key;
use kv_core::etcd::{End, Span};

#[derive(Default, PartialEq, Eq)]
pub(super) struct SpanMap<Id> {
    /// Each span, under the longest prefix that all its keys share.
    by_prefix: BTreeMap<Key, BTreeMap<Id, Span>>,
    /// The number of those prefixes with each length. A key is looked up once for each length.
    lengths: BTreeMap<usize, usize>,
}

impl<Id: Ord + Copy> SpanMap<Id> {
    pub(super) fn insert(&mut self, id: Id, span: &Span) {
        let prefix = shared_prefix(span);
        let spans = self.by_prefix.entry(prefix.into()).or_default();
        if spans.is_empty() {
            *self.lengths.entry(prefix.len()).or_default() += 1;
        }
        spans.insert(id, span.clone());
    }

    pub(super) fn remove(&mut self, id: Id, span: &Span) {
        let prefix = shared_prefix(span);
        let Some(spans) = self.by_prefix.get_mut(prefix) else {
            return;
        };
        spans.remove(&id);
        if spans.is_empty() {
            self.by_prefix.remove(prefix);
            if let Some(count @ 2..) = self.lengths.remove(&prefix.len()) {
                self.lengths.insert(prefix.len(), count - 1);
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_prefix.values().map(BTreeMap::len).sum()
    }

    /// Calls `found` for each span that contains `key`. Returns the number of lookups and comparisons, at least 1.
    pub(super) fn find(&self, key: &[u8], mut found: impl FnMut(Id)) -> usize {
        let mut steps = 1;
        for (length, _) in self.lengths.range(..=key.len()) {
            steps += 1;
            for (id, span) in self.by_prefix.get(&key[..*length]).into_iter().flatten() {
                steps += 1;
                if span.has(key) {
                    found(*id);
                }
            }
        }
        steps
    }
}

fn shared_prefix(span: &Span) -> &[u8] {
    let length = match &span.end {
        End::Here => span.key.len(),
        End::Before(end) => span
            .key
            .iter()
            .zip(end.iter())
            .take_while(|(first, end)| first == end)
            .count(),
        End::Nowhere => 0,
    };
    &span.key[..length]
}

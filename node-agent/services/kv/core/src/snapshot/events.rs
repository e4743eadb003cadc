//! The snapshot section with the events, from log format 5 on. Stored on disk, so its encoding must stay compatible.
//!
//! An event whose value is still the key's current one refers to the item. The file holds such a value once, and so does
//! the memory of a member that has loaded it.

use serde::{Deserialize, Serialize};

use crate::history::History;
use crate::keyspace::Keyspace;
use crate::{Event, Key, Span, Value};

#[derive(Serialize, Deserialize)]
pub(super) struct StoredEvents {
    dropped_to: u64,
    events: Vec<(u64, Key, StoredValue)>,
}

#[derive(Serialize, Deserialize)]
enum StoredValue {
    Deleted,
    Current,
    Replaced(Value),
}

impl StoredEvents {
    pub(super) fn of(history: &History, keyspace: &Keyspace) -> Self {
        let stored = |event: &Event| {
            let current = keyspace
                .get(&event.key)
                .filter(|item| item.revision == event.revision);
            let value = match &event.value {
                None => StoredValue::Deleted,
                Some(value) if current.is_some_and(|item| is_same(&item.value, value)) => {
                    StoredValue::Current
                }
                Some(value) => StoredValue::Replaced(value.clone()),
            };
            (event.revision, event.key.clone(), value)
        };
        Self {
            dropped_to: history.dropped_to(),
            events: history.events().iter().map(stored).collect(),
        }
    }

    /// The inverse of [`StoredEvents::of`]; `None` if an event refers to a key that does not exist.
    pub(super) fn into_history(self, keyspace: &Keyspace) -> Option<History> {
        let events = self.events.into_iter().map(|(revision, key, value)| {
            let (key, value) = match value {
                StoredValue::Deleted => (key, None),
                StoredValue::Replaced(value) => (key, Some(value)),
                StoredValue::Current => {
                    let (key, item) = keyspace.range(&Span::one(key)).next()?;
                    (key.clone(), Some(item.value.clone()))
                }
            };
            Some(Event {
                revision,
                key,
                value,
                trace: None,
            })
        });
        Some(History::of(self.dropped_to, events.collect::<Option<_>>()?))
    }
}

/// An event and its item nearly always share their value, which then need not be read.
fn is_same(one: &Value, other: &Value) -> bool {
    std::ptr::eq::<[u8]>(one.as_ref(), other.as_ref()) || one == other
}

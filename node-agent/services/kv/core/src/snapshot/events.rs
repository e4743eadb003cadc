//! The snapshot section with the events, from log format 5 on. Stored on disk, so its encoding must stay compatible.
//!
//! It has the revision up to which events were dropped, and a list of each event's revision, key and [`StoredValue`]. An event
//! whose value is still the key's current one refers to the item. The file holds such a value once, and so does a member that
//! has loaded it.

use replication::{Blob, RestoreError};
use serde::{Deserialize, Serialize};

use super::stream::{Decoder, List, error};
use crate::history::{EventLog, History};
use crate::keyspace::Keyspace;
use crate::{Event, Key, Span};

#[derive(Serialize, Deserialize)]
enum StoredValue {
    Deleted,
    Current,
    Replaced(Blob),
}

pub(super) fn stored<'a>(history: &'a History, keyspace: &'a Keyspace) -> impl Serialize {
    let stored = move |event: &'a Event| {
        let current = keyspace
            .get(&event.key)
            .filter(|item| item.revision == event.revision);
        let value = match &event.value {
            None => StoredValue::Deleted,
            Some(value) if current.is_some_and(|item| item.value == *value) => StoredValue::Current,
            Some(value) => StoredValue::Replaced(value.clone()),
        };
        (event.revision, &event.key, value)
    };
    let events = history.events();
    (
        history.dropped_to(),
        List(events.len(), move || events.iter().map(stored)),
    )
}

/// The inverse of [`stored`].
pub(super) fn read(from: &mut Decoder<'_>, keyspace: &Keyspace) -> Result<History, RestoreError> {
    let ((dropped_to, count), mut events) = (from.decode::<(u64, usize)>()?, EventLog::default());
    for _ in 0..count {
        let (revision, key, value): (u64, Key, StoredValue) = from.decode()?;
        let (key, value) = match value {
            StoredValue::Deleted => (key, None),
            StoredValue::Replaced(value) => (key, Some(value)),
            StoredValue::Current => {
                let current = keyspace.range(&Span::one(key)).next();
                let (key, item) =
                    current.ok_or_else(|| error("an event refers to a key that the snapshot lacks"))?;
                (key.clone(), Some(item.value.clone()))
            }
        };
        events.push(Event {
            revision,
            key,
            value,
            trace: None,
        });
    }
    Ok(History::of(dropped_to, events))
}

//! Rebuilds the store revision by revision from watch events.

use std::collections::{BTreeMap, BTreeSet};

use super::{Answer, Call, Change, Event, Keys, Record, Request};

/// The state of the store at every revision.
pub(super) struct Replay<'a> {
    /// The revision of each change that took place, by its value.
    pub(super) changes: BTreeMap<&'a str, u64>,
    /// All keys after each revision that changed some of them.
    states: BTreeMap<u64, Keys>,
}

/// The events of each revision.
type EventsByRevision<'a> = BTreeMap<u64, BTreeSet<&'a Event>>;

impl<'a> Replay<'a> {
    /// Replays the events of all watches. The error names the revision that no transaction explains.
    pub(super) fn of(calls: &'a [Call]) -> Result<Self, String> {
        let told = told(calls)?;
        let mut asked: BTreeMap<&str, &Change> = BTreeMap::new();
        for call in calls {
            if let Request::Change(change) = &call.request {
                asked.insert(&change.value, change);
            }
        }
        let mut replay = Self {
            changes: BTreeMap::new(),
            states: BTreeMap::new(),
        };
        for (revision, events) in told {
            let change = events.iter().find_map(|event| {
                let (value, ..) = event.put.as_ref()?;
                asked.get(&**value).copied()
            });
            let change =
                change.ok_or_else(|| format!("no transaction explains revision {revision}: {events:?}"))?;
            replay.make(revision, &events, change)?;
        }
        Ok(replay)
    }

    fn make(&mut self, revision: u64, events: &BTreeSet<&Event>, change: &'a Change) -> Result<(), String> {
        let mut keys = self.at(revision);
        if let Some(earlier) = self.changes.insert(&change.value, revision) {
            return Err(format!(
                "{change:?} took place twice, at {earlier} and {revision}"
            ));
        }
        if !self.holds(change, revision) {
            return Err(format!(
                "{change:?} took place at {revision} against its conditions, with these keys: {keys:?}"
            ));
        }
        let mut expected = BTreeSet::new();
        for key in &change.deletes {
            if keys.remove(key).is_some() {
                let (key, put) = (key.clone(), None);
                expected.insert(Event { revision, key, put });
            }
        }
        for key in &change.puts {
            let before = keys.get(key);
            let record = Record {
                value: change.value.clone(),
                created: before.map_or(revision, |record| record.created),
                modified: revision,
                version: before.map_or(1, |record| record.version + 1),
            };
            expected.insert(Event {
                revision,
                key: key.clone(),
                put: Some((record.value.clone(), record.created, record.version)),
            });
            keys.insert(key.clone(), record);
        }
        if !expected.iter().eq(events.iter().copied()) {
            return Err(format!(
                "{change:?} made this of revision {revision}: {events:?}\nexpected: {expected:?}"
            ));
        }
        self.states.insert(revision, keys);
        Ok(())
    }

    /// All keys at a revision.
    fn at(&self, revision: u64) -> Keys {
        let state = self.states.range(..=revision).next_back();
        state.map(|(_, keys)| keys.clone()).unwrap_or_default()
    }

    /// Whether the conditions of a change are met at a revision.
    pub(super) fn holds(&self, change: &Change, revision: u64) -> bool {
        let keys = self.at(revision);
        let mut compared = change.compare.iter();
        compared.all(|(key, wanted)| keys.get(key).map_or(0, |record| record.modified) == *wanted)
    }

    /// Checks keys that were read at a revision.
    pub(super) fn check_keys(&self, read: Option<&Keys>, revision: u64) -> Result<(), String> {
        match read {
            Some(read) if *read != self.at(revision) => Err(format!(
                "revision {revision} has these keys, and others were read: {:?}",
                self.at(revision)
            )),
            _ => Ok(()),
        }
    }
}

/// Merges the events of all watches, which must agree and have no gaps.
fn told(calls: &[Call]) -> Result<EventsByRevision<'_>, String> {
    let mut all = EventsByRevision::new();
    let mut watches = Vec::new();
    for call in calls {
        let (Request::Watch { from }, Answer::Told(events)) = (&call.request, &call.answer) else {
            continue;
        };
        let mut own = EventsByRevision::new();
        for event in events {
            if own
                .last_key_value()
                .is_some_and(|(last, _)| event.revision < *last)
                || event.revision < *from
            {
                return Err(format!(
                    "revision {} was told out of order\n{call}",
                    event.revision
                ));
            }
            if !own.entry(event.revision).or_default().insert(event) {
                return Err(format!("{event:?} was told twice\n{call}"));
            }
        }
        for (revision, events) in &own {
            all.entry(*revision).or_insert_with(|| events.clone());
        }
        watches.push((call, *from, own));
    }
    for (call, from, own) in watches {
        let Some((last, _)) = own.last_key_value() else {
            continue;
        };
        if let Some((revision, events)) = all
            .range(from..=*last)
            .find(|(revision, events)| own.get(revision) != Some(events))
        {
            let heard = own.get(revision);
            return Err(format!(
                "revision {revision} is {events:?}, and a watch was told {heard:?}\n{call}"
            ));
        }
    }
    Ok(all)
}

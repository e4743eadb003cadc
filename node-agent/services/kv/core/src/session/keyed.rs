//! The outcomes of requests with an idempotency key.
//!
//! A forgotten key looks like a new one, so its retry would be applied again. The store therefore refuses new keys rather
//! than forget one before [`KEPT_MS_MIN`] has passed.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use crate::{Outcome, Owner, StepResult};

/// How long an outcome is kept whatever the load.
pub(crate) const KEPT_MS_MIN: u64 = 10 * 60 * 1000;
/// How long an outcome is kept while there is room.
pub(crate) const KEPT_MS_MAX: u64 = 24 * 3600 * 1000;
/// The memory of all outcomes, at which no further key is accepted.
const BYTES_MAX: usize = if cfg!(test) { 10 * RECORD_BYTES } else { 16 << 20 };
/// The memory of a record and its index entry. Members must agree on it, so it is no `size_of`.
const RECORD_BYTES: usize = 160;
/// The same for a [`StepResult`].
const STEP_BYTES: usize = 40;

/// The records, oldest first.
#[derive(Debug, Default)]
pub(crate) struct KeyedOutcomes {
    records: VecDeque<KeyedRecord>,
    /// The number of each key's record. The oldest has the number `forgotten`.
    numbers: BTreeMap<(Owner, u64), usize>,
    forgotten: usize,
    bytes: usize,
}

/// Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct KeyedRecord {
    pub(super) owner: Owner,
    /// The digest of the key.
    pub(super) key: u64,
    /// The digest of the operation.
    pub(super) operation: u64,
    pub(super) at_ms: u64,
    pub(super) outcome: Outcome,
}

impl KeyedRecord {
    fn bytes(&self) -> usize {
        let steps: &[StepResult] = match &self.outcome {
            Outcome::Transacted { made, .. } => made,
            _ => &[],
        };
        RECORD_BYTES + steps.len() * STEP_BYTES + self.outcome.bytes_read()
    }
}

impl KeyedOutcomes {
    /// The outcome of a request; `None` if its key is new.
    pub(super) fn get(&self, owner: Owner, key: u64, operation: u64) -> Option<Outcome> {
        let record = &self.records[self.numbers.get(&(owner, key))?.wrapping_sub(self.forgotten)];
        Some(match record.operation == operation {
            true => record.outcome.clone(),
            false => Outcome::KeyReused,
        })
    }

    /// The outcome that an attempt gets instead of being applied.
    pub(super) fn settle(
        &mut self,
        owner: Owner,
        (key, operation): (u64, u64),
        now_ms: u64,
    ) -> Option<Outcome> {
        self.get(owner, key, operation).or_else(|| {
            self.make_room(now_ms);
            self.is_full().then_some(Outcome::KeysFull)
        })
    }

    const fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    fn make_room(&mut self, now_ms: u64) {
        loop {
            let kept_ms = if self.is_full() { KEPT_MS_MIN } else { KEPT_MS_MAX };
            let is_old = |record: &mut KeyedRecord| now_ms.saturating_sub(record.at_ms) > kept_ms;
            let Some(oldest) = self.records.pop_front_if(is_old) else {
                return;
            };
            self.numbers.remove(&(oldest.owner, oldest.key));
            (self.forgotten, self.bytes) = (self.forgotten.wrapping_add(1), self.bytes - oldest.bytes());
        }
    }

    /// Keeps a record. An offline write is merged also if its key is taken or there is no room, and then gets none.
    pub(super) fn insert(&mut self, record: KeyedRecord) {
        let key = (record.owner, record.key);
        if !self.is_full() && !self.numbers.contains_key(&key) {
            self.numbers
                .insert(key, self.forgotten.wrapping_add(self.records.len()));
            self.bytes += record.bytes();
            self.records.push_back(record);
        }
    }

    /// The stored form.
    pub(crate) fn records(&self) -> Vec<KeyedRecord> {
        self.records.iter().cloned().collect()
    }

    /// The inverse of [`KeyedOutcomes::records`].
    pub(crate) fn of(records: Vec<KeyedRecord>) -> Self {
        let mut all = Self::default();
        records.into_iter().for_each(|record| all.insert(record));
        all
    }
}

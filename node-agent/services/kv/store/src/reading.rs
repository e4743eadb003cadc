//! Queries of the state. Nothing here changes it.

use std::ops::Bound;

use replication::NodeId;

use super::{Change, Compacted, Entry, Event, Item, Key, KvState, Outcome, Owner, Step, Transaction, size};

/// Bytes that each key counts against the quota besides its own and those of its value: its place in the map,
/// revision, time and two allocations. Measured with 100,000 empty keys.
const KEY_COST: u64 = 140;
/// Bytes that an entry of a journal counts besides its value.
const ENTRY_COST: u64 = 60;

/// What a key adds to [`KvState::used`].
#[must_use]
pub fn cost(key: &[u8], item: &Item) -> u64 {
    size(key, item) + KEY_COST
}

impl KvState {
    /// The present item of a key.
    #[must_use]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&Item> {
        self.items.get(key.as_ref())
    }

    /// The revision of the last change.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// How many keys there are.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.items.len()
    }

    /// The bytes of all keys and values together.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// How many remembered writes lost a conflict.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    /// Whether the remembered write `number` of `member` lost a conflict. Only the last dropped writes of
    /// each member are known.
    #[must_use]
    pub fn was_dropped(&self, member: NodeId, number: u64) -> bool {
        let last = self.dropped_last.get(&member);
        last.is_some_and(|last| last.contains(&number))
    }

    /// How many servers have logs that callers extract records from.
    #[must_use]
    pub fn log_servers(&self) -> usize {
        self.logs.servers()
    }

    /// How many sessions there are.
    #[must_use]
    pub fn sessions(&self) -> usize {
        self.sessions.count()
    }

    /// The number of the last remembered write of `member` that was merged.
    #[must_use]
    pub fn merged(&self, member: NodeId) -> u64 {
        self.merged.get(&member).copied().unwrap_or_default()
    }

    /// What became of a request of this owner; none when it has not been carried out.
    #[must_use]
    pub fn answer(&self, owner: Owner, session: u64, seq: u64) -> Option<Outcome> {
        self.sessions.answer(owner, session, seq)
    }

    /// The keys that begin with `prefix` and come after `after`, in order.
    pub fn range(&self, prefix: &str, after: Option<&str>) -> impl Iterator<Item = (&Key, &Item)> {
        let begin = match after {
            Some(after) if after >= prefix => Bound::Excluded(after.as_bytes()),
            _ => Bound::Included(prefix.as_bytes()),
        };
        self.items
            .range::<[u8], _>((begin, Bound::Unbounded))
            .take_while(move |(key, _)| key.starts_with(prefix.as_bytes()))
    }

    /// The keys from this one on, in order.
    pub fn range_from(&self, key: &[u8]) -> impl DoubleEndedIterator<Item = (&Key, &Item)> {
        self.items
            .range::<[u8], _>((Bound::Included(key), Bound::Unbounded))
    }

    /// When a key expires, in milliseconds since the Unix epoch; none if it does not.
    #[must_use]
    pub fn ends(&self, key: impl AsRef<[u8]>) -> Option<u64> {
        self.leases.ends(key.as_ref())
    }

    /// When the next key or lease ends, in milliseconds since the Unix epoch; none if nothing ends.
    #[must_use]
    pub fn first_due(&self) -> Option<u64> {
        self.leases.first_due()
    }

    /// How many leases there are.
    #[must_use]
    pub fn leases(&self) -> usize {
        self.leases.count()
    }

    /// The owner of a lease; none when there is no such lease.
    #[must_use]
    pub fn lease_owner(&self, id: u64) -> Option<Owner> {
        self.leases.owner(id)
    }

    /// The ids of all leases.
    #[must_use]
    pub fn lease_ids(&self) -> Vec<u64> {
        self.leases.ids().collect()
    }

    /// When the first lease ends, in milliseconds since the Unix epoch; none when there is none.
    #[must_use]
    pub fn first_lease_end(&self) -> Option<u64> {
        self.leases.first_end()
    }

    /// A lease's TTL in milliseconds, its end in milliseconds since the Unix epoch, and its keys.
    #[must_use]
    pub fn lease(&self, id: u64) -> Option<(u64, u64, Vec<Key>)> {
        let (ttl_ms, ends_ms, keys) = self.leases.get(id)?;
        Some((ttl_ms, ends_ms, keys.cloned().collect()))
    }

    /// Bytes that count against the quota: keys, values and journal entries, with a fixed cost for each of
    /// them.
    #[must_use]
    pub fn used(&self) -> u64 {
        let keys = self.items.len() as u64 * KEY_COST;
        let entries = self.journals.entries() * ENTRY_COST;
        self.bytes + keys + self.journals.bytes() + entries
    }

    /// The changes from revision `from` on, one for each revision; none if `from` lies in the future.
    ///
    /// # Errors
    /// When older changes than are kept are asked for.
    pub fn changes(&self, from: u64) -> Result<impl Iterator<Item = &Event>, Compacted> {
        self.history.since(from)
    }

    /// Whether a client has used etcd's API, so that old revisions can be read; and the bytes that they may count.
    #[must_use]
    pub fn past_bytes_max(&self) -> Option<u64> {
        self.history.past().map(|past| past.bytes_max)
    }

    /// Bytes that the kept changes count. They do not count against the quota.
    #[must_use]
    pub fn past_bytes(&self) -> u64 {
        self.history.bytes()
    }

    /// The oldest revision whose changes can be told with all that etcd's API tells.
    #[must_use]
    pub fn watchable_from(&self) -> u64 {
        self.history.watchable_from()
    }

    /// The revision to which clients of etcd's API have compacted the store; 0 if none has.
    #[must_use]
    pub fn compacted(&self) -> u64 {
        self.history.past().map_or(0, |past| past.compacted)
    }

    /// The oldest revision whose keys can be read.
    #[must_use]
    pub fn readable_from(&self) -> u64 {
        self.history.readable_from()
    }

    /// The entries of a journal with their numbers, from a number on; none when there is no such journal, an
    /// error when older ones than are kept are asked for.
    pub fn journal(
        &self,
        name: &str,
        from: Option<u64>,
    ) -> Option<Result<impl Iterator<Item = (u64, &Entry)>, Compacted>> {
        self.journals.read(name, from)
    }

    /// The number of a journal's last entry; 0 when there is none.
    #[must_use]
    pub fn journal_last(&self, name: &str) -> u64 {
        self.journals.last(name)
    }

    /// The last entries of all journals together, the oldest first: journal, number, entry.
    #[must_use]
    pub fn journal_tail(&self, most: usize) -> Vec<(&str, u64, &Entry)> {
        self.journals.tail(most)
    }

    /// How many journals there are.
    #[must_use]
    pub fn journals(&self) -> usize {
        self.journals.count()
    }

    /// By how many bytes a change would add to [`KvState::used`], at most.
    #[must_use]
    pub fn growth(&self, change: &Change) -> u64 {
        match change {
            Change::Set { key, value }
            | Change::SetFor { key, value, .. }
            | Change::Swap { key, new: value, .. }
            | Change::SwapFor { key, new: value, .. } => self.growth_of(key.as_bytes(), value.as_ref().len()),
            Change::Transact(Transaction { then, otherwise, .. }) => {
                let sum = |steps: &[Step]| steps.iter().map(|one| self.growth_by(one)).sum();
                u64::max(sum(then), sum(otherwise))
            }
            Change::Append { value, .. } => value.as_ref().len() as u64 + ENTRY_COST,
            Change::Txn(txn) => {
                let mut growth = 0;
                txn.puts(&mut |put| {
                    growth += put
                        .value
                        .as_ref()
                        .map_or(0, |value| self.growth_of(&put.key, value.len()));
                });
                growth
            }
            _ => 0,
        }
    }

    fn growth_by(&self, step: &Step) -> u64 {
        match step {
            Step::Set { key, value, .. } => self.growth_of(key.as_bytes(), value.as_ref().len()),
            Step::Delete { .. } | Step::Get { .. } => 0,
        }
    }

    fn growth_of(&self, key: &[u8], value_bytes: usize) -> u64 {
        let before = self.items.get(key).map_or(0, |item| cost(key, item));
        ((key.len() + value_bytes) as u64 + KEY_COST).saturating_sub(before)
    }
}

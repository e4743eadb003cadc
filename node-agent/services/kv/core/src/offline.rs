//! Offline writes: a member or edge cache queues them while it cannot reach a quorum, and merges them later.
//!
//! Each write is merged at most once. Its [`Policy`] decides a conflict with what the quorum wrote in the meantime.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use replication::{LogTime, NodeId};
use serde::{Deserialize, Serialize};

use crate::session::{Admission, Attempt};
use crate::write::WriteOrigin;
use crate::{Blob, Item, KvState, Lifetime, Merged, Outcome, Owner, Value};

/// For each member, how many dropped writes are tracked by sequence number. Older ones are only counted.
const DROPPED_MAX: usize = 1024;

/// A write that a member accepted and queued without a quorum. Stored on disk, so its encoding must stay compatible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfflineWrite {
    /// Sequence number of the write on its member. Each number is merged once.
    pub number: u64,
    /// Session of the original request, if the leader may already have committed that request; otherwise 0.
    pub session: u64,
    /// Sequence number of the original request in that session.
    pub seq: u64,
    /// The key to write.
    pub key: Arc<str>,
    /// The new value; `None` deletes the key.
    pub value: Option<Value>,
    /// Revision of the key as the member last saw it; 0 if the key was absent or an earlier offline write deleted it.
    pub base: u64,
    /// Sequence number of the member's previous write to this key, if that is a put and not yet merged; otherwise 0.
    pub after: u64,
    /// When the member accepted the write, by its own clock, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// How to resolve a conflict with a write that the quorum committed in the meantime.
    pub policy: Policy,
}

impl OfflineWrite {
    /// Makes the write a no-op by giving it a base revision that no key has. Members of every version then treat it as
    /// having lost a conflict, and drop it.
    pub fn void(&mut self) {
        (self.policy, self.base, self.after, self.value) = (Policy::Base, u64::MAX, 0, None);
    }
}

/// How to resolve a conflict between an offline write and a write that the quorum committed in the meantime. A stored
/// format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Policy {
    /// The offline write always wins.
    #[default]
    Arrival,
    /// The offline write is stored only if the key has not changed since the member accepted it.
    Base,
    /// The later write wins, by the members' clocks.
    Latest,
    /// The offline write is stored only if the quorum has no value for the key.
    KeepQuorum,
}

impl Policy {
    /// The policy's name in configuration and responses.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Arrival => "arrival",
            Self::Base => "base",
            Self::Latest => "latest",
            Self::KeepQuorum => "keep-quorum",
        }
    }
}

impl Item {
    /// Whether an offline write of `member` replaces the `current` item under the write's conflict policy.
    #[must_use]
    pub fn yields_to(current: Option<&Self>, member: NodeId, write: &OfflineWrite) -> bool {
        // The member's own previous write is not a conflict.
        let is_own = write.after != 0
            && current.is_some_and(|item| (item.member, item.number) == (member, write.after));
        match write.policy {
            Policy::Arrival => true,
            Policy::Base => is_own || current.map_or(0, |item| item.revision) == write.base,
            Policy::Latest => {
                current.is_none_or(|item| (item.unix_ms, item.member) < (write.unix_ms, member))
            }
            Policy::KeepQuorum => is_own || current.is_none(),
        }
    }
}

/// Which offline writes have been merged, and which of them lost a conflict.
#[derive(Debug, Default)]
pub(crate) struct MergeProgress {
    /// For each member, the sequence number of its last merged write.
    pub(crate) merged: BTreeMap<NodeId, u64>,
    /// Total number of writes that lost a conflict.
    pub(crate) dropped: u64,
    /// For each member, the sequence numbers of its last [`DROPPED_MAX`] dropped writes.
    pub(crate) dropped_last: BTreeMap<NodeId, VecDeque<u64>>,
}

impl MergeProgress {
    /// On an edge cache: records the progress that the upstream group reported.
    pub(crate) fn advance(&mut self, merged: &Merged) {
        let last = self.merged.get(&merged.member).copied().unwrap_or_default();
        for number in merged.dropped.iter().filter(|number| **number > last) {
            self.record_dropped(merged.member, *number);
        }
        self.merged.insert(merged.member, merged.number.max(last));
    }

    fn record_dropped(&mut self, member: NodeId, number: u64) {
        self.dropped += 1;
        let last = self.dropped_last.entry(member).or_default();
        if last.len() == DROPPED_MAX {
            last.pop_front();
        }
        last.push_back(number);
    }
}

impl KvState {
    /// Merges offline writes of `member` in order, and skips those that were merged before.
    pub(crate) fn merge(
        &mut self,
        at: LogTime,
        member: NodeId,
        writes: impl Iterator<Item = (Owner, OfflineWrite)>,
    ) -> Outcome {
        let (mut stored, mut dropped) = (0, Vec::new());
        for (owner, write) in writes {
            let last = self.merges.merged.entry(member).or_default();
            if write.number <= *last {
                continue;
            }
            *last = write.number;
            let (attempt, number) = (Attempt::offline(owner, write.session, write.seq), write.number);
            // The original request may have been committed before the member stopped waiting for it.
            let admission = if write.session == 0 {
                Admission::New
            } else {
                self.sessions.admit(attempt, at.unix_ms)
            };
            let outcome = match admission {
                Admission::Settled(Outcome::Done { .. } | Outcome::Differs { .. }) => {
                    stored += 1;
                    continue;
                }
                Admission::Settled(Outcome::Cancelled) => Outcome::Cancelled,
                _ => self.merge_one(member, write),
            };
            if outcome == Outcome::Cancelled {
                self.merges.record_dropped(member, number);
                dropped.push(number);
            } else {
                stored += 1;
            }
            self.sessions.record(attempt, &outcome, at.unix_ms);
        }
        Outcome::Merged { stored, dropped }
    }

    fn merge_one(&mut self, member: NodeId, write: OfflineWrite) -> Outcome {
        if !Item::yields_to(self.get(&*write.key), member, &write) {
            return Outcome::Cancelled;
        }
        let Some(value) = write.value else {
            return self.apply_delete(&write.key);
        };
        let origin = WriteOrigin {
            unix_ms: write.unix_ms,
            member,
            number: write.number,
        };
        let revision = self.put(
            write.key.into(),
            Blob::new(value),
            Some(Lifetime::Forever),
            origin,
        );
        Outcome::Done { revision }
    }

    /// Sequence number of the last merged offline write of `member`; 0 if there is none.
    #[must_use]
    pub fn merged(&self, member: NodeId) -> u64 {
        self.merges.merged.get(&member).copied().unwrap_or_default()
    }

    /// The merge progress of `member` beyond the sequence number `known`; `None` if no later write was merged.
    #[must_use]
    pub fn merged_after(&self, member: NodeId, known: u64) -> Option<Merged> {
        let number = self.merged(member);
        let dropped = self.merges.dropped_last.get(&member).into_iter().flatten();
        (number > known).then(|| Merged {
            member,
            number,
            dropped: dropped.copied().filter(|number| *number > known).collect(),
        })
    }

    /// Total number of offline writes that lost a conflict.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.merges.dropped
    }
}

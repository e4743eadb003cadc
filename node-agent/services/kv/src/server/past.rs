//! The past: old revisions stay readable from the moment on that a client uses etcd's API.
//!
//! Members of versions that cannot read them would not understand the log any more. So each is asked before.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use replication::{Leadership, NodeId};
use tokio::time::{Instant, sleep_until, timeout};

use super::Context;
use super::batcher::Proposal;
use super::deadline::{Deadline, now, reached};
use crate::peer::{self, Question};
use crate::state::{Change, KvState};

/// The past may take this part of the quota, besides it.
const QUOTA_PART: u64 = 4;
/// A store with a small quota keeps so many bytes of its past all the same.
const BYTES_MIN: u64 = 1 << 20;
/// How long revisions stay readable that no client compacts.
const KEPT_FOR: Duration = Duration::from_secs(3600);
/// How many times a member notes its revision within that time, to know later how old it is.
const NOTES: u32 = 60;
/// How long a member may take to say what it understands.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Why old revisions are not kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NoPast {
    /// The member of this name does not understand it: its version is too old.
    Outdated(String),
    /// No quorum agreed in time.
    Late,
}

/// How much of its past a group keeps if no client compacts it.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(
    not(simulation),
    expect(unreachable_pub, reason = "only the simulation chooses it")
)]
pub struct Retention {
    /// Bytes that old revisions may take.
    pub bytes_max: u64,
    /// How long a revision stays readable after the next one was written.
    pub kept_for: Duration,
}

impl Retention {
    pub(super) fn of_quota(quota_bytes: u64) -> Self {
        Self {
            bytes_max: BYTES_MIN.max(quota_bytes / QUOTA_PART),
            kept_for: KEPT_FOR,
        }
    }
}

fn is_kept(state: &KvState) -> bool {
    state.past_bytes_max().is_some()
}

impl Context {
    /// Whether old revisions are kept, as far as this member knows.
    pub(super) fn is_past_kept(&self) -> bool {
        self.replica.local(is_kept)
    }

    /// Makes sure that old revisions are kept from now on.
    pub(super) async fn keep_past(&self, deadline: Deadline) -> Result<(), NoPast> {
        if self.is_past_kept() {
            return Ok(());
        }
        // Boxed, or every request would carry room for what only the first one does.
        Box::pin(self.begin_past(deadline)).await
    }

    async fn begin_past(&self, deadline: Deadline) -> Result<(), NoPast> {
        while !self.is_past_kept() {
            // Another member may have seen to it already.
            match self.consistent(deadline, is_kept).await {
                None => return Err(NoPast::Late),
                Some(true) => break,
                Some(false) => {}
            }
            if self.all_understand().await? {
                let bytes_max = self.retention.bytes_max;
                let keep = Proposal::own(Change::KeepPast { bytes_max });
                tokio::select! {
                    _ = self.propose(keep) => {}
                    () = reached(deadline.at) => return Err(NoPast::Late),
                }
            } else {
                self.pause(deadline, false).await;
            }
        }
        Ok(())
    }

    /// Whether a majority says that it can keep the past. A member that cannot is an error; one that is away is not: it is
    /// replaced by the version that the others have.
    async fn all_understand(&self) -> Result<bool, NoPast> {
        let asked = self.replica.peers().into_iter().map(|peer| async move {
            let question = peer::encode(&Question::About);
            let answer = async {
                self.replica
                    .ask(peer.id, question)
                    .await?
                    .next()
                    .await
                    .transpose()
            };
            match timeout(ANSWER_WITHIN, answer).await {
                Ok(Ok(Some(_))) => Ok(Some(peer.id)),
                // What members say to a question that they cannot read.
                Ok(Err(error)) if error.0.contains("no question: ") => Err(NoPast::Outdated(peer.name)),
                _ => Ok(None),
            }
        });
        let mut understand: BTreeSet<NodeId> = BTreeSet::from([self.replica.id()]);
        for answer in join_all(asked).await {
            understand.extend(answer?);
        }
        Ok(self.replica.is_quorum(&understand))
    }

    /// While this member leads: forgets revisions that are too old, and keeps to the present quota. Never ends.
    ///
    /// Followers note their revisions, too. Otherwise none would get old in a group whose leader changes often.
    pub(super) async fn forget_old_revisions(&self) {
        let Retention { bytes_max, kept_for } = self.retention;
        let mut leadership = self.replica.leadership();
        let mut noted: VecDeque<(Instant, u64)> = VecDeque::new();
        let (mut old, mut note_at) = (0, now());
        loop {
            let read = |state: &KvState| (state.past_bytes_max(), state.readable_from(), state.revision());
            let (kept, readable_from, revision) = self.replica.local(read);
            if now() >= note_at {
                noted.push_back((now(), revision));
                note_at = now() + kept_for / NOTES;
            }
            while let Some((_, revision)) = noted.pop_front_if(|(at, _)| at.elapsed() > kept_for) {
                old = revision;
            }
            let leads = matches!(*leadership.borrow_and_update(), Leadership::Leader { .. });
            // What is not ordered is tried again at the next look.
            if leads && kept.is_some_and(|kept| kept != bytes_max) {
                self.propose(Proposal::own(Change::KeepPast { bytes_max }))
                    .await
                    .ok();
            }
            if leads && kept.is_some() && old > readable_from {
                self.propose(Proposal::own(Change::Compact { revision: old }))
                    .await
                    .ok();
            }
            tokio::select! {
                Ok(()) = leadership.changed() => {}
                () = sleep_until(note_at) => {}
            }
        }
    }
}

//! The client of the leader, whether that is this member or another one.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use bytes::Bytes;
use front::{Leader, Peers};
use kv_store::{Change, Command, KvState, Outcome, Request};
use replication::{NodeId, ProposeError, ReadError, Replica};
use tokio::sync::watch;
use tokio::time::Instant;

use super::outcomes::Outcomes;
use crate::deadline::{now, reached};
use crate::peer::{self, NotOrdered, Question, Reply};

/// How old a quorum's confirmation of the leader may be when a request that must not get into doubt is handed
/// over. A quorum that is lost within this time leaves the request in doubt all the same.
pub(crate) const CONFIRMED_AGE_MAX: Duration = Duration::from_millis(5);
/// How long to wait for a quorum's confirmation: longer than a lost packet takes, and than most pauses.
const CONFIRM_WAIT: Duration = Duration::from_millis(200);
/// How long `Change::Expire` waits for a new leader to renew the leases. Enough for all but the longest
/// outages.
const CATCH_UP_WAIT: Duration = Duration::from_secs(1);
/// Largest answer that is read from a peer.
const REPLY_BYTES_MAX: usize = 256 << 20;
/// Bytes of large outcomes that the leader sends for one log entry to an older member, which cannot gather them itself.
const SENT_OUTCOMES_BYTES_MAX: usize = 16 << 20;

/// Delay before a request to the leader is retried.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// Why a request has no outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NoOutcome {
    /// Nothing was ordered.
    NotOrdered(NotOrdered),
    /// The request may have been ordered.
    InDoubt,
    /// The request was taken back before it was handed to the leader.
    TakenBack,
    /// The request is still under way, and its caller waits no longer.
    Late,
}

pub(crate) struct LeaderClient {
    pub(crate) replica: Replica<KvState>,
    pub(crate) peers: Peers<KvState>,
    /// The last leader that a quorum confirmed, and when it was asked.
    confirmed: watch::Sender<Option<(NodeId, Instant)>>,
    /// While there are leases: the latest time that an entry ordered here may have, in milliseconds since the
    /// Unix epoch.
    latest_ms: watch::Sender<u64>,

    pub(crate) outcomes: Arc<Outcomes>,
}

impl LeaderClient {
    pub(crate) fn new(replica: Replica<KvState>) -> Self {
        let confirmed = watch::channel(None).0;
        Self {
            peers: Peers::new(replica.clone(), REPLY_BYTES_MAX),
            replica,
            confirmed,
            latest_ms: watch::channel(0).0,

            outcomes: Arc::default(),
        }
    }

    /// The log index up to which this member must have applied the log to read linearizably.
    pub(crate) async fn read_index(&self) -> Result<u64, NotOrdered> {
        match self.peers.leader() {
            Leader::Here => self.index_here(Duration::ZERO).await,
            Leader::There(peer) => match self.ask(peer, peer::encode(&Question::ReadIndex)).await {
                Some(Reply::Index(index)) => Ok(index),
                Some(Reply::NotOrdered(why)) => Err(why),
                _ => Err(NotOrdered::NoLeader { leader: None }),
            },
            Leader::Unknown => Err(NotOrdered::NoLeader { leader: None }),
        }
    }

    /// Orders a command, and returns the outcomes of its requests. With `confirmed`, the caller has just
    /// called [`LeaderClient::confirm`], and another member that is asked confirms its leadership before it orders
    /// anything.
    pub(crate) async fn order(&self, command: Command, confirmed: bool) -> Result<Vec<Outcome>, NoOutcome> {
        match self.peers.leader() {
            Leader::Here => self.order_here(command).await,
            Leader::There(peer) => {
                let asked = now();
                let order = peer::encode_order(&Question::Order { confirmed, command });
                match self.ask(peer, order).await {
                    Some(Reply::Ordered(outcomes)) => {
                        self.confirmed.send_replace(Some((peer, asked)));
                        Ok(outcomes)
                    }
                    Some(Reply::NotOrdered(why)) => Err(NoOutcome::NotOrdered(why)),
                    _ => Err(NoOutcome::InDoubt),
                }
            }
            Leader::Unknown => Err(NoOutcome::NotOrdered(NotOrdered::NoLeader { leader: None })),
        }
    }

    /// Makes sure that a quorum follows the leader, or did at most [`CONFIRMED_AGE_MAX`] ago.
    pub(crate) async fn confirm(&self) -> Result<(), NotOrdered> {
        match self.peers.leader() {
            Leader::Here => self.confirm_here().await,
            Leader::There(peer) => self.confirm_at(peer).await,
            Leader::Unknown => Err(NotOrdered::NoLeader { leader: None }),
        }
    }

    pub(crate) async fn confirm_here(&self) -> Result<(), NotOrdered> {
        if self.replica.is_confirmed(CONFIRMED_AGE_MAX) {
            return Ok(());
        }
        self.index_here(CONFIRMED_AGE_MAX).await.map(drop)
    }

    async fn confirm_at(&self, peer: NodeId) -> Result<(), NotOrdered> {
        let asked = now();
        let known = *self.confirmed.borrow();
        if known.is_some_and(|(id, at)| id == peer && asked - at < CONFIRMED_AGE_MAX) {
            return Ok(());
        }
        let answer = tokio::time::timeout(2 * CONFIRM_WAIT, self.ask(peer, peer::encode(&Question::Confirm)));
        match answer.await {
            Ok(Some(Reply::Index(_))) => {
                self.confirmed.send_replace(Some((peer, asked)));
                Ok(())
            }
            Ok(Some(Reply::NotOrdered(why))) => Err(why),
            _ => Err(NotOrdered::NoLeader { leader: None }),
        }
    }

    pub(crate) async fn index_here(&self, age_max: Duration) -> Result<u64, NotOrdered> {
        let index = self.replica.read_index(age_max, Some(CONFIRM_WAIT)).await;
        index.map_err(|error| match error {
            ReadError::NotLeader { leader } => NotOrdered::NoLeader { leader },
            ReadError::Stopping => NotOrdered::Stopping,
        })
    }

    /// While there are leases, lets the log's time pass up to `latest_ms` and no further. The head of
    /// `leases.rs` says why.
    pub(crate) fn let_time_pass_until(&self, latest_ms: u64) {
        self.latest_ms.send_replace(latest_ms);
    }

    /// The latest time that an entry ordered here may have, in milliseconds since the Unix epoch; no limit
    /// while there are no leases.
    pub(crate) fn time_may_pass_until(&self) -> u64 {
        let latest_ms = *self.latest_ms.borrow();
        self.with_leases_until(latest_ms)
    }

    fn with_leases_until(&self, latest_ms: u64) -> u64 {
        match self.replica.local(KvState::leases) {
            0 => u64::MAX,
            _ => latest_ms,
        }
    }

    /// Waits until the log's time has caught up with the clock, for [`CATCH_UP_WAIT`] at most. Until then,
    /// what ended during an outage is still there.
    async fn time_goes_on(&self) {
        let mut latest = self.latest_ms.subscribe();
        let goes_on = latest.wait_for(|latest| self.with_leases_until(*latest) > self.replica.unix_ms());
        tokio::time::timeout(CATCH_UP_WAIT, goes_on).await.ok();
    }

    /// Orders a command as the leader.
    pub(crate) async fn order_here(&self, command: Command) -> Result<Vec<Outcome>, NoOutcome> {
        let Command::Batch(requests) = &command;
        if requests.iter().any(|request| request.change == Change::Expire) {
            self.time_goes_on().await;
        }
        let latest_ms = self.time_may_pass_until();
        let outcomes = self.replica.propose_until(latest_ms, command).await;
        outcomes.map_err(|error| match error {
            ProposeError::NotLeader { leader } => NoOutcome::NotOrdered(NotOrdered::NoLeader { leader }),
            ProposeError::StorageFull => NoOutcome::NotOrdered(NotOrdered::StorageFull),
            ProposeError::Stopping | ProposeError::OutcomeUnknown => NoOutcome::InDoubt,
        })
    }

    /// Orders a command for a member that does not know [`Outcome::Withheld`], and gathers its reads in that member's place.
    pub(crate) async fn order_for_older_member(&self, command: Command) -> Result<Vec<Outcome>, NoOutcome> {
        let Command::Batch(requests) = &command;
        let bytes_left = Arc::new(AtomicUsize::new(SENT_OUTCOMES_BYTES_MAX));
        let expect = |request: &Request| {
            let expect = || {
                self.outcomes
                    .expect(&self.replica, request.id(), Some(bytes_left.clone()))
            };
            request.change.reads().then(expect)
        };
        let expected: Vec<_> = requests.iter().map(expect).collect();
        let outcomes = self.order_here(command).await?.into_iter().zip(expected);
        let whole = outcomes.map(|(outcome, expected)| match outcome {
            Outcome::Withheld { index, fallback } => expected
                .and_then(|expected| expected.take(index))
                .unwrap_or(*fallback),
            outcome => outcome,
        });
        Ok(whole.collect())
    }

    /// Asks the leader; none if no answer came, or if another member became the leader meanwhile.
    async fn ask(&self, peer: NodeId, question: Bytes) -> Option<Reply> {
        let reply = self.peers.ask_leader(peer, question).await?;
        peer::decode(&reply).ok()
    }

    /// Asks another member; none when no answer came.
    pub(crate) async fn ask_member(&self, peer: NodeId, question: &Question) -> Option<Reply> {
        let reply = self.peers.ask(peer, peer::encode(question)).await?;
        peer::decode(&reply).ok()
    }
}

/// Waits before a retry: for [`RETRY_AFTER`], until the leadership changes, or until `deadline`.
pub(crate) async fn wait_before_retry(replica: &Replica<KvState>, deadline: Option<Instant>) {
    let mut leadership = replica.leadership();
    leadership.mark_unchanged();
    tokio::select! {
        () = tokio::time::sleep(RETRY_AFTER) => {}
        _ = leadership.changed() => {}
        () = reached(deadline) => {}
    }
}

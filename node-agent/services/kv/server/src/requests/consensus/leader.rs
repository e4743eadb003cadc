//! Sends proposals and read-index requests to the leader, whether that is this member or another one.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kv_core::{Change, Command, FORMAT_19, KvState, Outcome, Request};
use net::front::{Leader, Peers};
use parking_lot::Mutex;
use replication::{Leadership, NodeId, ProposeError, ReadError, Replica};
use tokio::sync::watch;
use tokio::time::Instant;

use super::outcomes::OutcomeCollector;
use crate::requests::deadline::{now, reached};
use crate::requests::leases::clock::LeaseClock;
use crate::requests::leases::timers::{LeaseTimers, TimeLeft};
use crate::requests::peer::{self, LeaseQuery, LeaseStatus, NotOrdered, PeerRequest, PeerResponse};

/// How long a member catches up for offline writes, before their sender retries or turns to another member.
const RIGHTS_WAIT_MAX: Duration = Duration::from_secs(5);

/// How recently a quorum must have confirmed the leader for a `confirmed` request to be sent. If the quorum is lost
/// within this window, the request is sent anyway, and its outcome may be unknown.
const CONFIRMED_AGE_MAX: Duration = Duration::from_millis(5);
/// Timeout for a quorum's confirmation. It is longer than a TCP retransmission and than most process pauses.
const CONFIRM_WAIT: Duration = Duration::from_millis(200);
/// How long a `Change::Expire` proposal waits for a new leader to finish renewing all leases. The renewal takes longer
/// only after a very long outage.
const CATCH_UP_WAIT: Duration = Duration::from_secs(1);
/// How long a new leader waits for its predecessor's lease timers. Without them, each lease starts with its full TTL.
const INHERIT_WAIT_MAX: Duration = Duration::from_secs(1);
/// Maximum size of a peer's response.
const REPLY_BYTES_MAX: usize = 256 << 20;

/// Delay before a request to the leader is retried.
const RETRY_AFTER: Duration = Duration::from_millis(20);

/// Why a request has no outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NoOutcome {
    /// The request was not appended to the log.
    NotOrdered(NotOrdered),
    /// The request may have been appended to the log.
    InDoubt,
    /// The request was withdrawn before it was sent to the leader.
    Withdrawn,
    /// The request is still in flight, but its caller has stopped waiting.
    Late,
}

pub(crate) struct LeaderClient {
    pub(crate) replica: Replica<KvState>,
    pub(crate) peers: Peers<KvState>,
    /// The last leader that a quorum confirmed, and when that confirmation was requested.
    confirmed: watch::Sender<Option<(NodeId, Instant)>>,
    /// The latest timestamp that this member may give a log entry while leases exist, in milliseconds since the Unix
    /// epoch. The limit keeps leases from expiring before a new leader has renewed them.
    latest_ms: watch::Sender<u64>,
    /// The timers of leader-timed leases, their clock, and the instant from which its real time counts.
    timers: (Mutex<(LeaseTimers, LeaseClock)>, Instant),
    pub(crate) outcomes: Arc<OutcomeCollector>,
}

impl LeaderClient {
    pub(crate) fn new(replica: Replica<KvState>) -> Self {
        let confirmed = watch::channel(None).0;
        Self {
            peers: Peers::new(replica.clone(), REPLY_BYTES_MAX),
            replica,
            confirmed,
            latest_ms: watch::channel(0).0,
            timers: (Mutex::default(), now()),
            outcomes: Arc::default(),
        }
    }

    /// The log index that this member must have applied for a linearizable read.
    pub(crate) async fn read_index(&self) -> Result<u64, NotOrdered> {
        match self.peers.leader() {
            Leader::Here => self.index_here(Duration::ZERO).await,
            Leader::There(peer) => match self.ask(peer, peer::encode(&PeerRequest::ReadIndex)).await {
                Some(PeerResponse::Index(index)) => Ok(index),
                Some(PeerResponse::NotOrdered(why)) => Err(why),
                _ => Err(NotOrdered::NoLeader { leader: None }),
            },
            Leader::Unknown => Err(NotOrdered::NoLeader { leader: None }),
        }
    }

    /// Waits until this member has all rights that the group has acknowledged. Only those may void an acknowledged write.
    pub(crate) async fn await_rights(&self) -> Result<(), NotOrdered> {
        let (applied, behind) = (
            self.replica.applied_to(self.read_index().await?),
            NotOrdered::NoLeader { leader: None },
        );
        let limit = self.replica.stretch(RIGHTS_WAIT_MAX);
        if tokio::time::timeout(limit, applied).await.is_err() || self.replica.await_rules().await.is_err() {
            return Err(behind);
        }
        Ok(())
    }

    /// Commits a command, and returns the outcomes of its requests. With `confirmed`, the caller has just called
    /// [`LeaderClient::confirm`], and a remote leader confirms its leadership again before it appends the command.
    pub(crate) async fn order(&self, command: Command, confirmed: bool) -> Result<Vec<Outcome>, NoOutcome> {
        match self.peers.leader() {
            Leader::Here => self.order_here(command).await,
            Leader::There(peer) => {
                let asked = now();
                let order = peer::encode_order(&PeerRequest::Order { confirmed, command });
                match self.ask(peer, order).await {
                    Some(PeerResponse::Ordered(outcomes)) => {
                        self.confirmed.send_replace(Some((peer, asked)));
                        Ok(outcomes)
                    }
                    Some(PeerResponse::NotOrdered(why)) => Err(NoOutcome::NotOrdered(why)),
                    _ => Err(NoOutcome::InDoubt),
                }
            }
            Leader::Unknown => Err(NoOutcome::NotOrdered(NotOrdered::NoLeader { leader: None })),
        }
    }

    /// Checks that a quorum has acknowledged the leader within the last [`CONFIRMED_AGE_MAX`].
    pub(crate) async fn confirm(&self) -> Result<(), NotOrdered> {
        match self.peers.leader() {
            Leader::Here => self.confirm_here().await,
            Leader::There(peer) => self.confirm_at(peer).await,
            Leader::Unknown => Err(NotOrdered::NoLeader { leader: None }),
        }
    }

    pub(crate) async fn confirm_here(&self) -> Result<(), NotOrdered> {
        // A confirmation is a round trip old when it arrives, and the next one takes as long.
        if self
            .replica
            .is_confirmed(CONFIRMED_AGE_MAX + 2 * self.replica.round_trip())
        {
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
        let answer = tokio::time::timeout(
            2 * self.replica.stretch(CONFIRM_WAIT),
            self.ask(peer, peer::encode(&PeerRequest::Confirm)),
        );
        match answer.await {
            Ok(Some(PeerResponse::Index(_))) => {
                self.confirmed.send_replace(Some((peer, asked)));
                Ok(())
            }
            Ok(Some(PeerResponse::NotOrdered(why))) => Err(why),
            _ => Err(NotOrdered::NoLeader { leader: None }),
        }
    }

    pub(crate) async fn index_here(&self, age_max: Duration) -> Result<u64, NotOrdered> {
        let index = self
            .replica
            .read_index(age_max, Some(self.replica.stretch(CONFIRM_WAIT)))
            .await;
        index.map_err(|error| match error {
            ReadError::NotLeader { leader } => NotOrdered::NoLeader { leader },
            ReadError::Stopping => NotOrdered::Stopping,
        })
    }

    /// Passes queries about leases to the leader; `None` if none responds.
    pub(crate) async fn query_leases(&self, queries: Vec<LeaseQuery>) -> Option<Vec<LeaseStatus>> {
        match self.peers.leader() {
            Leader::Here => self.query_leases_here(queries).await.ok(),
            Leader::There(peer) => match self
                .ask(peer, peer::encode(&PeerRequest::Leases(queries)))
                .await?
            {
                PeerResponse::Leases(statuses) => Some(statuses),
                _ => None,
            },
            Leader::Unknown => None,
        }
    }

    /// A quorum confirms this leader after the queries have arrived. So any later leader starts its timers after the clients
    /// sent their renewals.
    pub(crate) async fn query_leases_here(
        &self,
        queries: Vec<LeaseQuery>,
    ) -> Result<Vec<LeaseStatus>, NotOrdered> {
        self.replica
            .applied_to(self.index_here(Duration::ZERO).await?)
            .await;
        let statuses = self.with_timers(|timers, state, now| {
            queries
                .into_iter()
                .map(|query| timers.answer(state, query, now))
                .collect()
        });
        statuses.ok_or(NotOrdered::NoLeader { leader: None })
    }

    /// Runs `work` on the current lease timers, with the state and their time; `None` if this member does not lead.
    pub(crate) fn with_timers<T>(
        &self,
        work: impl FnOnce(&mut LeaseTimers, &KvState, u64) -> T,
    ) -> Option<T> {
        let Leadership::Leader { term } = *self.replica.office().borrow() else {
            return None;
        };
        // The state is locked first. Otherwise Raft's thread could wait for the timers while a long entry is applied.
        self.replica.local(|state| {
            let (timers, clock) = &mut *self.timers.0.lock();
            let now = clock.read(self.uptime_ms());
            timers.follow(state, term, now);
            (!timers.is_handed_over()).then(|| work(timers, state, now))
        })
    }

    /// Gives the timers of `term` to the next leader. This member renews no more leases in that term.
    pub(crate) fn hand_timers_over(&self, term: u64) -> TimeLeft {
        let (timers, clock) = &mut *self.timers.0.lock();
        timers.hand_over(term, clock.read(self.uptime_ms()))
    }

    /// Continues the timers of the member that has transferred leadership to this one for `term`, if there is one.
    pub(crate) async fn inherit_timers(&self, term: u64) {
        let fetch = async {
            let (former, its_term) = self.replica.predecessor(term).await?;
            // Only applied leases have a timer.
            self.replica
                .applied_to(self.index_here(Duration::ZERO).await.ok()?)
                .await;
            match self
                .ask_member(former, &PeerRequest::LeaseTimers(its_term))
                .await?
            {
                PeerResponse::LeaseTimers(timers) => Some(timers),
                _ => None,
            }
        };
        let fetched = tokio::time::timeout(self.replica.stretch(INHERIT_WAIT_MAX), fetch).await;
        let fetched = fetched.ok().flatten().unwrap_or_default();
        self.with_timers(|timers, _, now| timers.inherit(term, fetched, now));
    }

    /// Keeps the clock of the lease timers running. Call it regularly while this member leads a quorum.
    pub(crate) fn note_quorum_contact(&self) {
        let (_, clock) = &mut *self.timers.0.lock();
        clock.contact(self.uptime_ms());
    }

    fn uptime_ms(&self) -> u64 {
        u64::try_from(self.timers.1.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Limits the timestamps of new log entries to `latest_ms` while log-timed leases exist. Leases expire by these timestamps,
    /// so the limit keeps them alive until a new leader has renewed them (see `leases/expiry.rs`).
    pub(crate) fn let_time_pass_until(&self, latest_ms: u64) {
        self.latest_ms.send_replace(latest_ms);
    }

    /// The latest timestamp that an entry proposed here may have, in milliseconds since the Unix epoch. There is no
    /// limit without leases.
    pub(crate) fn time_may_pass_until(&self) -> u64 {
        let latest_ms = *self.latest_ms.borrow();
        self.with_leases_until(latest_ms)
    }

    fn with_leases_until(&self, latest_ms: u64) -> u64 {
        match self
            .replica
            .local(|state| state.leases() - state.leader_timed_leases())
        {
            0 => u64::MAX,
            _ => latest_ms,
        }
    }

    /// Waits up to [`CATCH_UP_WAIT`] until the timestamps of new log entries have caught up with the wall clock. Until
    /// then, keys and leases that became due during an outage still exist.
    async fn wait_for_log_time(&self) {
        let mut latest = self.latest_ms.subscribe();
        let caught_up = latest.wait_for(|latest| self.with_leases_until(*latest) > self.replica.unix_ms());
        tokio::time::timeout(CATCH_UP_WAIT, caught_up).await.ok();
    }

    /// Commits a command on the leader itself.
    pub(crate) async fn order_here(
        &self,
        Command::Batch(mut requests): Command,
    ) -> Result<Vec<Outcome>, NoOutcome> {
        // Every request passes here, so in a new group none precedes the rules of this format.
        let begins = self.replica.group_format() >= FORMAT_19 && !self.replica.local(KvState::has_format_19);
        if begins {
            let change = Change::BeginFormat19;
            requests.insert(
                0,
                Request {
                    session: 0,
                    seq: 0,
                    floor: 0,
                    change,
                },
            );
        }
        if requests.iter().any(|request| request.change == Change::Expire) {
            self.wait_for_log_time().await;
        }
        let latest_ms = self.time_may_pass_until();
        let mut outcomes = self
            .replica
            .propose_until(latest_ms, Command::Batch(requests))
            .await;
        if let (Ok(outcomes), true) = (&mut outcomes, begins) {
            outcomes.remove(0);
        }
        if outcomes
            .iter()
            .flatten()
            .any(|outcome| matches!(outcome, Outcome::Leased { .. }))
        {
            // Start the new timers now, and not at the next check.
            self.with_timers(|_, _, _| ());
        }
        outcomes.map_err(|error| match error {
            ProposeError::NotLeader { leader } => NoOutcome::NotOrdered(NotOrdered::NoLeader { leader }),
            ProposeError::StorageFull => NoOutcome::NotOrdered(NotOrdered::StorageFull),
            ProposeError::Stopping | ProposeError::OutcomeUnknown => NoOutcome::InDoubt,
        })
    }

    /// Sends a request to the leader; `None` if no response arrives, or the leader changes meanwhile.
    async fn ask(&self, peer: NodeId, request: Bytes) -> Option<PeerResponse> {
        let reply = self.peers.ask_leader(peer, request).await?;
        peer::decode(&reply).ok()
    }

    /// Sends a request to another member; `None` if no response arrives.
    pub(crate) async fn ask_member(&self, peer: NodeId, request: &PeerRequest) -> Option<PeerResponse> {
        let reply = self.peers.ask(peer, peer::encode(request)).await?;
        peer::decode(&reply).ok()
    }
}

/// Waits before a retry: for [`RETRY_AFTER`], until the leadership changes, or until `deadline`.
pub(crate) async fn wait_before_retry(replica: &Replica<KvState>, deadline: Option<Instant>) {
    let mut leadership = replica.office();
    leadership.mark_unchanged();
    tokio::select! {
        () = tokio::time::sleep(RETRY_AFTER) => {}
        _ = leadership.changed() => {}
        () = reached(deadline) => {}
    }
}

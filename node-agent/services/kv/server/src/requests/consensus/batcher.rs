//! Batches proposals: those that queue up while earlier log entries are in flight are sent to the leader as one entry.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use kv_core::{Caller, Change, Command, OfflineWrite, Outcome, Owner, Request};
use net::front::PerThread;
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::TaskTracker;

use super::leader::{LeaderClient, NoOutcome};
use super::sequence::SequenceTracker;
use crate::requests::deadline::{Deadline, reached};

/// Maximum number of queued proposals. Further callers wait.
const QUEUE_MAX: usize = 4096;
/// Maximum number of requests in one log entry.
const BATCH_REQUESTS_MAX: usize = 1024;
/// A log entry takes no more requests once its keys and values reach this size.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Maximum number of a thread's log entries in flight. With more, each entry would hold fewer requests, and every entry has a
/// fixed cost.
const IN_FLIGHT_MAX: usize = 3;

/// A request for the leader, with the channel for its outcome.
pub(crate) struct Proposal {
    session: u64,
    seq: u64,
    /// The lowest sequence number whose response the client still awaits; `None` for a request in this member's
    /// session.
    floor: Option<u64>,
    owner: Owner,
    change: Change,
    /// Whether a quorum must confirm the leader before the request is sent. If the quorum is lost, the request is then
    /// never sent, and the client gets a definite timeout instead of an unknown outcome.
    confirmed: bool,
    is_taken: Arc<AtomicBool>,
    outcome: oneshot::Sender<Result<Outcome, NoOutcome>>,
}

/// The caller's end of a [`Proposal`]. Dropping it withdraws the request if it is still queued.
pub(crate) struct PendingRequest {
    is_taken: Arc<AtomicBool>,
    outcome: oneshot::Receiver<Result<Outcome, NoOutcome>>,
}

impl Proposal {
    /// Creates a proposal with a request ID. `floor` is `None` for a request in this member's session.
    pub(crate) fn numbered(
        (session, seq): (u64, u64),
        floor: Option<u64>,
        owner: Owner,
        change: Change,
        confirmed: bool,
    ) -> (Self, PendingRequest) {
        let is_taken = Arc::new(AtomicBool::new(false));
        let (sender, outcome) = oneshot::channel();
        let proposal = Self {
            session,
            seq,
            floor,
            owner,
            change,
            confirmed,
            is_taken: is_taken.clone(),
            outcome: sender,
        };
        (proposal, PendingRequest { is_taken, outcome })
    }
}

impl PendingRequest {
    /// Waits for the outcome of the request.
    async fn outcome(&mut self) -> Result<Outcome, NoOutcome> {
        (&mut self.outcome).await.unwrap_or(Err(NoOutcome::InDoubt))
    }

    /// Waits for the outcome until the deadline, then withdraws the request. If it has already been sent to the leader,
    /// waits until `deadline.unknown_at` instead.
    pub(crate) async fn outcome_by(&mut self, deadline: Deadline) -> Result<Outcome, NoOutcome> {
        if !deadline.is_over() {
            tokio::select! {
                biased;
                outcome = self.outcome() => return outcome,
                () = reached(deadline.at) => {}
            }
            if !self.is_taken.swap(true, Ordering::AcqRel) {
                return Err(NoOutcome::Withdrawn);
            }
        }
        tokio::select! {
            biased;
            outcome = self.outcome() => outcome,
            () = reached(deadline.unknown_at) => Err(NoOutcome::Late),
        }
    }
}

/// The handle of the batcher's tasks, one for each thread, which run until all clones are dropped.
#[derive(Clone)]
pub(crate) struct Batcher(Arc<PerThread<mpsc::Sender<Proposal>>>);

impl Batcher {
    pub(crate) fn start(
        leader: Arc<LeaderClient>,
        numbers: Arc<SequenceTracker>,
        tasks: &TaskTracker,
    ) -> Self {
        let tasks = tasks.clone();
        Self(Arc::new(PerThread::new(move || {
            let (sender, proposals) = mpsc::channel(QUEUE_MAX);
            let queue = ProposalQueue {
                proposals,
                next: None,
            };
            tasks.spawn(run(queue, leader.clone(), numbers.clone()));
            sender
        })))
    }

    /// Queues a proposal; waits while the queue is full.
    pub(crate) async fn enqueue(&self, proposal: Proposal) {
        // Sending fails only at shutdown. The caller then gets no outcome.
        self.0.get().send(proposal).await.ok();
    }

    /// Proposes a request once, and waits for its outcome without a timeout.
    pub(crate) async fn propose(
        &self,
        (proposal, mut pending): (Proposal, PendingRequest),
    ) -> Result<Outcome, NoOutcome> {
        self.enqueue(proposal).await;
        pending.outcome().await
    }

    /// Proposes a change of this member itself. It has no request ID, so it is applied each time it is committed.
    pub(crate) async fn propose_internal(&self, change: Change) -> Result<Outcome, NoOutcome> {
        self.propose(Proposal::numbered((0, 0), None, Owner::NONE, change, false))
            .await
    }
}

async fn run(mut queue: ProposalQueue, leader: Arc<LeaderClient>, numbers: Arc<SequenceTracker>) {
    let mut in_flight = FuturesUnordered::new();
    loop {
        tokio::select! {
            // Poll the batches in flight first, so that a new one is sent before the next is collected.
            biased;
            Some(_) = in_flight.next() => {}
            batch = queue.next_batch(), if in_flight.len() < IN_FLIGHT_MAX => match batch {
                Some(batch) if batch.requests.is_empty() => {}
                // A panic fails only this batch, not the batcher. Its callers see an unknown outcome.
                Some(batch) => {
                    in_flight.push(AssertUnwindSafe(batch.send(&leader, numbers.floor())).catch_unwind());
                }
                None => break,
            },
        }
    }
    while in_flight.next().await.is_some() {}
}

/// The queued proposals.
struct ProposalQueue {
    proposals: mpsc::Receiver<Proposal>,
    /// A proposal that did not fit into the previous batch.
    next: Option<Proposal>,
}

impl ProposalQueue {
    /// Waits for a proposal, and batches it with those queued behind it; `None` once all senders are dropped.
    /// Cancel-safe.
    async fn next_batch(&mut self) -> Option<ProposalBatch> {
        let first = match self.next.take() {
            Some(proposal) => proposal,
            None => self.proposals.recv().await?,
        };
        let mut batch = ProposalBatch::default();
        batch.add(first);
        while batch.has_room() {
            match self.proposals.try_recv() {
                // Requests with and without `confirmed` go into separate entries: unconfirmed ones may wait for a long
                // time, and must not block the others.
                Ok(proposal) if proposal.confirmed != batch.confirmed => {
                    self.next = Some(proposal);
                    break;
                }
                Ok(proposal) => batch.add(proposal),
                Err(_) => break,
            }
        }
        Some(batch)
    }
}

/// The requests of one log entry.
#[derive(Default)]
struct ProposalBatch {
    requests: Vec<Request>,
    /// For each request, whether it is in this member's own session. For those requests, `send` fills in `floor`, the
    /// lowest sequence number that is still pending.
    own: Vec<bool>,
    outcomes: Vec<oneshot::Sender<Result<Outcome, NoOutcome>>>,
    bytes: usize,
    confirmed: bool,
}

impl ProposalBatch {
    fn has_room(&self) -> bool {
        self.requests.len() < BATCH_REQUESTS_MAX && self.bytes < BATCH_BYTES_MAX
    }

    /// Adds a request, unless it was withdrawn or its client has disconnected.
    fn add(&mut self, proposal: Proposal) {
        if self.requests.is_empty() {
            self.confirmed = proposal.confirmed;
        }
        if proposal.is_taken.swap(true, Ordering::AcqRel) || proposal.outcome.is_closed() {
            return;
        }
        self.bytes += size(&proposal.change);
        self.own.push(proposal.floor.is_none());
        let caller = Caller {
            owner: proposal.owner,
            has_numbered: proposal.floor.is_some(),
        };
        self.requests.push(Request {
            session: proposal.session,
            seq: proposal.seq,
            floor: proposal.floor.unwrap_or_default(),
            change: proposal.change.asked_by(caller),
        });
        self.outcomes.push(proposal.outcome);
    }

    /// Drops the requests whose clients have disconnected, so that they are not applied.
    fn drop_abandoned(&mut self) {
        let is_awaited: Vec<bool> = self.outcomes.iter().map(|outcome| !outcome.is_closed()).collect();
        let mut awaited = is_awaited.iter();
        self.requests.retain(|_| awaited.next() == Some(&true));
        let mut awaited = is_awaited.iter();
        self.outcomes.retain(|_| awaited.next() == Some(&true));
    }

    /// Proposes the requests to the leader, and sends each caller its outcome.
    async fn send(mut self, leader: &LeaderClient, (session, floor): (u64, u64)) {
        for (request, own) in self.requests.iter_mut().zip(&self.own) {
            if *own && request.session == session {
                request.floor = floor;
            }
        }
        let is_led = match self.confirmed {
            true => leader.confirm().await.map_err(NoOutcome::NotOrdered),
            false => Ok(()),
        };
        // Clients may have timed out during the confirmation.
        self.drop_abandoned();
        let ordered = match is_led {
            Ok(()) if self.requests.is_empty() => return,
            Ok(()) => leader.order(Command::Batch(self.requests), self.confirmed).await,
            Err(reason) => Err(reason),
        };
        match ordered {
            Ok(outcomes) => {
                for (caller, outcome) in self.outcomes.into_iter().zip(outcomes) {
                    // Fails if the client has disconnected.
                    caller.send(Ok(outcome)).ok();
                }
            }
            Err(reason) => {
                for caller in self.outcomes {
                    caller.send(Err(reason.clone())).ok();
                }
            }
        }
    }
}

/// The total size of a change's keys and values, in bytes.
pub(crate) fn size(change: &Change) -> usize {
    match change {
        Change::Set { key, value } => key.len() + value.as_ref().len(),
        Change::Delete { key } => key.len(),
        Change::Swap { key, old, new } => key.len() + old.as_ref().len() + new.as_ref().len(),
        Change::SetFor { key, value, .. } => key.len() + value.as_ref().len(),
        Change::SwapFor { key, old, new, .. } => key.len() + old.as_ref().len() + new.as_ref().len(),
        Change::Append { journal, value } => journal.len() + value.as_ref().len(),
        Change::RemoveJournal { journal: name } | Change::ExtractAt { server: name, .. } => name.len(),
        Change::Transact(transaction) => transaction.bytes(),
        Change::Txn(txn) => txn.bytes(),
        Change::Open { .. } | Change::OpenAbove { .. }
        | Change::Cancel
        | Change::Grant { .. }
        | Change::KeepAlive { .. }
        | Change::Revoke { .. }
        | Change::Expire
        | Change::KeepPast { .. }
        | Change::KeepDeleted
        | Change::BeginFormat19
        | Change::GrantAs { .. }
        | Change::Compact { .. }
        | Change::OpenLease(_)
        | Change::ExpireLeases(_)
        | Change::Trim { .. }
        | Change::RaiseAlarm(_)
        | Change::DisarmAlarm(_)
        // An edge cache proposes `Mirror` changes directly, so they never pass through the batcher.
        | Change::Mirror(_) => 0,
        Change::Merge { remembered, .. } => remembered.iter().map(size_of_one).sum(),
        Change::MergeFor { remembered, .. } => remembered.iter().map(|(_, one)| size_of_one(one)).sum(),
        Change::By { change, .. } => size(change),
        Change::AsUser { user, change, .. } | Change::AsLeaseUser { user, change, .. } => user.len() + size(change),
        Change::Auth(change) => postcard::experimental::serialized_size(change).unwrap_or_default(),
        Change::Guarded { writable, change } => size(change) + writable.iter().map(|prefix| prefix.len()).sum::<usize>(),
        Change::Extract { server, digests } => server.len() + digests.as_ref().len(),
    }
}

fn size_of_one(one: &OfflineWrite) -> usize {
    one.key.len() + one.value.as_ref().map_or(0, |value| value.as_ref().len())
}

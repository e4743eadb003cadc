//! Renewals of leader-timed leases, and queries of their remaining TTL. Members pass them to the leader in batches, and no
//! disk is involved.

use std::sync::Arc;

use futures::{StreamExt as _, stream};
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::TaskTracker;

use crate::requests::RequestError;
use crate::requests::consensus::leader::{LeaderClient, wait_before_retry};
use crate::requests::deadline::{Deadline, reached};
use crate::requests::peer::{LeaseQuery, LeaseStatus};

/// Maximum number of queued queries, and of queries in one batch. Further callers wait.
const QUEUE_MAX: usize = 4096;
/// Maximum number of batches in flight.
const IN_FLIGHT_MAX: usize = 2;

type Waiting = (LeaseQuery, oneshot::Sender<LeaseStatus>);

/// The handle of the task that sends the batches. It runs until all clones are dropped.
#[derive(Clone)]
pub(crate) struct Renewals {
    leader: Arc<LeaderClient>,
    queue: mpsc::Sender<Waiting>,
}

impl Renewals {
    pub(crate) fn start(leader: Arc<LeaderClient>, tasks: &TaskTracker) -> Self {
        let (queue, receiver) = mpsc::channel(QUEUE_MAX);
        let batches = stream::unfold(receiver, async |mut receiver| {
            let mut batch = Vec::new();
            (receiver.recv_many(&mut batch, QUEUE_MAX).await > 0).then_some((batch, receiver))
        });
        let sender = leader.clone();
        tasks.spawn(batches.for_each_concurrent(IN_FLIGHT_MAX, move |batch| send(sender.clone(), batch)));
        Self { leader, queue }
    }

    /// Asks the leader until it responds. Never returns [`LeaseStatus::Expiring`] for a renewal: that expiry may yet be lost
    /// in a failover, so the client is told only once it is committed.
    pub(crate) async fn ask(
        &self,
        query: LeaseQuery,
        deadline: Deadline,
    ) -> Result<LeaseStatus, RequestError> {
        let asking = async {
            loop {
                let (sender, status) = oneshot::channel();
                // Fails only at shutdown.
                self.queue.send((query, sender)).await.ok();
                match status.await {
                    Ok(status) if !(query.renews && status == LeaseStatus::Expiring) => return status,
                    _ => wait_before_retry(&self.leader.replica, None).await,
                }
            }
        };
        tokio::select! {
            biased;
            status = asking => Ok(status),
            () = reached(deadline.at) => Err(RequestError::Timeout),
        }
    }
}

/// Sends one batch. Only its callers' deadlines and a change of leader end the wait for the response.
async fn send(leader: Arc<LeaderClient>, mut batch: Vec<Waiting>) {
    batch.retain(|(_, caller)| !caller.is_closed());
    let queries = batch.iter().map(|(query, _)| *query).collect();
    let abandoned = async {
        for (_, caller) in &mut batch {
            caller.closed().await;
        }
    };
    let statuses = tokio::select! {
        biased;
        statuses = leader.query_leases(queries) => statuses,
        () = abandoned => None,
    };
    for ((_, caller), status) in batch.into_iter().zip(statuses.unwrap_or_default()) {
        // Fails if the caller has stopped waiting.
        caller.send(status).ok();
    }
}

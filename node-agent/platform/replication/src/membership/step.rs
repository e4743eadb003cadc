//! Runs membership changes one at a time, and waits until they are committed.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::LinearizerOption;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::error::{ClientWriteError, RaftError};
use tokio::time::timeout;

use crate::contract::errors::MembershipError;
use crate::member::Member;
use crate::raft::running::Running;
use crate::storage::types::TypeConfig;

/// Timeout of a membership change. If no quorum commits it by then, its outcome is reported as unknown.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout of a call that waits for no flush. A new connection and its call take four round trips.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of a call that changes the membership. It outlasts the callee's own timeouts, because a retried join removes
/// the node id of the previous attempt. Keep-alive pings end a call to a dead member sooner.
pub(crate) const CHANGE_TIMEOUT: Duration = STEP_TIMEOUT.saturating_mul(5);

pub(crate) type Metrics = openraft::RaftMetrics<TypeConfig>;

pub(crate) type Step<T> = Result<T, MembershipError>;

/// Runs a membership change in its own task, so that it completes even if the caller is cancelled. Changes run one at a
/// time; a caller that is cancelled while it waits for the lock has started nothing.
pub(crate) async fn take<T, F>(member: &Arc<Member>, step: impl FnOnce(Arc<Member>) -> F) -> Step<T>
where
    T: Send + 'static,
    F: Future<Output = Step<T>> + Send + 'static,
{
    let turn = member.step.clone().lock_owned().await;
    let (step, stop) = (step(member.clone()), member.stop.clone());
    let task = member.tasks.spawn(async move {
        let _turn = turn;
        let taken = stop.run_until_cancelled_owned(step).await;
        taken.unwrap_or(Err(MembershipError::Stopping))
    });
    let broke = |error| MembershipError::Invalid(format!("the membership change was aborted: {error}"));
    task.await.unwrap_or_else(|error| Err(broke(error)))
}

pub(crate) fn running(member: &Member) -> Step<&Running> {
    member.running().ok_or(MembershipError::NotLeader {
        leader_admin_address: None,
    })
}

/// Waits until a change is committed, for [`STEP_TIMEOUT`] at most, and converts its errors.
pub(crate) async fn committed<T>(
    member: &Member,
    change: impl Future<Output = Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>>,
) -> Step<T> {
    // A change takes effect when it is appended, so a leader without a quorum must not append one.
    let running = running(member)?;
    let confirm =
        LinearizerOption::new(Some(Duration::ZERO), true).with_wait_timeout(running.delays.contact_timeout());
    let confirmed = timeout(STEP_TIMEOUT, running.raft.get_read_linearizer(confirm)).await;
    if let Err(_) | Ok(Err(RaftError::APIError(_))) = confirmed {
        return Err(not_leader(&running.raft.metrics().borrow_watched()));
    }
    match timeout(STEP_TIMEOUT, change).await {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
            Err(MembershipError::NotLeader {
                leader_admin_address: forward.leader_node.map(|node| node.admin_address),
            })
        }
        Ok(Err(RaftError::Fatal(_))) if member.stop.is_cancelled() => Err(MembershipError::Stopping),
        Ok(Err(error)) => Err(MembershipError::Invalid(error.to_string())),
        Err(_) => Err(MembershipError::Timeout(format!(
            "the change was not committed within {} s but may still take effect: check the member list before you retry",
            STEP_TIMEOUT.as_secs()
        ))),
    }
}

pub(crate) fn not_leader(metrics: &Metrics) -> MembershipError {
    let leader = metrics.current_leader.filter(|leader| *leader != metrics.id);
    let node = leader.and_then(|leader| metrics.membership_config.membership().get_node(&leader).cloned());
    MembershipError::NotLeader {
        leader_admin_address: node.map(|node| node.admin_address),
    }
}

pub(crate) fn invalid(error: &std::io::Error) -> MembershipError {
    MembershipError::Invalid(error.to_string())
}

//! Finishes changes of the voters that a former leader left half done.
//!
//! Raft changes the voters with two log entries. From the first one on, every decision needs a majority of
//! the former voters and a majority of the new ones; the second entry ends that. When the leader dies in
//! between, nobody proposes the second entry: the group shows its new voters, but can stand still when only
//! one of the former ones is lost. So each leader finishes the change that it finds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{ChangeMembers, ServerState};
use tokio::time::sleep;
use tracing::info;

use crate::contract::errors::MembershipError;
use crate::member::Member;
use crate::membership::step::{Metrics, committed, take};
use crate::raft::running::Running;

/// Pause after a failed attempt: a new leader has to commit an entry of its own first, and a quorum
/// may be lost.
const AGAIN_AFTER: Duration = Duration::from_millis(200);

/// Finishes half-done changes of the voters whenever this member leads. Returns when Raft ends.
pub(crate) async fn finish_changes(member: Arc<Member>, running: Running) {
    let mut metrics = running.raft.metrics();
    loop {
        let found = is_unfinished(&metrics.borrow_and_update());
        if found && finish(&member, running.clone()).await.is_err() {
            sleep(AGAIN_AFTER).await;
        } else if metrics.changed().await.is_err() {
            return;
        }
    }
}

fn is_unfinished(metrics: &Metrics) -> bool {
    metrics.state == ServerState::Leader
        && metrics.membership_config.membership().get_joint_config().len() > 1
}

async fn finish(member: &Arc<Member>, running: Running) -> Result<(), MembershipError> {
    take(member, |member| async move {
        // The change may have belonged to a step that was still running, and be finished by now.
        let left = is_unfinished(&running.raft.metrics().borrow_watched());
        if left {
            info!("finishing a change of the voters");
            let change = ChangeMembers::AddVoterIds(BTreeSet::new());
            committed(&member, running.raft.change_membership(change, false)).await?;
        }
        Ok(())
    })
    .await
}

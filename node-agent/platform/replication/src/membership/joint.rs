//! Completes a joint consensus that a previous leader left unfinished.
//!
//! Raft changes the voters with two log entries. Between them, every decision needs a majority of both the old and the
//! new voters. If the leader dies in between, the second entry is never proposed: the group reports its new voters, but
//! losing a single old voter can stall it. So each leader completes any change that it finds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::metrics::RaftServerMetrics;
use openraft::{ChangeMembers, ServerState};
use tokio::time::sleep;
use tracing::info;

use crate::contract::errors::MembershipError;
use crate::member::Member;
use crate::membership::step::{committed, take};
use crate::raft::running::Running;
use crate::storage::types::TypeConfig;

/// The delay before retrying to complete a membership change. An attempt fails until a new leader has committed an
/// entry of its own term, or while there is no quorum.
const AGAIN_AFTER: Duration = Duration::from_millis(200);

/// Completes any unfinished change of voters (joint consensus) whenever this member is the leader. Returns when Raft
/// shuts down.
pub(crate) async fn finish_changes(member: Arc<Member>, running: Running) {
    let mut metrics = running.raft.server_metrics();
    loop {
        let found = is_unfinished(&metrics.borrow_and_update());
        if found && finish(&member, running.clone()).await.is_err() {
            sleep(AGAIN_AFTER).await;
        } else if metrics.changed().await.is_err() {
            return;
        }
    }
}

fn is_unfinished(metrics: &RaftServerMetrics<TypeConfig>) -> bool {
    metrics.state == ServerState::Leader
        && metrics.membership_config.membership().get_joint_config().len() > 1
}

async fn finish(member: &Arc<Member>, running: Running) -> Result<(), MembershipError> {
    take(member, |member| async move {
        // Check again: the change may have been merely in progress, and have completed by now.
        let left = is_unfinished(&running.raft.server_metrics().borrow_watched());
        if left {
            info!("completing an unfinished membership change");
            let change = ChangeMembers::AddVoterIds(BTreeSet::new());
            committed(&member, running.raft.change_membership(change, false)).await?;
        }
        Ok(())
    })
    .await
}

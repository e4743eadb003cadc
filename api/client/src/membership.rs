//! Higher-level membership operations: executing a step of the membership planner, and waiting for a disaster recovery
//! to finish.

use std::time::Duration;

use anyhow::bail;
use operator_api::MemberStatus;
use operator_api::admin::{AddLearner, Initialize, MemberRef};
use operator_api::membership::{Offer, Step, recovery};
use tokio::time::{Instant, sleep};

use crate::{AdminClient, ClientError};

impl AdminClient {
    /// Executes a membership step by sending its request. Call it on the client for the member that [`Step::recipient`]
    /// names. A step without a recipient sends nothing. Only [`Step::Initialize`] uses `group_id`.
    ///
    /// After [`Step::AddLearner`], returns the identity that the leader allocated for the new member.
    pub async fn execute(&self, step: &Step, group_id: &str) -> Result<Option<Offer>, ClientError> {
        let node = |id: &u64| MemberRef { node_id: Some(*id) };
        match step {
            &Step::Initialize { members, .. } => {
                let group_id = group_id.to_owned();
                self.initialize(&Initialize { group_id, members }).await?;
            }
            Step::AddLearner { member, .. } => {
                let body = AddLearner {
                    name: member.name.clone(),
                    peer_address: member.peer_address.clone(),
                    admin_address: member.admin_address.clone(),
                };
                let identity = self.add_learner(&body).await?;
                return Ok(Some(Offer {
                    member: body.name,
                    identity,
                }));
            }
            Step::Join { identity, .. } => self.join(identity).await?,
            Step::Promote { node_id, .. } => self.promote(&node(node_id)).await?,
            Step::Remove { node_id, .. } => self.remove(&node(node_id)).await?,
            Step::Transfer { to, .. } => self.transfer(&node(to)).await?,
            Step::Wait { .. }
            | Step::Stuck { .. }
            | Step::RecordInitialized { .. }
            | Step::Reset { .. }
            | Step::Retire { .. }
            | Step::Done => {}
        }
        Ok(None)
    }

    /// After [`Self::recover`], polls the member until it is the leader of a new group, and returns that group's UUID.
    /// `survivor` is the member's status from before the recovery.
    pub async fn wait_for_recovery(
        &self,
        survivor: &MemberStatus,
        poll_interval: Duration,
    ) -> anyhow::Result<String> {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        while Instant::now() < deadline {
            // The member restarts during the recovery, so errors are expected.
            if let Ok(status) = self.status().await
                && status.name == survivor.name
            {
                match recovery::outcome(survivor, &status) {
                    Some(Ok(group)) => return Ok(group.to_owned()),
                    Some(Err(alarm)) => bail!("{}: {alarm}", survivor.name),
                    None => {}
                }
            }
            sleep(poll_interval).await;
        }
        bail!(
            "{} is not the leader of a new group after {} s: check its log. An interrupted recovery resumes when the \
             member restarts",
            survivor.name,
            RECOVERY_TIMEOUT.as_secs()
        )
    }
}

/// Timeout for a disaster recovery, in which the surviving member reads its state twice and writes it once. Enough for
/// the largest store on a slow disk.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(600);

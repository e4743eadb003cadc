//! Automatically removes members that stay unreachable, if that is enabled.

use std::time::Duration;

use replication::{MemberInfo, Node, NodeStatus};
use tokio::time::sleep;

/// While this member leads, removes members that have been unreachable for `after`. The time restarts with each new
/// leader.
pub(super) async fn follow(node: Node, after: Duration) {
    let mut refused = String::new();
    loop {
        sleep((after / 10).min(LOOK_PAUSE)).await;
        let status = node.status();
        let Some(gone) = gone(&status, after) else {
            continue;
        };
        let (member, seconds) = (&gone.name, after.as_secs());
        match node.remove(gone.id).await {
            Ok(()) => tracing::warn!(
                member,
                seconds,
                "removed a member that was unreachable for removeAfterSeconds"
            ),
            Err(error) => {
                let why = error.to_string();
                if why != refused {
                    tracing::warn!(
                        member,
                        why,
                        "cannot remove an unreachable member yet; retrying later"
                    );
                    refused = why;
                }
            }
        }
    }
}

/// Finds a member that the leader has been unable to reach for `after`.
fn gone(status: &NodeStatus, after: Duration) -> Option<&MemberInfo> {
    let is_gone = |member: &&MemberInfo| member.away.as_ref().is_some_and(|away| away.lasts >= after);
    status.members.iter().find(is_gone).filter(|_| status.serving)
}

/// Longest polling interval.
const LOOK_PAUSE: Duration = Duration::from_secs(60);

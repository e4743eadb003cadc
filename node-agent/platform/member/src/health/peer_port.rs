//! Finds a firewall in front of this member's peer port. A leader behind one keeps its lease, because it opens the
//! connections for heartbeats, but followers can neither fetch files from it nor forward requests to it.

use std::time::Duration;

use operator_api::verdict::MemberReport;
use replication::Node;
use tokio::time::Instant;

/// The others' reports on a member that has just started are outdated for about a second.
const BLOCKED_AFTER: Duration = Duration::from_secs(2);

const HEALTH_PART: &str = "peer port";

/// Makes the member ineligible while it exchanges reports with too few voters.
#[derive(Debug, Default)]
pub(super) struct PeerPort {
    blocked_since: Option<Instant>,
}

impl PeerPort {
    pub(super) fn update(&mut self, own: &MemberReport, others: &[MemberReport], node: &Node) {
        let health = node.health();
        // A new pod's address reaches the others' DNS caches late, which is no fault.
        let is_blocked = !own.is_pod && is_blocked(own, others);
        self.blocked_since = is_blocked.then(|| self.blocked_since.unwrap_or_else(Instant::now));
        match self
            .blocked_since
            .filter(|since| since.elapsed() >= node.stretch(BLOCKED_AFTER))
        {
            Some(_) => health.avoid_leading(
                HEALTH_PART,
                "it cannot exchange reports with most members: open the peer port in the firewall, and check the MTU",
            ),
            None => health.well(HEALTH_PART),
        }
    }
}

/// Whether the voters that exchange reports with this member are no quorum, although others run: they report, or one of
/// them leads.
fn is_blocked(own: &MemberReport, others: &[MemberReport]) -> bool {
    let voters = || own.members.iter().filter(|member| member.voter);
    let reports = others
        .iter()
        .filter(|other| voters().any(|voter| Some(voter.node_id) == other.node_id));
    let missing = reports.filter(|other| {
        let mut seen = other.members.iter();
        seen.any(|seen| Some(seen.node_id) == own.node_id && seen.unreachable.is_some())
    });
    let (missing, silent) = (
        missing.count(),
        voters().filter(|voter| voter.unreachable.is_some()).count(),
    );
    let is_follower = own.leader_id.is_some() && !own.leads;
    (missing > 0 || is_follower) && voters().count().saturating_sub(missing + silent) <= voters().count() / 2
}

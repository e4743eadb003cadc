//! Recovery advice for condition messages: which commands to run when members' disks or nodes are gone. The operator
//! never runs these commands itself, because only the administrator knows that a disk will not come back. Pure.

use operator_api::membership::recovery::{Quorum, quorum};

use super::Observed;
use crate::validate::Validated;

/// Recovery advice for the administrator if too few reachable members have data to elect a leader; otherwise `None`.
pub(crate) fn lost_quorum(group: &Validated, observed: &Observed) -> Option<String> {
    match quorum(observed.answers.values().flatten()) {
        Quorum::Missing(outage) if !outage.has_majority() => Some(outage.advice(&command(group, "recover"))),
        _ => None,
    }
}

/// Advice on a member that is unreachable or whose pod has no node, as a suffix for a message. It suggests no replacement
/// for an unbound claim, or while the group has no leader, because a recovery may then need the member's volume.
pub(crate) fn lost_node(group: &Validated, observed: &Observed, member: &str) -> String {
    if let Some(unbound) = observed
        .volumes
        .get(member)
        .filter(|volume| volume.capacity.is_none())
    {
        let class = unbound.class.as_deref().unwrap_or("none");
        let claim = group.names.volume_claim_of(member);
        return format!(
            "; its claim {claim} has no volume yet: check its events, and its storage class ({class})"
        );
    } else if observed.leader().is_none() {
        return String::new();
    }
    let replace = command(group, "replace");
    let or_wait = group
        .replace_lost_after_seconds
        .map(|seconds| format!(", or the operator replaces it after {seconds} s"));
    format!(
        "; if the node of {member} is gone for good, run `{replace} {member}`{}",
        or_wait.unwrap_or_default()
    )
}

/// The `kubectl quorate` command line that runs the subcommand `verb` on this group.
pub(crate) fn command(group: &Validated, verb: &str) -> String {
    format!(
        "kubectl quorate -n {} {verb} {}",
        group.names.namespace, group.names.resource
    )
}

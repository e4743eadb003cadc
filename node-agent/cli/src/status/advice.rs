//! The advice of `quorate-agent status` about a group's quorum, with the command that repairs it. No I/O.

use operator_api::membership::recovery::{Quorum, quorum};
use operator_api::{MemberStatus, ServiceKind};

/// Returns quorum warnings for every group that `members` belong to; empty if all groups are healthy.
pub(super) fn advice(members: &[MemberStatus]) -> String {
    let lines = ServiceKind::ALL.into_iter().flat_map(|service| {
        let answers = || members.iter().filter(move |member| member.service == service);
        let lines = match quorum(answers()) {
            Quorum::Held => answers()
                .filter(|member| member.leads())
                .flat_map(risks)
                .collect(),
            Quorum::Missing(outage) => vec![outage.advice(&format!("quorate-agent recover {service}"))],
            Quorum::NoData => Vec::new(),
            mixed @ Quorum::Mixed(_) => mixed.recoverable(false).err().into_iter().collect(),
        };
        lines.into_iter().map(move |line| format!("{service}: {line}\n"))
    });
    lines.collect()
}

/// Whether some group has too few responding voters to elect a leader.
pub(super) fn lacks_quorum(members: &[MemberStatus]) -> bool {
    ServiceKind::ALL.into_iter().any(|service| {
        let answers = members.iter().filter(|member| member.service == service);
        matches!(quorum(answers), Quorum::Missing(outage) if !outage.has_majority())
    })
}

/// Returns a warning for each member that the leader cannot reach, and one if the group cannot survive another failure.
fn risks(leader: &MemberStatus) -> Vec<String> {
    let members = || leader.detail.iter().flat_map(|detail| &detail.members);
    let away = members().filter_map(|member| {
        let (name, away) = (&member.name, member.away.as_ref()?);
        Some(format!(
            "the leader has not reached {name} for {} s: {}. If it is gone for good, run `quorate-agent members replace \
             {name} --service {}`",
            away.seconds, away.reason, leader.service
        ))
    });
    let mut lines: Vec<_> = away.collect();
    let voters = members().filter(|member| member.voter).count();
    let live = members()
        .filter(|member| member.voter && member.away.is_none())
        .count();
    if voters == 2 {
        lines.push("the group has two voters, and stops when either one does: add a third member, or a witness (--role witness)".to_owned());
    } else if voters > 2 && live <= voters / 2 + 1 {
        lines.push(format!(
            "{live} of {voters} voters respond: one more failure or restart stops the group"
        ));
    }
    if voters > 2 && voters % 2 == 0 {
        lines.push(format!(
            "the group has {voters} voters, and survives no more failures than with {}: add or remove one",
            voters - 1
        ));
    }
    lines
}

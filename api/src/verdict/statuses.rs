//! Derives a [`Verdict`] from the statuses that a client has fetched from the members' admin ports. Pure.

use super::{Finding, MemberReport, Reason, Verdict};
use crate::admin::{MemberStatus, Role};
use crate::membership::recovery::{Quorum, quorum};

pub(super) fn judge(mut all: Vec<&MemberStatus>, recover: &str) -> Verdict {
    all.retain(|status| status.role != Role::Cache);
    let (statuses, silent): (Vec<_>, Vec<_>) = all.into_iter().partition(|status| status.detail.is_some());
    let best = statuses.iter().max_by_key(|status| {
        let knows_leader = stated(status).is_some_and(|verdict| verdict.leader.is_some());
        (
            !is_hearsay(status, &statuses),
            status.leads() || knows_leader,
            status.term,
            status.leads(),
        )
    });
    let Some(best) = best else {
        let finding = Reason::NoMemberResponds.finding("no member responds");
        return Verdict::of(None, 0, vec![finding]);
    };
    let mut verdict = stated(best)
        .cloned()
        .unwrap_or_else(|| of_older_members(best, &statuses, recover));
    let reaches_quorum = verdict
        .find(Reason::NoLeader)
        .is_some_and(|finding| finding.reaches_quorum || finding.advice == Reason::NoLeader.advice());
    match quorum(statuses.iter().copied()) {
        // A voter whose admin port is silent is alive if another member reaches it.
        Quorum::Missing(outage) if reaches_quorum && outage.emptied.is_empty() && !outage.has_majority() => {}
        // All statuses together also show whether the missing members have lost their data.
        Quorum::Missing(outage) if verdict.leader.is_none() => {
            let finding = Reason::NoLeader.finding(outage.advice(recover)).with_advice("");
            verdict.findings.retain(|finding| !finding.is(Reason::NoLeader));
            verdict.findings.insert(0, finding);
        }
        mixed @ Quorum::Mixed(_) => {
            if let Err(problem) = mixed.recoverable(false) {
                verdict.add(Reason::SeveralGroups.finding(problem));
            }
        }
        _ => {}
    }
    let leader_reaches_all = verdict.leader.is_some()
        && verdict.find(Reason::MemberUnreachable).is_none()
        && verdict.find(Reason::LeaderNotReporting).is_none();
    for status in silent
        .iter()
        .filter(|status| leader_reaches_all && status.pid.is_none())
    {
        let problem = format!(
            "the leader reaches {}, but this machine does not reach its admin port",
            status.name
        );
        let advice = format!("open {} in the firewall", status.admin_address);
        verdict.add(Reason::AdminPortBlocked.finding(problem).with_advice(advice));
    }
    // A machine in quarantine is outside the group, so the verdict of another member may lack its alarm.
    for status in statuses.iter().filter(|status| status.node_id.is_none()) {
        if let Some(alarm) = Finding::alarm_of(status)
            && !verdict
                .findings
                .iter()
                .any(|finding| is_alarm_of(finding, &status.name))
        {
            verdict.add(alarm);
        }
    }
    verdict
}

/// Whether `status` names a leader that has not reported to it, and that speaks for itself in `all`.
fn is_hearsay(status: &MemberStatus, all: &[&MemberStatus]) -> bool {
    stated(status).is_some_and(|verdict| {
        let is_named = |other: &&MemberStatus| verdict.leader.as_ref() == Some(&other.name);
        verdict.find(Reason::LeaderNotReporting).is_some() && all.iter().any(is_named)
    })
}

fn stated(status: &MemberStatus) -> Option<&Verdict> {
    status.detail.as_ref()?.verdict.as_ref()
}

/// The verdict that `best` would state, if its version had one.
fn of_older_members(best: &MemberStatus, statuses: &[&MemberStatus], recover: &str) -> Verdict {
    let others = statuses.iter().filter(|other| other.node_id != best.node_id);
    let others: Vec<_> = others.map(|status| MemberReport::from(*status)).collect();
    let mut own = MemberReport::from(best);
    own.is_pod = recover.starts_with("kubectl");
    own.leader_id = own.leader_id.filter(|_| own.leads);
    for member in &mut own.members {
        if !statuses
            .iter()
            .any(|status| status.node_id == Some(member.node_id))
        {
            member
                .unreachable
                .get_or_insert_with(|| "it does not respond".to_owned());
        }
    }
    Verdict::judge(&own, &others, 0)
}

fn is_alarm_of(finding: &Finding, member: &str) -> bool {
    let (names, _) = finding.problem.split_once(" help: ").unwrap_or_default();
    names.split([',', ' ']).any(|name| name == member)
}

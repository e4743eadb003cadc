//! Checks of one group: its Kubernetes objects and its members' responses. Its health is taken from the verdict.

use operator_api::LeaderEpoch;
use operator_api::verdict::{GroupHealth, Placement, Reason, Verdict};

use super::{Finding, Findings};
use crate::view::{Group, Leader};

pub(super) fn findings(group: &Group) -> Vec<Finding> {
    let mut notes = Findings::new(format!("{}/{}", group.namespace, group.title()));
    for unseen in &group.unseen {
        notes.unknown("objects", unseen);
    }
    operator(group, &mut notes);
    if let Some(other) = &group.name_taken_by {
        notes.problem(
            "service",
            format!("the Service {} belongs to the {other}", group.name),
            "rename this resource: two resources with the same name in one namespace need the same Service name",
        );
        return notes.findings;
    }
    super::backups::check(group, &mut notes);
    if let Some(first) = group.unready_records.first() {
        let says = format!(
            "{} not ready; {}",
            super::counted(group.unready_records.len(), "resource"),
            base::printable(first)
        );
        notes.warning("records", says, "`kubectl get quorate -o wide` lists all of them");
    }
    if let Some(hibernated) = group.condition("Hibernated") {
        notes.good("pods", &hibernated.message);
        storage(group, &mut notes);
        return notes.findings;
    }
    let verdict = verdict(group);
    leader(&verdict, &mut notes);
    route(group, &mut notes);
    service(group, &mut notes);
    members(group, &mut notes);
    health(&verdict, &mut notes);
    voters(group, &mut notes);
    spread(&verdict, &mut notes);
    budget(group, &mut notes);
    storage(group, &mut notes);
    notes.findings
}

fn operator(group: &Group, notes: &mut Findings) {
    if group.is_paused {
        notes.warning(
            "pause",
            "the operator changes nothing: the group is paused",
            "run `kubectl quorate resume`; until then nothing is repaired, scaled or upgraded",
        );
    }
    match group.status.observed_generation {
        // The CRD's default is -1.
        None | Some(-1) => notes.problem(
            "operator",
            "no operator has reconciled this resource",
            "see whether an operator runs and watches this namespace (its option `--namespaces`)",
        ),
        seen if seen != group.generation => notes.warning(
            "operator",
            "the operator has not seen the latest change of the spec",
            "wait a few seconds; if this persists, see the operator's logs",
        ),
        Some(_) => {}
    }
    match group.condition("Degraded") {
        Some(degraded) if degraded.status == "True" => notes.warning(
            "operator",
            format!("Degraded ({}): {}", degraded.reason, degraded.message),
            "follow the advice in the message; `kubectl describe` shows the related events",
        ),
        _ => notes.good("operator", "the operator reports no problem"),
    }
}

/// The members' verdict, with what their nodes add.
fn verdict(group: &Group) -> Verdict {
    let mut verdict = Verdict::of_statuses(group.answered(), &group.command("recover"));
    let placed = group.pods.iter().filter_map(|(member, pod)| {
        Some(Placement {
            member,
            node: pod.node.as_deref()?,
            zone: None,
        })
    });
    verdict.add_placement(&Vec::from_iter(placed), 0);
    verdict
}

fn leader(verdict: &Verdict, notes: &mut Findings) {
    match (&verdict.leader, verdict.find(Reason::LeaderNotServing)) {
        (Some(leader), None) => notes.good("leader", format!("{leader} leads")),
        _ => notes.problem(
            "leader",
            "no leader serves clients: consistent requests fail",
            "delete no volume, and follow the verdict below. If no member has data, restore a backup \
             (docs/guides/disaster-recovery.md)",
        ),
    }
}

fn route(group: &Group, notes: &mut Findings) {
    if group.routes.is_empty() {
        notes.problem(
            "route",
            "the leader's EndpointSlice is missing: clients cannot connect",
            "the operator recreates it within seconds: check that the operator is running",
        );
        return;
    }
    let Some(leader) = group.leader() else { return };
    for (slice, route) in &group.routes {
        let pod = route.pod.as_deref().unwrap_or("no pod");
        let published = route
            .epoch
            .as_deref()
            .and_then(|text| text.parse::<LeaderEpoch>().ok());
        match published {
            _ if route.pod.as_deref() != Some(leader.status.name.as_str()) => {
                stale(notes, slice, pod, leader);
            }
            Some(epoch) if epoch == leader.epoch => {
                notes.good("route", format!("{slice} routes to {pod}, epoch {epoch}"));
            }
            Some(epoch) if epoch > leader.epoch => notes.warning(
                "route",
                format!("{slice} has the epoch {epoch}, later than the leader's {}", leader.epoch),
                "check again: leadership may just have moved. If this persists, the group was bootstrapped \
                 again: delete the EndpointSlice",
            ),
            _ => notes.warning(
                "route",
                format!(
                    "{slice} routes to {pod} under the epoch {} instead of {}",
                    route.epoch.as_deref().unwrap_or("none"),
                    leader.epoch
                ),
                "check again: the leader normally updates the EndpointSlice at once. If this persists, see its \
                 log for the API server's response",
            ),
        }
    }
}

fn stale(notes: &mut Findings, slice: &str, pod: &str, leader: Leader<'_>) {
    notes.problem(
        "route",
        format!("{slice} routes to {pod}, and {} leads", leader.status.name),
        "check again: the leader normally updates the EndpointSlice at once, or else the operator does after 2 s. \
         If this persists, see the leader's log for the API server's response (RBAC, admission policy)",
    );
}

fn service(group: &Group, notes: &mut Findings) {
    let Some(address) = &group.address else {
        notes.problem(
            "service",
            "the Service is missing: clients have no address",
            "the operator recreates it within seconds: check that the operator is running",
        );
        return;
    };
    if address.has_selector && !group.serves_everywhere {
        notes.problem(
            "service",
            "the Service has a selector, so Kubernetes routes clients to followers too",
            "remove `spec.selector` from the Service, and find out who added it",
        );
    } else if address.type_ == "LoadBalancer" && address.hosts.is_empty() {
        notes.warning(
            "service",
            "the load balancer has given the Service no address",
            "see the events of the Service, and check that a load balancer controller handles its `loadBalancerClass`",
        );
    } else {
        notes.good(
            "service",
            format!("{} is {}", address.type_, address.hosts.join(", ")),
        );
    }
}

fn members(group: &Group, notes: &mut Findings) {
    for name in group.names() {
        let pod = group.pods.get(&name);
        match group.answers.get(&name) {
            // The verdict says if the quorum still needs it.
            None | Some(Err(_)) if group.is_surplus(&name) => notes.good("member", format!("{name} is leaving")),
            Some(Ok(_)) if group.is_surplus(&name) => notes.good("member", format!("{name} stays only until the change is complete")),
            None => notes.problem(
                "member",
                format!("{name} has no pod"),
                "see the events of the StatefulSet (`kubectl describe`): the cause may be a quota, an admission \
                 policy, or the image",
            ),
            Some(Err(why)) => {
                let trouble = pod.and_then(|pod| pod.trouble.as_deref()).unwrap_or(why);
                notes.problem(
                    "member",
                    format!("{name} is unreachable: {trouble}"),
                    &unreachable_advice(group, &name),
                );
            }
            Some(Ok(status)) => {
                let detail = status.detail.as_ref();
                if let Some(alarm) = detail.and_then(|detail| detail.alarm.as_deref()) {
                    notes.problem("member", format!("{name}: {alarm}"), "follow the advice in the message");
                } else if !detail.is_some_and(|detail| detail.ready) {
                    let says = format!("{name} is not ready (applied {} of {})", status.applied_index, status.commit_index);
                    notes.warning("member", says, "see the verdict below, and the member's log");
                } else {
                    notes.good("member", format!("{name} is a {}, ready", status.role));
                }
            }
        }
        if let Some(pod) = pod.filter(|pod| pod.restarts >= RESTARTS) {
            notes.warning(
                "member",
                format!("{name} has restarted {} times", pod.restarts),
                "`kubectl quorate logs --previous` shows its log before the restart",
            );
        }
    }
}

/// Advice on where to find out why a member is unreachable. A pod has a log only once its container has run.
fn unreachable_advice(group: &Group, name: &str) -> String {
    let log = match group.pods.get(name) {
        Some(pod) if pod.restarts > 0 => {
            Some("`kubectl quorate logs --previous` shows its log before the restart".to_owned())
        }
        Some(pod) if pod.phase == "Running" => Some("`kubectl quorate logs` shows its log".to_owned()),
        _ => None,
    };
    let describe = Some("`kubectl describe pod` shows the pod's events".to_owned());
    let all: Vec<_> = [log, describe, group.lost_node(name)]
        .into_iter()
        .flatten()
        .collect();
    all.join("; ")
}

fn health(verdict: &Verdict, notes: &mut Findings) {
    let findings = Vec::from_iter(verdict.findings.iter().map(ToString::to_string)).join(". ");
    match verdict.health {
        GroupHealth::Healthy => notes.good("verdict", verdict.summary()),
        GroupHealth::Degraded => notes.warning("verdict", verdict.summary(), &findings),
        GroupHealth::Down => notes.problem("verdict", verdict.summary(), &findings),
    }
}

/// Compares the number of voters with the spec.
fn voters(group: &Group, notes: &mut Findings) {
    let Some(detail) = group.leader().and_then(|leader| leader.status.detail.as_ref()) else {
        return;
    };
    let voters: Vec<_> = detail.members.iter().filter(|member| member.voter).collect();
    if voters.len() != group.wanted() {
        notes.warning(
            "quorum",
            format!("{} members vote, {} are wanted", voters.len(), group.wanted()),
            "the operator changes one member at a time; if it makes no progress, the condition Progressing says \
             what it waits for",
        );
    }
}

fn spread(verdict: &Verdict, notes: &mut Findings) {
    match verdict.find(Reason::SharedNode) {
        Some(shared) => notes.warning("spread", &shared.problem, &shared.advice),
        None => notes.good("spread", "no members share a node"),
    }
}

fn budget(group: &Group, notes: &mut Findings) {
    match &group.budget {
        None if group
            .unseen
            .iter()
            .any(|unseen| unseen.starts_with("poddisruptionbudgets")) => {}
        None => notes.warning(
            "budget",
            "there is no PodDisruptionBudget: draining nodes may take a majority away",
            "the operator recreates it within seconds: check that the operator is running",
        ),
        Some(budget) if budget.disruptions_allowed == 0 && group.wanted() > 1 => notes.warning(
            "budget",
            "no pod may be evicted now, so that draining a node of this group waits",
            "evictions are allowed again once every member is ready",
        ),
        Some(budget) => notes.good(
            "budget",
            format!("{} pod may be evicted", budget.disruptions_allowed),
        ),
    }
}

fn storage(group: &Group, notes: &mut Findings) {
    if group.volumes.is_empty() {
        if group
            .unseen
            .iter()
            .all(|unseen| !unseen.starts_with("persistentvolumeclaims"))
        {
            notes.good("storage", "the disks are deleted with their pods (Ephemeral)");
        }
        return;
    }
    let mut is_good = true;
    for (name, volume) in &group.volumes {
        if volume.phase != "Bound" {
            is_good = false;
            notes.problem(
                "storage",
                format!("the volume {name} is {}", volume.phase),
                "see the events of the PersistentVolumeClaim: its storage class may be missing or full",
            );
        } else if volume.capacity.is_some() && volume.requested != volume.capacity {
            is_good = false;
            notes.warning(
                "storage",
                format!(
                    "the volume {name} has {}, and {} is wanted",
                    volume.capacity.as_deref().unwrap_or("nothing"),
                    volume.requested.as_deref().unwrap_or("nothing")
                ),
                "see the events of the PersistentVolumeClaim: the expansion may need a pod restart, or the \
                 difference may be only rounding",
            );
        }
    }
    if is_good {
        notes.good("storage", format!("{} volumes are bound", group.volumes.len()));
    }
}

/// Restart count at which a member gets a warning.
const RESTARTS: i32 = 3;

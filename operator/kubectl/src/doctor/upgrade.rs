//! Predicts what an upgrade would do to a group, and what would block it.

use operator_api::ServiceKind;
use operator_api::resources::{StorageType, UpgradeType};

use super::{Finding, Findings};
use crate::view::{Group, KINDS};

pub(super) fn findings(group: &Group) -> Vec<Finding> {
    let mut notes = Findings::new(format!("{}/{}", group.namespace, group.title()));
    let Some(spec) = &group.spec else {
        notes.problem(
            "fields",
            format!(
                "this version cannot read the resource: {}",
                group.unseen.join("; ")
            ),
            "correct the resource first; otherwise the new operator cannot reconcile the group",
        );
        return notes.findings;
    };
    if let Some(image) = &spec.image {
        notes.warning(
            "image",
            format!("its members keep the image {image}, which the resource names"),
            "change `image` after the upgrade, or remove it; until then no pod is replaced",
        );
        return notes.findings;
    }
    if group.hibernates() || spec.hibernate {
        notes.good(
            "pods",
            "the group hibernates, and will start with the new version when it wakes",
        );
        return notes.findings;
    }
    if group.is_paused {
        notes.warning(
            "pods",
            "no pod would be upgraded: the group is paused",
            "run `kubectl quorate resume` to let the upgrade proceed",
        );
        return notes.findings;
    }
    pods(group, spec.upgrade.type_, &mut notes);
    if spec.replicas == 1 {
        only_member(spec.storage.type_, &mut notes);
    } else {
        notes.good("clients", clients(group));
    }
    if let Some(missed) = group
        .condition("BackedUp")
        .filter(|found| found.status == "False")
    {
        notes.warning(
            "backup",
            format!("the newest backup is missing: {}", missed.message),
            "take a backup first: `kubectl quorate backup`, or a QuorateBackup",
        );
    }
    notes.findings
}

/// Reports which pods an upgrade would replace, and in which order.
fn pods(group: &Group, type_: UpgradeType, notes: &mut Findings) {
    let Some(leader) = group.leader() else {
        return notes.problem(
            "pods",
            "the upgrade would wait: there is no leader with a quorum",
            "`kubectl quorate doctor` says what is wrong",
        );
    };
    let is_ready = |name: &String| {
        let answer = group.answers.get(name).and_then(|answer| answer.as_ref().ok());
        answer
            .and_then(|status| status.detail.as_ref())
            .is_some_and(|detail| detail.ready)
    };
    let names = group.names();
    let waits_for: Vec<_> = names.iter().filter(|name| !is_ready(name)).cloned().collect();
    if !waits_for.is_empty() {
        notes.warning(
            "pods",
            format!(
                "the upgrade would wait for these members to be ready: {}",
                waits_for.join(", ")
            ),
            "`kubectl quorate doctor` says what is wrong",
        );
        return;
    }
    let mut order: Vec<_> = names
        .iter()
        .filter(|name| **name != leader.status.name)
        .cloned()
        .collect();
    order.push(leader.status.name.clone());
    let order = order.join(", ");
    if type_ == UpgradeType::OnDelete {
        notes.warning(
            "pods",
            "the pods keep their version until you delete them: `upgrade.type` is OnDelete",
            "delete one at a time, the leader last, and wait until each is ready",
        );
    } else if names.len() > 1 {
        notes.good(
            "pods",
            format!("the pods are replaced one at a time: {order}, which transfers leadership first"),
        );
    }
}

/// Warns that a group of one is down while its pod is replaced.
fn only_member(storage: StorageType, notes: &mut Findings) {
    if storage == StorageType::Ephemeral {
        notes.problem(
            "storage",
            "the upgrade would lose all data: the only member's disk is deleted with its pod (Ephemeral)",
            "set `replicas: 3` before the upgrade, or take a backup",
        );
    } else {
        notes.warning(
            "clients",
            "clients are not served while the group's only pod is replaced",
            "to avoid the downtime, set `replicas: 3` before the upgrade",
        );
    }
}

/// Describes the effect of a rolling update on clients.
fn clients(group: &Group) -> &'static str {
    let kind = KINDS.iter().find(|kind| kind.kind == group.kind);
    match kind.map(|kind| kind.service) {
        Some(ServiceKind::Tftp) => "transfers continue",
        Some(ServiceKind::Kv) => "requests continue; each leader change delays some for milliseconds",
        Some(ServiceKind::Adc) => "users of a replaced pod are asked to reconnect, and get their nicks back",
        _ => "clients are redirected to the new leader",
    }
}

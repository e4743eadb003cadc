//! Checks for volumes left by a deleted resource of the same name. Pure.
//!
//! The new resource's members would reuse those volumes. That is intended when a group that was deleted by mistake is
//! created again. It must be prevented if the volumes hold another service's data, or if the new group should be
//! restored from a backup.

use operator_api::resources::KINDS;

use crate::validate::Validated;

/// A volume claim that is older than the resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OldVolume {
    /// Name of the PersistentVolumeClaim.
    pub claim: String,
    /// The service that the claim was created for.
    pub service: String,
    /// The [restrictions](crate::validate::Validated::restrictions) of the deleted resource.
    pub closed_by: Option<String>,
    /// The [rank](crate::validate::restrictions::map_rank) of its map file; `None` if none was recorded.
    pub map_rank: Option<usize>,
}

/// Why the group cannot start with these volumes, and what to do; `None` if it can.
pub(crate) fn refusal(group: &Validated, old: &[OldVolume]) -> Option<String> {
    let claims = |volumes: &[&OldVolume]| {
        let names: Vec<_> = volumes.iter().map(|volume| volume.claim.as_str()).collect();
        names.join(" ")
    };
    let others: Vec<_> = old
        .iter()
        .filter(|volume| volume.service != group.names.kind.name())
        .collect();
    if let Some(first) = others.first() {
        let (kind, claims) = (kind(&first.service), claims(&others));
        return Some(format!(
            "a deleted {kind} {} left its volumes ({claims}), which may hold the last copy of its data: give this resource \
             another name, or apply the {kind} again and back it up before you delete them",
            group.names.resource
        ));
    }
    let all: Vec<_> = old.iter().collect();
    // An optional restore applies only to a group without data, so a group that still has its volumes simply reuses
    // them. With an earlier moment, that would pass for a restore.
    let is_optional = group
        .agent
        .restore_archived
        .as_ref()
        .is_some_and(|from| from.optional && group.earlier_moment().is_none());
    (group.agent.restore_from.is_some() && !is_optional && !all.is_empty()).then(|| {
        format!(
            "a deleted {} {} left its volumes ({}), which may hold the last copy of data that is newer than the backup. \
             To continue with them, remove `restoreFrom`, and run `kubectl quorate recover` if they are not a quorum. To \
             restore under this name, which keeps clients' endpoints, passwords and CA, remove the claims once a backup has \
             their data. To restore beside them, use another name, and this one in `restoreFrom.archive.name`",
            group.owner.kind,
            group.names.resource,
            claims(&all)
        )
    })
}

/// Kind of the custom resources that run a service.
fn kind(service: &str) -> &str {
    let mut found = KINDS.iter().filter(|kind| kind.service.name() == service);
    found.next().map_or("resource", |kind| kind.kind)
}

#[cfg(test)]
mod tests {
    use operator_api::resources::KvCluster;
    use serde_json::json;

    use super::*;
    use crate::validate::{Settings, validate};

    fn refused(spec: serde_json::Value, service: &str) -> String {
        let resource: KvCluster = serde_json::from_value(json!({
            "apiVersion": "quorate.dev/v1alpha1", "kind": "KvCluster",
            "metadata": {"name": "chat", "namespace": "racks", "uid": "1"}, "spec": spec,
        }))
        .unwrap();
        let settings = Settings {
            agent_image: Some("agent:1".to_owned()),
            ..Settings::default()
        };
        let old = ["data-chat-0", "data-chat-1"].map(|claim| OldVolume {
            closed_by: None,
            map_rank: None,
            claim: claim.to_owned(),
            service: service.to_owned(),
        });
        refusal(&validate(&resource, &settings).unwrap(), &old).unwrap_or_default()
    }

    #[test]
    fn deleted_group_resumes_with_its_volumes() {
        assert_eq!(refused(json!({}), "kv"), "");
        let archive = json!({"type": "PersistentVolumeClaim", "persistentVolumeClaim": {"claimName": "c"}});
        let optional =
            json!({"backup": {"archive": archive}, "restoreFrom": {"type": "Archive", "optional": true}});
        assert_eq!(refused(optional, "kv"), "");
    }

    #[test]
    fn backup_never_meets_volumes_that_hold_a_group() {
        let why = refused(json!({"restoreFrom": {"type": "Upload"}}), "kv");
        assert!(why.contains("a deleted KvCluster chat left its volumes"), "{why}");
        assert!(
            why.contains("(data-chat-0 data-chat-1)") && !why.contains("delete them"),
            "{why}"
        );
    }

    #[test]
    fn optional_restore_to_an_earlier_moment_does_not_resume_old_volumes() {
        let archive = json!({"type": "PersistentVolumeClaim", "persistentVolumeClaim": {"claimName": "c"}});
        let spec = |to| json!({"backup": {"archive": archive}, "restoreFrom": {"type": "Archive", "optional": true, "to": to}});
        assert!(refused(spec("index:5"), "kv").contains("left its volumes"));
        assert_eq!(refused(spec("latest"), "kv"), "");
    }

    #[test]
    fn volumes_of_another_service_are_refused() {
        let why = refused(json!({}), "adc");
        assert!(why.contains("a deleted AdcHub chat left its volumes"), "{why}");
    }
}

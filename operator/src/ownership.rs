//! Decides whether an existing object belongs to a group, may be adopted by it, or must be left alone. Pure.
//!
//! The operator neither modifies another owner's object nor advises deleting it. It adopts only objects with the
//! group's labels and no owner.

use kube::{Resource, ResourceExt};

use crate::validate::Validated;

/// A name conflict: an object with a name that the group needs exists, but has another owner. The operator leaves that
/// object alone.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the {kind} {name} {whose}")]
pub(crate) struct NotOurs {
    pub kind: String,
    pub name: String,
    /// Who owns the object, and how to resolve the conflict.
    pub whose: String,
    /// Whether the owner is a deleted resource of the same kind and name.
    pub is_of_predecessor: bool,
}

impl NotOurs {
    /// Fails if the resource neither controls this object nor may adopt it. The error never advises deleting an object
    /// that another resource owns.
    pub(crate) fn check<K: Resource<DynamicType = ()>>(object: &K, group: &Validated) -> Result<(), Self> {
        Self::check_kind(object, &K::kind(&()), group)
    }

    /// Like `check`, for an object whose Rust type does not determine its kind.
    pub(crate) fn check_kind<K: Resource>(object: &K, kind: &str, group: &Validated) -> Result<(), Self> {
        if is_of_group(object, group) {
            return Ok(());
        }
        let owners = object.owner_references().iter();
        let owner = owners.max_by_key(|owner| owner.controller == Some(true));
        let ours = &group.owner;
        let is_of_predecessor =
            owner.is_some_and(|owner| (&owner.kind, &owner.name) == (&ours.kind, &ours.name));
        let whose = match owner {
            Some(owner) if is_of_predecessor => format!(
                "belongs to a former {} {}, which is being deleted: waiting for the deletion to finish",
                owner.kind, owner.name
            ),
            Some(owner) => format!(
                "belongs to the {} {}: resources of one namespace share the names of their objects, so this one needs another name",
                owner.kind, owner.name
            ),
            None => "exists and belongs to no resource: rename this resource, or delete the existing object"
                .to_owned(),
        };
        Err(Self {
            kind: kind.to_owned(),
            name: object.meta().name.clone().unwrap_or_default(),
            whose,
            is_of_predecessor,
        })
    }
}

/// Whether a resource controls an object.
pub(crate) fn is_owned<K: Resource>(object: &K, owner_uid: &str) -> bool {
    object
        .meta()
        .owner_references
        .iter()
        .flatten()
        .any(|owner| owner.uid == owner_uid && owner.controller == Some(true))
}

/// Whether an object has no owner, and all labels that the operator gives this group's objects. Such orphans remain after
/// `kubectl delete --cascade=orphan`, and after a restore by a tool that drops owner references, such as Velero.
pub(crate) fn is_orphan_of<K: Resource>(object: &K, group: &Validated) -> bool {
    let labels = group.names.labels();
    object.owner_references().is_empty()
        && labels
            .iter()
            .all(|(key, value)| object.labels().get(key) == Some(value))
}

/// Whether the group controls an object or may adopt it.
pub(crate) fn is_of_group<K: Resource>(object: &K, group: &Validated) -> bool {
    is_owned(object, &group.owner.uid) || is_orphan_of(object, group)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Secret;
    use operator_api::resources::KvCluster;
    use serde_json::json;

    use super::*;
    use crate::validate::{Settings, validate};

    /// The error for a Secret with these owners; empty if there is none.
    fn said(owners: serde_json::Value) -> String {
        said_of(json!({"ownerReferences": owners}))
    }

    fn said_of(mut metadata: serde_json::Value) -> String {
        metadata["name"] = "chat-token".into();
        let resource: KvCluster = serde_json::from_value(json!({
            "apiVersion": "quorate.dev/v1alpha1", "kind": "KvCluster",
            "metadata": {"name": "chat", "namespace": "racks", "uid": "2"}, "spec": {},
        }))
        .unwrap();
        let settings = Settings {
            agent_image: Some("agent:1".to_owned()),
            ..Settings::default()
        };
        let service = validate(&resource, &settings).unwrap();
        let secret = json!({"metadata": metadata});
        let secret: Secret = serde_json::from_value(secret).unwrap();
        let checked = NotOurs::check(&secret, &service);
        checked.err().map_or_else(String::new, |error| error.to_string())
    }

    #[test]
    fn error_never_advises_deleting_another_resources_object() {
        let owner = |kind: &str, uid: &str| json!([{"apiVersion": "quorate.dev/v1alpha1", "kind": kind, "name": "chat", "uid": uid, "controller": true}]);
        assert_eq!(said(owner("KvCluster", "2")), "");
        let hub = said(owner("AdcHub", "1"));
        assert!(
            hub.starts_with("the Secret chat-token belongs to the AdcHub chat"),
            "{hub}"
        );
        assert!(!hub.contains("delete"), "{hub}");
        let former = said(owner("KvCluster", "1"));
        assert!(former.contains("a former KvCluster chat"), "{former}");
        assert!(said(json!([])).contains("belongs to no resource"));
    }

    #[test]
    fn orphan_is_adopted_only_with_all_labels_of_the_group() {
        let labels = |component: &str| {
            json!({
                "app.kubernetes.io/name": "quorate", "app.kubernetes.io/managed-by": "quorate-operator",
                "app.kubernetes.io/component": component, "app.kubernetes.io/instance": "chat",
            })
        };
        assert_eq!(said_of(json!({"labels": labels("kv")})), "");
        let of_hub = said_of(json!({"labels": labels("adc")}));
        assert!(of_hub.contains("belongs to no resource"), "{of_hub}");
        let owner = json!([{"apiVersion": "v1", "kind": "Tool", "name": "other", "uid": "9"}]);
        let owned = said_of(json!({"labels": labels("kv"), "ownerReferences": owner}));
        assert!(owned.contains("belongs to the Tool other"), "{owned}");
    }
}

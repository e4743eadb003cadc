//! RBAC for members: they may update their own group's EndpointSlices, and nothing else.

use k8s_openapi::api::core::v1::ServiceAccount;
use k8s_openapi::api::rbac::v1::{PolicyRule, Role, RoleBinding, RoleRef, Subject};

use super::metadata;
use crate::validate::Validated;

pub(super) fn service_account(group: &Validated) -> ServiceAccount {
    ServiceAccount {
        metadata: metadata(group, group.names.resource.clone()),
        // No automatic token: the pod spec mounts its own projected token, which is bound to the pod.
        automount_service_account_token: Some(false),
        ..ServiceAccount::default()
    }
}

pub(super) fn role(group: &Validated) -> Role {
    Role {
        metadata: metadata(group, group.names.resource.clone()),
        rules: Some(vec![PolicyRule {
            api_groups: Some(vec!["discovery.k8s.io".to_owned()]),
            resources: Some(vec!["endpointslices".to_owned()]),
            resource_names: Some(
                group
                    .service
                    .slices
                    .iter()
                    .map(|family| group.names.slice(*family))
                    .collect(),
            ),
            // No `create` permission, because RBAC cannot restrict `create` to specific object names.
            verbs: ["get", "list", "watch", "update"].map(str::to_owned).to_vec(),
            ..PolicyRule::default()
        }]),
    }
}

pub(super) fn role_binding(group: &Validated) -> RoleBinding {
    RoleBinding {
        metadata: metadata(group, group.names.resource.clone()),
        role_ref: RoleRef {
            api_group: "rbac.authorization.k8s.io".to_owned(),
            kind: "Role".to_owned(),
            name: group.names.resource.clone(),
        },
        subjects: Some(vec![Subject {
            kind: "ServiceAccount".to_owned(),
            name: group.names.resource.clone(),
            namespace: Some(group.names.namespace.clone()),
            ..Subject::default()
        }]),
    }
}

//! Fetches the cluster-wide state that `doctor` checks: version, CRDs, admission policy and operators. Does I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::admissionregistration::v1::{
    ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding,
};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::coordination::v1 as coordination;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use crate::doctor::{Cluster, Lease, Operator, OperatorPods, Policy, without_stale_leases};

/// Fetches all cluster-wide state concurrently.
pub(crate) async fn cluster(client: &Client) -> Cluster {
    let (version, served, policy, operators) =
        tokio::join!(version(client), served(client), policy(client), operators(client));
    Cluster {
        version,
        served,
        policy,
        operators,
    }
}

async fn version(client: &Client) -> Result<(u32, u32), String> {
    let version = client
        .apiserver_version()
        .await
        .map_err(|error| error.to_string())?;
    // Some cloud providers report the minor version with a suffix, such as `33+`.
    let number = |text: &str| {
        text.trim_end_matches('+')
            .parse()
            .map_err(|_| format!("`{text}` is not a version"))
    };
    Ok((number(&version.major)?, number(&version.minor)?))
}

async fn served(client: &Client) -> Result<Vec<String>, String> {
    match client.list_api_group_resources("quorate.dev/v1alpha1").await {
        Ok(list) => Ok(list.resources.into_iter().map(|resource| resource.name).collect()),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
        Err(error) => Err(error.to_string()),
    }
}

async fn policy(client: &Client) -> Result<Policy, String> {
    let policies: Api<ValidatingAdmissionPolicy> = Api::all(client.clone());
    let bindings: Api<ValidatingAdmissionPolicyBinding> = Api::all(client.clone());
    let bindings = bindings
        .list(&ListParams::default())
        .await
        .map_err(|error| error.to_string())?;
    let bound = enforced_policy(&bindings.items);
    let found = policies.get_opt(bound.unwrap_or(POLICY)).await;
    Ok(match (found.map_err(|error| error.to_string())?, bound) {
        (None, _) => Policy::Missing,
        (Some(_), None) => Policy::Unbound,
        (Some(_), Some(_)) => Policy::Enforced,
    })
}

/// The name of the policy that a binding enforces. The chart's name for it starts with the namespace and the release.
fn enforced_policy(bindings: &[ValidatingAdmissionPolicyBinding]) -> Option<&str> {
    let specs = bindings.iter().filter_map(|binding| binding.spec.as_ref());
    specs
        .filter(|spec| {
            spec.validation_actions
                .iter()
                .flatten()
                .any(|action| action == "Deny")
        })
        .filter_map(|spec| spec.policy_name.as_deref())
        .find(|name| name.ends_with("-leader-slices"))
}

async fn operators(client: &Client) -> Result<Vec<Operator>, String> {
    let deployments: Api<Deployment> = Api::all(client.clone());
    let ours =
        ListParams::default().labels("app.kubernetes.io/name=quorate,app.kubernetes.io/component=operator");
    let found = deployments.list(&ours).await.map_err(|error| error.to_string())?;
    let (own, outside) = tokio::join!(
        futures::future::join_all(found.items.iter().map(|deployment| operator(client, deployment))),
        outside(client, leases_of(&found.items)),
    );
    match outside {
        Ok(outside) => Ok(without_stale_leases(own, outside)),
        Err(why) if own.is_empty() => Err(why),
        Err(_) => Ok(own),
    }
}

/// The Leases of these Deployments: namespace and name.
fn leases_of(deployments: &[Deployment]) -> BTreeSet<(String, String)> {
    let place = |deployment: &Deployment| {
        let namespace = deployment.namespace().unwrap_or_default();
        (namespace, lease_name(deployment))
    };
    deployments.iter().map(place).collect()
}

/// Finds operators that run without a Deployment, for example on a developer's machine, by the default name of their
/// Lease.
async fn outside(client: &Client, known: BTreeSet<(String, String)>) -> Result<Vec<Operator>, String> {
    let leases: Api<coordination::Lease> = Api::all(client.clone());
    let usual = ListParams::default().fields(&format!("metadata.name={LEASE}"));
    let found = leases.list(&usual).await.map_err(|error| error.to_string())?;
    let places = found
        .items
        .iter()
        .map(|lease| (lease.namespace().unwrap_or_default(), lease.name_any()));
    let operators = places
        .filter(|place| !known.contains(place))
        .map(|(namespace, name)| async move {
            Operator {
                name: format!("{namespace}/{name}"),
                pods: None,
                lease: lease(client, &namespace, &name).await,
            }
        });
    Ok(futures::future::join_all(operators).await)
}

async fn operator(client: &Client, deployment: &Deployment) -> Operator {
    let (namespace, name) = (deployment.namespace().unwrap_or_default(), deployment.name_any());
    let wanted = deployment.spec.as_ref().and_then(|spec| spec.replicas);
    let ready = deployment
        .status
        .as_ref()
        .and_then(|status| status.ready_replicas);
    Operator {
        pods: Some(OperatorPods {
            wanted: wanted.unwrap_or(1),
            ready: ready.unwrap_or(0),
        }),
        lease: lease(client, &namespace, &lease_name(deployment)).await,
        name: format!("{namespace}/{name}"),
    }
}

/// The name of a Deployment's Lease: the default, unless the Deployment overrides it.
fn lease_name(deployment: &Deployment) -> String {
    let containers = deployment
        .spec
        .as_ref()
        .and_then(|spec| spec.template.spec.as_ref())
        .map(|pod| pod.containers.as_slice())
        .unwrap_or_default();
    containers
        .iter()
        .flat_map(|container| container.env.iter().flatten())
        .find(|variable| variable.name == "LEASE_NAME")
        .and_then(|variable| variable.value.clone())
        .unwrap_or_else(|| LEASE.to_owned())
}

/// Polls a Lease to find out whether it is being renewed. The Lease's timestamps cannot tell, because they come from
/// another machine's clock.
async fn lease(client: &Client, namespace: &str, name: &str) -> Result<Option<Lease>, String> {
    let leases: Api<coordination::Lease> = Api::namespaced(client.clone(), namespace);
    let poll = async || leases.get_opt(name).await.map_err(|error| error.to_string());
    let Some(first) = poll().await? else {
        return Ok(None);
    };
    for _ in 0..POLLS_MAX {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(now) = poll().await? else { return Ok(None) };
        if now.metadata.resource_version != first.metadata.resource_version {
            return Ok(Some(read(&now, true)));
        }
    }
    Ok(Some(read(&first, false)))
}

fn read(lease: &coordination::Lease, is_renewed: bool) -> Lease {
    let holder = lease.spec.as_ref().and_then(|spec| spec.holder_identity.clone());
    Lease {
        holder: holder.filter(|holder| !holder.is_empty()),
        is_renewed,
    }
}

/// Default name of the operator's Lease.
const LEASE: &str = "quorate-operator";

/// Name of the admission policy when it is applied without Helm.
const POLICY: &str = "quorate-leader-slices";

/// Interval between polls of a Lease. An operator renews it every 2 s.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Number of polls (6 s in total) after which a Lease counts as not renewed.
const POLLS_MAX: usize = 12;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_of_any_helm_release_counts_if_its_binding_denies() {
        let name = "ops-q-quorate-leader-slices";
        for (action, expected) in [("Deny", Some(name)), ("Warn", None)] {
            let binding = serde_json::json!({"spec": {"policyName": name, "validationActions": [action]}});
            assert_eq!(
                enforced_policy(&[serde_json::from_value(binding).unwrap()]),
                expected
            );
        }
    }
}

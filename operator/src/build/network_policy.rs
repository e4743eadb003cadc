//! The NetworkPolicy of members and edge caches.
//!
//! It restricts ingress only. After a failover the new leader sends to clients whose transfers another pod started. The
//! network sees these as new flows, so an egress rule would abort every such transfer.

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::metadata;
use crate::validate::{Ingress, Validated};

/// Builds the NetworkPolicy; `None` if the resource disables it.
pub(super) fn network_policy(group: &Validated) -> Option<NetworkPolicy> {
    let ingress = group.ingress.as_ref()?;
    // Members accept peer traffic from each other and from all caches; a cache accepts it from caches at the same site.
    let own: Vec<_> = group.sets().map(|set| pods(set.names.selector())).collect();
    let clients = group.ports.iter();
    let clients = clients.flat_map(|client| client.pod_ports().map(|number| port(number, client.protocol)));
    let admin_from = ingress.admin.as_ref().map(|given| {
        let needed = [pods(group.names.backup_labels()), operator(ingress)];
        [&own[..], &needed, given].concat()
    });
    // A rule with a missing or empty `from` list admits every source. Each list therefore includes the group's own
    // pods, so that it is never empty.
    let rule = |from, ports| NetworkPolicyIngressRule {
        from,
        ports: Some(ports),
    };
    let clients_from = ingress.clients.as_ref().map(|given| [&own[..], given].concat());
    Some(NetworkPolicy {
        metadata: metadata(group, group.names.stateful_set()),
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(select(group.names.selector())),
            policy_types: Some(vec!["Ingress".to_owned()]),
            ingress: Some(vec![
                rule(admin_from, vec![port(group.names.admin_port(), "TCP")]),
                rule(clients_from, clients.collect()),
                // Raft uses TCP, and gossip uses UDP.
                rule(
                    Some(own),
                    vec![
                        port(group.names.peer_port(), "TCP"),
                        port(group.names.peer_port(), "UDP"),
                    ],
                ),
            ]),
            ..NetworkPolicySpec::default()
        }),
    })
}

/// The operator's pods, by the labels that the chart gives them.
fn operator(ingress: &Ingress) -> NetworkPolicyPeer {
    let label = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let namespace = label("kubernetes.io/metadata.name", &ingress.operator_namespace);
    let labels = [
        label("app.kubernetes.io/name", "quorate"),
        label("app.kubernetes.io/component", "operator"),
    ];
    NetworkPolicyPeer {
        namespace_selector: Some(select([namespace].into())),
        ..pods(labels.into())
    }
}

fn pods(labels: BTreeMap<String, String>) -> NetworkPolicyPeer {
    NetworkPolicyPeer {
        pod_selector: Some(select(labels)),
        ..NetworkPolicyPeer::default()
    }
}

fn select(labels: BTreeMap<String, String>) -> LabelSelector {
    LabelSelector {
        match_labels: Some(labels),
        ..LabelSelector::default()
    }
}

fn port(number: u16, protocol: &str) -> NetworkPolicyPort {
    NetworkPolicyPort {
        port: Some(IntOrString::Int(number.into())),
        protocol: Some(protocol.to_owned()),
        ..NetworkPolicyPort::default()
    }
}

#[cfg(test)]
mod tests {
    use operator_api::resources::KvCluster;
    use serde_json::{Value, json};

    use super::*;
    use crate::validate::{Settings, validate};

    fn group(policy: Value) -> Result<Validated, String> {
        let resource: KvCluster = serde_json::from_value(json!({
            "apiVersion": "quorate.dev/v1alpha1", "kind": "KvCluster", "metadata": {"name": "settings"},
            "spec": {"image": "agent", "tls": {"mode": "SelfIssued"}, "caches": [{"name": "a"}], "networkPolicy": policy},
        }))
        .unwrap();
        validate(&resource, &Settings::default()).map_err(|error| error.to_string())
    }

    /// For each rule, the components and networks that it admits.
    fn sources(set: &Validated) -> Vec<String> {
        let name = |peer: NetworkPolicyPeer| match peer.ip_block {
            Some(block) => block.cidr,
            None => peer.pod_selector.unwrap().match_labels.unwrap()["app.kubernetes.io/component"].clone(),
        };
        let names = |from: Vec<_>| from.into_iter().map(name).collect::<Vec<_>>().join(" ");
        let rules = network_policy(set).unwrap().spec.unwrap().ingress.unwrap();
        let rules = rules.into_iter();
        rules
            .map(|rule| rule.from.map_or_else(|| "all".to_owned(), names))
            .collect()
    }

    #[test]
    fn narrowed_policy_still_admits_what_the_group_needs() {
        assert_eq!(sources(&group(json!({})).unwrap()), ["all", "all", "kv kv-cache"]);
        let narrow = json!({"clientsFrom": [{"ipBlock": {"cidr": "10.1.0.0/16"}}], "adminFrom": []});
        let narrow = group(narrow).unwrap();
        let expected = [
            "kv kv-cache kv-backup operator",
            "kv kv-cache 10.1.0.0/16",
            "kv kv-cache",
        ];
        assert_eq!(sources(&narrow), expected);
        assert_eq!(sources(&narrow.caches[0])[1], "kv-cache 10.1.0.0/16");
        let off = group(json!({"enabled": false})).unwrap();
        assert!(off.sets().all(|set| network_policy(set).is_none()));
    }

    #[test]
    fn mistyped_selector_is_refused_since_it_would_select_every_pod() {
        let refused =
            group(json!({"clientsFrom": [{"podSelector": {"matchLabel": {"a": "b"}}}]})).unwrap_err();
        assert!(refused.contains("`matchLabel` is not a field"), "{refused}");
    }
}

//! The generated NetworkPolicy can be narrowed and turned off. The tests' cluster enforces no policy, so this reads the object.

use anyhow::ensure;
use e2e::kubernetes::{Cluster, DEADLINE, Namespace, Operator};
use serde_json::{Value, json};

#[test]
fn policy_is_narrowed_and_then_deleted() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "policy").unwrap();
    let _operator = Operator::start(&space).unwrap();
    let apply = |policy: Value| {
        // A hibernating group has its policy but no pods to wait for.
        let resource = json!({
            "apiVersion": "quorate.dev/v1alpha1", "kind": "KvCluster", "metadata": {"name": "settings"},
            "spec": {"hibernate": true, "networkPolicy": policy},
        });
        space.apply(&resource.to_string()).unwrap();
    };
    let await_open_rules = |expected: usize| {
        let has_as_many = |policy: &Value| {
            let rules = policy["spec"]["ingress"].as_array().into_iter().flatten();
            ensure!(
                rules.filter(|rule| rule["from"].is_null()).count() == expected,
                "{policy}"
            );
            Ok(policy["spec"]["ingress"].clone())
        };
        space
            .await_object("networkpolicy", "settings", DEADLINE, has_as_many)
            .unwrap()
    };
    apply(json!({}));
    await_open_rules(2);

    let clients = json!({"podSelector": {"matchLabels": {"app": "shop"}}});
    apply(json!({"clientsFrom": [clients], "adminFrom": []}));
    let rules = await_open_rules(0);
    assert!(rules[1]["from"].as_array().unwrap().contains(&clients), "{rules}");
    let operator = &rules[0]["from"][2]["namespaceSelector"]["matchLabels"];
    assert_eq!(operator["kubernetes.io/metadata.name"], space.name(), "{rules}");

    apply(json!({"enabled": false}));
    e2e::eventually("the policy is deleted", DEADLINE, || {
        let policies = space.list("networkpolicies", "")?;
        ensure!(policies.is_empty(), "{policies:?}");
        Ok(())
    })
    .unwrap();
}

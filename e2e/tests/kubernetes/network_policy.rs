//! The generated NetworkPolicy can be narrowed and turned off. The tests' cluster enforces no policy, so this reads the object.

use anyhow::ensure;
use e2e::kubernetes::{ClusterTest, DEADLINE, manifest};
use serde_json::{Value, json};

#[test]
fn policy_is_narrowed_and_then_deleted() -> anyhow::Result<()> {
    ClusterTest::shared("policy").run(|space, _operator| {
        let apply = |policy: Value| {
            // A hibernating group has its policy but no pods to wait for.
            let spec = json!({"hibernate": true, "networkPolicy": policy});
            space.apply(&manifest("KvCluster", "settings", &spec))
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
            space.await_object("networkpolicy", "settings", DEADLINE, has_as_many)
        };
        apply(json!({}))?;
        await_open_rules(2)?;

        let clients = json!({"podSelector": {"matchLabels": {"app": "shop"}}});
        apply(json!({"clientsFrom": [clients], "adminFrom": []}))?;
        let rules = await_open_rules(0)?;
        assert!(rules[1]["from"].as_array().unwrap().contains(&clients), "{rules}");
        let operator = &rules[0]["from"][2]["namespaceSelector"]["matchLabels"];
        assert_eq!(operator["kubernetes.io/metadata.name"], space.name(), "{rules}");

        apply(json!({"enabled": false}))?;
        space.await_none("networkpolicies", "")
    })
}

//! Resources that the operator rejects, and how it reports that. Also what a new resource inherits from a deleted one
//! of the same name.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use e2e::adc_user::AdcIdentity;
use e2e::eventually;
use e2e::kubernetes::{AdcHub, ClientPod, ClusterTest, DEADLINE, KvCluster, Namespace, manifest};
use serde_json::json;

/// Waits until the `Degraded` condition is true for that reason, and returns its message.
fn degraded(space: &Namespace<'_>, kind: &str, name: &str, reason: &str) -> String {
    space
        .await_reason(kind, name, ("Degraded", reason), DEADLINE)
        .unwrap()
}

#[test]
fn second_resource_of_a_name_touches_nothing_of_the_first() -> anyhow::Result<()> {
    ClusterTest::shared("one-name").run(|space, _operator| {
        let one = json!({"replicas": 1});
        let hub = AdcHub::apply(space, "chat", &manifest("AdcHub", "chat", &one))?;
        let secret = || space.get("secret", "chat-token").unwrap()["data"].clone();
        let before = secret();

        space.apply(&manifest("KvCluster", "chat", &one))?;
        let why = degraded(space, "kvcluster", "chat", "NameTaken");
        assert!(why.contains("AdcHub chat") && !why.contains("delete"), "{why}");
        let mut doctor = space.plugin(&["doctor", "kvc/chat"])?;
        let advice = String::from_utf8_lossy(&doctor.output()?.stdout).into_owned();
        assert!(advice.contains("belongs to the AdcHub chat"), "{advice}");
        assert!(!advice.contains("spec.selector"), "{advice}");

        space.kubectl(&["delete", "kvcluster", "chat"])?;
        hub.await_settled()?;
        assert_eq!(secret(), before);
        Ok(())
    })
}

#[test]
fn pods_that_the_api_server_refuses_are_explained_in_its_words() -> anyhow::Result<()> {
    ClusterTest::shared("refused").run(|space, _operator| {
        let spec = json!({"replicas": 1, "scheduling": {"priorityClassName": "missing"}});
        space.apply(&manifest("KvCluster", "vip", &spec))?;
        let why = degraded(space, "kvcluster", "vip", "PodsRefused");
        assert!(why.contains("PriorityClass"), "{why}");

        // Members set CPU and memory requests by default, but this quota also demands limits.
        let quota = json!({
            "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "all"},
            "spec": {"hard": {"requests.cpu": "2", "requests.memory": "1Gi", "limits.memory": "1Gi"}},
        });
        space.apply(&quota.to_string())?;
        space.apply(&manifest("KvCluster", "settings", &json!({"replicas": 1})))?;
        let why = degraded(space, "kvcluster", "settings", "PodsRefused");
        assert!(
            why.contains("limits.memory") && !why.contains("requests"),
            "{why}"
        );
        let bounded = json!({"replicas": 1, "resources": {"limits": {"memory": "256Mi"}}});
        KvCluster::apply(space, "settings", &manifest("KvCluster", "settings", &bounded))?;
        Ok(())
    })
}

/// Deletes a resource, and waits until its pods are gone.
fn delete(space: &Namespace<'_>, kind: &str, name: &str) {
    space.kubectl(&["delete", kind, name]).unwrap();
    space.await_gone("pod", &format!("{name}-0"), DEADLINE).unwrap();
}

#[test]
fn hub_that_was_deleted_comes_back_with_its_passwords() -> anyhow::Result<()> {
    ClusterTest::shared("hub-again").run(|space, _operator| {
        let lounge = manifest("AdcHub", "lounge", &json!({"replicas": 1}));
        let hub = AdcHub::apply(space, "lounge", &lounge)?;
        register(&hub, "ann", "secret");
        let ann = AdcIdentity::new("ann").with_password("secret");
        drop(hub.log_in(&ann)?);
        drop(hub);

        delete(space, "adchub", "lounge");
        space.await_gone("secret", "lounge-token", DEADLINE)?;
        let hub = AdcHub::apply(space, "lounge", &lounge)?;
        eventually("who is registered logs in", DEADLINE, || {
            hub.log_in(&ann).map(drop)
        })?;
        Ok(())
    })
}

fn register(hub: &AdcHub<'_>, nick: &str, password: &str) {
    let put = ["account", "put", nick, "owner"];
    hub.moderate(&put, Some(&format!("{password}\n"))).unwrap();
}

#[test]
fn backup_is_refused_where_volumes_hold_the_former_store() -> anyhow::Result<()> {
    ClusterTest::shared("store-again").run(|space, _operator| {
        let client = ClientPod::start(space, "client", None)?;
        let plain = manifest("KvCluster", "settings", &json!({"replicas": 1}));
        let store = KvCluster::apply(space, "settings", &plain)?;
        client.key("settings", "colour", Some("red"))?;
        drop(store);
        delete(space, "kvcluster", "settings");

        let restored = json!({"replicas": 1, "restoreFrom": {"type": "Upload"}});
        space.apply(&manifest("KvCluster", "settings", &restored))?;
        let why = degraded(space, "kvcluster", "settings", "OldVolumes");
        assert!(why.contains("left its volumes (data-settings-0"), "{why}");
        assert!(
            space.get("statefulset", "settings").is_err(),
            "nothing runs on them"
        );
        // One of the two remedies: the resource adopts the data on the volumes.
        space.patch("kvcluster", "settings", &json!({"spec": {"restoreFrom": null}}))?;
        let _store = KvCluster::apply(space, "settings", &plain)?;
        assert_eq!(client.key("settings", "colour", None)?, "red");
        Ok(())
    })
}

//! A resource takes back objects that have lost their owner.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::ensure;
use e2e::eventually;
use e2e::kubernetes::{ClientPod, ClusterTest, DEADLINE, KvCluster, Namespace, Operator};
use serde_json::{Value, json};

const GOOD: &str = r#"
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata: {name: good}
spec:
  access: Open
  replicas: 1
  drainSeconds: 0
  storage: {size: 256Mi}
  tls: {mode: SelfIssued}
  caches: [{name: harbour, storage: {size: 256Mi}, budget: 16Mi}]
"#;

const KINDS: &str = "secrets,configmaps,serviceaccounts,roles,rolebindings,services,statefulsets,networkpolicies,\
    poddisruptionbudgets";

const OURS: &str = "app.kubernetes.io/managed-by=quorate-operator";

/// The objects that the operator has created for the group.
fn objects(space: &Namespace<'_>) -> anyhow::Result<Vec<Value>> {
    let mut objects = space.list(KINDS, OURS)?;
    objects.push(space.get("endpointslice", "good-leader-ipv4")?);
    Ok(objects)
}

/// Waits until the resource owns `count` objects, and no object is left without an owner.
fn await_adopted(good: &KvCluster<'_>, count: usize) {
    let uid = &good.get().unwrap()["metadata"]["uid"];
    eventually("the resource owns all its objects", DEADLINE, || {
        let objects = objects(good.space())?;
        for object in &objects {
            let metadata = &object["metadata"];
            ensure!(
                metadata["ownerReferences"][0]["uid"] == *uid,
                "{} {}",
                object["kind"],
                metadata["name"]
            );
        }
        ensure!(objects.len() == count, "{} of {count} objects", objects.len());
        Ok(())
    })
    .unwrap();
}

/// An object as a backup tool restores it: without status, owners and the fields that the API server assigns. It has a
/// label that the resource no longer asks for.
fn restored(mut object: Value) -> Value {
    let metadata = &object["metadata"];
    object["metadata"] = json!({"name": metadata["name"], "labels": metadata["labels"], "annotations": metadata["annotations"]});
    object["metadata"]["labels"]["example.com/outdated"] = "true".into();
    object.as_object_mut().unwrap().remove("status");
    if object["kind"] == "Service" && object["spec"]["clusterIP"] != "None" {
        let spec = object["spec"].as_object_mut().unwrap();
        spec.retain(|field, _| !field.starts_with("clusterIP"));
    }
    object
}

#[test]
fn orphaned_and_restored_objects_are_adopted() -> anyhow::Result<()> {
    ClusterTest::shared("adoption").run(|space, _operator| {
        let good = KvCluster::apply(space, "good", GOOD)?;
        let client = ClientPod::start(space, "client", None)?;
        client.key("good", "colour", Some("red"))?;
        space.await_condition("pod", "good-cache-harbour-0", "Ready", DEADLINE)?;
        let saved = objects(space)?;
        let (pod, token) = (good.uid("good-0")?, good.token()?);

        space.kubectl(&["delete", "kvcluster", "good", "--cascade=orphan"])?;
        let good = KvCluster::apply(space, "good", GOOD)?;
        await_adopted(&good, saved.len());
        assert_eq!(good.uid("good-0")?, pod);

        // The adopted objects are deleted with the resource. The volumes stay.
        space.kubectl(&["delete", "kvcluster", "good"])?;
        space.await_none(&format!("{KINDS},endpointslices,pods"), OURS)?;
        let record = json!({
            "apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateBackup",
            "metadata": {
                "name": "good-202601010000",
                "labels": {"quorate.dev/scheduled": "true"}, "annotations": {"quorate.dev/generation": "1"},
            },
            "spec": {"of": {"kind": "KvCluster", "name": "good"}},
        });
        // The StatefulSets come last. Their leader raises the EndpointSlice's epoch, after which the API server refuses the
        // saved slice, also when `apply` only retries it.
        let items = saved.iter().cloned().map(restored).chain([record]);
        let (sets, others): (Vec<_>, Vec<_>) = items.partition(|object| object["kind"] == "StatefulSet");
        for items in [others, sets] {
            let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
            space.apply(&list.to_string())?;
        }
        let good = KvCluster::apply(space, "good", GOOD)?;
        await_adopted(&good, saved.len());
        assert_eq!(good.token()?, token);
        let labels = &space.get("statefulset", "good")?["metadata"]["labels"];
        assert!(labels["example.com/outdated"].is_null(), "{labels}");
        assert_eq!(client.key("good", "colour", None)?, "red");
        space.await_gone("quoratebackup", "good-202601010000", DEADLINE)
    })
}

#[test]
fn selector_added_to_the_leaders_service_is_removed_with_its_slices() -> anyhow::Result<()> {
    ClusterTest::exclusive("selector").run(|space, operator| {
        let good = KvCluster::apply(space, "good", GOOD)?;
        good.await_settled()?;
        let await_slices = |count: usize| {
            eventually("the Service has its slices", DEADLINE, || {
                let labelled = "--selector=kubernetes.io/service-name=good";
                let slices = space.kubectl(&["get", "endpointslices", labelled, "--output=name"])?;
                ensure!(slices.lines().count() == count, "{slices}");
                Ok(())
            })
        };
        drop(operator);
        let selector = &space.get("service", "good-members")?["spec"]["selector"];
        space.patch("service", "good", &json!({"spec": {"selector": selector}}))?;
        await_slices(2)?;
        let _operator = Operator::start(space)?;
        await_slices(1)?;
        assert!(space.get("service", "good")?["spec"]["selector"].is_null());
        let labels = &space.get("endpoints", "good")?["metadata"]["labels"];
        assert_eq!(labels["endpointslice.kubernetes.io/skip-mirror"], "true");
        space.get("endpointslice", good.slice()).map(drop)
    })
}

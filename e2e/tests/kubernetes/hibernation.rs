//! Changes to a resource roll out to its pods one by one, and its data survives hibernation.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::collections::BTreeMap;

use anyhow::ensure;
use e2e::eventually;
use e2e::kubernetes::{ClientPod, ClusterTest, DEADLINE, KvCluster, Namespace};
use serde_json::{Value, json};

/// Members may share nodes, because there may be fewer nodes than members.
const SETTINGS: &str = r#"
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata: {name: settings}
spec:
  access: Open
  timing: Edge
  scheduling: {spread: Preferred}
  storage: {size: 256Mi, labels: {example.com/backup: daily}, annotations: {example.com/owner: racks}}
  tls: {mode: SelfIssued}
  caches: [{name: harbour, storage: {size: 256Mi}, budget: 16Mi}]
"#;

/// Pods of the group and of its caches.
const PODS: &str = "app.kubernetes.io/name=quorate";

#[test]
fn changed_fields_reach_running_pods_and_data_outlives_hibernation() -> anyhow::Result<()> {
    ClusterTest::shared("hibernation").run(|space, _operator| {
        let settings = KvCluster::apply(space, "settings", SETTINGS)?;
        let client = ClientPod::start(space, "client", None)?;
        let colour = |value| client.key("settings", "colour", value).unwrap();
        colour(Some("red"));

        labels_of_a_service_replace_no_pod(&settings);
        metadata_of_volumes_follows_the_resource(&settings);
        pods_change_one_by_one(&settings);
        assert_eq!(colour(None), "red");

        let before = volumes(space);
        assert_eq!(before.len(), 4, "{before:?}");
        settings.change(&json!({"hibernate": true}))?;
        space.await_condition("kvcluster", "settings", "Hibernated", DEADLINE)?;
        assert_eq!(space.list("pods", PODS)?, [] as [Value; 0]);
        assert_eq!(volumes(space), before);
        space.await_object("endpointslice", settings.slice(), DEADLINE, |slice| {
            let endpoints = slice["endpoints"].as_array();
            ensure!(endpoints.is_none_or(Vec::is_empty), "{slice}");
            Ok(())
        })?;

        settings.change(&json!({"hibernate": false}))?;
        settings.await_ready()?;
        settings.await_settled()?;
        assert_eq!(colour(None), "red");
        assert_eq!(volumes(space), before);

        // Two members leave first, with their volumes: one that woke up alone would have no majority.
        settings.change(&json!({"hibernate": true, "replicas": 1}))?;
        space.await_condition("kvcluster", "settings", "Hibernated", DEADLINE)?;
        eventually("two volumes are gone", DEADLINE, || {
            let volumes = volumes(space);
            ensure!(volumes.len() == 2, "{volumes:?}");
            Ok(())
        })?;
        settings.change(&json!({"hibernate": false}))?;
        settings.await_ready()?;
        assert_eq!(colour(None), "red");
        Ok(())
    })
}

/// The UID of each volume claim, by name.
fn volumes(space: &Namespace<'_>) -> BTreeMap<String, String> {
    let claims = space.list("persistentvolumeclaims", PODS).unwrap();
    let text = |claim: &Value, field: &str| claim["metadata"][field].as_str().unwrap().to_owned();
    let claims = claims.iter();
    claims
        .map(|claim| (text(claim, "name"), text(claim, "uid")))
        .collect()
}

/// The Service gets its label beside those of the operator and of others.
fn labels_of_a_service_replace_no_pod(settings: &KvCluster<'_>) {
    let space = settings.space();
    let template = || space.get("statefulset", "settings").unwrap()["spec"]["template"].clone();
    let before = template();
    space
        .kubectl(&["label", "service", "settings", "example.com/tool=scanner"])
        .unwrap();
    settings
        .change(&json!({"service": {"labels": {"example.com/team": "racks"}}}))
        .unwrap();
    settings.await_ready().unwrap();
    let labels = space.get("service", "settings").unwrap()["metadata"]["labels"].clone();
    assert_eq!(labels["example.com/team"], "racks", "{labels}");
    assert_eq!(labels["example.com/tool"], "scanner", "{labels}");
    assert_eq!(labels["app.kubernetes.io/instance"], "settings", "{labels}");
    assert_eq!(template(), before);
}

/// A claim gains and loses the resource's keys, and keeps those of other tools.
fn metadata_of_volumes_follows_the_resource(settings: &KvCluster<'_>) {
    let (space, claim) = (settings.space(), "data-settings-2");
    let first = &space.get("pvc", claim).unwrap()["metadata"];
    assert_eq!(first["labels"]["example.com/backup"], "daily", "{first}");
    assert_eq!(first["annotations"]["example.com/owner"], "racks", "{first}");
    space
        .kubectl(&["label", "pvc", claim, "example.com/tool=scanner"])
        .unwrap();
    let storage = json!({"labels": {"example.com/backup": "hourly"}, "annotations": null});
    settings.change(&json!({"storage": storage})).unwrap();
    let is_changed = |claim: &Value| {
        let metadata = &claim["metadata"];
        ensure!(metadata["labels"]["example.com/backup"] == "hourly", "{metadata}");
        ensure!(metadata["labels"]["example.com/tool"] == "scanner", "{metadata}");
        ensure!(
            metadata["annotations"]["example.com/owner"].is_null(),
            "{metadata}"
        );
        Ok(())
    };
    space.await_object("pvc", claim, DEADLINE, is_changed).unwrap();
    settings.await_ready().unwrap();
}

/// The new user ID must be able to read and write what the previous one left on the volumes.
fn pods_change_one_by_one(settings: &KvCluster<'_>) {
    let pod = json!({
        "labels": {"example.com/team": "racks"},
        "env": [{"name": "RUST_BACKTRACE", "value": "1"}],
        "securityContext": {"runAsUser": 1000},
    });
    settings.change(&json!({"pod": pod})).unwrap();
    eventually("all pods are as the resource asks", DEADLINE, || {
        for pod in settings.pods()? {
            let (name, spec) = (&pod["metadata"]["name"], &pod["spec"]);
            let team = &pod["metadata"]["labels"]["example.com/team"];
            ensure!(team == "racks", "{name} has no label");
            ensure!(
                spec["securityContext"]["runAsUser"] == 1000,
                "{name} has the former user"
            );
            let env = spec["containers"][0]["env"].as_array();
            let mut env = env.into_iter().flatten();
            ensure!(
                env.any(|variable| variable["name"] == "RUST_BACKTRACE"),
                "{name}: {spec}"
            );
        }
        Ok(())
    })
    .unwrap();
    settings.await_ready().unwrap();
    settings.await_settled().unwrap();
}

#[test]
fn store_whose_claim_is_deleted_keeps_its_pod_and_says_why() -> anyhow::Result<()> {
    ClusterTest::shared("deleted-claim").run(|space, _operator| {
        let manifest =
            e2e::kubernetes::manifest("KvCluster", "store", &json!({"replicas": 1, "drainSeconds": 0}));
        let pod = KvCluster::apply(space, "store", &manifest)?.uid("store-0")?;
        space.kubectl(&["delete", "persistentvolumeclaims", "--all", "--wait=false"])?;
        space.kubectl(&[
            "patch",
            "kvcluster",
            "store",
            "--type=merge",
            "-p",
            r#"{"spec": {"hibernate": true}}"#,
        ])?;
        let stalled = space.await_status("kvcluster", "store", ("Stalled", "True"), DEADLINE)?;
        assert_eq!(stalled["reason"], "VolumesDeleted");
        assert_eq!(space.get("pod", "store-0")?["metadata"]["uid"], pod);
        Ok(())
    })
}

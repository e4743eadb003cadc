//! The operator keeps caring for a group whatever is wrong with one resource, and its conditions say what it has seen.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::ensure;
use e2e::kubernetes::{
    ClientPod, ClusterTest, DEADLINE, KvCluster, Namespace, Operator, TftpCluster, manifest,
};
use e2e::{Setup, eventually};
use serde_json::{Value, json};

use super::kv_access::keep;

const KEPT: &str = "kept-0123456789abcdef";
const REMOVED: &str = "removed-0123456789abcdef";

/// The message of `Reconciling` or `Stalled`, if one is true. Helm and Flux wait until neither is.
pub(crate) fn pending(resource: &Value) -> Option<String> {
    let found = ["Reconciling", "Stalled"].map(|type_| e2e::kubernetes::condition(resource, type_).ok());
    let found = found
        .into_iter()
        .flatten()
        .find(|found| found["status"] == "True");
    found.map(|found| found["message"].to_string())
}

/// Waits until the TftpCluster `boot` matches its spec.
pub(crate) fn await_match(space: &Namespace<'_>) {
    let matches = |boot: &Value| pending(boot).map_or(Ok(()), |why| Err(anyhow::anyhow!(why)));
    space
        .await_object("tftpcluster", "boot", DEADLINE, matches)
        .unwrap();
}

fn keep_tokens(space: &Namespace<'_>, tokens: &[&str]) {
    let entries = tokens
        .iter()
        .map(|token| json!({"name": &token[..4], "token": token, "access": "write"}));
    let file = json!({"tokens": Vec::from_iter(entries)});
    keep(space, "access", &json!({"mine.json": file.to_string()}));
}

fn await_status(client: &ClientPod<'_>, token: &str, wanted: &str) {
    let curl = format!(
        "curl -sS -m 20 -o /tmp/body -w '%{{http_code}}' -H 'Authorization: Bearer {token}' -X PUT -d x http://saved:2390/v1/kv/a"
    );
    eventually(&format!("{token} gets status {wanted}"), DEADLINE, || {
        let status = client.run(&["sh", "-c", &curl])?;
        ensure!(status == wanted, "{status}");
        Ok(())
    })
    .unwrap();
}

#[test]
fn typo_in_a_spec_holds_back_neither_revocation_nor_backups_nor_repair() -> anyhow::Result<()> {
    ClusterTest::shared("typo").run(|space, operator| {
        keep_tokens(space, &[KEPT, REMOVED]);
        space.apply(super::scheduled_backups::ARCHIVE)?;
        let archive =
            json!({"type": "PersistentVolumeClaim", "encryption": "None", "persistentVolumeClaim": {"claimName": "archive"}});
        let spec = json!({
            "replicas": 1, "timing": "Edge", "storage": {"size": "1.5Gi"},
            "limits": {"storageBytesMax": "1Gi"},
            "tokens": {"secretRef": {"name": "access", "key": "mine.json"}},
            "backup": {"schedule": "@yearly", "archive": archive},
        });
        let saved = KvCluster::apply(space, "saved", &manifest("KvCluster", "saved", &spec))?;
        let client = ClientPod::start(space, "client", None)?;
        await_status(&client, REMOVED, "200");
        space.await_condition("kvcluster", "saved", "BackedUp", DEADLINE)?;

        saved.change(&json!({"scheduling": {"affinity": {"nodeAffinity": {"nodeAfinity": {}}}}}))?;
        let why = saved.await_reason("Stalled", "InvalidSpec", DEADLINE)?;
        assert!(why.contains("nodeAfinity"), "{why}");
        // The last valid spec must outlast the operator's memory.
        let _operator = operator.restart(space)?;

        keep_tokens(space, &[KEPT]);
        await_status(&client, REMOVED, "401");
        space.kubectl(&["delete", "configmap", "saved-config-accepted"])?;
        space.await_object("configmap", "saved-config-accepted", DEADLINE, |_| Ok(()))?;
        super::scheduled_backups::ask_for_backup(space, "despite-the-typo");
        super::scheduled_backups::await_state(space, "despite-the-typo", "Done");

        space.kubectl(&["scale", "statefulset", "saved", "--replicas=0"])?;
        space.await_status("kvcluster", "saved", ("Healthy", "False"), DEADLINE)?;
        await_status(&client, KEPT, "200");
        saved.await_reason("Healthy", "Healthy", DEADLINE)?;
        saved.change(&json!({"scheduling": {"affinity": null}}))?;
        saved.await_ready()?;

        saved.change(&json!({"tokens": {"secretRef": {"name": "acces"}}}))?;
        let why = saved.await_reason("Progressing", "MissingFile", DEADLINE)?;
        assert!(why.contains("Secret acces "), "{why}");
        await_status(&client, KEPT, "200");
        await_status(&client, REMOVED, "401");
        Ok(())
    })
}

#[test]
fn resource_that_cannot_be_decoded_affects_only_itself() -> anyhow::Result<()> {
    ClusterTest::shared("undecodable").run_without_operator(|space| {
        let archive =
            json!({"type": "PersistentVolumeClaim", "encryption": "None", "persistentVolumeClaim": {"claimName": "archive"}});
        let restore = json!({"type": "Archive", "archive": {"before": "9999-12-31T23:59:59Z"}});
        let spec = json!({"backup": {"archive": archive}, "restoreFrom": restore});
        space.apply(&manifest("KvCluster", "odd", &spec))?;
        let _operator = Operator::start(space)?;

        Setup::kv().members(1).pods(space, "plain")?;
        let stalled = space.await_status("kvcluster", "odd", ("Stalled", "True"), DEADLINE)?;
        assert_eq!(stalled["reason"], "InvalidSpec", "{stalled}");
        space.await_status("kvcluster", "odd", ("Healthy", "Unknown"), DEADLINE)?;
        Ok(())
    })
}

#[test]
fn group_does_not_match_its_spec_until_its_source_is_imported() -> anyhow::Result<()> {
    ClusterTest::shared("source-404").run(|space, _operator| {
        let mirror = manifest("TftpCluster", "mirror", &json!({"replicas": 1, "http": {}}));
        let mirror = TftpCluster::apply(space, "mirror", &mirror)?;
        let file =
            json!({"path": "kernel", "url": "http://mirror/kernel", "sha256": e2e::data::sha256(b"bytes")});
        let source = json!({"name": "web", "type": "Http", "http": file});
        let boot = manifest(
            "TftpCluster",
            "boot",
            &json!({"replicas": 1, "sources": [source]}),
        );
        space.apply(&boot)?;

        space.await_condition("tftpcluster", "boot", "Available", DEADLINE)?;
        space.await_object("tftpcluster", "boot", DEADLINE, |boot| {
            let why = pending(boot).unwrap_or_else(|| panic!("{}", boot["status"]));
            let degraded = e2e::kubernetes::condition(boot, "Degraded")?;
            ensure!(
                why.contains("web") && degraded["message"].to_string().contains("404"),
                "{why} {degraded}"
            );
            Ok(())
        })?;
        mirror.put("kernel", b"bytes")?;
        await_match(space);
        Ok(())
    })
}

#[test]
fn missing_config_map_is_named_by_a_condition() -> anyhow::Result<()> {
    ClusterTest::shared("no-map").run(|space, _operator| {
        let source = json!({"name": "menus", "type": "ConfigMap", "configMap": {"name": "menus-5f7d"}});
        let boot = manifest(
            "TftpCluster",
            "boot",
            &json!({"replicas": 1, "sources": [source]}),
        );
        space.apply(&boot)?;
        let degraded = space.await_status("tftpcluster", "boot", ("Degraded", "True"), DEADLINE)?;
        assert!(
            degraded["message"].to_string().contains("menus-5f7d"),
            "{degraded}"
        );

        space.kubectl(&["create", "configmap", "menus-5f7d", "--from-literal=menu=local"])?;
        TftpCluster::apply(space, "boot", &boot)?;
        Ok(())
    })
}

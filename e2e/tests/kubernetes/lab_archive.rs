//! Scheduled backups go to a volume and to an S3 server. Then the namespace is deleted, and everything is restored from
//! them.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

mod continuous;
mod in_place;
mod once;

use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, ensure};
use e2e::clock::eventually_slowly;
use e2e::data::random_bytes;
use e2e::kubernetes::{
    AdcHub, ClientPod, Cluster, DEADLINE, KvCluster, Namespace, Operator, TftpCluster, condition, image,
    manifest,
};
use serde_json::{Value, json};

use super::kv_access::keep;

/// One of the sample manifests that ship with the product.
const SAMPLE: &str = include_str!("../../../crds/samples/kvcluster-backup.yaml");

/// versitygw, with a bucket on the pod's own disk.
pub(crate) fn start_s3(space: &Namespace<'_>) -> anyhow::Result<()> {
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "s3", "labels": {"e2e": "s3"}},
        "spec": {
            "automountServiceAccountToken": false,
            "securityContext": {"runAsNonRoot": true, "runAsUser": 65532, "seccompProfile": {"type": "RuntimeDefault"}, "fsGroup": 65532},
            "containers": [{
                "name": "s3", "image": image("s3")?, "imagePullPolicy": "IfNotPresent",
                "command": ["/bin/sh", "-c", "mkdir -p /data/backups && exec /bin/versitygw --port :7070 posix /data"],
                "env": [{"name": "ROOT_ACCESS_KEY", "value": "us"}, {"name": "ROOT_SECRET_KEY", "value": "secret"}],
                "readinessProbe": {"tcpSocket": {"port": 7070}, "periodSeconds": 1},
                "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
                "volumeMounts": [{"name": "data", "mountPath": "/data"}],
            }],
            "volumes": [{"name": "data", "emptyDir": {}}],
        },
    });
    space.apply(&pod.to_string())?;
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "s3"},
        "spec": {"selector": {"e2e": "s3"}, "ports": [{"port": 7070}]},
    });
    space.apply(&service.to_string())?;
    space.await_condition("pod", "s3", "Ready", DEADLINE)
}

/// Where pods reach the server that [`start_s3`] has started in this namespace.
pub(crate) fn s3_endpoint(space: &Namespace<'_>) -> String {
    format!("http://s3.{}.svc:7070", space.name())
}

/// Creates the Secrets that [`in_bucket`] names.
pub(crate) fn create_secrets(space: &Namespace<'_>) {
    keep(
        space,
        "bucket",
        &json!({"AWS_ACCESS_KEY_ID": "us", "AWS_SECRET_ACCESS_KEY": "secret"}),
    );
    keep(space, "key", &json!({"key": "0123456789abcdef0123456789abcdef"}));
}

/// An encrypted archive on the S3 server of the namespace `s3`.
pub(crate) fn in_bucket(s3: &Namespace<'_>, bucket: &str) -> Value {
    json!({
        "type": "S3", "encryptionSecretRef": {"name": "key"},
        "s3": {"bucket": bucket, "endpoint": s3_endpoint(s3), "secretRef": {"name": "bucket"}},
    })
}

/// A new namespace with what the archives need: the Secrets, and a volume that every node can mount, like one on a file
/// server. `disk` is a folder that outlives the namespace.
fn with_archives<'a>(cluster: &'a Cluster, test: &str, disk: &str) -> Namespace<'a> {
    let space = Namespace::new(cluster, test).unwrap();
    create_secrets(&space);
    let name = space.name();
    let size = json!({"storage": "1Gi"});
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": format!("archive-{name}")},
        "spec": {
            "capacity": size, "accessModes": ["ReadWriteMany"], "persistentVolumeReclaimPolicy": "Retain",
            "hostPath": {"path": disk}, "claimRef": {"namespace": name, "name": "backups"},
        },
    });
    cluster.apply(&volume.to_string()).unwrap();
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"},
        "spec": {
            "accessModes": ["ReadWriteMany"], "resources": {"requests": size}, "storageClassName": "",
            "volumeName": format!("archive-{name}"),
        },
    });
    space.apply(&claim.to_string()).unwrap();
    space
}

/// A resource of one member, with a backup each minute. If `from` is given, it is restored from that namespace's
/// backups.
fn backed_up(kind: &str, name: &str, archive: &Value, from: Option<&str>) -> String {
    let mut spec = json!({"replicas": 1, "backup": {"schedule": "* * * * *", "archive": archive}});
    if let Some(from) = from {
        spec["restoreFrom"] = json!({"type": "Archive", "archive": {"namespace": from}});
    }
    manifest(kind, name, &spec)
}

/// Makes one group of each kind, and waits until they serve.
fn groups<'a>(
    space: &'a Namespace<'a>,
    bucket: &Value,
    from: Option<&str>,
) -> (TftpCluster<'a>, KvCluster<'a>, AdcHub<'a>) {
    let volume = json!({"type": "PersistentVolumeClaim", "encryption": "None", "persistentVolumeClaim": {"claimName": "backups"}});
    let boot = backed_up("TftpCluster", "boot", bucket, from);
    let settings = backed_up("KvCluster", "settings", &volume, from);
    let chat = backed_up("AdcHub", "chat", bucket, from);
    for manifest in [&boot, &settings, &chat] {
        space.apply(manifest).unwrap();
    }
    (
        TftpCluster::apply(space, "boot", &boot).unwrap(),
        KvCluster::apply(space, "settings", &settings).unwrap(),
        AdcHub::apply(space, "chat", &chat).unwrap(),
    )
}

/// Waits until each of these groups has a backup that was begun after this call.
fn await_next_backups(space: &Namespace<'_>, groups: &[&str]) {
    let list = || space.list("quoratebackups", "").unwrap();
    let name = |backup: &Value| backup["metadata"]["name"].clone();
    let known: Vec<_> = list().iter().map(name).collect();
    eventually_slowly("there are new backups", DEADLINE, || {
        let backups = list();
        for group in groups {
            let own = backups
                .iter()
                .filter(|backup| backup["spec"]["of"]["name"] == *group);
            let new = own.filter(|backup| !known.contains(&name(backup)));
            let states: Vec<_> = new.map(|backup| backup["status"].clone()).collect();
            ensure!(
                states.iter().any(|status| status["state"] == "Done"),
                "{group}: {states:?}"
            );
        }
        Ok(())
    })
    .unwrap();
}

#[test]
fn deleted_namespace_comes_back_from_backups_that_were_taken_by_themselves() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let s3 = Namespace::new(&cluster, "s3").unwrap();
    start_s3(&s3).unwrap();
    // This directory belongs to the test cluster.
    let own = format!("archive-{:08x}", rand::random::<u32>());
    let folder = cluster.lab_file(&own).unwrap();
    std::fs::create_dir(&folder).unwrap();
    std::fs::set_permissions(&folder, PermissionsExt::from_mode(0o777)).unwrap();
    let disk = format!("/run/quorate/{own}");
    // Large enough for a multipart upload to S3.
    let kernel = random_bytes(7, 9_000_000);

    let old = with_archives(&cluster, "backups", &disk);
    let operator = Operator::start(&old).unwrap();
    let broken = backed_up("KvCluster", "broken", &in_bucket(&s3, "none"), None);
    old.apply(&broken).unwrap();
    let sample = SAMPLE.replace("https://minio.example:9000", &s3_endpoint(&s3));
    old.apply(&sample.replace("{name: backup-key}", "{name: key}"))
        .unwrap();
    let (boot, _settings, chat) = groups(&old, &in_bucket(&s3, "backups"), None);
    boot.put("kernel", &kernel).unwrap();
    chat.moderate(&["ban", "bob", "spam"], None).unwrap();
    let client = ClientPod::start(&old, "client", None).unwrap();
    client.key("settings", "colour", Some("red")).unwrap();
    await_next_backups(&old, &["boot", "settings", "chat"]);
    backup_by_hand_is_tried(&old);
    failure_is_told(&old);
    old.await_condition("kvcluster", "saved", "BackedUp", DEADLINE)
        .unwrap();
    let was = old.name().to_owned();
    drop(operator);
    drop(old);

    let new = with_archives(&cluster, "restored", &disk);
    let _operator = Operator::start(&new).unwrap();
    let (_boot, _settings, chat) = groups(&new, &in_bucket(&s3, "backups"), Some(&was));
    let client = ClientPod::start(&new, "client", None).unwrap();
    client.fetch("tftp://boot/kernel", &kernel, DEADLINE).unwrap();
    assert_eq!(client.key("settings", "colour", None).unwrap(), "red");
    let bans = chat.moderate(&["bans"], None).unwrap();
    assert!(bans.contains("bob"), "{bans}");
    std::fs::remove_dir_all(&folder).unwrap();
}

fn backup_by_hand_is_tried(space: &Namespace<'_>) {
    let spec = json!({"of": {"kind": "TftpCluster", "name": "boot"}, "trial": true});
    space
        .apply(&manifest("QuorateBackup", "before-upgrade", &spec))
        .unwrap();
    let wait = |backup: &Value| {
        let status = &backup["status"];
        ensure!(status["state"] == "Done", "{status}");
        status["backup"]
            .as_str()
            .map(str::to_owned)
            .context("it has no name")
    };
    let found = space.await_object("quoratebackup", "before-upgrade", DEADLINE, wait);
    assert!(found.unwrap().ends_with("Z_before-upgrade"));
}

fn failure_is_told(space: &Namespace<'_>) {
    let told = |resource: &Value| {
        let found = condition(resource, "BackedUp")?;
        ensure!(
            found["status"] == "False" && found["reason"] == "BackupFailed",
            "{found}"
        );
        Ok(found["message"].as_str().unwrap_or_default().to_owned())
    };
    let message = space.await_object("kvcluster", "broken", DEADLINE, told).unwrap();
    assert!(message.contains("NoSuchBucket"), "{message}");
}

//! Scheduled backups go to a volume and to an S3 server. Then the namespace is deleted, and everything is restored from
//! them.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

mod continuous;

use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, ensure};
use e2e::clock::eventually_slowly;
use e2e::data::random_bytes;
use e2e::kubernetes::{
    AdcHub, ClientPod, Cluster, DEADLINE, KvCluster, Namespace, Operator, TftpCluster, image,
};
use serde_json::{Value, json};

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

/// A namespace with an operator, and with what the archives need. `disk` is a folder that outlives it.
struct Site<'a> {
    space: Namespace<'a>,
    disk: &'a str,
    endpoint: String,
}

impl<'a> Site<'a> {
    fn new(cluster: &'a Cluster, test: &str, s3: &Namespace<'_>, disk: &'a str) -> Self {
        let site = Self::without_volume(Namespace::new(cluster, test).unwrap(), s3, disk);
        site.claim_disk();
        site
    }

    fn without_volume(space: Namespace<'a>, s3: &Namespace<'_>, disk: &'a str) -> Self {
        let site = Self {
            space,
            disk,
            endpoint: format!("http://s3.{}.svc:7070", s3.name()),
        };
        let secret = |name: &str, entries: &[&str]| {
            let command = ["create", "secret", "generic", name];
            site.space.kubectl(&[&command[..], entries].concat()).unwrap();
        };
        secret(
            "bucket",
            &[
                "--from-literal=AWS_ACCESS_KEY_ID=us",
                "--from-literal=AWS_SECRET_ACCESS_KEY=secret",
            ],
        );
        secret("key", &["--from-literal=key=0123456789abcdef0123456789abcdef"]);
        site
    }

    /// Claims a volume that every node can mount, like one on a file server.
    fn claim_disk(&self) {
        let name = self.space.name();
        let size = json!({"storage": "1Gi"});
        let volume = json!({
            "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": format!("archive-{name}")},
            "spec": {
                "capacity": size, "accessModes": ["ReadWriteMany"], "persistentVolumeReclaimPolicy": "Retain",
                "hostPath": {"path": self.disk}, "claimRef": {"namespace": name, "name": "backups"},
            },
        });
        self.space.cluster().apply(&volume.to_string()).unwrap();
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"},
            "spec": {
                "accessModes": ["ReadWriteMany"], "resources": {"requests": size}, "storageClassName": "",
                "volumeName": format!("archive-{name}"),
            },
        });
        self.space.apply(&claim.to_string()).unwrap();
    }

    /// Where the backups of a resource go.
    fn archive(&self, bucket: Option<&str>) -> Value {
        match bucket {
            None => {
                json!({"type": "PersistentVolumeClaim", "persistentVolumeClaim": {"claimName": "backups"}})
            }
            Some(bucket) => json!({
                "type": "S3", "encryptionSecretRef": {"name": "key"},
                "s3": {"bucket": bucket, "endpoint": self.endpoint, "secretRef": {"name": "bucket"}},
            }),
        }
    }

    /// A resource of one member, with a backup each minute. If `from` is given, it is restored from that namespace's
    /// backups.
    fn manifest(&self, kind: &str, name: &str, bucket: Option<&str>, from: Option<&str>) -> String {
        let mut spec = json!({
            "replicas": 1,
            "backup": {"schedule": "* * * * *", "archive": self.archive(bucket)},
        });
        if let Some(from) = from {
            spec["restoreFrom"] = json!({"type": "Archive", "archive": {"namespace": from}});
        }
        let metadata = json!({"name": name});
        json!({"apiVersion": "quorate.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec})
            .to_string()
    }

    fn backups(&self) -> Vec<Value> {
        self.space.list("quoratebackups", "").unwrap()
    }

    /// Makes one group of each kind, and waits until they serve.
    fn groups(&self, from: Option<&str>) -> (TftpCluster<'_>, KvCluster<'_>, AdcHub<'_>) {
        let boot = self.manifest("TftpCluster", "boot", Some("backups"), from);
        let settings = self.manifest("KvCluster", "settings", None, from);
        let chat = self.manifest("AdcHub", "chat", Some("backups"), from);
        for manifest in [&boot, &settings, &chat] {
            self.space.apply(manifest).unwrap();
        }
        (
            TftpCluster::apply(&self.space, "boot", &boot).unwrap(),
            KvCluster::apply(&self.space, "settings", &settings).unwrap(),
            AdcHub::apply(&self.space, "chat", &chat).unwrap(),
        )
    }

    /// Waits until each of these groups has a backup that was begun after this call.
    fn await_next_backups(&self, groups: &[&str]) {
        let name = |backup: &Value| backup["metadata"]["name"].clone();
        let known: Vec<_> = self.backups().iter().map(name).collect();
        eventually_slowly("there are new backups", DEADLINE, || {
            let backups = self.backups();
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

    let old = Site::new(&cluster, "backups", &s3, &disk);
    let operator = Operator::start(&old.space).unwrap();
    let broken = old.manifest("KvCluster", "broken", Some("none"), None);
    old.space.apply(&broken).unwrap();
    let sample = SAMPLE.replace("https://minio.example:9000", &old.endpoint);
    old.space.apply(&sample).unwrap();
    let (boot, _settings, chat) = old.groups(None);
    boot.put("kernel", &kernel).unwrap();
    chat.moderate(&["ban", "bob", "spam"], None).unwrap();
    let client = ClientPod::start(&old.space, "client", None).unwrap();
    client.key("settings", "colour", Some("red")).unwrap();
    old.await_next_backups(&["boot", "settings", "chat"]);
    backup_by_hand_is_tried(&old);
    failure_is_told(&old);
    old.space
        .await_condition("kvcluster", "saved", "BackedUp", DEADLINE)
        .unwrap();
    let was = old.space.name().to_owned();
    drop(operator);
    drop(old);

    let new = Site::new(&cluster, "restored", &s3, &disk);
    let _operator = Operator::start(&new.space).unwrap();
    let (_boot, _settings, chat) = new.groups(Some(&was));
    let client = ClientPod::start(&new.space, "client", None).unwrap();
    client.fetch("tftp://boot/kernel", &kernel, DEADLINE).unwrap();
    assert_eq!(client.key("settings", "colour", None).unwrap(), "red");
    let bans = chat.moderate(&["bans"], None).unwrap();
    assert!(bans.contains("bob"), "{bans}");
    std::fs::remove_dir_all(&folder).unwrap();
}

fn backup_by_hand_is_tried(site: &Site<'_>) {
    let backup = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "QuorateBackup", "metadata": {"name": "before-upgrade"},
        "spec": {"of": {"kind": "TftpCluster", "name": "boot"}, "trial": true},
    });
    site.space.apply(&backup.to_string()).unwrap();
    let wait = |backup: &Value| {
        let status = &backup["status"];
        ensure!(status["state"] == "Done", "{status}");
        status["backup"]
            .as_str()
            .map(str::to_owned)
            .context("it has no name")
    };
    let found = site
        .space
        .await_object("quoratebackup", "before-upgrade", DEADLINE, wait);
    assert!(found.unwrap().ends_with("Z_before-upgrade"));
}

fn failure_is_told(site: &Site<'_>) {
    let told = |resource: &Value| {
        let mut conditions = resource["status"]["conditions"].as_array().into_iter().flatten();
        let found = conditions.find(|condition| condition["type"] == "BackedUp");
        let found = found.context("it has no condition BackedUp")?;
        ensure!(
            found["status"] == "False" && found["reason"] == "BackupFailed",
            "{found}"
        );
        Ok(found["message"].as_str().unwrap_or_default().to_owned())
    };
    let message = site
        .space
        .await_object("kvcluster", "broken", DEADLINE, told)
        .unwrap();
    assert!(message.contains("NoSuchBucket"), "{message}");
}

//! Failed backups are reported and do not block later ones, and the same manifest works for the first deployment and
//! for disaster recovery.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::ensure;
use e2e::eventually;
use e2e::kubernetes::{ClientPod, ClusterTest, DEADLINE, KvCluster, Namespace, condition, image, manifest};
use serde_json::{Value, json};

pub(crate) const ARCHIVE: &str = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: archive}, \
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 256Mi}}}}";

/// A store of one member whose volume is deleted with it. After the first backup, the next one is scheduled far in the
/// future.
fn store(change: impl FnOnce(&mut Value)) -> String {
    let archive = json!({"type": "PersistentVolumeClaim", "encryption": "None", "persistentVolumeClaim": {"claimName": "archive"}});
    let mut spec = json!({
        "replicas": 1, "timing": "Edge", "drainSeconds": 0, "storage": {"size": "256Mi", "whenDeleted": "Delete"},
        "backup": {"schedule": "0 0 29 2 *", "keep": {"last": 1}, "archive": archive},
    });
    change(&mut spec);
    manifest("KvCluster", "saved", &spec)
}

pub(crate) fn ask_for_backup(space: &Namespace<'_>, name: &str) {
    let spec = json!({"of": {"kind": "KvCluster", "name": "saved"}});
    space.apply(&manifest("QuorateBackup", name, &spec)).unwrap();
}

/// Waits until a backup is in this state, and returns its status.
pub(crate) fn await_state(space: &Namespace<'_>, name: &str, state: &str) -> Value {
    let has_state = |backup: &Value| {
        ensure!(backup["status"]["state"] == state, "{}", backup["status"]);
        Ok(backup["status"].clone())
    };
    space
        .await_object("quoratebackup", name, DEADLINE, has_state)
        .unwrap()
}

/// Waits until `BackedUp` has this reason, and returns its message.
fn await_backed_up(space: &Namespace<'_>, reason: &str) -> String {
    let has_reason = |resource: &Value| {
        let found = condition(resource, "BackedUp")?;
        ensure!(found["reason"] == reason, "{found}");
        Ok(found["message"].as_str().unwrap_or_default().to_owned())
    };
    space
        .await_object("kvcluster", "saved", DEADLINE, has_reason)
        .unwrap()
}

/// Deletes the store with its volume. The archive stays.
fn lose_store(space: &Namespace<'_>) {
    space.kubectl(&["delete", "kvcluster", "saved"]).unwrap();
    space
        .await_none("pods,pvc,secrets", "app.kubernetes.io/name=quorate")
        .unwrap();
}

#[test]
fn one_manifest_bootstraps_and_restores_and_an_empty_group_leaves_the_archive_alone() -> anyhow::Result<()> {
    ClusterTest::shared("reapplied").run(|space, _operator| {
        space.apply(ARCHIVE)?;
        let always = store(|spec| spec["restoreFrom"] = json!({"type": "Archive", "optional": true}));
        let saved = KvCluster::apply(space, "saved", &always)?;
        let client = ClientPod::start(space, "client", None)?;
        await_backed_up(space, "Kept");
        assert_eq!(saved.get()?["status"]["lastBackupTrial"]["passed"], true);
        client.key("saved", "colour", Some("red"))?;
        ask_for_backup(space, "with-data");
        await_state(space, "with-data", "Done");
        space.await_none("jobs,pods", "app.kubernetes.io/component=kv-backup")?;

        lose_store(space);
        space.apply(&store(|_| {}))?;
        let message = await_backed_up(space, "ForeignArchive");
        assert!(message.contains("`backup.adoptArchive: true`"), "{message}");

        lose_store(space);
        KvCluster::apply(space, "saved", &always)?;
        assert_eq!(client.key("saved", "colour", None)?, "red");
        await_backed_up(space, "Kept");
        Ok(())
    })
}

#[test]
fn spec_that_drops_its_longer_retention_is_held_until_it_states_the_default() -> anyhow::Result<()> {
    ClusterTest::shared("retention").run(|space, _operator| {
        space.apply(ARCHIVE)?;
        let keeping = |keep| store(|spec| spec["backup"]["keep"] = keep);
        KvCluster::apply(space, "saved", &keeping(json!({"last": 744})))?;
        space.apply(&store(|spec| {
            drop(spec["backup"].as_object_mut().unwrap().remove("keep"))
        }))?;
        let stalled = space.await_status("kvcluster", "saved", ("Stalled", "True"), DEADLINE)?;
        let message = stalled["message"].to_string();
        assert!(message.contains("backup.keep.last is missing"), "{message}");
        space.apply(&keeping(json!({"last": 30})))?;
        space.await_status("kvcluster", "saved", ("Stalled", "False"), DEADLINE)?;
        Ok(())
    })
}

#[test]
fn backup_that_is_stuck_or_has_a_foreign_job_is_reported_and_blocks_no_other() -> anyhow::Result<()> {
    ClusterTest::shared("stuck").run(|space, _operator| {
        space.apply(ARCHIVE)?;
        let typo = store(|spec| {
            let archive = &mut spec["backup"]["archive"];
            archive.as_object_mut().unwrap().remove("encryption");
            archive["encryptionSecretRef"] = json!({"name": "mistyped"});
        });
        space.apply(&typo)?;
        run_foreign_job(space, "before-upgrade");
        let message = await_backed_up(space, "BackupStuck");
        assert!(message.contains("secret \"mistyped\" not found"), "{message}");
        for command in ["doctor", "status"] {
            let output = space.plugin(&[command, "saved"])?.output()?;
            assert!(
                String::from_utf8_lossy(&output.stdout).contains(&message),
                "{output:?}"
            );
        }
        let warnings = "--field-selector=involvedObject.kind=KvCluster,reason=BackupStuck";
        let warnings = space.kubectl(&["get", "events", warnings])?;
        assert!(warnings.contains("mistyped"), "{warnings}");

        // The new backup supersedes the stuck one. It has the same mistake until the corrected resource replaces its Job.
        ask_for_backup(space, "now");
        await_state(space, "now", "Running");
        space.apply(&store(|_| {}))?;
        let done = await_state(space, "now", "Done");
        assert!(done["backup"].as_str().unwrap().ends_with("Z_now"), "{done}");
        await_idle(space);

        ask_for_backup(space, "before-upgrade");
        assert_eq!(
            await_state(space, "before-upgrade", "Failed")["backup"],
            Value::Null
        );
        let message = await_backed_up(space, "BackupRefused");
        assert!(message.contains("a Job before-upgrade exists"), "{message}");
        space.get("job", "before-upgrade")?;
        Ok(())
    })
}

/// Waits until the schedule has retried its backup: no further one will come.
fn await_idle(space: &Namespace<'_>) {
    eventually("a scheduled backup is done", DEADLINE, || {
        let backups = space.list("quoratebackups", "quorate.dev/scheduled")?;
        ensure!(
            backups.iter().any(|backup| backup["status"]["state"] == "Done"),
            "{backups:?}"
        );
        Ok(())
    })
    .unwrap();
}

/// Runs a Job that does nothing, and waits until it is complete.
fn run_foreign_job(space: &Namespace<'_>, name: &str) {
    let pod = json!({
        "restartPolicy": "Never",
        "automountServiceAccountToken": false,
        "securityContext": {"runAsNonRoot": true, "runAsUser": 65532, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [{
            "name": "hook", "image": image("clients").unwrap(), "imagePullPolicy": "IfNotPresent",
            "command": ["/bin/sleep", "0"],
            "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
        }],
    });
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": {"template": {"spec": pod}}});
    space.apply(&job.to_string()).unwrap();
    space.await_condition("job", name, "Complete", DEADLINE).unwrap();
}

//! When volumes or nodes are gone, the resource and `doctor` name one command, and that command repairs the group.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::process::Command;

use anyhow::ensure;
use e2e::clock::eventually_slowly as eventually;
use e2e::kubernetes::{ClientPod, ClusterTest, DEADLINE, KvCluster, Namespace, condition};
use e2e::program::release_program;
use serde_json::json;

const STORE: &str = r#"
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata: {name: s}
spec: {access: Open, timing: Edge, drainSeconds: 0, storage: {size: 256Mi}}
"#;

/// Runs `kubectl quorate` in the namespace. Returns whether it succeeded, and all that it printed.
fn quorate(space: &Namespace<'_>, arguments: &[&str]) -> (bool, String) {
    let program = release_program("kubectl-quorate", "QUORATE_KUBECTL").unwrap();
    let mut command = Command::new(program);
    command.args(["-n", space.name()]).args(arguments);
    let output = command.output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.success(), printed)
}

/// Waits until the condition `Degraded`, `status` and `doctor` all name a command. Returns what `doctor` printed.
fn await_advice(store: &KvCluster<'_>, command: &str) -> String {
    let command = format!("`kubectl quorate -n {} {command}`", store.space().name());
    let advised = eventually("the advice", DEADLINE, || {
        let degraded = condition(&store.get()?, "Degraded")?.to_string();
        ensure!(degraded.contains(&command), "{degraded}");
        let [status, doctor] = ["status", "doctor"].map(|verb| quorate(store.space(), &[verb, "s"]).1);
        ensure!(
            status.contains(&command) && doctor.contains(&command),
            "{status}{doctor}"
        );
        Ok(doctor)
    });
    advised.unwrap()
}

#[test]
fn store_survives_two_lost_volumes_and_then_a_lost_node() -> anyhow::Result<()> {
    ClusterTest::shared("recovery").run(|space, _operator| {
        let store = KvCluster::apply(space, "s", STORE)?;
        let client = ClientPod::start(space, "client", None)?;
        client.key("s", "colour", Some("red"))?;
        store.await_settled()?;
        let (is_done, said) = quorate(space, &["recover", "s", "--force"]);
        assert!(!is_done && said.contains("needs no recovery"), "{said}");

        let claims = ["delete", "pvc", "data-s-1", "data-s-2", "--wait=false"];
        space.kubectl(&claims)?;
        space.kubectl(&["delete", "pod", "s-1", "s-2"])?;
        await_advice(&store, "recover s");
        let (is_done, said) = quorate(space, &["replace", "s", "s-0"]);
        assert!(!is_done && said.contains("The last copy is on s-0"), "{said}");
        let place = tempfile::tempdir()?;
        let file = place.path().join("s.backup");
        let (is_done, said) = quorate(space, &["backup", "s", file.to_str().unwrap()]);
        assert!(is_done && said.contains("from s-0, at log index"), "{said}");
        let backup = std::fs::read(file)?;
        assert!(backup.windows(6).any(|bytes| bytes == b"colour"));
        let (is_done, said) = quorate(space, &["recover", "s"]);
        assert!(is_done && said.starts_with("s-0 leads the new group"), "{said}");
        assert_eq!(client.key("s", "colour", None)?, "red");
        store.await_settled()?;

        let lost = if store.leader()? == "s-2" { "s-1" } else { "s-2" };
        lose_node(space, lost);
        let doctor = await_advice(&store, &format!("replace s {lost}"));
        assert!(!doctor.contains("quorate logs"), "{doctor}");
        let (is_done, said) = quorate(space, &["replace", "s", lost]);
        assert!(is_done, "{said}");
        store.await_settled()?;
        assert_eq!(client.key("s", "colour", None)?, "red");
        Ok(())
    })
}

#[test]
fn only_member_is_replaced_on_request_and_keeps_its_data() -> anyhow::Result<()> {
    ClusterTest::shared("replace").run(|space, _operator| {
        let store = KvCluster::apply(space, "s", &STORE.replace("access", "replicas: 1, access"))?;
        let client = ClientPod::start(space, "client", None)?;
        client.key("s", "colour", Some("red"))?;
        let claim = |name| space.get("persistentvolumeclaim", name);
        let former = claim("data-s-0")?;
        for _ in 0..2 {
            let (is_done, said) = quorate(space, &["replace", "s", "s-0"]);
            assert!(
                is_done && said.contains("until a successor has caught up"),
                "{said}"
            );
        }
        eventually("a new volume, and the successor's end", 3 * DEADLINE, || {
            ensure!(claim("data-s-0")?["metadata"]["uid"] != former["metadata"]["uid"]);
            ensure!(claim("data-s-1").is_err(), "the successor has its volume");
            Ok(())
        })?;
        store.await_settled()?;
        assert_eq!(client.key("s", "colour", None)?, "red");
        Ok(())
    })
}

/// Leaves a member as the deletion of its node does, without disturbing other tests: its claim is bound to a local volume
/// of a node that does not exist, so its pod stays pending.
fn lose_node(space: &Namespace<'_>, pod: &str) {
    let (name, volume) = (format!("data-{pod}"), format!("{}-lost", space.name()));
    let claim = space.get("persistentvolumeclaim", &name).unwrap();
    let on_node = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["gone"]});
    let lost = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": volume},
        "spec": {
            "capacity": {"storage": "256Mi"}, "accessModes": ["ReadWriteOnce"],
            "storageClassName": claim["spec"]["storageClassName"],
            "claimRef": {"namespace": space.name(), "name": name},
            "local": {"path": "/nonexistent"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
        },
    });
    space.cluster().apply(&lost.to_string()).unwrap();
    space.kubectl(&["delete", "pvc", &name, "--wait=false"]).unwrap();
    space.kubectl(&["delete", "pod", pod]).unwrap();
    let is_bound = |claim: &serde_json::Value| {
        ensure!(claim["spec"]["volumeName"] == volume.as_str(), "{claim}");
        Ok(())
    };
    space
        .await_object("persistentvolumeclaim", &name, DEADLINE, is_bound)
        .unwrap();
}

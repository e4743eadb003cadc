//! Edge caches keep files and keys near clients, and serve them when no member is left.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::ensure;
use e2e::clock::DEADLINE as SOON;
use e2e::data::random_bytes;
use e2e::eventually;
use e2e::kubernetes::{ClientPod, Cluster, ClusterTest, DEADLINE, KvCluster, Namespace, TftpCluster};
use serde_json::{Value, json};

const FILES: &str = include_str!("../../../crds/samples/tftpcluster-caches.yaml");
const KEYS: &str = include_str!("../../../crds/samples/kvcluster-caches.yaml");

/// Adapts a sample to a cluster with a single site, placing its edge cache on the first node.
pub(crate) fn at_one_place(sample: &str, cluster: &Cluster) -> String {
    let harbour = format!("kubernetes.io/hostname: {}", cluster.nodes().unwrap()[0]);
    sample
        .replace("site: main", "kubernetes.io/os: linux")
        .replace("site: harbour", &harbour)
}

/// Removes all members. The operator brings them back once the `quorate.dev/pause` annotation is removed.
fn without_members(space: &Namespace<'_>, kind: &str, name: &str) {
    space
        .kubectl(&["annotate", kind, name, "quorate.dev/pause=true"])
        .unwrap();
    space.await_condition(kind, name, "Paused", DEADLINE).unwrap();
    for arguments in [
        &["delete", "statefulset", name, "--cascade=orphan"][..],
        &[
            "delete",
            "pod",
            &format!("{name}-0"),
            &format!("{name}-1"),
            &format!("{name}-2"),
        ],
    ] {
        space.kubectl(arguments).unwrap();
    }
}

#[test]
fn cache_serves_when_all_members_are_gone() -> anyhow::Result<()> {
    ClusterTest::shared("caches").run(|space, _operator| {
        // The second edge cache exists only to test its removal.
        let sample = at_one_place(FILES, space.cluster());
        let offices = TftpCluster::apply(space, "offices", &(sample + "    - name: pier\n"))?;
        let content = random_bytes(6, 100_000);
        offices.put("boot/image", &content)?;
        let client = ClientPod::start(space, "client", None)?;
        let spec = offices.get()?["spec"].clone();
        offices.change(&json!({"caches": [spec["caches"][0]]}))?;
        let report = json!([{"name": "harbour", "replicas": 1, "readyReplicas": 1}]);
        space.await_object("tftpcluster", "offices", DEADLINE, |offices| {
            let caches = &offices["status"]["caches"];
            ensure!(*caches == report, "{caches}");
            Ok(())
        })?;
        let fetch = || client.fetch("tftp://offices-cache-harbour/boot/image", &content, SOON);
        eventually("the file at the cache", DEADLINE, fetch)?;
        for (kind, name) in [
            ("service", "offices-cache-pier"),
            ("statefulset", "offices-cache-pier"),
            ("persistentvolumeclaim", "data-offices-cache-pier-0"),
        ] {
            space.await_gone(kind, name, DEADLINE)?;
        }

        let cache = offices.uid("offices-cache-harbour-0")?;
        let typo = r#"{"spec": {"image": "docker.io/quorate/agent:typo", "imagePullPolicy": "Never"}}"#;
        space.kubectl(&["patch", "tftpcluster", "offices", "--type=merge", "-p", typo])?;
        eventually("a member has the typo", DEADLINE, || {
            ensure!(space.kubectl(&["get", "pods"])?.contains("ErrImageNeverPull"));
            Ok(())
        })?;
        ensure!(offices.uid("offices-cache-harbour-0")? == cache);

        without_members(space, "tftpcluster", "offices");
        fetch()
    })
}

#[test]
fn boot_servers_cache_whose_volume_is_gone_gets_another() -> anyhow::Result<()> {
    ClusterTest::shared("lost-cache").run(|space, _operator| {
        let offices = TftpCluster::apply(space, "offices", &at_one_place(FILES, space.cluster()))?;
        offices.change(&json!({"replaceLostAfterSeconds": 5}))?;
        offices.put("boot/image", b"kernel")?;
        let client = ClientPod::start(space, "client", None)?;
        let fetch = || client.fetch("tftp://offices-cache-harbour/boot/image", b"kernel", SOON);
        eventually("the file at the cache", DEADLINE, fetch)?;
        let claim = space.get("persistentvolumeclaim", "data-offices-cache-harbour-0")?;
        let volume = claim["spec"]["volumeName"].as_str().unwrap();
        space.kubectl(&["delete", "persistentvolume", volume, "--wait=false"])?;
        space.patch(
            "persistentvolume",
            volume,
            &json!({"metadata": {"finalizers": null}}),
        )?;
        space.kubectl(&["delete", "pod", "offices-cache-harbour-0"])?;
        eventually("the file at the cache again", DEADLINE, fetch)
    })
}

#[test]
fn kv_cache_reads_and_queues_writes_when_all_members_are_gone() -> anyhow::Result<()> {
    ClusterTest::shared("kv-caches").run(|space, _operator| {
        let open = KEYS.replace("\nspec:\n", "\nspec:\n  access: Open\n");
        let _branches = KvCluster::apply(space, "branches", &at_one_place(&open, space.cluster()))?;
        let client = ClientPod::start(space, "client", None)?;
        let ask = |arguments: &[&str]| -> anyhow::Result<Value> {
            let answer = client.run(&[&["curl", "-sS", "--max-time", "20"], arguments].concat())?;
            Ok(serde_json::from_str(&answer)?)
        };
        let at_members = "http://branches:2390/v1/kv/colour?blocking=true";
        let at_cache = "http://branches-cache-harbour:2390/v1/kv/colour?consistent=false";
        let says = |url: &str, wanted: &str| {
            let answer = ask(&[url])?;
            ensure!(answer["value"] == wanted, "{answer} instead of {wanted}");
            Ok(())
        };
        eventually("a key is set", DEADLINE, || {
            let answer = ask(&["-X", "PUT", "-d", "red", at_members])?;
            ensure!(answer["valid"] == true, "{answer}");
            Ok(())
        })?;
        eventually("the cache has it", DEADLINE, || says(at_cache, "red"))?;
        let cache = space.get("pod", "branches-cache-harbour-0")?;
        let resources = &cache["spec"]["containers"][0]["resources"];
        ensure!(
            resources["limits"]["memory"].is_string() && resources["requests"]["memory"] != "64Mi",
            "{resources}"
        );
        without_members(space, "kvcluster", "branches");
        says(at_cache, "red")?;
        let answer = ask(&["-X", "PUT", "-d", "blue", at_cache])?;
        assert_eq!(answer["remembered"], true, "{answer}");
        space.kubectl(&["annotate", "kvcluster", "branches", "quorate.dev/pause-"])?;
        eventually("the members have the cache's queued write", DEADLINE, || {
            says(at_members, "blue")
        })?;
        Ok(())
    })
}

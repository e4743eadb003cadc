//! A TftpCluster serves files, and a download survives a failover even while the operator is down.

use e2e::clock::DEADLINE as SOON;
use e2e::data::random_bytes;
use e2e::kubernetes::faults::kill_pod;
use e2e::kubernetes::{ClientPod, ClusterTest, DEADLINE, RunningDownload, TftpCluster, manifest};
use serde_json::json;

/// A slow download of this takes 25 s at least, so that a leader can be killed in the middle.
const LONG: usize = 4 << 20;

/// One of the sample manifests that ship with the product.
const SAMPLE: &str = include_str!("../../../crds/samples/tftpcluster.yaml");

/// The sample with name rules, templated files and HTTP.
const PHONES: &str = include_str!("../../../crds/samples/tftpcluster-http.yaml");

/// A resource with long election timeouts. These tests check that downloads continue, not how soon.
const PATIENT: &str = r#"
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata: {name: boot}
spec: {replicas: 3, timing: Edge}
"#;

#[test]
fn sample_becomes_ready_and_serves_pods() -> anyhow::Result<()> {
    ClusterTest::shared("tftp-sample").run(|space, _operator| {
        let boot = TftpCluster::apply(space, "boot", SAMPLE)?;
        let content = random_bytes(1, 100_000);
        boot.put("pxelinux.0", &content)?;
        for node in space.cluster().nodes()? {
            let client = ClientPod::start(space, &format!("client-{node}"), Some(&node))?;
            client.fetch("tftp://boot/pxelinux.0", &content, SOON)?;
        }
        Ok(())
    })
}

#[test]
fn phones_get_their_own_files_over_http_by_either_service() -> anyhow::Result<()> {
    ClusterTest::shared("tftp-http").run(|space, _operator| {
        let _phones = TftpCluster::apply(space, "phones", PHONES)?;
        let client = ClientPod::start(space, "client", None)?;
        for url in [
            "http://phones/0004f2aabbcc.cfg",
            "http://phones-read/srv/tftp/0004f2aabbcc.cfg",
            "tftp://phones/srv/tftp/0004f2aabbcc.cfg",
        ] {
            client.fetch(url, b"reg.1.address=117\n", SOON)?;
        }
        Ok(())
    })
}

#[test]
fn download_continues_when_the_leader_pod_is_killed() -> anyhow::Result<()> {
    ClusterTest::shared("tftp-kill").run(|space, operator| {
        let boot = TftpCluster::apply(space, "boot", PATIENT)?;
        let content = random_bytes(2, LONG);
        boot.put("image", &content)?;
        let client = ClientPod::start(space, "client", None)?;

        let kill = |leader: &str| kill_pod(space, leader);
        let download = || -> Vec<Box<dyn RunningDownload>> {
            vec![Box::new(client.download_slowly("tftp://boot/image").unwrap())]
        };
        boot.downloads_across(download(), &content, kill)?;
        boot.await_settled()?;

        // The leader publishes itself without the operator.
        drop(operator);
        boot.downloads_across(download(), &content, kill)?;
        Ok(())
    })
}

/// A resource with one member per node, on the host network.
const ON_HOSTS: &str = r#"
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata: {name: boot}
spec:
  replicas: 3
  service: {hostNetwork: true}
  scheduling: {spread: Required}
"#;

#[test]
fn members_in_their_nodes_networks_serve_and_survive_their_leader() -> anyhow::Result<()> {
    ClusterTest::shared("tftp-host").run(|space, _operator| {
        space.admit_privileged()?;
        let boot = TftpCluster::apply(space, "boot", ON_HOSTS)?;
        let content = random_bytes(4, LONG);
        boot.put("image", &content)?;
        let small = random_bytes(5, 100_000);
        boot.put("small", &small)?;
        let client = ClientPod::start(space, "client", None)?;
        // A follower's node has no kube-proxy rule for this port, so the member there forwards the packets.
        let leader = boot.leader()?;
        let pods = boot.pods()?;
        let follower = pods.iter().find(|pod| pod["metadata"]["name"] != leader).unwrap();
        let node = follower["status"]["hostIP"].as_str().unwrap();
        assert_eq!(
            follower["status"]["podIP"], node,
            "a pod with an address of its own"
        );
        let ports = follower["spec"]["containers"][0]["ports"].as_array().unwrap();
        let port = &ports.iter().find(|port| port["protocol"] == "UDP").unwrap()["containerPort"];
        client.fetch(&format!("tftp://{node}:{port}/small"), &small, SOON)?;

        let kill = |leader: &str| kill_pod(space, leader);
        let download: Vec<Box<dyn RunningDownload>> =
            vec![Box::new(client.download_slowly("tftp://boot/image")?)];
        boot.downloads_across(download, &content, kill)?;
        boot.await_settled()
    })
}

#[test]
fn http_keeps_its_port_until_the_leader_speaks_https() -> anyhow::Result<()> {
    ClusterTest::shared("tftp-https").run(|space, _operator| {
        let boot = manifest("TftpCluster", "boot", &json!({"http": {}}));
        let boot = TftpCluster::apply(space, "boot", &boot)?;
        boot.await_settled()?;
        boot.put("menu", b"menu")?;
        boot.change(&json!({"http": {"tls": {"secretRef": {"name": "late"}}}}))?;
        boot.await_reason("Progressing", "Upgrading", DEADLINE)?;
        let client = ClientPod::start(space, "client", None)?;
        client.fetch("http://boot/menu", b"menu", SOON)?;

        let made = rcgen::generate_simple_self_signed(["boot".to_owned()])?;
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "late"}, "type": "kubernetes.io/tls",
            "stringData": {"tls.crt": made.cert.pem(), "tls.key": made.signing_key.serialize_pem()},
        });
        space.apply(&secret.to_string())?;
        e2e::eventually("HTTPS on port 443", DEADLINE, || {
            client.run(&["curl", "-fsSk", "--max-time", "5", "https://boot/menu"])
        })
        .map(drop)
    })
}

#[test]
fn recreated_resource_with_a_shortened_map_file_waits_until_the_file_has_its_rules_again()
-> anyhow::Result<()> {
    ClusterTest::shared("emptied-map").run(|space, _operator| {
        let write_map = |text: &str| {
            let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "map"}, "data": {"rules": text}});
            space.apply(&map.to_string())
        };
        let spec = json!({"replicas": 1, "drainSeconds": 0, "mapFile": {"name": "map", "key": "rules"}});
        let boot = manifest("TftpCluster", "boot", &spec);
        write_map("a ^secret\na ^key\n")?;
        TftpCluster::apply(space, "boot", &boot)?.await_settled()?;
        space.kubectl(&["delete", "tftpcluster", "boot", "--cascade=foreground"])?;
        space.await_none("statefulsets", "")?;

        write_map("a ^key\n")?;
        space.apply(&boot)?;
        let stalled = space.await_status("tftpcluster", "boot", ("Stalled", "True"), DEADLINE)?;
        assert!(stalled["message"].to_string().contains("add `mapFile` to the annotation"), "{stalled}");
        assert!(space.get("statefulset", "boot").is_err());
        write_map("a ^secret\na ^key\n")?;
        space.await_condition("tftpcluster", "boot", "Ready", DEADLINE).map(drop)
    })
}

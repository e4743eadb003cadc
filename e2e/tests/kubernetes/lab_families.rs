//! Dual-stack and IPv6-only Services: clients of each IP family reach the leader before and after a failover.

use anyhow::{Context, ensure};
use e2e::data::random_bytes;
use e2e::kubernetes::faults::kill_pod;
use e2e::kubernetes::{ClientPod, ClusterTest, DEADLINE, KvCluster, Namespace, RunningDownload, TftpCluster};
use e2e::{curl, eventually};
use serde_json::Value;

/// A slow download of this takes 25 s at least, so that a leader can be killed in the middle.
const LONG: usize = 4 << 20;

const GROUPS: &str = r#"
apiVersion: quorate.dev/v1alpha1
kind: TftpCluster
metadata: {name: boot}
spec: {replicas: 3, timing: Edge, service: {ipFamilies: [IPv4, IPv6]}}
---
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata: {name: settings}
spec: {access: Open, replicas: 3, timing: Edge, service: {type: NodePort, ipFamilies: [IPv6]}}
"#;

/// Formats an address for a URL, with IPv6 in brackets.
fn in_url(address: &str) -> String {
    if address.contains(':') {
        format!("[{address}]")
    } else {
        address.to_owned()
    }
}

/// The addresses of a resource's Service.
fn addresses(space: &Namespace<'_>, name: &str) -> anyhow::Result<Vec<String>> {
    let service = space.get("service", name)?;
    let addresses = service["spec"]["clusterIPs"].as_array().context("no addresses")?;
    let texts = addresses
        .iter()
        .filter_map(Value::as_str)
        .map(in_url)
        .collect::<Vec<_>>();
    ensure!(texts.len() == addresses.len(), "{service}");
    Ok(texts)
}

#[test]
fn clients_of_both_families_keep_their_downloads_when_the_leader_is_killed() -> anyhow::Result<()> {
    ClusterTest::shared("families").run(|space, operator| {
        let boot = TftpCluster::apply(space, "boot", GROUPS)?;
        let content = random_bytes(6, LONG);
        boot.put("image", &content)?;
        let small = random_bytes(7, 100_000);
        boot.put("small", &small)?;
        let addresses = addresses(space, "boot")?;
        assert_eq!(addresses.len(), 2, "{addresses:?}");
        assert!(addresses[1].starts_with('['), "{addresses:?}");
        let fetch_everywhere = |round: &str| {
            for node in space.cluster().nodes().unwrap() {
                let client = ClientPod::start(space, &format!("{round}-{node}"), Some(&node)).unwrap();
                for address in &addresses {
                    let url = format!("tftp://{address}/small");
                    client.fetch(&url, &small, DEADLINE).unwrap();
                }
            }
        };
        fetch_everywhere("before");

        let client = ClientPod::start(space, "client", None)?;
        let kill = |leader: &str| kill_pod(space, leader);
        let downloads = || {
            let one = |address| {
                client
                    .download_slowly(&format!("tftp://{address}/image"))
                    .unwrap()
            };
            let both = addresses.iter().map(one);
            both.map(|download| Box::new(download) as Box<dyn RunningDownload>)
                .collect()
        };
        boot.downloads_across(downloads(), &content, kill)?;
        boot.await_settled()?;
        boot.await_reason("Healthy", "Healthy", DEADLINE)?;
        // The leader publishes itself in both families without the operator.
        drop(operator);
        boot.downloads_across(downloads(), &content, kill)?;
        fetch_everywhere("after");
        Ok(())
    })
}

/// Reads a key from outside the pod network, at a node's IPv6 address.
fn outside(url: &str) -> anyhow::Result<Value> {
    let answer = curl(url).args(["--max-time", "20"]).json()?;
    ensure!(answer["valid"] == true && answer["timeout"] == false, "{answer}");
    Ok(answer)
}

#[test]
fn keys_are_set_and_read_over_ipv6_alone() -> anyhow::Result<()> {
    ClusterTest::shared("ipv6").run(|space, _operator| {
        let cluster = space.cluster();
        let settings = KvCluster::apply(space, "settings", GROUPS)?;
        let addresses = addresses(space, "settings")?;
        assert!(
            addresses.len() == 1 && addresses[0].starts_with('['),
            "{addresses:?}"
        );
        let client = ClientPod::start(space, "client", None)?;
        let ports = &space.get("service", "settings")?["spec"]["ports"];
        let port = ports[0]["nodePort"].as_u64().unwrap();
        let check = |value: &str| {
            // Connect by name, as users do. The Service's name resolves to this family only.
            client.key("settings", "colour", Some(value)).unwrap();
            for node in cluster.nodes().unwrap() {
                let entry = cluster.node_address_v6(&node).unwrap();
                let url = format!("http://[{entry}]:{port}/v1/kv/colour?blocking=true");
                eventually("a node's port shows it", DEADLINE, || {
                    let answer = outside(&url)?;
                    ensure!(answer["value"] == value, "{answer} instead of {value}");
                    Ok(())
                })
                .unwrap();
            }
        };
        check("red");
        settings.kill_leader()?;
        check("blue");
        Ok(())
    })
}

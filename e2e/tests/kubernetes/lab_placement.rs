//! Drains, nodes and zones: no eviction takes a quorum, members that share a node move apart, and a cache outlasts its node.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::collections::BTreeSet;

use anyhow::ensure;
use e2e::clock::DEADLINE as SOON;
use e2e::eventually;
use e2e::kubernetes::faults::{CordonedNode, CutPod, DownNode, kill_pod};
use e2e::kubernetes::{
    ClientPod, Cluster, ClusterTest, DEADLINE, KvCluster, Namespace, Operator, TftpCluster, manifest,
};
use jiff::Timestamp;
use serde_json::json;

const PODS: [&str; 3] = ["settings-0", "settings-1", "settings-2"];

fn store<'a>(space: &'a Namespace<'a>) -> KvCluster<'a> {
    let spec = json!({"timing": "Edge", "drainSeconds": 0, "storage": {"type": "Ephemeral"}});
    let store = KvCluster::apply(space, "settings", &manifest("KvCluster", "settings", &spec)).unwrap();
    store.await_reason("Healthy", "Healthy", DEADLINE).unwrap();
    store
}

fn await_allowed(space: &Namespace<'_>, wanted: u64) {
    let allows = |budget: &serde_json::Value| {
        ensure!(
            budget["status"]["disruptionsAllowed"] == wanted,
            "{}",
            budget["status"]
        );
        Ok(())
    };
    space
        .await_object("poddisruptionbudget", "settings", DEADLINE, allows)
        .unwrap();
}

#[test]
fn budget_refuses_an_eviction_while_a_ready_member_is_cut_off() -> anyhow::Result<()> {
    ClusterTest::exclusive("budget").run(|space, _operator| {
        let settings = store(space);
        let client = ClientPod::start(space, "client", None)?;
        await_allowed(space, 1);
        let leader = settings.leader()?;
        let followers = Vec::from_iter(PODS.into_iter().filter(|pod| *pod != leader));

        let cut = CutPod::cut(space, followers[0])?;
        await_allowed(space, 0);
        let refusal = format!("{:#}", space.evict(followers[1]).unwrap_err());
        assert!(refusal.contains("disruption budget"), "{refusal}");
        client.key("settings", "colour", Some("red"))?;

        drop(cut);
        await_allowed(space, 1);
        space.evict(followers[1])
    })
}

#[test]
fn members_on_one_node_are_reported_and_move_apart() -> anyhow::Result<()> {
    ClusterTest::exclusive("crowded").run(|space, _operator| {
        let settings = store(space);
        let client = ClientPod::start(space, "client", Some(&settings.node_of(PODS[0])?))?;
        client.key("settings", "colour", Some("red"))?;

        let cordoned = CordonedNode::cordon(space.cluster(), &settings.node_of(PODS[2])?)?;
        await_allowed(space, 1);
        space.evict(PODS[2])?;
        settings.await_reason("Degraded", "SharedNode", DEADLINE)?;
        let healthy = space.await_status("kvcluster", "settings", ("Healthy", "False"), DEADLINE)?;
        assert_eq!(healthy["reason"], "Degraded", "{healthy}");

        drop(cordoned);
        settings.await_reason("Healthy", "Healthy", DEADLINE)?;
        let nodes = BTreeSet::from(PODS.map(|pod| settings.node_of(pod).unwrap()));
        assert_eq!(nodes.len(), 3, "{nodes:?}");
        assert_eq!(client.key("settings", "colour", None)?, "red");
        Ok(())
    })
}

#[test]
fn boot_servers_cache_keeps_its_volume_until_its_node_is_deleted() -> anyhow::Result<()> {
    const POD: &str = "offices-cache-harbour-0";
    ClusterTest::exclusive("cache-node").run(|space, _operator| {
        let (cluster, nodes) = (space.cluster(), space.cluster().nodes()?);
        let at_harbour = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": nodes[1..]});
        let terms = json!({"nodeSelectorTerms": [{"matchExpressions": [at_harbour]}]});
        let affinity = json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}});
        let spec = json!({
            "replicas": 1, "scheduling": {"nodeSelector": {"kubernetes.io/hostname": nodes[0]}},
            "caches": [{"name": "harbour", "scheduling": {"affinity": affinity}}],
        });
        let offices = TftpCluster::apply(space, "offices", &manifest("TftpCluster", "offices", &spec))?;
        offices.put("image", b"kernel")?;
        let client = ClientPod::start(space, "client", Some(&nodes[0]))?;
        let fetch = || client.fetch("tftp://offices-cache-harbour/image", b"kernel", SOON);
        eventually("the file at the cache", DEADLINE, fetch)?;
        let claim = || {
            let found = space.get("persistentvolumeclaim", &format!("data-{POD}"))?;
            anyhow::Ok(["uid", "deletionTimestamp"].map(|field| found["metadata"][field].clone()))
        };
        let (first, node) = (claim()?, offices.node_of(POD)?);

        let _down = DownNode::take(cluster, &node)?;
        cluster.kubectl(&[
            "wait",
            "node",
            &node,
            "--for=condition=Ready=Unknown",
            "--timeout=180s",
        ])?;
        kill_pod(space, POD)?;
        eventually("the next pod has waited for a while", DEADLINE, || {
            let pod = space.get("pod", POD)?;
            let created: Timestamp = pod["metadata"]["creationTimestamp"].as_str().unwrap().parse()?;
            let waits_for = created.duration_until(Timestamp::now());
            ensure!(
                pod["spec"]["nodeName"].is_null() && waits_for.as_secs() > 2,
                "{pod}"
            );
            Ok(())
        })?;
        // When the operator has seen the second change, it has wholly acted on the first.
        for seconds in [2, 1] {
            offices.change(&json!({"replaceLostAfterSeconds": seconds}))?;
            offices.await_ready()?;
        }
        assert_eq!(claim()?, first);

        cluster.kubectl(&["delete", "node", &node])?;
        eventually("the file at the cache again", DEADLINE, fetch)?;
        assert_ne!(claim()?, first);
        Ok(())
    })
}

/// Gives each node a zone of its own name, until it is dropped.
struct Zones<'a>(&'a Cluster);

const ZONE: &str = "topology.kubernetes.io/zone";

impl<'a> Zones<'a> {
    fn label(cluster: &'a Cluster) -> Self {
        for node in cluster.nodes().unwrap() {
            cluster
                .kubectl(&["label", "--overwrite", "node", &node, &format!("{ZONE}={node}")])
                .unwrap();
        }
        Self(cluster)
    }
}

impl Drop for Zones<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.0.kubectl(&["label", "nodes", "--all", &format!("{ZONE}-")]) {
            eprintln!("{error:#}");
        }
    }
}

#[test]
fn leadership_moves_into_the_preferred_zone() {
    let cluster = Cluster::connect().unwrap();
    Operator::define(&cluster).unwrap();
    let _zones = Zones::label(&cluster);
    let space = Namespace::new(&cluster, "zones").unwrap();
    let _operator = Operator::start(&space).unwrap();
    let settings = store(&space);
    let leader = settings.leader().unwrap();
    let other = PODS.into_iter().find(|pod| *pod != leader).unwrap();
    let uids = PODS.map(|pod| settings.uid(pod).unwrap());

    settings
        .change(&json!({"preferredLeaderZone": settings.node_of(other).unwrap()}))
        .unwrap();
    eventually("the member in that zone leads", DEADLINE, || {
        let leader = settings.leader()?;
        ensure!(leader == other, "{leader} leads");
        Ok(())
    })
    .unwrap();
    assert_eq!(PODS.map(|pod| settings.uid(pod).unwrap()), uids);
}

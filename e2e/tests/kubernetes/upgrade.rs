//! Upgrades the product from the last release. Running groups serve clients throughout, without a failed request.

use anyhow::ensure;
use e2e::eventually;
use e2e::kubernetes::{
    AdcHub, ClientPod, Cluster, DEADLINE, KvCluster, Namespace, Release, Resource, TftpCluster, Traffic,
    Version, image,
};
use serde_json::Value;

const LOUNGE: &str = r#"
apiVersion: quorate.dev/v1alpha1
kind: AdcHub
metadata: {name: lounge}
spec: {timing: Edge}
"#;

/// Waits until every member of the group runs the agent's image of that name, and nothing is left to do.
fn await_version(group: &Resource<'_>, name: &str) -> anyhow::Result<()> {
    let image = image(name)?;
    let reason = format!("every member of {} runs {image}", group.name());
    eventually(&reason, DEADLINE, || {
        let pods = group.pods()?;
        let runs = |pod: &Value| pod["spec"]["containers"][0]["image"] == image.as_str();
        let current = pods.iter().filter(|pod| runs(pod)).count();
        ensure!(current == 3 && pods.len() == 3, "{current} of {} do", pods.len());
        Ok(())
    })?;
    group.await_ready()?;
    group.await_settled()
}

#[test]
fn groups_lose_no_write_in_an_upgrade_from_the_last_release() {
    let (released, present) = (Version::released().unwrap(), Version::present().unwrap());
    let cluster = Cluster::connect().unwrap();
    let space = Namespace::new(&cluster, "upgrade").unwrap();
    // Install the CRDs as other tests leave them: the release must adopt CRDs that differ from its own.
    cluster.apply_file("crds").unwrap();
    let mut release = Release::install(&space, released, &[]).unwrap();
    // The last release lacks that field.
    let manifests = Traffic::GROUPS.replace("  access: Open\n", "");
    let boot = TftpCluster::apply(&space, "boot", &manifests).unwrap();
    let settings = KvCluster::apply(&space, "settings", &manifests).unwrap();
    let lounge = AdcHub::apply(&space, "lounge", LOUNGE).unwrap();
    let groups: [&Resource<'_>; 3] = [&boot, &settings, &lounge];
    let pods = ["client-tftp", "client-kv"].map(|name| ClientPod::start(&space, name, None).unwrap());
    let traffic = Traffic::start(&boot, &settings, [&pods[0], &pods[1]], "10.99.200.3").unwrap();
    traffic.await_progress().unwrap();

    release.upgrade_to(present).unwrap();
    eventually("the open store is held", e2e::clock::DEADLINE, || {
        let status = space.kubectl(&["get", "kvcluster/settings", "--output=jsonpath={.status}"])?;
        ensure!(status.contains("set `access`"), "{status}");
        Ok(())
    })
    .unwrap();
    traffic.await_progress().unwrap();
    settings.change(&serde_json::json!({"access": "Open"})).unwrap();
    for group in groups {
        await_version(group, "agent").unwrap();
    }
    traffic.await_progress().unwrap();
    println!("{}", traffic.finish().unwrap());
}

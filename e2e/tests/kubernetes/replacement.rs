//! A member's volume is replaced through a successor, so that even a group of one keeps its data.

use anyhow::ensure;
use e2e::clock::eventually_slowly;
use e2e::kubernetes::{ClientPod, ClusterTest, DEADLINE, KvCluster, condition, manifest};
use serde_json::json;

#[test]
fn single_member_gets_a_smaller_volume_and_keeps_its_data() -> anyhow::Result<()> {
    ClusterTest::shared("shrink").run(|space, _operator| {
        let spec = json!({"access": "Open", "replicas": 1, "drainSeconds": 0, "storage": {"size": "2Gi"}});
        let store = KvCluster::apply(space, "store", &manifest("KvCluster", "store", &spec))?;
        let client = ClientPod::start(space, "client", None)?;
        client.key("store", "colour", Some("red"))?;
        store.change(&json!({"storage": {"size": "1Gi"}}))?;
        eventually_slowly("only a smaller claim is left", 2 * DEADLINE, || {
            let claims = space.list("persistentvolumeclaims", "")?;
            let sizes = claims.iter().map(|claim| &claim["status"]["capacity"]["storage"]);
            let sizes = Vec::from_iter(sizes);
            ensure!(sizes == ["1Gi"], "{sizes:?}");
            ensure!(condition(&store.get()?, "Progressing")?["reason"] == "Complete");
            Ok(())
        })?;
        ensure!(client.key("store", "colour", None)? == "red");
        Ok(())
    })
}

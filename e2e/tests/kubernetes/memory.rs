//! A store's memory follows from its quota, and its quota from its memory.

use anyhow::{Context as _, ensure};
use e2e::curl;
use e2e::kubernetes::{ClusterTest, DEADLINE, KvCluster, manifest};
use serde_json::json;

#[test]
fn store_refuses_writes_before_its_memory_limit_and_is_named_if_it_is_killed() -> anyhow::Result<()> {
    ClusterTest::shared("memory").run(|space, _operator| {
        let spec = json!({"replicas": 1, "drainSeconds": 0, "resources": {"limits": {"memory": "128Mi"}}});
        let store = KvCluster::apply(space, "store", &manifest("KvCluster", "store", &spec))?;
        let (address, value) = (store.leader_address()?, tempfile::NamedTempFile::new()?);
        std::fs::write(&value, "v".repeat(1_000_000))?;
        let put = |number| {
            curl(format!("http://{address}/v1/kv/k{number}"))
                .args(["-T"])
                .args([value.path()])
                .response()
        };
        // Large values stay on the disk, so more of them fit than the member has memory.
        (0..150).try_for_each(|number| {
            let (status, why) = put(number)?;
            ensure!(status == 200, "{status} {why}");
            Ok(())
        })?;
        let key = tempfile::NamedTempFile::new()?;
        let mut long_keys = (1000..1200).map(|number| {
            std::fs::write(
                &key,
                json!({"key": number.to_string().repeat(250_000)}).to_string(),
            )?;
            let post = curl(format!("http://{address}/v3/kv/put")).args(["-X", "POST", "-T"]);
            post.args([key.path()]).response()
        });
        let refusal = long_keys.find(|response| !response.as_ref().is_ok_and(|response| response.0 == 200));
        refusal.context("all keys were stored")??;
        let (status, why) = put(150)?;
        ensure!(status == 507 && why.contains("memory limit"), "{status} {why}");
        ensure!(space.get("pod", "store-0")?["status"]["containerStatuses"][0]["restartCount"] == 0);
        store.change(&json!({"resources": {"limits": {"memory": "20Mi"}}}))?;
        store.await_reason("Degraded", "OOMKilled", DEADLINE).map(drop)
    })
}

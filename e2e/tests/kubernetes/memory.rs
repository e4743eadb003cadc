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
        let refusal = (0..200)
            .map(put)
            .find(|response| !response.as_ref().is_ok_and(|response| response.0 == 200));
        let (status, why) = refusal.context("all values were stored")??;
        ensure!(status == 507 && why.contains("memory limit"), "{status} {why}");
        ensure!(space.get("pod", "store-0")?["status"]["containerStatuses"][0]["restartCount"] == 0);
        store.change(&json!({"resources": {"limits": {"memory": "20Mi"}}}))?;
        store.await_reason("Degraded", "OOMKilled", DEADLINE).map(drop)
    })
}

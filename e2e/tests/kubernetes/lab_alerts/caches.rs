//! An edge cache that is too small or cut off shows in the resource's conditions and raises alerts.

use anyhow::ensure;
use e2e::data::random_bytes;
use e2e::kubernetes::faults::CutPod;
use e2e::kubernetes::{ClusterTest, DEADLINE, Prometheus, TftpCluster, condition, manifest};
use serde_json::json;

use crate::oversight::{await_match, pending};

#[test]
fn group_whose_cache_lacks_a_new_rule_does_not_match_its_spec_and_raises_alerts() -> anyhow::Result<()> {
    ClusterTest::shared("cut-cache").run(|space, operator| {
        let spec = json!({"replicas": 1, "caches": [{"name": "far", "budget": "1Mi"}]});
        let boot = TftpCluster::apply(space, "boot", &manifest("TftpCluster", "boot", &spec))?;
        space.await_condition("pod", "boot-cache-far-0", "Ready", DEADLINE)?;
        let prometheus = Prometheus::start(space, &operator)?;
        boot.put("image", &random_bytes(1, 2_000_000))?;
        prometheus.await_alert("QuorateCacheTooSmall")?;

        let cut = CutPod::cut(space, "boot-cache-far-0")?;
        prometheus.await_alert("QuorateCacheDisconnected")?;
        boot.change(&json!({"names": [{"pattern": "^image", "refuse": true}]}))?;
        space.await_object("tftpcluster", "boot", DEADLINE, |boot| {
            ensure!(boot["status"]["observedGeneration"] == boot["metadata"]["generation"]);
            assert!(pending(boot).is_some(), "{}", boot["status"]);
            let healthy = condition(boot, "Healthy")?;
            ensure!(
                healthy["message"].to_string().contains("former rules"),
                "{healthy}"
            );
            Ok(())
        })?;
        prometheus.await_alert("QuorateDegraded")?;

        drop(cut);
        await_match(space);
        Ok(())
    })
}

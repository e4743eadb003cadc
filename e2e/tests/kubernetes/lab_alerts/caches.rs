//! An edge cache that is too small or cut off shows in the resource's conditions and raises alerts.

use anyhow::ensure;
use e2e::data::random_bytes;
use e2e::kubernetes::faults::CutPod;
use e2e::kubernetes::{Cluster, DEADLINE, Namespace, Operator, Prometheus, TftpCluster, condition, manifest};
use serde_json::json;

use crate::oversight::{await_match, pending};

#[test]
fn group_whose_cache_lacks_a_new_rule_does_not_match_its_spec_and_raises_alerts() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "cut-cache").unwrap();
    let operator = Operator::start(&space).unwrap();
    let spec = json!({"replicas": 1, "caches": [{"name": "far", "budget": "1Mi"}]});
    let boot = TftpCluster::apply(&space, "boot", &manifest("TftpCluster", "boot", &spec)).unwrap();
    space
        .await_condition("pod", "boot-cache-far-0", "Ready", DEADLINE)
        .unwrap();
    let prometheus = Prometheus::start(&space, &operator).unwrap();
    boot.put("image", &random_bytes(1, 2_000_000)).unwrap();
    prometheus.await_alert("QuorateCacheTooSmall").unwrap();

    let cut = CutPod::cut(&space, "boot-cache-far-0").unwrap();
    prometheus.await_alert("QuorateCacheDisconnected").unwrap();
    boot.change(&json!({"names": [{"pattern": "^image", "refuse": true}]}))
        .unwrap();
    space
        .await_object("tftpcluster", "boot", DEADLINE, |boot| {
            ensure!(boot["status"]["observedGeneration"] == boot["metadata"]["generation"]);
            assert!(pending(boot).is_some(), "{}", boot["status"]);
            let healthy = condition(boot, "Healthy")?;
            ensure!(
                healthy["message"].to_string().contains("former rules"),
                "{healthy}"
            );
            Ok(())
        })
        .unwrap();
    prometheus.await_alert("QuorateDegraded").unwrap();

    drop(cut);
    await_match(&space);
}

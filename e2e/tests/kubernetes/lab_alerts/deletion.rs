//! A group that is deleted on purpose raises no critical alert.

use anyhow::ensure;
use e2e::eventually;
use e2e::kubernetes::{ClusterTest, DEADLINE, KvCluster, Prometheus, manifest};
use serde_json::json;

#[test]
fn group_whose_namespace_is_being_deleted_is_marked_for_the_alerts() -> anyhow::Result<()> {
    ClusterTest::shared("deleted").run(|space, operator| {
        let spec = json!({"replicas": 1, "drainSeconds": 0});
        KvCluster::apply(space, "store", &manifest("KvCluster", "store", &spec))?;
        let prometheus = Prometheus::start(space, &operator)?;
        // Kubernetes deletes the resource only after the pods.
        let hold =
            |finalizers| space.patch("pod", "store-0", &json!({"metadata": {"finalizers": finalizers}}));
        hold(json!(["e2e.quorate.dev/hold"]))?;
        space.kubectl(&["delete", "namespace", space.name(), "--wait=false"])?;
        let marked = eventually("the group is marked", DEADLINE, || {
            ensure!(
                !prometheus
                    .query(r#"quorate_resource_lifecycle{phase="deleting"}"#)?
                    .is_empty()
            );
            Ok(())
        });
        let fired =
            prometheus.query(r#"max_over_time(ALERTS{severity="critical", alertstate="firing"}[10m])"#);
        hold(json!(null))?;
        let fired = marked.and(fired)?;
        ensure!(fired.is_empty(), "{fired:?}");
        Ok(())
    })
}

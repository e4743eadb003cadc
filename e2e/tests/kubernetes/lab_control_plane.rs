//! The operator outlasts a stalled API server, and Kubernetes outlasts a failover of the Quorate group that stores its data.

use anyhow::ensure;
use e2e::clock::eventually;
use e2e::kubernetes::faults::StoppedComponent;
use e2e::kubernetes::{ClusterTest, DEADLINE, Operator, manifest};
use e2e::{Admin, Setup};
use serde_json::json;

/// Waits until the operator is active or stands by, and returns its metrics.
fn await_active(operator: &Operator, is_active: bool) -> anyhow::Result<String> {
    let (admin, line) = (
        Admin::new()?,
        format!("\nquorate_operator_leader {}\n", u8::from(is_active)),
    );
    eventually(line.trim(), DEADLINE, || {
        let metrics = admin.get(operator.port(), "/metrics", "text/plain")?.body;
        ensure!(metrics.contains(&line), "the gauge has the other value");
        Ok(metrics)
    })
}

#[test]
fn operator_stands_by_while_the_api_server_stalls_and_then_reconciles_again() -> anyhow::Result<()> {
    ClusterTest::exclusive("stall").run(|space, operator| {
        Setup::kv().members(1).pods(space, "before")?;
        assert!(await_active(&operator, true)?.contains("\"before\""));

        let stalled = StoppedComponent::pause(space.cluster(), "kube-apiserver")?;
        let standby = await_active(&operator, false)?;
        assert!(
            !standby.contains("\"before\""),
            "a standby exports outdated conditions: {standby}"
        );
        drop(stalled);

        Setup::kv().members(1).pods(space, "after")?;
        assert!(await_active(&operator, true)?.contains("\"before\""));
        Ok(())
    })
}

#[test]
fn datastore_failover_restarts_no_api_server_and_a_starting_group_becomes_ready() -> anyhow::Result<()> {
    ClusterTest::exclusive("datastore").run(|space, _operator| {
        let cluster = space.cluster();
        let start_time = || {
            let metrics = cluster.kubectl(&["get", "--raw", "/metrics"]).unwrap();
            let line = metrics
                .lines()
                .find(|line| line.starts_with("process_start_time_seconds "));
            line.unwrap().to_owned()
        };
        let started = start_time();
        space.apply(&manifest("KvCluster", "settings", &json!({"replicas": 1})))?;
        cluster.lab(&["lose-leader"])?;
        space.await_condition("kvcluster", "settings", "Ready", DEADLINE)?;
        assert_eq!(start_time(), started);
        Ok(())
    })
}

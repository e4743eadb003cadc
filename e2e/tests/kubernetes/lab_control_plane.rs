//! The operator outlasts a stalled API server, and Kubernetes outlasts a failover of the Quorate group that stores its data.

use anyhow::ensure;
use e2e::Admin;
use e2e::clock::eventually;
use e2e::kubernetes::faults::StoppedComponent;
use e2e::kubernetes::{Cluster, DEADLINE, KvCluster, Namespace, Operator};
use serde_json::json;

fn manifest(name: &str) -> String {
    let group = json!({
        "apiVersion": "quorate.dev/v1alpha1", "kind": "KvCluster", "metadata": {"name": name}, "spec": {"replicas": 1},
    });
    group.to_string()
}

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
fn operator_stands_by_while_the_api_server_stalls_and_then_reconciles_again() {
    let cluster = Cluster::connect().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "stall").unwrap();
    let operator = Operator::start(&space).unwrap();
    KvCluster::apply(&space, "before", &manifest("before")).unwrap();
    assert!(await_active(&operator, true).unwrap().contains("\"before\""));

    let stalled = StoppedComponent::pause(&cluster, "kube-apiserver").unwrap();
    let standby = await_active(&operator, false).unwrap();
    assert!(
        !standby.contains("\"before\""),
        "a standby exports outdated conditions: {standby}"
    );
    drop(stalled);

    KvCluster::apply(&space, "after", &manifest("after")).unwrap();
    assert!(await_active(&operator, true).unwrap().contains("\"before\""));
}

#[test]
fn datastore_failover_restarts_no_api_server_and_a_starting_group_becomes_ready() {
    let cluster = Cluster::connect().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "datastore").unwrap();
    let _operator = Operator::start(&space).unwrap();
    let start_time = || {
        let metrics = cluster.kubectl(&["get", "--raw", "/metrics"]).unwrap();
        let line = metrics
            .lines()
            .find(|line| line.starts_with("process_start_time_seconds "));
        line.unwrap().to_owned()
    };
    let started = start_time();
    space.apply(&manifest("settings")).unwrap();
    cluster.lab(&["lose-leader"]).unwrap();
    space
        .await_condition("kvcluster", "settings", "Ready", DEADLINE)
        .unwrap();
    assert_eq!(start_time(), started);
}

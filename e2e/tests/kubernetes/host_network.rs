//! Groups that use their nodes' network can share those nodes.

use std::process::Command;

use anyhow::ensure;
use e2e::kubernetes::{ClientPod, Cluster, DEADLINE, KvCluster, Namespace, Operator, run};
use e2e::program::release_program;
use serde_json::json;

/// A store with a member on each of the three nodes. No other test uses these offsets.
fn store(name: &str, port_offset: u16) -> String {
    let spec = json!({
        "timing": "Edge", "drainSeconds": 0, "storage": {"type": "Ephemeral", "whenDeleted": "Delete"},
        "service": {"hostNetwork": true, "portOffset": port_offset},
    });
    json!({"apiVersion": "quorate.dev/v1alpha1", "kind": "KvCluster", "metadata": {"name": name}, "spec": spec})
        .to_string()
}

#[test]
fn groups_with_different_port_offsets_share_nodes() {
    let cluster = Cluster::share().unwrap();
    Operator::define(&cluster).unwrap();
    let space = Namespace::new(&cluster, "host-network").unwrap();
    space.admit_privileged().unwrap();
    let _operator = Operator::start(&space).unwrap();
    space.apply(&store("east", 100)).unwrap();
    let west = KvCluster::apply(&space, "west", &store("west", 110)).unwrap();
    let east = KvCluster::apply(&space, "east", &store("east", 100)).unwrap();
    let client = ClientPod::start(&space, "client", None).unwrap();
    for name in ["east", "west"] {
        client.key(name, "side", Some(name)).unwrap();
    }
    for name in ["east", "west"] {
        assert_eq!(client.key(name, "side", None).unwrap(), name);
    }

    // The plugin finds the moved admin port.
    let backup = tempfile::tempdir().unwrap();
    let mut plugin = Command::new(release_program("kubectl-quorate", "QUORATE_KUBECTL").unwrap());
    plugin.args(["--namespace", space.name(), "backup", west.name()]);
    plugin.arg(backup.path().join("west.backup"));
    run(plugin, None).unwrap();

    if cluster.nodes().unwrap().len() == 3 {
        space.apply(&store("same", 100)).unwrap();
        let hint = space.await_object("kvcluster", "same", DEADLINE, |same| {
            let status = same["status"].to_string();
            ensure!(status.contains("`service.portOffset`"), "{status}");
            Ok(())
        });
        hint.unwrap();
    }
    let refused = east.change(&json!({"service": {"portOffset": 120}}));
    assert!(
        format!("{refused:?}").contains("may not be changed"),
        "{refused:?}"
    );
}

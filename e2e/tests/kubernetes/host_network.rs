//! Groups that use their nodes' network can share those nodes.

use anyhow::ensure;
use e2e::kubernetes::{ClientPod, ClusterTest, DEADLINE, KvCluster, manifest, run};
use serde_json::json;

/// A store with a member on each of the three nodes. No other test uses these offsets.
fn store(name: &str, port_offset: u16) -> String {
    let spec = json!({
        "timing": "Edge", "drainSeconds": 0, "storage": {"type": "Ephemeral", "whenDeleted": "Delete"},
        "service": {"hostNetwork": true, "portOffset": port_offset},
    });
    manifest("KvCluster", name, &spec)
}

#[test]
fn groups_with_different_port_offsets_share_nodes() -> anyhow::Result<()> {
    ClusterTest::shared("host-network").run(|space, _operator| {
        space.admit_privileged()?;
        space.apply(&store("east", 100))?;
        let west = KvCluster::apply(space, "west", &store("west", 110))?;
        let east = KvCluster::apply(space, "east", &store("east", 100))?;
        let client = ClientPod::start(space, "client", None)?;
        for name in ["east", "west"] {
            client.key(name, "side", Some(name))?;
        }
        for name in ["east", "west"] {
            assert_eq!(client.key(name, "side", None)?, name);
        }

        // The plugin finds the moved admin port.
        let backup = tempfile::tempdir()?;
        let mut plugin = space.plugin(&["backup", west.name()])?;
        plugin.arg(backup.path().join("west.backup"));
        run(plugin, None)?;

        if space.cluster().nodes()?.len() == 3 {
            space.apply(&store("same", 100))?;
            space.await_object("kvcluster", "same", DEADLINE, |same| {
                let status = same["status"].to_string();
                ensure!(status.contains("`service.portOffset`"), "{status}");
                Ok(())
            })?;
        }
        let refused = east.change(&json!({"service": {"portOffset": 120}}));
        assert!(
            format!("{refused:?}").contains("may not be changed"),
            "{refused:?}"
        );
        Ok(())
    })
}

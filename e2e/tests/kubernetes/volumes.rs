//! Only the operator deletes a volume, whatever happens to the StatefulSet.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::ensure;
use e2e::kubernetes::{ClientPod, ClusterTest, DEADLINE, KvCluster, Namespace};
use serde_json::{Value, json};

const SETTINGS: &str = r#"
apiVersion: quorate.dev/v1alpha1
kind: KvCluster
metadata: {name: settings}
spec:
  access: Open
  replicas: 1
  timing: Edge
  drainSeconds: 0
  storage: {size: 256Mi, whenDeleted: Delete}
"#;

const CLAIM: &str = "data-settings-0";

#[test]
fn data_outlives_the_stateful_set_and_goes_with_the_resource() -> anyhow::Result<()> {
    ClusterTest::shared("volumes").run(|space, operator| {
        let settings = KvCluster::apply(space, "settings", SETTINGS)?;
        let client = ClientPod::start(space, "client", None)?;
        client.key("settings", "colour", Some("red"))?;
        let claim = await_owner(space, "KvCluster");
        let pod = settings.uid("settings-0")?;

        pause(space, true);
        own_as_earlier_versions_did(space);
        pause(space, false);
        await_owner(space, "KvCluster");
        assert_eq!(settings.uid("settings-0")?, pod);

        pause(space, true);
        space.kubectl(&["scale", "statefulset", "settings", "--replicas=0"])?;
        space.await_gone("pod", "settings-0", DEADLINE)?;
        // Returns after the garbage collector has handled all that the StatefulSet owns.
        space.kubectl(&["delete", "statefulset", "settings", "--cascade=foreground"])?;
        pause(space, false);
        settings.await_ready()?;
        assert_eq!(await_owner(space, "KvCluster"), claim);
        assert_eq!(client.key("settings", "colour", None)?, "red");

        drop(operator);
        space.kubectl(&["delete", "kvcluster", "settings"])?;
        space.await_none("persistentvolumeclaims", "")
    })
}

fn pause(space: &Namespace<'_>, is_paused: bool) {
    let annotation = format!("quorate.dev/pause={is_paused}");
    space
        .kubectl(&["annotate", "--overwrite", "kvcluster", "settings", &annotation])
        .unwrap();
    if is_paused {
        space
            .await_condition("kvcluster", "settings", "Paused", DEADLINE)
            .unwrap();
    }
}

/// Waits until the claim has exactly one owner, of this kind. Returns the claim's UID.
fn await_owner(space: &Namespace<'_>, kind: &str) -> Value {
    let has_owner = |claim: &Value| {
        let owners = &claim["metadata"]["ownerReferences"];
        ensure!(owners[0]["kind"] == kind && owners[1].is_null(), "{owners}");
        Ok(claim["metadata"]["uid"].clone())
    };
    space
        .await_object("persistentvolumeclaim", CLAIM, DEADLINE, has_owner)
        .unwrap()
}

/// Leaves the StatefulSet and the claim as an operator of an earlier version did.
fn own_as_earlier_versions_did(space: &Namespace<'_>) {
    let patch = |kind: &str, name: &str, patch: Value| space.patch(kind, name, &patch).unwrap();
    patch("pvc", CLAIM, json!({"metadata": {"ownerReferences": null}}));
    let policy = json!({"whenDeleted": "Delete", "whenScaled": "Delete"});
    let spec = json!({"spec": {"persistentVolumeClaimRetentionPolicy": policy}});
    patch("statefulset", "settings", spec);
    await_owner(space, "StatefulSet");
}

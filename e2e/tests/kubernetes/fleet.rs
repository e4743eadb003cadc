//! A new default image reaches one group after the other, and no further group once one has failed.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::ensure;
use e2e::eventually;
use e2e::kubernetes::{ClusterTest, DEADLINE, Namespace, Operator, image, manifest};
use serde_json::{Value, json};

const GROUPS: [(&str, &str); 3] = [("KvCluster", "a"), ("KvCluster", "b"), ("TftpCluster", "c")];

const MISSING: &str = "quorate/agent:does-not-exist";

/// Starts the operator as a chart upgrade does.
fn operator(space: &Namespace<'_>, image: &str, limit: &str) -> Operator {
    Operator::start_with(
        space,
        &["--agent-image", image, "--max-concurrent-upgrades", limit],
    )
    .unwrap()
}

/// The StatefulSets whose pod template has this image.
fn with_image(space: &Namespace<'_>, image: &str) -> Vec<Value> {
    let mut sets = space
        .list("statefulsets", "app.kubernetes.io/name=quorate")
        .unwrap();
    sets.retain(|set| set["spec"]["template"]["spec"]["containers"][0]["image"] == image);
    sets
}

/// How many groups have this true condition, with a message that contains `text`.
fn count(space: &Namespace<'_>, condition: &str, text: &str) -> usize {
    let groups = space.list("kvclusters,tftpclusters", "").unwrap();
    let conditions = groups
        .iter()
        .filter_map(|group| group["status"]["conditions"].as_array());
    let matches = |found: &&Value| {
        found["type"] == condition
            && found["status"] == "True"
            && found["message"].as_str().unwrap().contains(text)
    };
    conditions.flatten().filter(matches).count()
}

fn await_count(space: &Namespace<'_>, condition: &str, text: &str, wanted: usize) {
    eventually(
        &format!("{wanted} groups are {condition}: {text}"),
        DEADLINE,
        || {
            let found = count(space, condition, text);
            ensure!(found == wanted, "{found} are");
            Ok(())
        },
    )
    .unwrap();
}

/// Waits until all groups run the image, and checks all the while that at most one is being upgraded to it.
fn await_upgraded(space: &Namespace<'_>, image: &str) {
    eventually(&format!("all groups run {image}"), DEADLINE, || {
        let sets = with_image(space, image);
        let is_rolling =
            |set: &&Value| set["status"]["updatedReplicas"] != 1 || set["status"]["readyReplicas"] != 1;
        let rolling = sets.iter().filter(is_rolling).count();
        assert!(rolling <= 1, "{sets:?}");
        ensure!(
            sets.len() == GROUPS.len() && rolling == 0,
            "{} do",
            sets.len() - rolling
        );
        Ok(())
    })
    .unwrap();
    await_count(space, "Reconciling", "", 0);
    await_count(space, "Ready", "", GROUPS.len());
}

#[test]
fn upgrade_rolls_one_group_at_a_time_and_stops_at_a_failure() -> anyhow::Result<()> {
    ClusterTest::shared("fleet").run_without_operator(|space| {
        let running = operator(space, &image("agent")?, "1");
        let storage = json!({"size": "256Mi"});
        let spec = json!({"replicas": 1, "drainSeconds": 0, "imagePullPolicy": "Never", "storage": storage});
        for (kind, name) in GROUPS {
            space.apply(&manifest(kind, name, &spec))?;
        }
        await_count(space, "Ready", "", 3);

        drop(running);
        let running = operator(space, MISSING, "1");
        await_count(space, "Reconciling", "the fleet upgrade has stopped", 2);
        assert_eq!(with_image(space, MISSING).len(), 1);
        assert_eq!(count(space, "Ready", ""), 2);

        // A restarted operator knows of the failure, and leaves its free slots unused.
        drop(running);
        let running = operator(space, MISSING, "3");
        eventually(
            "the operator has reconciled the groups again and again",
            DEADLINE,
            || {
                ensure!(running.reconciles("KvCluster")? >= 4 && running.reconciles("TftpCluster")? >= 2);
                Ok(())
            },
        )?;
        let failed = with_image(space, MISSING);
        assert_eq!(failed.len(), 1);

        // Pausing the failed group lets the next one start.
        drop(running);
        let running = operator(space, MISSING, "1");
        let owner = &failed[0]["metadata"]["ownerReferences"][0];
        let failed = format!(
            "{}/{}",
            owner["kind"].as_str().unwrap(),
            owner["name"].as_str().unwrap()
        );
        space.kubectl(&["annotate", &failed, "quorate.dev/pause=true"])?;
        eventually("a second group has started", DEADLINE, || {
            ensure!(with_image(space, MISSING).len() == 2);
            Ok(())
        })?;

        // A rollback repairs both groups, and the third never changed.
        drop(running);
        space.kubectl(&["annotate", &failed, "quorate.dev/pause-"])?;
        let running = operator(space, &image("agent")?, "1");
        await_count(space, "Ready", "", 3);
        await_count(space, "Reconciling", "", 0);
        assert_eq!(with_image(space, MISSING).len(), 0);

        drop(running);
        let later = image("later_agent")?;
        let _running = operator(space, &later, "1");
        await_upgraded(space, &later);
        Ok(())
    })
}

//! Continuous backup on Kubernetes, and of Kubernetes.

use anyhow::{Context, ensure};
use e2e::clock::eventually_slowly;
use e2e::kubernetes::{ClientPod, Cluster, DEADLINE, KvCluster, Namespace, Operator, manifest};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{create_secrets, in_bucket, s3_endpoint, start_s3};

fn store_manifest(s3: &Namespace<'_>, name: &str, replicas: u8, restore_from: &Value) -> String {
    let backup = json!({"archive": in_bucket(s3, "backups"), "continuous": {}});
    let spec = json!({"replicas": replicas, "backup": backup, "restoreFrom": restore_from});
    manifest("KvCluster", name, &spec)
}

#[test]
fn store_whose_namespace_is_deleted_during_writes_comes_back_less_at_most_5_s() -> anyhow::Result<()> {
    let cluster = Cluster::connect()?;
    Operator::define(&cluster)?;
    let outside = Namespace::new(&cluster, "s3")?;
    start_s3(&outside)?;
    let client = ClientPod::start(&outside, "client", None)?;
    let old = Namespace::new(&cluster, "continuous")?;
    create_secrets(&old);
    let (name, same) = (
        old.name().to_owned(),
        store_manifest(
            &outside,
            "store",
            3,
            &json!({"type": "Archive", "optional": true}),
        ),
    );
    let (operator, host) = (Operator::start(&old)?, format!("store.{name}.svc"));
    KvCluster::apply(&old, "store", &same)?;
    old.await_object("kvcluster", "store", DEADLINE, |store| {
        ensure!(
            store["status"]["continuousBackup"]["from"].is_string(),
            "{}",
            store["status"]
        );
        Ok(())
    })?;
    client.key(&host, "time", Some("first"))?;
    let after_first = Timestamp::now();
    let url = format!("http://{host}:2390/v1/kv/time");
    // Writes its own time, and returns it if the store has acknowledged it.
    let write = || {
        let now_ms = Timestamp::now().as_millisecond();
        let put = format!("curl -sS --max-time 2 -X PUT -d {now_ms} {url}");
        let response = client.run(&Vec::from_iter(put.split(' ')));
        response
            .is_ok_and(|text| text.contains("\"valid\":true"))
            .then_some(now_ms)
    };
    let mut last_ms = eventually_slowly("the writes outlast the limit", DEADLINE, || {
        write()
            .filter(|at| at - after_first.as_millisecond() > 10_000)
            .context("not yet")
    })?;
    drop(operator);
    std::thread::scope(|scope| {
        let deletion = scope.spawn(|| drop(old));
        while !deletion.is_finished() {
            last_ms = write().unwrap_or(last_ms);
        }
    });

    let new = Namespace::named(&cluster, name.clone())?;
    create_secrets(&new);
    let _operator = Operator::start(&new)?;
    KvCluster::apply(&new, "store", &same)?;
    let lost_ms = last_ms
        - client
            .key(&host, "time", None)?
            .as_str()
            .context("no text")?
            .parse::<i64>()?;
    eprintln!("the last {lost_ms} ms are lost");
    assert!(lost_ms <= 5000);
    let earlier = json!({"type": "Archive", "archive": {"name": "store"}, "to": after_first.to_string()});
    KvCluster::apply(&new, "earlier", &store_manifest(&outside, "earlier", 1, &earlier))?;
    assert_eq!(client.key(&format!("earlier.{name}.svc"), "time", None)?, "first");
    expect_restore_is_reported(&new)?;
    expect_changes_in_pod(&new, &outside)
}

fn expect_restore_is_reported(space: &Namespace<'_>) -> anyhow::Result<()> {
    let events = space.kubectl(&["get", "events"])?;
    assert!(events.contains("RestoredEarlierMoment"), "{events}");
    let origin = &space.get("kvcluster", "earlier")?["status"]["origin"];
    assert!(
        origin["backup"]
            .as_str()
            .is_some_and(|backup| backup.contains("PITR-base")),
        "{origin}"
    );
    Ok(())
}

/// A member's pod has no `/tmp`.
fn expect_changes_in_pod(space: &Namespace<'_>, s3: &Namespace<'_>) -> anyhow::Result<()> {
    let line = format!(
        "quorate-agent changes --archive s3://backups/kvclusters/{}/store --s3-endpoint {} --s3-credentials \
         /etc/quorate/archive-credentials --archive-key /etc/quorate/archive-key/key",
        space.name(),
        s3_endpoint(s3)
    );
    let changes = space.exec("store-0", &Vec::from_iter(line.split(' ')))?;
    ensure!(changes.contains("stored the key time"), "{changes}");
    Ok(())
}

#[test]
fn namespace_that_is_deleted_by_mistake_comes_back_by_the_commands_of_the_manual() -> anyhow::Result<()> {
    let cluster = Cluster::connect()?;
    let store = |line: &str| {
        cluster.lab(&Vec::from_iter(
            ["store"].into_iter().chain(line.split_whitespace()),
        ))
    };
    let await_output = |line: &str, part: &str| {
        eventually_slowly(part, DEADLINE, || {
            let text = store(line)?;
            text.lines()
                .rfind(|line| line.contains(part))
                .map(str::to_owned)
                .context(text)
        })
    };
    let space = Namespace::new(&cluster, "shop")?;
    let (name, archive) = (space.name(), format!("/run/quorate/{}", space.name()));
    std::fs::create_dir(cluster.lab_file(name)?)?;
    let config = json!({"continuousBackup": {"archive": {"place": archive}}, "service": {"kind": "kv"}});
    std::fs::write(cluster.lab_file("continuous.json")?, config.to_string())?;
    store("config apply continuous.json")?;
    await_output("status", "recoverable from")?;
    space.kubectl(&["create", "secret", "generic", "till", "--from-literal=code=1234"])?;
    space.kubectl(&["create", "deployment", "web", "--image=none", "--replicas=0"])?;
    let objects = || {
        space.kubectl(&[
            "get",
            "secret/till",
            "deployment/web",
            "-o",
            "jsonpath={..uid} {..data}",
        ])
    };
    let before = objects()?;
    cluster.kubectl(&["delete", "namespace", name])?;
    objects().unwrap_err();

    let blocks = e2e::program::guide_blocks("restore", "sh")?.concat();
    let blocks = blocks
        .replace("quorate-agent", "")
        .replace("shop", name)
        .replace("/backups/kv", &archive);
    let (find, copies) = blocks
        .trim()
        .split_once('\n')
        .context("the guide has one command")?;
    await_output(find, "deleted the key")?;
    let changes = store(find)?;
    let to = changes.split("  ").nth(1).context("no moment")?;
    for copy in copies.lines() {
        eprintln!("{changes}{}", store(&copy.replace("index:81544", to))?);
    }
    assert_eq!(
        eventually_slowly("the objects are back", DEADLINE, objects)?,
        before
    );
    space.kubectl(&["create", "configmap", "reopened"])?;
    store("config rollback --yes").map(drop)
}

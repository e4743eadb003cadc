//! The Helm chart on a real cluster: install, `helm test`, upgrade, rollback and uninstall, both cluster-wide and for a
//! single namespace.

use std::time::Duration;

use anyhow::Context;
use e2e::kubernetes::{Cluster, DEADLINE, Namespace, Release, Version, manifest};
use serde_json::{Value, json};

/// An environment variable of the operator, as its Deployment has it.
fn variable(space: &Namespace<'_>, name: &str) -> anyhow::Result<Value> {
    let deployment = space.get("deployment", "q-quorate")?;
    let variables = &deployment["spec"]["template"]["spec"]["containers"][0]["env"];
    let mut found = variables.as_array().into_iter().flatten();
    let found = found.find(|variable| variable["name"] == name);
    Ok(found.with_context(|| format!("no variable {name}"))?["value"].clone())
}

fn store() -> String {
    let storage = json!({"type": "Ephemeral", "size": "256Mi", "whenDeleted": "Delete"});
    manifest(
        "KvCluster",
        "settings",
        &json!({"replicas": 1, "storage": storage}),
    )
}

fn await_ready(space: &Namespace<'_>) -> anyhow::Result<()> {
    let wait = [
        "wait",
        "--for=condition=Ready",
        "--timeout=120s",
        "kvcluster/settings",
    ];
    space.kubectl(&wait).map(drop)
}

#[test]
fn chart_installs_is_tested_upgrades_and_rolls_back() {
    let cluster = Cluster::connect().unwrap();
    let space = Namespace::new(&cluster, "chart").unwrap();
    let release = Release::install(&space, Version::present().unwrap(), &[]).unwrap();
    // `helm test` fetches a file and sets a key, through the Services of groups of its own.
    release.test().unwrap();
    release.upgrade(&["operator.logLevel=debug"]).unwrap();
    assert_eq!(variable(&space, "LOG_LEVEL").unwrap(), "debug");
    // A later version has a further field, and a resource uses it.
    let path = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/later";
    let patch = json!([{"op": "add", "path": path, "value": {"type": "string"}}]).to_string();
    cluster
        .kubectl(&[
            "patch",
            "crd",
            "kvclusters.quorate.dev",
            "--type=json",
            "-p",
            &patch,
        ])
        .unwrap();
    let later = manifest("KvCluster", "later", &json!({"hibernate": true, "later": "kept"}));
    e2e::eventually("the API server knows the field", DEADLINE, || space.apply(&later)).unwrap();
    assert!(
        !release
            .manifest()
            .unwrap()
            .contains("kind: CustomResourceDefinition")
    );
    release.upgrade(&["operator.logLevel=warn"]).unwrap();
    release.roll_back().unwrap();
    assert_eq!(space.get("kvcluster", "later").unwrap()["spec"]["later"], "kept");
    assert_eq!(variable(&space, "LOG_LEVEL").unwrap(), "info");
}

#[test]
fn uninstalling_keeps_the_resources_and_what_runs_for_them() {
    let cluster = Cluster::connect().unwrap();
    let space = Namespace::new(&cluster, "uninstall").unwrap();
    let release = Release::install(&space, Version::present().unwrap(), &[]).unwrap();
    space.apply(&store()).unwrap();
    await_ready(&space).unwrap();
    release.uninstall().unwrap();
    space
        .await_gone("deployment", "q-quorate", Duration::from_secs(60))
        .unwrap();
    let pod = space.get("pod", "settings-0").unwrap();
    assert_eq!(pod["status"]["phase"], "Running");
    assert!(space.get("kvcluster", "settings").is_ok());
}

#[test]
fn installed_for_one_namespace_it_needs_nothing_of_the_cluster() {
    let cluster = Cluster::connect().unwrap();
    let space = Namespace::new(&cluster, "namespaced").unwrap();
    let present = Version::present().unwrap();
    let crds = present.crds();
    cluster.kubectl(&["apply", "--server-side", "-f", &crds]).unwrap();
    let watched = format!("watchNamespaces={{{}}}", space.name());
    let values = [
        watched.as_str(),
        "crds.enabled=false",
        "admissionPolicy.enabled=false",
        "rbac.aggregate=false",
    ];
    let release = Release::install(&space, present, &values).unwrap();
    let manifest = release.manifest().unwrap();
    for of_the_cluster in [
        "kind: Cluster",
        "kind: CustomResourceDefinition",
        "kind: Validating",
    ] {
        assert!(!manifest.contains(of_the_cluster), "{manifest}");
    }
    space.apply(&store()).unwrap();
    await_ready(&space).unwrap();
}

#[test]
fn chart_of_a_checkout_is_refused_without_a_registry() -> anyhow::Result<()> {
    let chart = e2e::program::source_root().join("charts/quorate");
    let output = std::process::Command::new("helm")
        .args(["template", "q"])
        .arg(chart)
        .output()?;
    let said = String::from_utf8(output.stderr)?;
    assert!(
        !output.status.success() && said.contains("set image.registry"),
        "{said}"
    );
    Ok(())
}

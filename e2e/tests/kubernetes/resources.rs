//! The API server accepts valid custom resources, and rejects invalid ones with a message that says why. No operator
//! runs, so this tests the CRDs alone.

use anyhow::{Context, ensure};
use e2e::kubernetes::{Cluster, Namespace, manifest, run};
use e2e::program::source_root;
use operator_api::resources::KINDS;
use serde::Deserialize;
use serde_json::Value;

/// A validation rule with the values that it must accept and reject. The operator's unit tests use the same table.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Case {
    kind: Option<String>,
    rule: String,
    old: Option<Value>,
    accept: Value,
    reject: Value,
    accept_name: Option<String>,
    reject_name: Option<String>,
}

fn cases() -> anyhow::Result<Vec<Case>> {
    let path = source_root().join("operator/src/crds/rules.json");
    let text = std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
    serde_json::from_str(&text).context("reading the table of rules")
}

/// Asks the API server whether it would accept the manifest. Returns the rejection message, if any.
fn refusal(space: &Namespace<'_>, manifest: &str) -> Option<String> {
    let arguments = space.here(&["apply", "--server-side", "--dry-run=server", "-f", "-"]);
    let error = run(space.cluster().command(&arguments), Some(manifest)).err()?;
    Some(format!("{error:#}"))
}

/// Waits until the API server serves the CRDs of the source tree. Returns their kinds.
fn await_crds(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    let mut kinds = Vec::new();
    for entry in std::fs::read_dir(source_root().join("crds")).context("reading crds")? {
        let path = entry?.path();
        let Some(plural) = path
            .file_name()
            .and_then(|name| name.to_str()?.strip_suffix(".yaml"))
        else {
            continue;
        };
        let name = format!("crd/{plural}.quorate.dev");
        cluster.kubectl(&["wait", "--for=condition=Established", "--timeout=60s", &name])?;
        kinds.push(cluster.kubectl(&["get", &name, "-o", "jsonpath={.spec.names.kind}"])?);
    }
    ensure!(!kinds.is_empty(), "crds holds no CRD");
    Ok(kinds)
}

fn try_rule(space: &Namespace<'_>, kind: &str, number: usize, case: &Case) -> anyhow::Result<()> {
    let name = format!("rule-{number}");
    let named = |given: &Option<String>| given.clone().unwrap_or_else(|| name.clone());
    if let Some(old) = &case.old {
        space.apply(&manifest(kind, &name, old))?;
    }
    let accepted = refusal(space, &manifest(kind, &named(&case.accept_name), &case.accept));
    ensure!(
        accepted.is_none(),
        "{kind}, {}: the API server refuses {}: {}",
        case.rule,
        case.accept,
        accepted.unwrap_or_default()
    );
    let refused = refusal(space, &manifest(kind, &named(&case.reject_name), &case.reject));
    let refused = refused.with_context(|| format!("{kind}, {}: {} is accepted", case.rule, case.reject))?;
    ensure!(
        refused.contains(&case.rule),
        "{kind}: instead of `{}` the API server says: {refused}",
        case.rule
    );
    Ok(())
}

#[test]
fn each_rule_accepts_and_rejects_on_the_api_server() {
    let cluster = Cluster::share().unwrap();
    cluster.apply_file("crds").unwrap();
    let kinds = await_crds(&cluster).unwrap();
    let space = Namespace::new(&cluster, "rules").unwrap();
    let cases = cases().unwrap();
    let mut asked = 0;
    for kind in &kinds {
        for (number, case) in cases.iter().enumerate() {
            let is_group = KINDS.iter().any(|group| group.kind == kind);
            if case.kind.as_ref().map_or(is_group, |of| of == kind) {
                try_rule(&space, kind, number, case).unwrap();
                asked += 1;
            }
        }
    }
    assert!(asked > 20, "only {asked} rules were asked");
}

#[test]
fn samples_are_accepted_as_they_are() {
    let cluster = Cluster::share().unwrap();
    cluster.apply_file("crds").unwrap();
    await_crds(&cluster).unwrap();
    let space = Namespace::new(&cluster, "samples").unwrap();
    let samples = source_root().join("crds/samples");
    let samples = samples.to_string_lossy();
    let said = space
        .kubectl(&["apply", "--dry-run=server", "-f", &samples])
        .unwrap();
    let files = std::fs::read_dir(source_root().join("crds/samples")).unwrap();
    let documents = files.map(|file| {
        let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
        text.split("\n---\n").count()
    });
    assert_eq!(said.lines().count(), documents.sum::<usize>(), "{said}");
}

//! The parts of the manual and of the chart that are generated from the CRDs. `just generate` updates them.

use operator_api::config::Declaration;
use operator_api::config::group::Scope;

use super::*;

/// Start marker of an option table in a document, followed by the resource's kind and the path of a field in its spec:
/// `<!-- options: KvCluster limits -->`. The path `*` stands for the spec itself.
const TABLE: &str = "<!-- options: ";

const TABLE_END: &str = "<!-- end of options -->";

/// Start marker of the list of CRDs, which is the last item in `Chart.yaml`.
const LIST: &str = "  artifacthub.io/crds: |\n";

fn crd(kind: &str) -> Value {
    let mut crds = crds_as_written().into_iter();
    let found = crds.find(|crd| crd["spec"]["names"]["kind"] == kind);
    found.unwrap_or_else(|| panic!("there is no kind {kind}"))
}

/// The table of the options below a field, or of each item of a list.
fn table(kind: &str, field: &str) -> String {
    let mut crd = crd(kind);
    let path = format!("spec.{field}")
        .trim_end_matches(".*")
        .replace('.', "/properties/");
    let object = schema(&mut crd).unwrap().pointer(&format!("/properties/{path}"));
    let object = object.map(|object| object.get("items").unwrap_or(object));
    let options = object.and_then(|object| object["properties"].as_object());
    let options = options.unwrap_or_else(|| panic!("{kind} has no options in {field}"));
    let group = KINDS.iter().find(|known| known.kind == kind);
    let declared = |name| Declaration::of(group?.service, &format!("service.{name}"));
    let has_scopes = options.keys().all(|name| declared(name).is_some());
    let mut table = String::from(match has_scopes {
        true => "| field | default | change | meaning |\n|---|---|---|---|\n",
        false => "| field | default | meaning |\n|---|---|---|\n",
    });
    for (name, option) in options {
        let text = option["description"].as_str().unwrap().replace('|', "\\|");
        let (meaning, default) = text.split_once(" Default: ").unwrap_or((&text, "none"));
        let default = default.trim_end_matches('.');
        let change = declared(name)
            .filter(|_| has_scopes)
            .map_or("", |declared| match declared.scope {
                Scope::Live if declared.is_for_hub_owners => " live, `+set` |",
                Scope::Live => " live |",
                Scope::Restart => " restart |",
                Scope::Machine => " each machine |",
            });
        table += &format!("| `{name}` | {default} |{change} {meaning} |\n");
    }
    table
}

/// A document with its tables as they should be.
fn renewed(document: &str) -> String {
    let mut parts = document.split(TABLE);
    let mut text = parts.next().unwrap().to_owned();
    for part in parts {
        let (what, rest) = part.split_once(" -->").unwrap();
        let (kind, field) = what.split_once(' ').unwrap();
        let (_, rest) = rest.split_once(TABLE_END).expect("each table has an end");
        text += &format!("{TABLE}{what} -->\n\n{}\n{TABLE_END}{rest}", table(kind, field));
    }
    text
}

#[test]
fn tables_of_options_are_fresh() {
    let mut tables = 0;
    let mut paths = vec![tree("docs")];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(
                std::fs::read_dir(path)
                    .unwrap()
                    .map(|entry| entry.unwrap().path()),
            );
        } else if path.extension().is_some_and(|extension| extension == "md") {
            let text = std::fs::read_to_string(&path).unwrap();
            expect_file![path].assert_eq(&renewed(&text));
            tables += text.matches(TABLE).count();
        }
    }
    assert!(tables >= KINDS.len(), "only {tables} tables were found");
}

#[test]
fn chart_lists_every_crd() {
    let path = tree("charts/quorate/Chart.yaml");
    let text = std::fs::read_to_string(&path).unwrap();
    let (before, _) = text.split_once(LIST).unwrap();
    let mut renewed = before.to_owned() + LIST;
    for kind in &KINDS {
        let mut crd = crd(kind.kind);
        let about = schema(&mut crd).unwrap()["description"].as_str().unwrap();
        renewed += &format!(
            "    - kind: {}\n      version: v1alpha1\n      name: {}.{}\n      displayName: {}\n      description: {}\n",
            kind.kind,
            kind.plural,
            operator_api::resources::API_GROUP,
            kind.service.title(),
            about.split([':', '.']).next().unwrap(),
        );
    }
    for (kind, title) in [
        ("QuorateBackup", "Backup"),
        ("QuorateRestore", "Restore"),
        ("BootProfile", "Boot profile"),
        ("BootDevice", "Boot device"),
        ("KvUser", "Key-value user"),
    ] {
        let mut crd = crd(kind);
        let name = crd["metadata"]["name"].as_str().unwrap().to_owned();
        let about = schema(&mut crd).unwrap()["description"]
            .as_str()
            .unwrap()
            .trim_end_matches('.');
        renewed += &format!(
            "    - kind: {kind}\n      version: v1alpha1\n      name: {name}\n      displayName: {title}\n      description: {about}\n"
        );
    }
    expect_file![path].assert_eq(&renewed);
}

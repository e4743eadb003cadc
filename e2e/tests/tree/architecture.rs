//! ARCHITECTURE.md stays short, and its diagram shows the real dependencies between the product's crates.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use e2e::program::source_root;

/// Size limit of the page, which a newcomer reads in one sitting.
const BYTES_MAX: usize = 12_000;

/// Pairs of a crate and one of its dependencies.
type Arrows = BTreeSet<(String, String)>;

fn page() -> String {
    fs::read_to_string(source_root().join("ARCHITECTURE.md")).unwrap()
}

/// The arrows of the Mermaid diagram, whose lines have the form `a & b --> c --> d`.
fn drawn() -> Arrows {
    let page = page();
    let (_, rest) = page.split_once("```mermaid").unwrap();
    let (diagram, _) = rest.split_once("```").unwrap();
    let mut arrows = Arrows::new();
    for line in diagram.lines() {
        let stages: Vec<_> = line.trim().split(" --> ").collect();
        for pair in stages.windows(2) {
            for from in pair[0].split(" & ") {
                arrows.extend(pair[1].split(" & ").map(|to| (from.to_owned(), to.to_owned())));
            }
        }
    }
    arrows
}

/// The dependencies between the product's crates, without `base`, `parse` and those of tests.
fn real() -> Arrows {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["metadata", "--no-deps", "--format-version", "1"]);
    let output = cargo.current_dir(source_root()).output().unwrap();
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let workspace = Path::new(metadata["workspace_root"].as_str().unwrap());
    let name = |of: &serde_json::Value| of["name"].as_str().unwrap().to_owned();
    let mut arrows = Arrows::new();
    for package in metadata["packages"].as_array().unwrap() {
        let manifest = Path::new(package["manifest_path"].as_str().unwrap());
        if manifest.starts_with(workspace.join("e2e")) || manifest.starts_with(workspace.join("bench")) {
            continue;
        }
        let dependencies = package["dependencies"].as_array().unwrap().iter();
        let ours = dependencies.filter(|used| used["path"].is_string() && used["kind"].is_null());
        arrows.extend(ours.map(|used| (name(package), name(used))));
    }
    arrows.retain(|(_, to)| to != "base" && to != "parse");
    arrows
}

fn has_path(arrows: &Arrows, from: &str, to: &str) -> bool {
    let mut next = arrows.iter().filter(|(start, _)| start == from);
    next.any(|(_, end)| end == to || has_path(arrows, end, to))
}

#[test]
fn diagram_shows_the_dependencies_between_crates() {
    let (drawn, real) = (drawn(), real());
    let invented: Vec<_> = drawn.difference(&real).collect();
    assert!(invented.is_empty(), "these are no dependencies: {invented:?}");
    let missing = real.iter().filter(|(from, to)| !has_path(&drawn, from, to));
    let missing: Vec<_> = missing.collect();
    assert!(missing.is_empty(), "draw these dependencies: {missing:?}");
}

#[test]
fn page_stays_short() {
    let bytes = page().len();
    assert!(
        bytes <= BYTES_MAX,
        "{bytes} bytes: move details to docs/internals"
    );
}

//! ARCHITECTURE.md stays short, and its picture and flows match the folders.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::fs;
use std::path::{Path, PathBuf};

use e2e::program::source_root;

/// Size limit of the page, which a newcomer reads in one sitting.
const BYTES_MAX: usize = 7_500;

fn page() -> String {
    fs::read_to_string(source_root().join("ARCHITECTURE.md")).unwrap()
}

/// The folders of the picture, in its order. Two spaces indent each level.
fn drawn() -> Vec<PathBuf> {
    let (page, mut parents) = (page(), Vec::new());
    let lines = page.split("```").nth(1).unwrap().lines().skip(1);
    let folders = lines.map(|line| {
        parents.truncate((line.len() - line.trim_start().len()) / 2);
        parents.push(line.split_whitespace().next().unwrap());
        source_root().join(parents.concat())
    });
    folders.collect()
}

#[test]
fn picture_shows_the_folders_of_the_platform_and_the_services() {
    let drawn = drawn();
    for folder in &drawn {
        assert!(folder.is_dir(), "{} does not exist", folder.display());
    }
    for parent in ["node-agent/platform", "node-agent/services"] {
        for entry in fs::read_dir(source_root().join(parent)).unwrap() {
            let folder = entry.unwrap().path();
            assert!(drawn.contains(&folder), "draw {}", folder.display());
        }
    }
}

#[test]
fn folders_of_the_agent_use_only_those_below_them_in_the_picture() {
    let (drawn, agent) = (drawn(), source_root().join("node-agent"));
    let place = |path: &serde_json::Value| {
        let path = Path::new(path.as_str()?);
        let place = drawn.iter().rposition(|folder| path.starts_with(folder));
        place.filter(|_| path.starts_with(&agent))
    };
    let metadata = crate::tidy::cargo("metadata --no-deps --format-version 1").unwrap();
    let metadata: serde_json::Value = serde_json::from_str(&metadata).unwrap();
    let mut compared = 0;
    for package in metadata["packages"].as_array().unwrap() {
        let dependencies = package["dependencies"].as_array().unwrap().iter();
        for used in dependencies.filter(|used| used["kind"].is_null()) {
            if let Some((from, to)) = place(&package["manifest_path"]).zip(place(&used["path"])) {
                assert!(from <= to, "{} uses {}", package["name"], used["name"]);
                compared += 1;
            }
        }
    }
    assert!(compared > drawn.len());
}

/// A flow names a folder, and then the files in it.
#[test]
fn flows_name_files_that_exist() {
    let (page, mut folder) = (page(), source_root().to_owned());
    let flows = page.split("\n## ").find(|part| part.starts_with("Three flows"));
    for name in flows.unwrap().split('`').skip(1).step_by(2) {
        if Path::new(name).extension().is_some_and(|end| end == "rs") {
            assert!(
                folder.join(name).is_file(),
                "{name} is not in {}",
                folder.display()
            );
        } else if name.contains('/') {
            folder = source_root().join(name);
        }
    }
}

#[test]
fn page_stays_short() {
    let bytes = page().len();
    assert!(
        bytes <= BYTES_MAX,
        "{bytes} bytes: move details to the headers of modules"
    );
}

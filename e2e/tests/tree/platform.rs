//! The platform knows no service: it depends on none, and its code names none.

use std::path::Path;

use serde_json::Value;

use crate::tidy::{cargo, code, is_test, sources, without_tests};

const PLATFORM: &str = "node-agent/platform";

/// The crates below `node-agent/services` that a package depends on outside its tests.
fn services_of(package: &Value) -> Vec<&str> {
    let used = package["dependencies"].as_array().into_iter().flatten();
    let is_service = |used: &&Value| {
        used["path"]
            .as_str()
            .is_some_and(|path| path.contains("node-agent/services/"))
    };
    used.filter(|used| used["kind"] != "dev")
        .filter(is_service)
        .filter_map(|used| used["name"].as_str())
        .collect()
}

#[test]
fn platform_depends_on_no_service() {
    let metadata = cargo("metadata --no-deps --format-version 1").unwrap();
    let metadata: Value = serde_json::from_str(&metadata).unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    let is_platform = |package: &&Value| package["manifest_path"].as_str().unwrap().contains(PLATFORM);
    assert!(packages.iter().filter(is_platform).count() > 5);
    for package in packages.iter().filter(is_platform) {
        assert_eq!(services_of(package), [""; 0], "{}", package["name"]);
    }
    let agent = packages
        .iter()
        .find(|package| package["name"] == "node-agent")
        .unwrap();
    assert_eq!(services_of(agent), ["adc", "kv", "tftp"]);
}

/// A decision by a service's name belongs into `member::service::Service`, or into its description in `api`.
#[test]
fn platform_code_names_no_service() {
    let named =
        r#"Service(Kind|Settings)::(Tftp|Kv|Adc)\b|feature = "(tftp|kv|adc)"|\b(Tftp|Kv|Adc)Settings\b"#;
    let (named, mut found) = (regex_lite::Regex::new(named).unwrap(), Vec::new());
    for (path, text) in sources().unwrap() {
        if path.starts_with(PLATFORM) && !is_test(&path) && !path.ends_with(Path::new("admin/fake.rs")) {
            let lines = code(without_tests(&text)).filter(|(_, line)| named.is_match(line));
            found.extend(lines.map(|(number, line)| format!("{}:{number}: {line}", path.display())));
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

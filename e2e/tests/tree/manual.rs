//! The manual matches the tree: links resolve, the index is complete, each guarantee names a test that exists, and
//! every metric is documented.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use e2e::program::source_root;
use regex_lite::Regex;

/// All files below `dir` with the given extension, outside build output and hidden directories.
pub(crate) fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy();
        if path.is_dir() && name != "target" && !name.starts_with('.') {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|its| its == extension) {
            found.push(path);
        }
    }
    found
}

/// The text of a Markdown page without its fenced code blocks.
fn prose(page: &Path) -> String {
    let text = fs::read_to_string(page).unwrap();
    text.split("```").step_by(2).collect()
}

/// The anchors that GitHub generates for the headings of a page.
fn anchors(page: &Path) -> BTreeSet<String> {
    let text = prose(page);
    let headings = text.lines().filter(|line| line.starts_with('#'));
    headings
        .map(|line| {
            let mut anchor = line.trim_start_matches('#').trim().to_lowercase();
            anchor.retain(|c| c.is_alphanumeric() || " -_".contains(c));
            anchor.replace(' ', "-")
        })
        .collect()
}

/// The relative links of a page, each as its target file and its anchor, which may be empty.
fn links(page: &Path) -> Vec<(PathBuf, String)> {
    let link = Regex::new(r"\]\(([^):#]*)(?:#([^)]*))?\)").unwrap();
    link.captures_iter(&prose(page))
        .map(|link| {
            let target = match &link[1] {
                "" => page.to_owned(),
                path => page.with_file_name(path),
            };
            let anchor = link.get(2).map_or("", |anchor| anchor.as_str());
            (target, anchor.to_owned())
        })
        .collect()
}

#[test]
fn links_resolve_and_the_index_lists_every_page() {
    let root = source_root().canonicalize().unwrap();
    let mut problems = Vec::new();
    for page in files(&root, "md") {
        for (target, anchor) in links(&page) {
            if !target.exists() || !(anchor.is_empty() || anchors(&target).contains(&anchor)) {
                let (page, target) = (page.display(), target.display());
                problems.push(format!("{page} has a broken link to {target}#{anchor}"));
            }
        }
    }
    let index = root.join("docs/README.md");
    let listed: BTreeSet<_> = links(&index)
        .into_iter()
        .filter_map(|(target, _)| target.canonicalize().ok())
        .collect();
    for page in files(&root.join("docs"), "md") {
        if page != index && !listed.contains(&page) {
            problems.push(format!("docs/README.md does not list {}", page.display()));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn guarantees_page_names_only_tests_that_exist() {
    let page = source_root().join("docs/concepts/guarantees.md");
    let text = prose(&page);
    let link = Regex::new(r"\[`(\w+)`\]\(([^)]+\.rs)\)").unwrap();
    let rows = text.lines().filter(|line| line.starts_with("| "));
    let guarantees: Vec<_> = rows.filter(|row| !row.starts_with("| guarantee |")).collect();
    assert!(!guarantees.is_empty(), "the page has no guarantees");
    for row in guarantees {
        assert!(link.is_match(row), "this guarantee names no test: {row}");
        for named in link.captures_iter(row) {
            let (name, file) = (&named[1], &named[2]);
            let source = fs::read_to_string(page.with_file_name(file)).unwrap();
            let test = Regex::new(&format!(r"#\[(tokio::)?test\b.*\]\s+(async )?fn {name}\(")).unwrap();
            assert!(test.is_match(&source), "{file} has no test `{name}`");
        }
    }
}

/// The metric names in a source file. A name is either a complete string literal, or the first argument of a
/// closure called `counter`, `gauge` or `by`, which adds the prefix of the preceding `format!("prefix_{name}")`.
fn metrics_in(source: &str) -> Vec<String> {
    let pattern = Regex::new(concat!(
        r#""(?<whole>(?:quorate|process)_[a-z_]+)""#,
        r#"|"(?<prefix>quorate_[a-z_]+)\{name\}""#,
        r#"|\b(?:counter|gauge|by)\(\s*"(?<rest>[a-z_]+)""#,
    ))
    .unwrap();
    let mut prefix = "";
    let mut names = Vec::new();
    for found in pattern.captures_iter(source) {
        if let Some(next) = found.name("prefix") {
            prefix = next.as_str();
        } else if let Some(name) = found.name("whole") {
            names.push(name.as_str().to_owned());
        } else if !found["rest"].starts_with("etcd_") {
            // The metrics under etcd's names are on another port, and in another page.
            names.push(format!("{prefix}{}", &found["rest"]));
        }
    }
    names
}

#[test]
fn metrics_page_lists_exactly_the_registered_metrics() {
    let root = source_root();
    let mut registered = BTreeSet::new();
    for path in ["node-agent", "operator"]
        .iter()
        .flat_map(|folder| files(&root.join(folder), "rs"))
    {
        let source = fs::read_to_string(&path).unwrap();
        let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let mut parts = path.strip_prefix(root).unwrap().iter();
        if source.contains("prometheus") && !parts.any(|part| part == "tests" || part == "tests.rs") {
            registered.extend(metrics_in(source));
        }
    }
    let page = fs::read_to_string(root.join("docs/reference/metrics.md")).unwrap();
    let documented: BTreeSet<_> = page
        .lines()
        .filter_map(|row| Some(row.strip_prefix("| `")?.split_once('`')?.0.to_owned()))
        .collect();
    let missing: Vec<_> = registered.difference(&documented).collect();
    let unknown: Vec<_> = documented.difference(&registered).collect();
    assert!(
        missing.is_empty() && unknown.is_empty(),
        "docs/reference/metrics.md lacks {missing:?}, and lists {unknown:?}, which nothing registers"
    );
}

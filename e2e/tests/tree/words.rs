//! Source, manual and chart use the glossary's terms (docs/concepts/glossary.md), and no paraphrases of them.

use std::fs;

use e2e::program::source_root;
use regex_lite::Regex;

use crate::manual::files;

/// Patterns that are unambiguous paraphrases, each with the term to write instead.
const PARAPHRASES: [(&str, &str); 11] = [
    ("found(s|ed|ing|er)", "bootstrap"),
    ("address(es)? that follows? the leader", "virtual IP"),
    ("hardware address(es)?", "MAC address"),
    ("processors?", "CPU"),
    ("st(ands?|ood) still", "stall, be paused"),
    ("(goes|go|went|going) on", "continue, resume"),
    ("anew", "again"),
    ("remembered writes?", "queued offline write"),
    ("begins? so", "have the prefix"),
    ("mend(s|ed)?", "repair"),
    (
        "nobody|somebody|anybody|whoever",
        "the actor: the client, the leader",
    ),
];

/// Stored, transmitted and public names, which cannot change.
const FIXED_NAMES: [&str; 8] = [
    "founding.json",
    "\"founding\"",
    "\"processors\"",
    "proto::Founding",
    "proto::Founder",
    "-u nobody",
    "--user nobody",
    "--user=nobody",
];

/// The paraphrases in one line, each with the term to write instead.
fn findings(patterns: &[(Regex, &str)], line: &str) -> Vec<String> {
    let line = FIXED_NAMES
        .iter()
        .fold(line.to_owned(), |line, name| line.replace(name, ""));
    let found = patterns.iter().filter_map(|(pattern, term)| {
        let paraphrase = pattern.find(&line)?.as_str();
        Some(format!("`{paraphrase}`: write {term}"))
    });
    found.collect()
}

#[test]
fn texts_use_the_terms_of_the_glossary() {
    let regex = |pattern: &str| Regex::new(&format!(r"(?i)\b({pattern})\b")).unwrap();
    let patterns = PARAPHRASES.map(|(pattern, term)| (regex(pattern), term));
    let root = source_root();
    let mut paths = ["rs", "md", "toml"]
        .map(|extension| files(root, extension))
        .concat();
    for folder in ["charts", "crds"] {
        let extensions = ["yaml", "json", "tpl", "txt"];
        paths.extend(
            extensions
                .iter()
                .flat_map(|extension| files(&root.join(folder), extension)),
        );
    }
    paths.retain(|path| !path.ends_with(file!()) && !path.parent().unwrap().ends_with("proto"));
    assert!(paths.len() > 100, "too few files: {paths:?}");

    let any = regex(&PARAPHRASES.map(|(pattern, _)| pattern).join("|"));
    let mut found = Vec::new();
    for path in &paths {
        let text = fs::read_to_string(path).unwrap();
        for (index, line) in text.lines().enumerate().filter(|(_, line)| any.is_match(line)) {
            let findings = findings(&patterns, line).into_iter();
            found.extend(findings.map(|finding| format!("{}:{}: {finding}", path.display(), index + 1)));
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

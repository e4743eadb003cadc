//! The source tree keeps its own rules (CONTRIBUTING.md, ARCHITECTURE.md). Needs no group.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use e2e::program::source_root;

/// Maximum lines of a file, excluding its tests. This is an alarm rather than a target: a longer file most likely
/// covers two subjects.
const LINES_MAX: usize = 800;

/// The pure files and folders below `node-agent/services`.
const PURE_IN_SERVICES: &[&str] = &[
    "adc/core",
    "tftp/core",
    "tftp/server/src/rules/names.rs",
    "tftp/server/src/rules/names",
    "kv/api/src",
    "kv/core",
    "kv/etcd/src",
    "kv/server/src/requests/access.rs",
    "kv/server/src/requests/access/table.rs",
    "kv/server/src/requests/access/tokens.rs",
    "kv/server/src/requests/outbox/log.rs",
    "kv/server/src/requests/outbox/queue.rs",
    "kv/server/src/requests/peer.rs",
    "kv/server/src/requests/peer",
    "kv/server/src/requests/writes/quota.rs",
    "kv/server/src/cache/sync.rs",
];

/// The operator's pure files and folders. Each uses only those before it.
const PURE_IN_OPERATOR: [&str; 10] = [
    "ip_family",
    "names",
    "kinds",
    "validate",
    "addresses",
    "lapses",
    "ownership",
    "plan",
    "build",
    "status",
];

/// The pure files of `kubectl-quorate`.
const PURE_IN_KUBECTL: [&str; 3] = ["view", "tree", "doctor"];

/// Words that pure code must not contain: I/O, clocks, randomness, tasks.
const IMPURE: [&str; 10] = [
    "tokio",
    "async fn",
    ".await",
    "std::fs",
    "std::net::UdpSocket",
    "std::net::TcpStream",
    "std::thread",
    "Instant::now",
    "SystemTime",
    "rand::",
];

/// The only crates that may use `kube`. Members speak to the API server without it.
const WITH_KUBE: [&str; 3] = ["operator", "operator-api", "quorate-kubectl"];

/// Which of our crates each crate may use, besides `base`. Those after a `+` are only for its tests.
const ARROWS: &str = "
    base:;
    operator-api:;
    admin-client: operator-api;
    operator: admin-client operator-api;
    quorate-kubectl: admin-client cli node-agent operator-api;
    heap:;
    wal:;
    base2histogram:;
    replication: heap wal;
    net: replication;
    keys: net operator-api replication;
    backup: admin-client keys net operator-api replication + adc-core kv-core tftp-core;
    member: admin-client backup heap keys net operator-api replication;
    cli: admin-client backup keys member operator-api replication + adc kv tftp;
    adc-core: operator-api replication;
    adc: adc-core admin-client backup cli keys member net operator-api replication;
    kv-api:;
    etcd-api:;
    kv-core: kv-api replication;
    kv-server: etcd-api kv-api kv-core net operator-api replication;
    kv-client: kv-api + kv-core kv-server operator-api replication;
    kv: admin-client backup cli etcd-api keys kv-client kv-core kv-server member net operator-api replication;
    tftp-core: replication;
    tftp-server: net operator-api replication tftp-core;
    tftp: admin-client backup cli member net operator-api replication tftp-core tftp-server;
    node-agent: adc cli kv member operator-api tftp + e2e kv-client;
    linearizability:;
    etcd-clients: etcd-api linearizability;
    simulation: etcd-clients kv-api kv-core kv-server linearizability net replication wal;
    counter: backup cli member net operator-api replication + e2e;
    e2e: admin-client etcd-clients linearizability operator-api + kv-client net;
    bench: e2e etcd-api operator-api;
";

/// For each crate, the crates that it may use, and those that only its tests may.
fn arrows() -> BTreeMap<&'static str, [BTreeSet<&'static str>; 2]> {
    let rows = ARROWS.split(';').filter_map(|row| row.trim().split_once(':'));
    rows.map(|(name, used)| {
        let (always, in_tests) = used.split_once('+').unwrap_or((used, ""));
        let always = always.split_whitespace().chain(["base"]);
        (name, [always.collect(), in_tests.split_whitespace().collect()])
    })
    .collect()
}

/// Every Rust file of the tree with its text, by its path from the top.
pub(crate) fn sources() -> anyhow::Result<BTreeMap<PathBuf, String>> {
    fn walk(dir: &Path, found: &mut BTreeMap<PathBuf, String>) -> anyhow::Result<()> {
        for entry in fs::read_dir(dir).with_context(|| format!("reading {}", dir.display()))? {
            let path = entry?.path();
            let name = path
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned();
            if path.is_dir() && name != "target" && !name.starts_with('.') {
                walk(&path, found)?;
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text =
                    fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()))?;
                // Our rules are not for generated code.
                if !text.starts_with("// Made by `e2e/run protocols`") {
                    found.insert(path.strip_prefix(source_root())?.to_owned(), text);
                }
            }
        }
        Ok(())
    }
    let mut found = BTreeMap::new();
    walk(source_root(), &mut found)?;
    ensure!(
        found.len() > 10,
        "only {} sources were found under {}",
        found.len(),
        source_root().display()
    );
    Ok(found)
}

/// The part of a file before its tests.
pub(crate) fn without_tests(text: &str) -> &str {
    text.find("\n#[cfg(test)]\nmod tests {")
        .map_or(text, |end| &text[..end])
}

pub(crate) fn is_test(path: &Path) -> bool {
    path.components().any(|part| {
        matches!(
            part.as_os_str().to_str(),
            Some("tests" | "tests.rs" | "benches" | "fuzz")
        )
    })
}

/// The lines that are no comments, with their numbers: comments may mention what code must not.
pub(crate) fn code(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let numbered = text.lines().enumerate().map(|(index, line)| (index + 1, line));
    numbered.filter(|(_, line)| !line.trim_start().starts_with("//"))
}

#[test]
fn no_file_is_so_long_that_it_must_have_two_subjects() {
    let sources = sources().unwrap();
    let long: Vec<_> = sources
        .iter()
        .filter(|(path, _)| !is_test(path))
        .map(|(path, text)| (path, without_tests(text).lines().count()))
        .filter(|(_, lines)| *lines > LINES_MAX)
        .collect();
    assert!(long.is_empty(), "split these: {long:?}");
}

/// The name of a part of a path, without its ending.
fn stem(path: &Path, depth: usize) -> Option<&str> {
    Path::new(path.iter().nth(depth)?).file_stem()?.to_str()
}

/// Whether a file is among those that must be pure.
fn is_pure(path: &Path) -> bool {
    if let Ok(inside) = path.strip_prefix("node-agent/services") {
        return PURE_IN_SERVICES.iter().any(|pure| inside.starts_with(pure));
    }
    let programs = [
        ("operator/src", PURE_IN_OPERATOR.as_slice()),
        ("operator/kubectl/src", &PURE_IN_KUBECTL),
    ];
    programs.iter().any(|(folder, pure)| {
        let inside = path.strip_prefix(folder).ok();
        let role = inside.and_then(|inside| stem(inside, 0));
        role.is_some_and(|role| pure.contains(&role))
    })
}

#[test]
fn pure_files_do_no_io() {
    let mut checked = 0;
    let mut found = Vec::new();
    for (path, text) in sources().unwrap() {
        if !is_pure(&path) || is_test(&path) {
            continue;
        }
        checked += 1;
        for (number, line) in code(without_tests(&text)) {
            for word in IMPURE.iter().filter(|word| line.contains(**word)) {
                found.push(format!("{}:{number} says {word}", path.display()));
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
    assert!(
        checked >= 3,
        "only {checked} pure files were found: are they named otherwise now?"
    );
}

#[test]
fn pure_steps_of_the_operator_use_only_those_before_them() {
    let place = |name: &str| PURE_IN_OPERATOR.iter().position(|step| *step == name);
    let mut found = Vec::new();
    for (path, text) in sources().unwrap() {
        let inside = path.strip_prefix("operator/src").ok();
        let Some(own) = inside.and_then(|inside| stem(inside, 0)).and_then(place) else {
            continue;
        };
        if is_test(&path) {
            continue;
        }
        for (number, line) in code(without_tests(&text)) {
            let modules = line.split("crate::").skip(1);
            let mut names = modules.filter_map(|module| module.split([':', ';']).next());
            if names.any(|name| place(name).is_none_or(|used| used > own)) {
                found.push(format!("{}:{number}: {line}", path.display()));
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn only_replication_names_openraft() {
    let mut found = Vec::new();
    for (path, text) in sources().unwrap() {
        if path.starts_with("node-agent/platform/replication") || path == Path::new("e2e/tests/tree/tidy.rs")
        {
            continue;
        }
        let named =
            code(&text).filter(|(_, line)| line.contains("openraft::") || line.contains("use openraft"));
        found.extend(named.map(|(number, line)| format!("{}:{number}: {line}", path.display())));
    }
    assert!(found.is_empty(), "{found:#?}");
}

/// In `(watch.borrow().clone(), other())`, the lock is held during `other`, although the value was copied. If `other` reads
/// the same watch while a writer waits, both block for ever.
#[test]
fn no_tuple_holds_a_lock_during_a_later_call() {
    let held = r"= \([^;{]*\.(borrow|borrow_and_update|borrow_watched|lock)\(\)\.[^;{]*,[^;{]*\w\([^;{]*;";
    let (held, mut found) = (regex_lite::Regex::new(held).unwrap(), Vec::new());
    for (path, text) in sources().unwrap() {
        if path.starts_with("node-agent") && !is_test(&path) {
            // A lock that is awaited blocks no thread.
            let tuples = held.find_iter(without_tests(&text)).map(|tuple| tuple.as_str());
            let tuples = tuples.filter(|tuple| !tuple.contains(".lock().await"));
            found.extend(tuples.map(|tuple| format!("{}: {tuple}", path.display())));
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn tests_neither_sleep_nor_are_ignored() {
    let mut found = Vec::new();
    for (path, text) in sources().unwrap() {
        if path == Path::new("e2e/tests/tree/tidy.rs") {
            continue;
        }
        for (number, line) in code(&text) {
            let sleeps = line.contains("thread::sleep") && path.starts_with("e2e/tests");
            if sleeps || line.trim_start().starts_with("#[ignore") {
                found.push(format!("{}:{number}: {line}", path.display()));
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

/// Clones on one machine share their builds, so the clone that built a binary may be gone when another one runs it.
#[test]
fn no_binary_holds_the_path_of_its_clone() {
    let mut found = Vec::new();
    for (path, text) in sources().unwrap() {
        let holding = code(&text).filter(|(_, line)| line.contains("env!(\"CARGO_MANIFEST_"));
        found.extend(holding.map(|(number, line)| format!("{}:{number}: {line}", path.display())));
    }
    assert!(found.is_empty(), "{found:#?}");
}

/// Runs cargo in the root of the sources, and returns what it prints.
pub(crate) fn cargo(arguments: &str) -> anyhow::Result<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(arguments.split(' ')).current_dir(source_root());
    let output = cargo.output()?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}

/// Cargo compiles a crate again, with everything that uses it, if one of its features differs.
#[test]
fn cargo_run_shares_its_dependencies_with_the_tests() {
    let crates = |options: String| {
        let tree = cargo(&format!(
            "tree --locked --color never --prefix none --format {{p}}:{{f}} {options}"
        ))
        .unwrap();
        // Our own crates have a path.
        let foreign = tree.lines().filter(|line| !line.contains(" (/"));
        BTreeSet::from_iter(foreign.map(|line| line.trim_end_matches(" (*)").to_owned()))
    };
    // Proc macros have their own builds of their dependencies, which could hide a difference in the others.
    for edges in ["normal,no-proc-macro", "normal,build"] {
        let tested = crates(format!("--workspace --edges {edges},dev"));
        let differing = &crates(format!("--edges {edges}")) - &tested;
        assert!(
            differing.is_empty(),
            "the tests enable more features of these crates; name them in e2e/simulation/Cargo.toml: {differing:#?}"
        );
    }
}

#[test]
fn crates_use_only_the_crates_they_may() {
    let metadata = cargo("metadata --no-deps --format-version 1").unwrap();
    let metadata: serde_json::Value = serde_json::from_str(&metadata).unwrap();
    let arrows = arrows();
    let packages = metadata["packages"].as_array().unwrap();
    for package in packages {
        let name = package["name"].as_str().unwrap();
        let [allowed, in_tests] = arrows
            .get(name)
            .unwrap_or_else(|| panic!("the crate {name} is new: draw its arrows here"));
        let used = package["dependencies"]
            .as_array()
            .unwrap()
            .iter()
            .map(|used| (used["name"].as_str().unwrap(), used["kind"] == "dev"));
        for (used, is_for_tests) in used {
            let ours = arrows.contains_key(used);
            assert!(
                !ours || allowed.contains(used) || is_for_tests && in_tests.contains(used),
                "{name} must not use {used}: see ARCHITECTURE.md"
            );
            assert!(
                !matches!(used, "kube" | "k8s-openapi") || WITH_KUBE.contains(&name),
                "{name} must not use {used}"
            );
            assert!(
                used != "openraft" || name == "replication",
                "{name} must not use openraft"
            );
        }
    }
    assert_eq!(packages.len(), arrows.len());
}

/// A test file that is not declared as a module would never run.
#[test]
fn every_file_of_tests_is_a_module() {
    for group in [
        "e2e/tests/tree",
        "e2e/tests/tools",
        "e2e/tests/members",
        "e2e/tests/kubernetes",
        "node-agent/services/kv/server/tests/service",
        "node-agent/services/kv/client/tests/client",
    ] {
        let folder = source_root().join(group);
        let main = fs::read_to_string(folder.join("main.rs")).unwrap();
        for entry in fs::read_dir(folder).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            let module = name.trim_end_matches(".rs");
            assert!(
                module == "main" || main.contains(&format!("\nmod {module};")),
                "{group}/main.rs lacks `mod {module};`"
            );
        }
    }
}

/// Crates without examples set `doctest = false`, which saves a run of rustdoc each, and would hide a new example.
#[test]
fn every_example_is_in_a_crate_with_doc_tests() {
    for (path, text) in sources().unwrap() {
        let comments = text
            .lines()
            .filter_map(|line| line.trim_start().strip_prefix("//"));
        let mut languages = comments
            .filter_map(|line| line.get(1..)?.strip_prefix(" ```"))
            .step_by(2);
        if languages
            .any(|language| ["", "rust", "no_run", "compile_fail", "should_panic"].contains(&language))
        {
            let read = |dir: &Path| fs::read_to_string(source_root().join(dir).join("Cargo.toml")).ok();
            let manifest = path.ancestors().find_map(read).unwrap();
            assert!(
                !manifest.contains("doctest = false"),
                "the example in {} never runs",
                path.display()
            );
        }
    }
}

#[test]
fn code_of_protocols_was_made_from_their_descriptions() {
    for name in [
        "node-agent/platform/replication/proto/peer",
        "node-agent/services/kv/proto/kv",
        "node-agent/services/kv/etcd/proto/etcd",
        "node-agent/services/kv/etcd/proto/lock",
        "node-agent/services/kv/etcd/proto/election",
    ] {
        let description = fs::read(source_root().join(format!("{name}.proto"))).unwrap();
        let code = fs::read_to_string(source_root().join(format!("{name}.rs"))).unwrap();
        let mut lines = code.splitn(4, '\n').skip(1);
        let mut sum = |what: &str| lines.next().unwrap().strip_prefix(what).unwrap().to_owned();
        let (of_description, of_code) = (sum("// proto sha256: "), sum("// code sha256: "));
        let code = lines.next().unwrap();
        assert!(
            of_description == hex(&description) && of_code == hex(code.as_bytes()),
            "{name}.rs was not made from {name}.proto: run `e2e/run protocols`"
        );
    }
}

fn hex(bytes: &[u8]) -> String {
    use sha2::Digest as _;
    data_encoding::HEXLOWER.encode(&sha2::Sha256::digest(bytes))
}

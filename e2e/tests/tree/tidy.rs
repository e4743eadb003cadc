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

/// The roles in a service folder that are pure (`server.rs` is the one that is not), as files or as folders.
const PURE: [&str; 12] = [
    "access", "packet", "message", "transfer", "upload", "session", "state", "netascii", "path", "names",
    "outbox", "peer",
];

/// The pure files and folders of the key-value service.
const PURE_IN_KV: &[&str] = &[
    "api/src",
    "etcd/src",
    "etcd-snapshot/src",
    "store/src",
    "requests/src/access.rs",
    "requests/src/access/table.rs",
    "requests/src/access/tokens.rs",
    "requests/src/outbox/log.rs",
    "requests/src/outbox/queue.rs",
    "requests/src/peer.rs",
    "requests/src/peer",
    "requests/src/writes/quota.rs",
    "cache/src/sync.rs",
];

/// The operator's pure files and folders. Each uses only those before it.
const PURE_IN_OPERATOR: [&str; 9] = [
    "ip_family",
    "names",
    "kinds",
    "validate",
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

/// Dependencies that only a crate's tests may have.
const TEST_ARROWS: [(&str, &str); 4] = [
    ("admin-server", "cli"),
    ("node-agent", "e2e"),
    ("node-agent", "kv-client"),
    ("e2e", "address"),
];

/// Which of our crates each crate may use, besides `base` and `parse`. `kv-client` uses the store only in its tests.
const ARROWS: &str = "
    base:;
    parse:;
    operator-api:;
    admin-client: operator-api;
    operator: admin-client operator-api;
    quorate-kubectl: admin-client operator-api;
    wal:;
    base2histogram:;
    replication: wal;
    address:;
    gossip:;
    heap:;
    outbound:;
    front: replication;
    adc: front replication;
    kv-api:;
    kv-store: kv-api replication;
    etcd-api:;
    etcd-snapshot:;
    kv-client: kv kv-api replication;
    tftp-protocol:;
    tftp-inventory:;
    tftp-files: replication tftp-inventory tftp-protocol;
    tftp-sources: outbound replication tftp-files;
    tftp-boot: replication tftp-files tftp-inventory;
    tftp-rules: replication tftp-boot tftp-files tftp-protocol;
    tftp-requests: replication tftp-boot tftp-files tftp-protocol tftp-rules;
    tftp-server: front replication tftp-boot tftp-files tftp-protocol tftp-requests tftp-rules;
    tftp-http: front replication tftp-boot tftp-files tftp-requests tftp-rules;
    tftp-proxy-dhcp: replication tftp-boot tftp-files tftp-protocol tftp-requests;
    tftp: replication tftp-boot tftp-files tftp-http tftp-protocol tftp-proxy-dhcp tftp-requests tftp-rules
        tftp-server tftp-sources;
    backup: adc admin-client etcd-snapshot keys kv operator-api outbound replication tftp;
    keys: gossip operator-api replication;
    member-config: address keys operator-api replication;
    health: gossip keys member-config operator-api replication tftp-protocol;
    telemetry: member-config operator-api replication;
    status-page: admin-client operator-api replication;
    kubernetes-client: health operator-api outbound replication;
    admin-server: admin-client backup front health member-config operator-api replication status-page telemetry;
    cli: adc admin-client backup kv-client member-config operator-api replication tftp;
    local: admin-client backup cli keys member-config operator-api replication;
    node-agent: adc address admin-client admin-server backup cli gossip health heap keys kubernetes-client kv local
        member-config operator-api outbound replication telemetry tftp;
    linearizability:;
    etcd-clients: etcd-api linearizability;
    simulation: etcd-clients kv linearizability outbound replication wal;
    e2e: etcd-clients linearizability operator-api;
    bench: e2e etcd-api operator-api;
";

fn arrows() -> BTreeMap<&'static str, BTreeSet<&'static str>> {
    let rows = ARROWS.split(';').filter_map(|row| row.trim().split_once(':'));
    let rows = rows.map(|(name, used)| (name, used.split_whitespace().collect()));
    let mut arrows = BTreeMap::from_iter(rows.chain(kv_arrows()));
    for allowed in arrows.values_mut() {
        allowed.extend(["base", "parse"]);
    }
    arrows
}

/// The layers of the key-value service above its store. Neither front end may use the other.
fn kv_arrows() -> [(&'static str, BTreeSet<&'static str>); 6] {
    let uses = |crates: &[&'static str]| {
        BTreeSet::from_iter([crates, &["kv-api", "kv-store", "replication"]].concat())
    };
    let (requests, transport) = ("kv-requests", "kv-transport");
    [
        (requests, uses(&["front"])),
        (transport, uses(&[requests])),
        ("kv-native", uses(&[requests, transport])),
        (
            "kv-etcd-server",
            uses(&[requests, transport, "base", "etcd-api", "etcd-snapshot"]),
        ),
        ("kv-cache", uses(&[requests, transport, "kv-native", "front"])),
        // Only its tests and the simulation use etcd's messages.
        (
            "kv",
            uses(&[
                requests,
                transport,
                "kv-native",
                "kv-etcd-server",
                "kv-cache",
                "front",
                "etcd-api",
            ]),
        ),
    ]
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

/// Whether a file has a pure role: `<service>/src/<role>.rs`,
/// `<service>/src/<role>/....rs`, and the operator's.
fn is_pure(path: &Path) -> bool {
    let kv = Path::new("node-agent/services/kv");
    if PURE_IN_KV.iter().any(|pure| path.starts_with(kv.join(pure))) {
        return true;
    }
    if path.starts_with("node-agent/services/tftp/inventory") {
        return true;
    }
    if let Ok(inside) = path.strip_prefix("node-agent/services") {
        // The boot server's crates are one folder deeper.
        let has_roles = ["protocol", "files", "rules"].map(|name| Path::new("tftp").join(name));
        let depth = 2 + usize::from(has_roles.iter().any(|folder| inside.starts_with(folder)));
        return stem(inside, depth).is_some_and(|role| PURE.contains(&role));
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
fn cargo(arguments: &str) -> anyhow::Result<String> {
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
        let allowed = arrows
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
                !ours || allowed.contains(used) || is_for_tests && TEST_ARROWS.contains(&(name, used)),
                "{name} must not use {used}: see ARCHITECTURE.md"
            );
            assert!(
                !matches!(used, "kube" | "k8s-openapi") || WITH_KUBE.contains(&name),
                "{name} must not use {used}: ARCHITECTURE.md says why"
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
        "node-agent/services/kv/tests/service",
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

//! Imports form no cycle in a member and the services' servers. `replication` also keeps the layers in its `lib.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::Path;
use std::{fs, io};

use e2e::program::source_root;

/// The top-level modules, lowest layer first. The last one is part of the crate's facade, like `lib.rs`.
const LAYERS: [&str; 10] = [
    "contract",
    "platform",
    "storage",
    "transport",
    "edge",
    "raft",
    "member",
    "membership",
    "node",
    "simulation",
];

/// A module's path, such as `["raft", "network"]`. It is empty for the crate's root.
type Module = Vec<String>;
/// The modules that each module imports from.
type Imports = BTreeMap<Module, BTreeSet<Module>>;

/// Reads the source of each module below `dir`, except the tests.
fn read_modules(dir: &Path, parent: &[String], sources: &mut BTreeMap<Module, String>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_stem().and_then(OsStr::to_str).unwrap_or_default();
        let module = [parent, &[name.to_owned()]].concat();
        match name {
            "lib" | "main" | "tests" => {}
            _ if path.is_dir() => read_modules(&path, &module, sources)?,
            _ => drop(sources.insert(module, fs::read_to_string(&path)?)),
        }
    }
    Ok(())
}

/// All paths in a source file, outside comments and tests. `a::{b, c::d}` yields `a::b` and `a::c::d`.
fn paths(source: &str) -> Vec<Vec<String>> {
    let code = source
        .split("\n#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or(source);
    let lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));
    let code = lines.collect::<Vec<_>>().join("\n") + "\n";
    let mut paths = Vec::new();
    // The prefix of each open brace; it is empty for a block.
    let mut prefixes = vec![Vec::new()];
    let mut word = String::new();
    for character in code.chars() {
        if character.is_alphanumeric() || matches!(character, '_' | ':' | '*') {
            word.push(character);
            continue;
        }
        let prefix = prefixes.last().cloned().unwrap_or_default();
        let is_path = word.contains("::") || (!prefix.is_empty() && !word.is_empty());
        let segments = word.split("::").filter(|segment| !segment.is_empty());
        let path: Vec<_> = prefix.into_iter().chain(segments.map(str::to_owned)).collect();
        if character == '{' {
            prefixes.push(if word.ends_with("::") { path } else { Vec::new() });
        } else if is_path {
            paths.push(path);
        }
        if character == '}' {
            prefixes.pop();
        }
        word.clear();
    }
    paths
}

/// The file that a path in the module `from` leads to; `None` if the path does not start in this crate.
fn resolve(from: &Module, path: &[String], sources: &BTreeMap<Module, String>) -> Option<Module> {
    let mut module = from.clone();
    for (position, segment) in path.iter().enumerate() {
        let child = [&module[..], std::slice::from_ref(segment)].concat();
        match segment.as_str() {
            "crate" => module.clear(),
            "super" => drop(module.pop()),
            "self" => {}
            _ if sources.contains_key(&child) => module = child,
            _ if position == 0 => return None,
            _ => break,
        }
    }
    Some(module)
}

fn imports(sources: &BTreeMap<Module, String>) -> Imports {
    let of = |(module, source): (&Module, &String)| {
        let paths = paths(source);
        let used = paths.iter().filter_map(|path| resolve(module, path, sources));
        (module.clone(), used.filter(|used| used != module).collect())
    };
    sources.iter().map(of).collect()
}

/// Whether a chain of imports leads from `start` back to it.
fn is_in_cycle(start: &Module, imports: &Imports) -> bool {
    let (mut seen, mut pending) = (BTreeSet::new(), vec![start]);
    while let Some(module) = pending.pop() {
        pending.extend(
            imports
                .get(module)
                .into_iter()
                .flatten()
                .filter(|used| seen.insert(*used)),
        );
    }
    seen.contains(start)
}

fn violations(sources: &BTreeMap<Module, String>) -> Vec<String> {
    let layer = |module: &Module| {
        let position = LAYERS.iter().position(|layer| *layer == module[0]);
        position.unwrap_or_else(|| panic!("{} belongs to no layer", module[0]))
    };
    let imports = imports(sources);
    let mut found = Vec::new();
    for (module, used) in &imports {
        let (name, own_layer) = (module.join("::"), layer(module));
        for used in used {
            if used.is_empty() {
                found.push(format!("{name} imports through lib.rs"));
            } else if layer(used) > own_layer {
                found.push(format!("{name} imports from a higher layer: {}", used.join("::")));
            }
        }
        if is_in_cycle(module, &imports) {
            found.push(format!("{name} is in an import cycle"));
        }
    }
    found
}

#[test]
fn replication_imports_point_down_and_form_no_cycle() {
    let mut sources = BTreeMap::new();
    read_modules(
        &source_root().join("node-agent/platform/replication/src"),
        &[],
        &mut sources,
    )
    .unwrap();
    let count: usize = imports(&sources).values().map(BTreeSet::len).sum();
    assert!(count > 100, "only {count} imports were found");
    let found = violations(&sources);
    assert!(found.is_empty(), "{found:#?}");
}

/// The top-level modules that import each other, directly or through others. The files below one module count as one.
fn cyclic_modules(sources: &BTreeMap<Module, String>) -> Vec<String> {
    let mut top = Imports::new();
    for (module, used) in imports(sources) {
        let used = used
            .iter()
            .filter_map(|used| used.first())
            .filter(|used| **used != module[0]);
        top.entry(module[..1].to_vec())
            .or_default()
            .extend(used.map(|used| vec![used.clone()]));
    }
    top.keys()
        .filter(|module| is_in_cycle(module, &top))
        .map(|module| module.concat())
        .collect()
}

#[test]
fn modules_of_a_member_and_of_the_servers_form_no_cycle() {
    for folder in [
        "platform/member",
        "platform/keys",
        "platform/net",
        "services/tftp/server",
        "services/kv/server",
    ] {
        let folder = source_root().join("node-agent").join(folder);
        let mut sources = BTreeMap::new();
        read_modules(&folder.join("src"), &[], &mut sources).unwrap();
        let found = cyclic_modules(&sources);
        assert!(found.is_empty(), "{}: {found:?}", folder.display());
    }
}

#[test]
fn planted_cycle_through_a_submodule_is_found() {
    let sources = [
        ("a", "use inner::I;"),
        ("a::inner", "use crate::b::B;"),
        ("b", "use crate::a::A;"),
        ("c", "use crate::a::A;"),
    ];
    let sources =
        sources.map(|(module, source)| (module.split("::").map(str::to_owned).collect(), source.to_owned()));
    assert_eq!(cyclic_modules(&sources.into()), ["a", "b"]);
}

#[test]
fn planted_violations_are_found() {
    let sources = [
        ("contract", "use crate::NodeId;"),
        ("raft", "mod a;\nmod b;"),
        ("raft::a", "use super::b::B;"),
        ("raft::b", "use crate::{contract::C, raft::{a::A}};"),
        ("storage", "// crate::NodeId\nfn f() { crate::raft::a::g() }"),
    ];
    let sources =
        sources.map(|(module, source)| (module.split("::").map(str::to_owned).collect(), source.to_owned()));
    assert_eq!(
        violations(&sources.into()),
        [
            "contract imports through lib.rs",
            "raft::a is in an import cycle",
            "raft::b is in an import cycle",
            "storage imports from a higher layer: raft::a",
        ]
    );
}

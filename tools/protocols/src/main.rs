//! Writes the Rust code of the gRPC protocols beside their descriptions. protox reads these, so no protoc has to be
//! installed. Started at the top of the tree.

use std::error::Error;
use std::fs;
use std::path::Path;

use sha2::{Digest, Sha256};

mod json;

/// The folder of a crate, and the name of its description without its ending.
const PROTOCOLS: [(&str, &str); 5] = [
    ("node-agent/platform/replication", "peer"),
    ("node-agent/services/kv", "kv"),
    (ETCD, "etcd"),
    (ETCD, "lock"),
    (ETCD, "election"),
];

/// The crate whose messages are also written as JSON.
const ETCD: &str = "node-agent/services/kv/etcd";

fn main() -> Result<(), Box<dyn Error>> {
    for (of_crate, name) in PROTOCOLS {
        let folder = Path::new(of_crate).join("proto");
        let description = folder.join(format!("{name}.proto"));
        let mut compiled = protox::compile([&description], [&folder])?;
        // Those that it imports come before it.
        let described = compiled.file.last().ok_or("nothing is described")?;
        let package = described.package().to_owned();
        let fields = if of_crate == ETCD {
            json::fields(described)
        } else {
            String::new()
        };
        json::name_for_rust(&mut compiled);
        let made = std::env::temp_dir().join(format!("quorate-protocols-{}", std::process::id()));
        fs::create_dir_all(&made)?;
        tonic_prost_build::configure().bytes(".").out_dir(&made).compile_fds(compiled)?;
        let code = fs::read_to_string(made.join(format!("{package}.rs")))? + &fields;
        fs::remove_dir_all(&made)?;
        // A test compares both sums, so that neither file is changed alone.
        let head = format!(
            "// Made by `e2e/run protocols` from {name}.proto.\n// proto sha256: {}\n// code sha256: {}\n",
            sum(&fs::read(&description)?),
            sum(code.as_bytes()),
        );
        let target = folder.join(format!("{name}.rs"));
        fs::write(&target, head + &code)?;
        println!("{}", target.display());
    }
    Ok(())
}

fn sum(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

//! Starts an empty store with etcd's API for third-party test suites, and stops it when standard input closes.
#![expect(clippy::print_stdout, reason = "the endpoint is what callers wait for")]

use std::io;

use anyhow::Context;
use clap::Parser;
use e2e::etcd::Store;

/// Starts an empty store on free ports, prints the endpoint of its leader, and ends it when standard input ends.
#[derive(Parser)]
struct Arguments {
    store: Store,
    /// Number of members.
    #[arg(long, default_value_t = 3)]
    members: u16,
}

fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let store = arguments.store.start(arguments.members)?;
    println!("http://127.0.0.1:{}", store.leader);
    io::copy(&mut io::stdin(), &mut io::sink()).context("waiting for the end of standard input")?;
    Ok(())
}

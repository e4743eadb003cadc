//! Benchmark: the size of the agent's binary.

use std::path::PathBuf;

use clap::Args;
use e2e::program::agent;

use crate::cost::program_mb;
use crate::page::ResultWriter;
use crate::results::{Layout, OURS, Results};

/// Measures the size of the agent with all services, and with only the boot server.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Path of an agent that was built with only the feature `tftp`.
    #[arg(long)]
    only_tftp: PathBuf,
    #[command(flatten)]
    writer: ResultWriter,
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let note = "The first is the static binary of the images. The second is what `cargo install` builds, linked dynamically.";
    let mut results = Results::new(Layout::Grid, note);
    for (case, program) in [("all services", agent()?), ("only `tftp`", arguments.only_tftp)] {
        results.of(OURS, case).add("size", "MB", program_mb(&program)?);
    }
    arguments.writer.save("size", results)
}

//! Compares a benchmark's results for two agent binaries, as produced by `bench/run NAME --against AGENT`.

use std::path::PathBuf;

use clap::Args;

use crate::results::comparison::compare;

/// Shows the results of two agent binaries side by side, and marks those that differ by more than noise.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Name of the benchmark.
    name: String,
    /// Results directory of one run with the old binary. Give it once per run.
    #[arg(long, required = true)]
    before: Vec<PathBuf>,
    /// Results directory of one run with the new binary. Give it once per run.
    #[arg(long, required = true)]
    after: Vec<PathBuf>,
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { name, before, after } = arguments;
    println!("{}", compare(&name, &before, &after)?);
    Ok(())
}

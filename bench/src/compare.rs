//! Compares a benchmark's runs with two programs; `bench/run NAME --against AGENT` makes them.

use std::path::PathBuf;

use clap::Args;

use crate::results::comparison::compare;

/// Shows the figures of two programs side by side, and which of them differ by more than noise.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The benchmark.
    name: String,
    /// The results of one run with the old program; to be given for each.
    #[arg(long, required = true)]
    before: Vec<PathBuf>,
    /// The results of one run with the new program; to be given for each.
    #[arg(long, required = true)]
    after: Vec<PathBuf>,
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { name, before, after } = arguments;
    println!("{}", compare(&name, &before, &after)?);
    Ok(())
}

//! The long campaign that crosses features; see [`e2e::mishaps::crossed`].

use clap::Args;
use e2e::mishaps::crossed::{campaign, pairs};
use e2e::namespace::run_isolated;
use operator_api::ServiceKind;

/// Causes pairs of mishaps in a group with protected data, and checks its data, its access rules and its verdict.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The group's service: tftp, kv or adc.
    #[arg(value_parser = |name: &str| serde_json::from_value::<ServiceKind>(name.into()))]
    service: ServiceKind,
    /// Number of rounds, each with another pair; by default all pairs.
    #[arg(long)]
    rounds: Option<usize>,
    /// Seed of all random choices; by default a random one, which is printed.
    #[arg(long)]
    seed: Option<u64>,
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let words: Vec<_> = std::env::args_os().skip(1).collect();
    run_isolated(&words, || {
        let (seed, all) = (arguments.seed.unwrap_or_else(rand::random), pairs().len());
        let covered = campaign(arguments.service, arguments.rounds.unwrap_or(all), seed, |line| {
            println!("{line}")
        })?;
        println!("covered {} of {all} pairs", covered.len());
        Ok(())
    })
}

//! The long campaign of an administrator's mishaps; see [`e2e::mishaps`].

use clap::Args;
use e2e::namespace::run_isolated;

/// Causes an administrator's mishaps on emulated machines, and checks the group's verdict against a client.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of machines.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(3..=5))]
    machines: u8,
    /// Number of rounds, each with one or two mishaps.
    #[arg(long, default_value_t = 60)]
    rounds: usize,
    /// Seed of all random choices; by default a random one, which is printed.
    #[arg(long)]
    seed: Option<u64>,
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let words: Vec<_> = std::env::args_os().skip(1).collect();
    run_isolated(&words, || {
        let seed = arguments.seed.unwrap_or_else(rand::random);
        println!("seed {seed}");
        let summary = e2e::mishaps::campaign(arguments.machines.into(), arguments.rounds, seed, |line| {
            println!("{line}")
        })?;
        println!("{summary:?}");
        Ok(())
    })
}

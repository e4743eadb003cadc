//! A thousand users join, chat, search and leave on a hub of three members for ten minutes. See `e2e::adc::churn`.

use std::time::Duration;

use clap::Args;
use e2e::Setup;
use e2e::adc::churn::{self, Churn};
use e2e::adc::swarm::raise_limit_of_files;
use e2e::adc::unlimited;

/// Makes users join and leave a hub, and checks that the members agree on the user list and leak no state.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of users.
    #[arg(long, default_value_t = 1_000)]
    users: usize,
    /// Duration in seconds.
    #[arg(long, default_value_t = 600)]
    seconds: u64,
    /// How often the leader is killed meanwhile.
    #[arg(long, default_value_t = 0)]
    kills: u32,
    /// Seed of all random choices.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    // The members inherit the limit, so it is raised before they start.
    raise_limit_of_files(arguments.users)?;
    // Disable the flood limits, because a random user may chat more than a person would.
    let group = Setup::adc().options(unlimited(0)).local()?;
    let churn = Churn {
        users: arguments.users,
        lasts: Duration::from_secs(arguments.seconds),
        acts_min: 0,
        kills: arguments.kills,
        seed: arguments.seed,
    };
    println!("{churn:?}");
    let done = churn::run(&group, &churn)?;
    println!("{done:?}: all members agree, and nothing is left");
    Ok(())
}

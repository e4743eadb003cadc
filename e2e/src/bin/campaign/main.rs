//! The long fault-injection campaigns of `e2e/run long`, one subcommand each.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "this binary prints progress"
)]

mod adc;
mod caches;
mod kill;
mod machines;
mod presets;
mod upgrade;

use clap::Parser;

/// Runs a long fault-injection campaign against real agent processes.
#[derive(Parser)]
#[command(name = "campaign")]
enum Command {
    Kill(kill::Arguments),
    Adc(adc::Arguments),
    Machines(machines::Arguments),
    Caches(caches::Arguments),
    #[command(flatten)]
    Preset(presets::Preset),
    Upgrade(upgrade::Arguments),
}

fn main() -> anyhow::Result<()> {
    match Command::parse() {
        Command::Kill(arguments) => kill::run(arguments),
        Command::Adc(arguments) => adc::run(arguments),
        Command::Machines(arguments) => machines::run(arguments),
        Command::Caches(arguments) => caches::run(arguments),
        Command::Preset(preset) => presets::run(preset),
        Command::Upgrade(arguments) => upgrade::run(arguments),
    }
}

//! Quorate's benchmarks. `bench/run` builds this binary and the agent, provides the reference servers, and runs it.
//!
//! Each module of [`benchmarks`] is one subcommand. It starts its servers, Quorate's as [`members`], and passes its
//! [`results`] to [`page`], which stores them as JSON and renders the tables of `bench/RESULTS.md`.
#![expect(clippy::print_stdout, reason = "this binary prints progress and tables")]

mod adc_hub;
mod benchmarks;
mod cgroup;
mod compare;
mod cost;
mod fake_node;
mod kv_load;
mod members;
mod page;
mod reference;
mod report;
mod results;
mod store;
mod tftp_swarm;
mod throughput;
mod time_plot;

use clap::Parser;

/// Runs one of Quorate's benchmarks, or compares the results of two agent binaries.
#[derive(Parser)]
#[command(name = "quorate-bench")]
enum Command {
    TftpFailover(benchmarks::tftp_failover::Arguments),
    TftpThroughput(benchmarks::tftp_throughput::Arguments),
    BootStorm(benchmarks::boot_storm::Arguments),
    HttpThroughput(benchmarks::http_throughput::Arguments),
    SmallFiles(benchmarks::small_files::Arguments),
    ContinuousBackup(benchmarks::continuous_backup::Arguments),
    Growth(benchmarks::growth::Arguments),
    Kv(benchmarks::kv::Arguments),
    Etcd(benchmarks::etcd::Arguments),
    Capacity(benchmarks::etcd::capacity::Arguments),
    Kubernetes(benchmarks::kubernetes::Arguments),
    Adc(benchmarks::adc::Arguments),
    Failover(benchmarks::failover::Arguments),
    Operator(benchmarks::operator::Arguments),
    Elections(benchmarks::elections::Arguments),
    Slow(benchmarks::slow::Arguments),
    Idle(benchmarks::idle::Arguments),
    Size(benchmarks::size::Arguments),
    Soak(benchmarks::soak::Arguments),
    Compare(compare::Arguments),
}

fn main() -> anyhow::Result<()> {
    match Command::parse() {
        Command::TftpFailover(arguments) => benchmarks::tftp_failover::run(arguments),
        Command::TftpThroughput(arguments) => benchmarks::tftp_throughput::run(arguments),
        Command::BootStorm(arguments) => benchmarks::boot_storm::run(arguments),
        Command::HttpThroughput(arguments) => benchmarks::http_throughput::run(arguments),
        Command::SmallFiles(arguments) => benchmarks::small_files::run(arguments),
        Command::ContinuousBackup(arguments) => benchmarks::continuous_backup::run(arguments),
        Command::Growth(arguments) => benchmarks::growth::run(arguments),
        Command::Kv(arguments) => benchmarks::kv::run(arguments),
        Command::Etcd(arguments) => benchmarks::etcd::run(arguments),
        Command::Capacity(arguments) => benchmarks::etcd::capacity::run(arguments),
        Command::Kubernetes(arguments) => benchmarks::kubernetes::run(arguments),
        Command::Adc(arguments) => benchmarks::adc::run(arguments),
        Command::Failover(arguments) => benchmarks::failover::run(arguments),
        Command::Operator(arguments) => benchmarks::operator::run(arguments),
        Command::Elections(arguments) => benchmarks::elections::run(arguments),
        Command::Slow(arguments) => benchmarks::slow::run(&arguments),
        Command::Idle(arguments) => benchmarks::idle::run(&arguments),
        Command::Size(arguments) => benchmarks::size::run(arguments),
        Command::Soak(arguments) => benchmarks::soak::run(arguments),
        Command::Compare(arguments) => compare::run(arguments),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn command_line_is_consistent() {
        super::Command::command().debug_assert();
    }
}

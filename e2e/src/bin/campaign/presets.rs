//! The presets of [`e2e::campaign`] on emulated machines.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use anyhow::ensure;
use clap::{Args, Subcommand};
use e2e::campaign::{Campaign, Deployment, Fault};
use e2e::namespace::run_isolated;
use operator_api::ServiceKind;

#[derive(Subcommand)]
pub(crate) enum Preset {
    /// Causes one or two of all faults in each round, on two members, a witness and an edge cache.
    Faults {
        /// The group's service: tftp, kv or adc.
        #[arg(value_parser = service)]
        service: ServiceKind,
        /// Draws only these faults, separated by commas.
        #[arg(long, value_delimiter = ',')]
        only: Vec<Fault>,
        /// Number of rounds.
        #[arg(long, default_value = "60")]
        rounds: NonZeroUsize,
        /// The binary of an earlier release. Without it, `older-cache` is not drawn.
        #[arg(long)]
        older_agent: Option<PathBuf>,
        #[command(flatten)]
        seed: Seed,
    },
    /// Causes faults of cables, disks and power on a boot server.
    Mishaps {
        /// Number of machines.
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(3..=5))]
        machines: u8,
        /// Number of rounds, each with one or two faults.
        #[arg(long, default_value = "60")]
        rounds: NonZeroUsize,
        #[command(flatten)]
        seed: Seed,
    },
    /// Causes pairs of faults of files, restarts and restores, on two members, a witness and an edge cache.
    Crossed {
        /// The group's service: tftp, kv or adc.
        #[arg(value_parser = service)]
        service: ServiceKind,
        /// Number of rounds, each with another pair; by default all pairs.
        #[arg(long)]
        rounds: Option<NonZeroUsize>,
        #[command(flatten)]
        seed: Seed,
    },
    /// Upgrades two members, a witness and an edge cache from an earlier release, one after the other.
    SiteUpgrade(SiteUpgrade),
    /// Kills, pauses and wipes the members of one key-value group after the other, under load.
    Kv {
        /// Number of groups. Each has the next seed, and three members if that is even, else five.
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
        groups: u64,
        /// Number of faults in each group.
        #[arg(long, default_value = "30")]
        faults: NonZeroUsize,
        /// Number of clients with consistent operations in each group.
        #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u64).range(1..))]
        clients: u64,
        #[command(flatten)]
        seed: Seed,
    },
}

#[derive(Args)]
pub(crate) struct SiteUpgrade {
    /// The group's service: tftp, kv or adc.
    #[arg(value_parser = service)]
    service: ServiceKind,
    /// The binary of the earlier release.
    older_agent: PathBuf,
    /// Upgrade the edge cache and the witness before the members.
    #[arg(long)]
    cache_first: bool,
}

impl SiteUpgrade {
    fn run(self) -> anyhow::Result<()> {
        let campaign = Campaign {
            is_edge_site: true,
            older_agent: Some(self.older_agent),
            ..Campaign::new(self.service, 3, 0, Vec::new())
        };
        run_isolated(&Vec::from_iter(std::env::args_os().skip(1)), || {
            campaign.upgrade(self.cache_first, |line| println!("{line}"))
        })
    }
}

#[derive(Args)]
pub(crate) struct Seed {
    /// Seed of all random choices; by default a random one, which is printed.
    #[arg(long)]
    seed: Option<u64>,
}

impl Seed {
    fn get(&self) -> u64 {
        self.seed.unwrap_or_else(|| rand::random::<u32>().into())
    }
}

fn service(name: &str) -> serde_json::Result<ServiceKind> {
    serde_json::from_value(name.into())
}

pub(crate) fn run(preset: Preset) -> anyhow::Result<()> {
    let campaign = match preset {
        Preset::Faults {
            service,
            mut only,
            rounds,
            older_agent,
            seed,
        } => {
            ensure!(
                older_agent.is_some() || !only.contains(&Fault::OlderCache),
                "older-cache needs --older-agent"
            );
            if only.is_empty() {
                only = Campaign::faults(Deployment::Machines, service);
                only.retain(|fault| *fault != Fault::OlderCache || older_agent.is_some());
            }
            if let Some(fault) = only
                .iter()
                .find(|fault| !fault.applies(Deployment::Machines, service))
            {
                anyhow::bail!("{fault:?} does not apply to {service} on machines");
            }
            Campaign {
                older_agent,
                ..Campaign::any(service, &only, rounds.get(), seed.get())
            }
        }
        Preset::SiteUpgrade(upgrade) => return upgrade.run(),
        Preset::Mishaps {
            machines,
            rounds,
            seed,
        } => Campaign::mishaps(machines.into(), rounds.get(), seed.get()),
        Preset::Crossed {
            service,
            rounds,
            seed,
        } => Campaign::crossed(service, rounds.map_or(usize::MAX, NonZeroUsize::get), seed.get()),
        Preset::Kv {
            groups: 1,
            faults,
            clients,
            seed,
        } => {
            let seed = seed.get();
            Campaign::kv(
                if seed.is_multiple_of(2) { 3 } else { 5 },
                faults.get(),
                clients,
                seed,
            )
        }
        Preset::Kv {
            groups,
            faults,
            clients,
            seed,
        } => return run_kv_groups(groups, faults, clients, seed.get()),
    };
    run_isolated(&Vec::from_iter(std::env::args_os().skip(1)), || {
        println!("{:?}", campaign.on_machines(|line| println!("{line}"))?);
        Ok(())
    })
}

/// Runs each group in a process of its own, because it needs new namespaces.
fn run_kv_groups(groups: u64, faults: NonZeroUsize, clients: u64, first: u64) -> anyhow::Result<()> {
    (0..groups).try_for_each(|group| {
        let line = format!(
            "kv --groups 1 --faults {faults} --clients {clients} --seed {}",
            first.wrapping_add(group)
        );
        let status = std::process::Command::new(std::env::current_exe()?)
            .args(line.split(' '))
            .status()?;
        ensure!(status.success(), "`campaign {line}` failed");
        Ok(())
    })
}

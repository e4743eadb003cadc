//! Runs a series of key-value groups under faults and load, each with its own seed, and checks every history.

use std::collections::BTreeMap;

use anyhow::ensure;
use clap::Args;
use e2e::kv::campaign::{Campaign, Summary};

/// Disturbs one key-value group after the other under load, and checks what its clients saw.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of groups. They have three and five members by turns.
    #[arg(long, default_value_t = 10)]
    groups: u32,
    /// Number of faults in each group.
    #[arg(long, default_value_t = 30)]
    faults: u32,
    /// Seed of the first group's random choices; each further group has the next one. By default a random
    /// one, which is printed.
    #[arg(long)]
    seed: Option<u64>,
    /// Number of clients with consistent operations in each group.
    #[arg(long, default_value_t = 16)]
    clients: u64,
}

/// With fewer operations per fault, the run is too thin to prove anything.
const OPERATIONS_A_FAULT_MIN: usize = 20;

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    // Stay far below `u64::MAX`, since the seed is incremented.
    let seed = arguments.seed.unwrap_or_else(|| rand::random::<u64>() >> 8);
    let mut total = Summary::default();
    for group in 0..arguments.groups {
        let seed = seed + u64::from(group);
        let replicas = if group.is_multiple_of(2) { 3 } else { 5 };
        println!(
            "group {group}: {replicas} members, {} faults, seed {seed}",
            arguments.faults
        );
        let campaign = Campaign {
            replicas,
            faults: arguments.faults,
            only: Vec::new(),
            seed,
            clients: arguments.clients,
            local: true,
        };
        let summary = campaign.run(|line| println!("{line}"))?;
        println!("{}", words(&summary));
        ensure!(
            summary.operations >= OPERATIONS_A_FAULT_MIN * arguments.faults as usize,
            "only {} operations",
            summary.operations
        );
        add(&mut total, &summary);
    }
    println!("all groups: {}", words(&total));
    Ok(())
}

fn add(total: &mut Summary, summary: &Summary) {
    for (fault, count) in &summary.faults {
        *total.faults.entry(*fault).or_default() += count;
    }
    for (why, count) in &summary.refusals {
        *total.refusals.entry(why.clone()).or_default() += count;
    }
    total.keys += summary.keys;
    total.operations += summary.operations;
    total.unknown += summary.unknown;
    total.never += summary.never;
    total.accepted_alone += summary.accepted_alone;
    total.etcd += summary.etcd;
    total.revoked += summary.revoked;
}

fn words(summary: &Summary) -> String {
    let list = |counts: Vec<String>| counts.join(", ");
    let faults: BTreeMap<_, _> = summary.faults.iter().collect();
    format!(
        "{} keys with {} operations are linearizable ({} unknown, {} timed out or refused); {} writes accepted alone, \
         none lost; etcd's API: {}; {} permissions revoked; faults: {}; refusals: {}",
        summary.keys,
        summary.operations,
        summary.unknown,
        summary.never,
        summary.accepted_alone,
        summary.etcd,
        summary.revoked,
        list(
            faults
                .iter()
                .map(|(fault, count)| format!("{fault:?} {count}"))
                .collect()
        ),
        list(
            summary
                .refusals
                .iter()
                .map(|(why, count)| format!("{why:?} {count}"))
                .collect()
        ),
    )
}

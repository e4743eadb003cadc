//! The checks at the end of a simulation.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use linearizability::{Failure, History, Operation, Outcome, revisions};

use crate::faults::FaultCounts;
use crate::world::{Summary, World, lock};

/// How long the checker may take.
const CHECK_WITHIN: Duration = Duration::from_secs(60);
/// A simulation proves too little with fewer watched changes, records that were handed out, or journal entries.
const WORK_MIN: usize = 10;

/// Whether each kind of client has done enough for its checks to prove something.
pub(crate) fn has_enough_work(world: &World) -> bool {
    let counts = [
        world.watched.count(),
        world.records.handed_out(),
        world.records.entries(),
    ];
    counts.iter().all(|count| *count >= WORK_MIN) && world.leases.ended() > 0
}

/// Checks what the clients saw.
pub(crate) fn check(world: &World, faults: FaultCounts) -> anyhow::Result<Summary> {
    let broken = world.broken();
    ensure!(broken.is_empty(), "{}", broken.join("\n"));
    let history = History {
        operations: world.history(),
    };
    let checked = linearizability::check(&history, CHECK_WITHIN).map_err(|failure| {
        let key = match &failure {
            Failure::Illegal { key, .. } | Failure::OutOfTime { key, .. } => key.clone(),
        };
        anyhow!(
            "{failure}\n\nthe history of {key}:\n{}",
            table(&history.operations, &key)
        )
    })?;
    let calls = lock(&world.calls);
    let etcd = revisions::check(&calls).map_err(|how| anyhow!("clients of etcd's API: {how}"))?;
    let never = history
        .operations
        .iter()
        .filter(|operation| operation.outcome == Outcome::Never);
    Ok(Summary {
        operations: checked.operations,
        unknown: checked.unknown,
        never: never.count(),
        accepted_alone: world.local.accepted_alone.load(Ordering::Relaxed),
        watched: world.watched.count(),
        records: world.records.handed_out(),
        entries: world.records.entries(),
        leases: world.leases.ended(),
        etcd,
        lives: world
            .machines
            .iter()
            .map(|machine| machine.lives.load(Ordering::Relaxed))
            .sum(),
        faults,
        snapshots: world.snapshots.load(Ordering::Relaxed),
        digest: digest(digest(0x811c_9dc5, &history.operations), &calls),
    })
}

fn table(operations: &[Operation], key: &str) -> String {
    let mut of_key: Vec<_> = operations
        .iter()
        .filter(|operation| operation.key == key)
        .collect();
    of_key.sort_by_key(|operation| operation.called);
    let rows = of_key.iter().map(|operation| {
        let ms = |ns: u64| format!("{}.{:06}", ns / 1_000_000, ns % 1_000_000);
        format!(
            "{:>14} .. {:<14} {:<12} {operation}",
            ms(operation.called),
            ms(operation.returned),
            operation.client
        )
    });
    rows.collect::<Vec<_>>().join("\n")
}

/// Extends the hash `before` with what these clients did (FNV-1a).
pub(crate) fn digest(before: u32, done: &[impl std::fmt::Debug]) -> u32 {
    done.iter().fold(before, |digest, one| {
        format!("{one:?}").bytes().fold(digest, |digest, byte| {
            (digest ^ u32::from(byte)).wrapping_mul(0x0100_0193)
        })
    })
}

//! Real members under load while they are killed, paused, stopped and left alone; what all clients saw is
//! checked. `e2e/run long kv` does the same for longer.

use anyhow::ensure;
use e2e::campaign::Aim::{self, Any, Follower, Leader};
use e2e::campaign::Fault::{self, *};
use e2e::campaign::{Campaign, Round};
use e2e::namespace::isolate;
use operator_api::ServiceKind;

/// With fewer operations per fault, the run is too thin to prove anything.
const OPERATIONS_A_FAULT_MIN: usize = 20;

fn campaign(members: usize, faults: &[(Fault, Aim)]) -> anyhow::Result<()> {
    isolate(|| {
        let rounds = faults.iter().map(|(fault, aim)| Round::of(&[*fault], *aim));
        let mut campaign = Campaign::new(ServiceKind::Kv, members, members as u64, rounds.collect());
        campaign.clients = 8;
        let history = campaign
            .on_machines(|line| eprintln!("{line}"))?
            .histories
            .remove(0);
        for count in [history.operations, history.etcd.changes, history.etcd.old_reads] {
            ensure!(count >= OPERATIONS_A_FAULT_MIN * faults.len(), "{history:?}");
        }
        ensure!(
            history.accepted_alone > 0 && history.etcd.compactions > 0,
            "{history:?}"
        );
        Ok(())
    })
}

#[test]
fn three_members_keep_their_guarantees_under_faults() -> anyhow::Result<()> {
    campaign(
        3,
        &[
            (Power, Leader),
            (Pause, Leader),
            (Alone, Any),
            (Stop, Leader),
            (RestartAll, Any),
            (LostDisk, Leader),
        ],
    )
}

#[test]
fn five_members_keep_their_guarantees_under_faults() -> anyhow::Result<()> {
    campaign(
        5,
        &[
            (Power, Leader),
            (Alone, Any),
            (Pause, Follower),
            (Transfer, Leader),
            (RestartAll, Any),
        ],
    )
}

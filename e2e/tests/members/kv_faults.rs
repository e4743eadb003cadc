//! Real members under load while they are killed, paused, stopped and left alone; what all clients saw is
//! checked. `e2e/run long kv` does the same for longer.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]
#![expect(
    clippy::print_stdout,
    reason = "the faults so far, for the output of a failed test"
)]

use e2e::kv::campaign::Campaign;
use e2e::kv::faults::Fault;

/// With fewer operations per fault, the run is too thin to prove anything.
const OPERATIONS_A_FAULT_MIN: usize = 20;

fn campaign(replicas: u16, only: Vec<Fault>) {
    let campaign = Campaign {
        replicas,
        faults: u32::try_from(only.len()).unwrap(),
        only,
        seed: u64::from(replicas),
        clients: 8,
        local: true,
    };
    let faults = campaign.only.len();
    let summary = campaign
        .run(|line| println!("{line}"))
        .unwrap_or_else(|error| panic!("{error:#}"));
    println!("{summary:?}");
    assert!(
        summary.operations >= OPERATIONS_A_FAULT_MIN * faults,
        "{summary:?}"
    );
    assert!(summary.accepted_alone > 0, "{summary:?}");
    let etcd = summary.etcd;
    for count in [etcd.changes, etcd.old_reads] {
        assert!(count >= OPERATIONS_A_FAULT_MIN * faults, "{etcd:?}");
    }
    assert!(etcd.compactions > 0, "{etcd:?}");
}

#[test]
fn three_members_keep_their_guarantees_under_faults() {
    campaign(
        3,
        vec![
            Fault::KillLeader,
            Fault::PauseLeader,
            Fault::OneAlone,
            Fault::TerminateLeader,
            Fault::KillAll,
            Fault::EmptyDisk,
        ],
    );
}

#[test]
fn five_members_keep_their_guarantees_under_faults() {
    campaign(
        5,
        vec![
            Fault::KillLeader,
            Fault::OneAlone,
            Fault::PauseFollower,
            Fault::Transfer,
            Fault::KillAll,
        ],
    );
}

//! A leadership transfer is invisible to clients: none has even one retransmission timeout.

use e2e::data::MIB;
use e2e::scenario::{disturbed_download, serve};
use e2e::{Client, Group};
use rustix::process::Signal;

/// Calls `hand_over` during a download of each client.
fn no_client_notices(seed: u64, hand_over: impl Fn(&Group) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = serve(&group, "image.bin", seed, 16 * MIB)?;
    for client in Client::USUAL {
        let before = group.all_ready()?;
        let mut transfer = || hand_over(&group);
        let done = disturbed_download(&group, client, "image.bin", &content, &mut [(0.3, &mut transfer)])?;
        assert_ne!(group.leader()?.node_id, before.node_id, "leadership did not move");
        assert_eq!(done.seen.client_time_outs, 0, "{}: {}", client.name(), done.seen);
        assert!(done.seen.errors.is_empty(), "{}: {}", client.name(), done.seen);
    }
    Ok(())
}

#[test]
fn transfer_in_mid_download_causes_no_time_out() -> anyhow::Result<()> {
    no_client_notices(1, Group::transfer)
}

#[test]
fn leader_told_to_stop_hands_over_first() -> anyhow::Result<()> {
    no_client_notices(2, |group| group.signal_leader(Signal::TERM).map(drop))
}

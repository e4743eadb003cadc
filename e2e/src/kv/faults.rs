//! Waits for the progress of a load while faults hit its group.

use anyhow::ensure;

use super::load::Load;
use crate::clock::{DEADLINE, eventually};

/// Waits until `more` further consistent operations have completed.
pub fn await_answers(load: &Load, more: u64) -> anyhow::Result<()> {
    let wanted = load.answered() + more;
    eventually("the load makes progress", DEADLINE, || {
        let answered = load.answered();
        ensure!(answered >= wanted, "{answered} responses, waiting for {wanted}");
        Ok(())
    })
}

/// Waits until the clients of etcd's API, if any, have made `more` further changes and as many reads of old revisions.
pub fn await_changes(load: &Load, more: u64) -> anyhow::Result<()> {
    let Some(clients) = &load.etcd else {
        return Ok(());
    };
    let wanted = clients.progress() + more;
    eventually("clients of etcd's API make progress", DEADLINE, || {
        let done = clients.progress();
        ensure!(
            done >= wanted,
            "{done} changes and old reads, waiting for {wanted}"
        );
        Ok(())
    })
}

/// Number of local reads and of queued offline writes that a lone member must serve.
const ANSWERS_ALONE: u64 = 5;

/// Waits until the member with this index, from 0, has served reads and queued writes without a quorum.
pub fn await_alone(load: &Load, place: usize) -> anyhow::Result<()> {
    let done = || {
        [
            load.local_reads.reads(place),
            load.remembered.accepted_alone(place),
        ]
    };
    let wanted = done().map(|count| count + ANSWERS_ALONE);
    eventually("a member responds alone", DEADLINE, || {
        let [read, written] = done();
        ensure!(
            read >= wanted[0] && written >= wanted[1],
            "{read} local reads and {written} offline writes, waiting for {wanted:?}"
        );
        Ok(())
    })
}

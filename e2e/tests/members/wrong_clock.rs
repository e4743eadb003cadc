//! A wrong wall clock ends no TTL early, and leaves no trace once it is corrected.

use anyhow::ensure;
use e2e::archive::{TestArchive, await_archived_by};
use e2e::clock::{DEADLINE, eventually};
use e2e::machines::{Machines, RUN};
use e2e::program::agent_with_clock;
use e2e::{Admin, Setup, Site};
use jiff::{SignedDuration, Timestamp};
use operator_api::ServiceKind;

/// Twice the difference that the group tolerates between its two clocks.
const SLACK: SignedDuration = SignedDuration::from_millis(200);

/// Returns a time that is clearly after all earlier writes, and before all later ones.
fn moment() -> anyhow::Result<String> {
    let moment = Timestamp::now() + SLACK;
    eventually("the moment passes", DEADLINE, || {
        ensure!(Timestamp::now() > moment + SLACK, "it is too early");
        Ok(format!("{moment:.3}"))
    })
}

fn await_archived(machines: &Machines) -> anyhow::Result<()> {
    await_archived_by(&Admin::new()?, || machines.status(machines.await_leader()?)).map(drop)
}

/// The first of `size` members leads with a clock that is two hours ahead. Then all restart with right clocks.
fn lead_ahead(size: usize, meanwhile: fn(&Machines) -> anyhow::Result<()>) -> anyhow::Result<()> {
    e2e::namespace::isolate(|| {
        let archive = TestArchive::directory()?;
        let mut machines = Setup::kv()
            .members(size)
            .virtual_ip()
            .archive(&archive)
            .connect()?;
        machines.start_all(1..=size)?;
        machines.await_whole()?;
        machines.await_cli("kv --blocking set hour kept --ttl 3600", 0, "")?;
        await_archived(&machines)?;

        machines.start_program(1, &agent_with_clock("+2h")?, &RUN)?;
        machines.await_whole()?;
        machines.make_leader(1)?;
        machines.write("key", "during")?;
        machines.await_value("hour", "kept")?;
        let during = moment()?;
        meanwhile(&machines)?;

        machines.kill_all(1..=size);
        machines.start_all(1..=size)?;
        machines.await_whole()?;
        machines.write("key", "after")?;
        let after = moment()?;
        machines.write("key", "mistake")?;
        machines.await_cli("status --check", 0, "healthy")?;
        await_archived(&machines)?;
        for (moment, value) in [(during, "during"), (after, "after")] {
            let restored = archive.restore(ServiceKind::Kv, &moment)?;
            restored.write("advances", "the clock")?;
            restored.await_value("key", value)?;
            restored.await_value("hour", "kept")?;
        }
        Ok(())
    })
}

#[test]
fn leader_that_is_two_hours_ahead_is_named_and_changes_no_ttl_or_restore() -> anyhow::Result<()> {
    lead_ahead(3, |machines| {
        machines
            .await_cli("status --check", 4, "the clock of 10.0.0.1 is 7200 s ahead")
            .map(drop)
    })
}

#[test]
fn only_member_that_is_two_hours_ahead_changes_no_ttl_or_restore() -> anyhow::Result<()> {
    lead_ahead(1, |_| Ok(()))
}

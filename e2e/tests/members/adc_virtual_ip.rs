//! Users of a hub at a virtual IP learn that it has moved or has no quorum, and miss no private message.

use anyhow::ensure;
use e2e::adc_user::AdcIdentity;
use e2e::clock::DEADLINE;
use e2e::machines::{MachineFault, Machines, address};
use e2e::{AdcUser, Setup, Site, eventually};

const HUB: &str = Setup::VIRTUAL_IP;

pub(crate) fn log_in(host: &str, nick: &str) -> anyhow::Result<AdcUser> {
    let hub = format!("{host}:1511").parse()?;
    eventually("a login", DEADLINE, || {
        AdcUser::log_in_at(hub, &AdcIdentity::new(nick))
    })
}

fn is_asked_to_return(user: &mut AdcUser) -> anyhow::Result<()> {
    let quit = format!("IQUI {} ", user.sid);
    let line = user.expect_prefix(&quit)?;
    ensure!(line.ends_with(" TL1"), "{line}");
    Ok(())
}

/// Waits until a machine knows of at least `count` connections at the virtual IP.
pub(crate) fn tracks_connections(machines: &Machines, number: usize, count: u32) -> anyhow::Result<()> {
    eventually("the connection is tracked", DEADLINE, || {
        let tracked = machines.metric(number, "quorate_virtual_ip_tracked_connections")?;
        ensure!(tracked >= f64::from(count), "machine {number} tracks {tracked}");
        Ok(())
    })
}

#[test]
fn users_are_told_when_the_quorum_is_lost_and_when_it_is_back() -> anyhow::Result<()> {
    Setup::adc().virtual_ip().on_machines(|machines| {
        let leader = machines.await_whole()?;
        let others = Vec::from_iter((1..=3).filter(|number| *number != leader));
        let mut users = [log_in(HUB, "shared")?, log_in(&address(leader), "direct")?];
        for number in &others {
            machines.plug(*number, false)?;
        }
        users[0].expect_part(r"gives\sup\sthe\shub's\saddress")?;
        users[1].expect_part(r"are\sunreachable")?;
        let mut late = AdcUser::connect_at(machines.member_address(leader)?)?;
        late.greet()?;
        late.identify(&AdcIdentity::new("late"))?;
        late.expect_prefix("ISTA 110 Most")?;
        for number in &others {
            machines.plug(*number, true)?;
        }
        users[1].expect_part(r"servers\sare\sback")?;
        late.wait_until_in()
    })
}

#[test]
fn users_learn_of_a_power_cut_a_transfer_and_a_stop() -> anyhow::Result<()> {
    Setup::adc().virtual_ip().on_machines(|machines| {
        let first = machines.await_whole()?;
        let mut others = (1..=3).filter(|number| *number != first);
        let mut reader = log_in(HUB, "reader")?;
        others.try_for_each(|number| tracks_connections(machines, number, 1))?;
        machines.lose(first, MachineFault::CutOff)?;
        machines.kill(first);
        // The reader sends nothing, so only the new leader can end this wait.
        let error = format!("{:#}", reader.expect("a reset", |_| false).unwrap_err());
        ensure!(error.contains("reset by peer"), "{error}");
        machines.plug(first, true)?;
        machines.start_configured(first)?;

        let second = machines.await_whole()?;
        let (mut reader, mut writer) = (log_in(HUB, "reader")?, log_in(&address(second), "writer")?);
        machines.at(second).cli("members transfer --service adc")?;
        is_asked_to_return(&mut reader)?;
        // The writer came in at a machine's own address, so it stays.
        let (from, to) = (writer.sid.clone(), writer.sid_of("reader").unwrap().to_owned());
        writer.send(&format!("DMSG {from} {to} meanwhile PM{from}"))?;
        writer.expect_part("is\\saway")?;
        let mut reader = log_in(HUB, "reader")?;
        reader.expect_part(" meanwhile ")?;

        machines.lose(machines.await_whole()?, MachineFault::Drained)?;
        is_asked_to_return(&mut reader)
    })
}

//! Users of a hub at a virtual IP learn that it has moved or has no quorum, and miss no private message.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use e2e::adc_user::AdcIdentity;
use e2e::clock::DEADLINE;
use e2e::machines::{MachineFault, Machines, address};
use e2e::namespace::isolated;
use e2e::{AdcUser, eventually};
use operator_api::ServiceKind;
use serde_json::json;

pub(crate) const HUB: &str = "10.0.0.100";

/// Starts a hub on three machines, with a virtual IP.
pub(crate) fn start_hub(place: &Path) -> anyhow::Result<Machines> {
    let mut machines = Machines::connect(3, place)?.running(ServiceKind::Adc);
    let seeds = [1, 2, 3].map(address);
    for number in 1..=3 {
        let fields = json!({"seeds": seeds, "addresses": [format!("{HUB}/24")], "service": {"kind": "adc"}});
        machines.configure(number, &fields)?;
        machines.start_configured(number)?;
    }
    Ok(machines)
}

fn log_in(host: &str, nick: &str) -> anyhow::Result<AdcUser> {
    let hub = format!("{host}:1511").parse()?;
    eventually("a login", DEADLINE, || {
        AdcUser::log_in_at(hub, &AdcIdentity::new(nick))
    })
}

fn is_asked_to_return(user: &mut AdcUser) -> anyhow::Result<()> {
    let quit = format!("IQUI {} ", user.sid);
    let line = user.expect("its own QUI", |line| line.starts_with(&quit))?;
    ensure!(line.ends_with(" TL1"), "{line}");
    Ok(())
}

/// Waits until a machine knows of at least `count` connections at the virtual IP.
pub(crate) fn tracks_connections(number: usize, count: u32) -> anyhow::Result<()> {
    let url = format!(
        "http://{}:{}/metrics",
        address(number),
        ServiceKind::Adc.local_admin_port()
    );
    eventually("the connection is tracked", DEADLINE, || {
        let metrics = String::from_utf8(Command::new("curl").args(["-s", &url]).output()?.stdout)?;
        let line = metrics
            .lines()
            .find(|line| line.starts_with("quorate_virtual_ip_tracked_connections"));
        let tracked = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
        ensure!(tracked >= Some(count), "machine {number} tracks {tracked:?}");
        Ok(())
    })
}

#[test]
fn users_are_told_when_the_quorum_is_lost_and_when_it_is_back() {
    isolated(
        "adc_virtual_ip::users_are_told_when_the_quorum_is_lost_and_when_it_is_back",
        || {
            let place = tempfile::tempdir()?;
            let machines = start_hub(place.path())?;
            let leader = machines.leader(&[1, 2, 3], 3)?;
            let others = Vec::from_iter((1..=3).filter(|number| *number != leader));
            let mut users = [log_in(HUB, "shared")?, log_in(&address(leader), "direct")?];
            for number in &others {
                machines.plug(*number, false)?;
            }
            users[0].expect("a notice", |line| {
                line.contains(r"gives\sup\sthe\shub's\saddress")
            })?;
            users[1].expect("a notice", |line| line.contains(r"are\sunreachable"))?;
            let mut late = AdcUser::connect_at(format!("{}:1511", address(leader)).parse()?)?;
            late.greet()?;
            late.identify(&AdcIdentity::new("late"))?;
            late.expect("the reason for the wait", |line| {
                line.starts_with("ISTA 110 Most")
            })?;
            for number in &others {
                machines.plug(*number, true)?;
            }
            users[1].expect("a notice", |line| line.contains(r"servers\sare\sback"))?;
            late.wait_until_in()
        },
    )
    .unwrap();
}

#[test]
fn users_learn_of_a_power_cut_a_transfer_and_a_stop() {
    isolated(
        "adc_virtual_ip::users_learn_of_a_power_cut_a_transfer_and_a_stop",
        || {
            let place = tempfile::tempdir()?;
            let mut machines = start_hub(place.path())?;
            let first = machines.leader(&[1, 2, 3], 3)?;
            let others = Vec::from_iter((1..=3).filter(|number| *number != first));
            let mut reader = log_in(HUB, "reader")?;
            others
                .iter()
                .try_for_each(|number| tracks_connections(*number, 1))?;
            machines.lose(first, MachineFault::CutOff)?;
            machines.kill(first);
            // The reader sends nothing, so only the new leader can end this wait.
            let error = format!("{:#}", reader.expect("a reset", |_| false).unwrap_err());
            ensure!(error.contains("reset by peer"), "{error}");
            machines.plug(first, true)?;
            machines.start_configured(first)?;

            let second = machines.leader(&[1, 2, 3], 3)?;
            let (mut reader, mut writer) = (log_in(HUB, "reader")?, log_in(&address(second), "writer")?);
            machines.run(second, &["members", "transfer", "--service", "adc"])?;
            is_asked_to_return(&mut reader)?;
            // The writer came in at a machine's own address, so it stays.
            let (from, to) = (writer.sid.clone(), writer.sid_of("reader").unwrap().to_owned());
            writer.send(&format!("DMSG {from} {to} meanwhile PM{from}"))?;
            writer.expect("the message is queued", |line| line.contains("is\\saway"))?;
            let mut reader = log_in(HUB, "reader")?;
            reader.expect("the message", |line| line.contains(" meanwhile "))?;

            machines.lose(machines.leader(&[1, 2, 3], 3)?, MachineFault::Drained)?;
            is_asked_to_return(&mut reader)
        },
    )
    .unwrap();
}

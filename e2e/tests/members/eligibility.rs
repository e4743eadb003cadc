//! Leadership goes to a machine that can serve clients.

use anyhow::{Context, ensure};
use e2e::clock::DEADLINE;
use e2e::data::{MIB, random_bytes};
use e2e::machines::{MachineFault, Machines};
use e2e::namespace::isolated;
use e2e::{Client, eventually};

const ALL: [usize; 3] = [1, 2, 3];

/// Runs a test on three machines with a separate network for clients, in which the virtual IP is 10.9.0.100. The test gets
/// the command line that all machines share, and starts them itself.
fn on_site(test: &str, run: impl FnOnce(&mut Machines, &[&str]) -> anyhow::Result<()>) {
    isolated(&format!("eligibility::{test}"), || {
        let place = tempfile::tempdir().context("creating a directory")?;
        let mut machines = Machines::connect(3, place.path())?;
        machines.add_client_network()?;
        let secret = machines.secret_file()?.display().to_string();
        let line = "run tftp --seeds 10.0.0.1,10.0.0.2,10.0.0.3 --address 10.9.0.100/24 --secret-file";
        let line: Vec<_> = line.split(' ').chain([secret.as_str()]).collect();
        run(&mut machines, &line)
    })
    .expect("the test passes");
}

fn await_alarm(machines: &Machines, number: usize, part: Option<&str>) -> anyhow::Result<()> {
    eventually(
        &format!("machine {number} has the alarm {part:?}"),
        DEADLINE,
        || {
            let alarm = machines.status(number)?.detail.context("no detail")?.alarm;
            let matches = part.map_or(alarm.is_none(), |part| {
                alarm.as_ref().is_some_and(|alarm| alarm.contains(part))
            });
            ensure!(matches, "{alarm:?}");
            Ok(())
        },
    )
}

fn await_serving(machines: &Machines, number: usize) -> anyhow::Result<()> {
    eventually(&format!("machine {number} serves"), DEADLINE, || {
        ensure!(machines.status(number)?.detail.context("no detail")?.serving);
        Ok(())
    })
}

#[test]
fn download_survives_the_pulled_cable_of_the_leader() {
    on_site(
        "download_survives_the_pulled_cable_of_the_leader",
        |machines, line| {
            ALL.into_iter()
                .try_for_each(|number| machines.start(number, line))?;
            let content = random_bytes(1, 4 * MIB);
            machines.put(machines.leader(&ALL, 3)?, "image", &content)?;
            let served = ("10.9.0.100", "image", &content[..]);
            let pause =
                machines.lose_leader(MachineFault::ClientCablePulled, line, Client::TftpHpa, served)?;
            eprintln!("{pause:?} without progress");

            // The only machine with a cable leads. Without any, no member claims to serve.
            for number in [1, 2] {
                machines.lose(number, MachineFault::ClientCablePulled)?;
                await_alarm(
                    machines,
                    number,
                    Some("eth1, the interface for 10.9.0.100, is down or has no carrier"),
                )?;
            }
            await_serving(machines, 3)?;
            machines.lose(3, MachineFault::ClientCablePulled)?;
            await_alarm(machines, 3, Some("no carrier"))?;
            ensure!(!machines.status(3)?.detail.context("no detail")?.serving);
            machines.bring_back(1, MachineFault::ClientCablePulled, line)?;
            await_serving(machines, 1)?;
            await_alarm(machines, 1, None)
        },
    );
}

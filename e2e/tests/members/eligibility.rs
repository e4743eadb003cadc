//! Leadership goes to a machine that can serve clients.

use std::fs;

use anyhow::{Context, ensure};
use e2e::clock::DEADLINE;
use e2e::data::{MIB, random_bytes};
use e2e::machines::{MachineFault, Machines, RUN};
use e2e::{Client, Setup, Site, eventually};

fn await_serving(machines: &Machines, number: usize) -> anyhow::Result<()> {
    eventually(&format!("machine {number} serves"), DEADLINE, || {
        ensure!(machines.status(number)?.detail.context("no detail")?.serving);
        Ok(())
    })
}

#[test]
fn download_survives_the_pulled_cable_of_the_leader() -> anyhow::Result<()> {
    Setup::tftp().client_network().on_machines(|machines| {
        let content = random_bytes(1, 4 * MIB);
        machines.put(machines.await_whole()?, "image", &content)?;
        let served = (Setup::CLIENT_NETWORK_IP, "image", &content[..]);
        let pause = machines.lose_leader(MachineFault::ClientCablePulled, &RUN, Client::TftpHpa, served)?;
        eprintln!("{pause:?} without progress");

        // The only machine with a cable leads. Without any, no member claims to serve.
        for number in [1, 2] {
            machines.lose(number, MachineFault::ClientCablePulled)?;
            let alarm = "eth1, the interface for 10.9.0.100, is down or has no carrier";
            machines.await_alarm(number, Some(alarm))?;
        }
        await_serving(machines, 3)?;
        machines.lose(3, MachineFault::ClientCablePulled)?;
        machines.await_alarm(3, Some("no carrier"))?;
        ensure!(!machines.status(3)?.detail.context("no detail")?.serving);
        machines.bring_back(1, MachineFault::ClientCablePulled, &RUN)?;
        await_serving(machines, 1)?;
        machines.await_alarm(1, None)
    })
}

#[test]
fn preferred_machine_leads_while_its_check_passes_and_runs_its_hooks() -> anyhow::Result<()> {
    Setup::tftp().client_network().on_idle_machines(|machines| {
            let preferred = [
                "--priority=200",
                "--check-command=! test -e /var/lib/quorate/broken || { echo the disk array is gone >&2; false; }",
                "--on-address-gained=echo gained $QUORATE_ADDRESSES >>/var/lib/quorate/hooks",
                "--on-address-lost=echo lost $QUORATE_ADDRESSES >>/var/lib/quorate/hooks",
            ];
            machines.start_all([1, 2])?;
machines.start_with(3, &preferred)?;
            let (broken, hooks) = (machines.disk(3).join("broken"), machines.disk(3).join("hooks"));
            let await_hook = |last: &str| {
                eventually(&format!("the last hook wrote `{last}`"), DEADLINE, || {
                    let written = fs::read_to_string(&hooks)?;
                    ensure!(
                        written.lines().last() == Some(&format!("{last} 10.9.0.100/24")),
                        "{written}"
                    );
                    Ok(())
                })
            };
            await_serving(machines, 3)?;
            await_hook("gained")?;

            fs::write(&broken, "")?;
            let alarm = "the check command failed (exit status: 1): the disk array is gone";
machines.await_alarm(3, Some(alarm))?;
            await_hook("lost")?;
            ensure!(machines.await_whole()? != 3);

            fs::remove_file(&broken)?;
            await_hook("gained")?;
            machines.lose(3, MachineFault::Drained)?;
            await_hook("lost")
        })
}

#[test]
fn two_servers_and_a_witness_survive_the_loss_of_any_one() -> anyhow::Result<()> {
    Setup::tftp().client_network().on_idle_machines(|machines| {
        // Flags alone describe these machines.
        let secret = machines.secret_file()?.display().to_string();
        let line = "run tftp --seeds 10.0.0.1,10.0.0.2,10.0.0.3 --address 10.9.0.100/24 --secret-file";
        let line = &Vec::from_iter(line.split(' ').chain([secret.as_str()]))[..];
        // The witness is the first seed, and has no cable to the clients.
        let witness = [line, &["--role=witness"]].concat();
        machines.lose(1, MachineFault::ClientCablePulled)?;
        machines.start(1, &witness)?;
        machines.start(2, line)?;
        machines.start(3, line)?;
        let await_file = |machines: &Machines, number, name: &str| {
            await_serving(machines, number)?;
            machines.await_served(number, name, name.as_bytes())
        };
        machines.await_whole()?;
        machines.await_alarm(1, None)?;
        // The witness forms the group, and is listed as its leader until it hears of a server that has taken over.
        eventually("a healthy group with a witness", DEADLINE, || {
            let status = machines.at(2).cli_says("status", 0, "tftp is healthy")?;
            ensure!(status.contains("witness"), "{status}");
            Ok(())
        })?;

        // Only machine 2 and the witness get this file. The witness must win the election to pass it on.
        machines.kill(3);
        await_serving(machines, 2)?;
        machines.put(2, "first", b"first")?;
        machines.kill(2);
        machines.start(3, line)?;
        await_file(machines, 3, "first")?;

        machines.start(2, line)?;
        machines.await_whole()?;
        machines.kill(1);
        let leader = machines.leader(&[2, 3], 3)?;
        machines.put(leader, "second", b"second")?;
        await_file(machines, leader, "second")
    })
}

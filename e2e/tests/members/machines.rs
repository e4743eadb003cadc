//! Running the same command on each of three machines forms a group.

use anyhow::{Context, ensure};
use e2e::clock::DEADLINE;
use e2e::data::{MIB, random_bytes};
use e2e::firmware::Firmware;
use e2e::machines::{MachineFault, Machines, address};
use e2e::namespace::isolated;
use e2e::{Client, eventually};

/// The `--seeds` value for a group on these machines.
fn seeds(machines: std::ops::RangeInclusive<usize>) -> String {
    machines.map(address).collect::<Vec<_>>().join(",")
}

/// Runs a test on a group of three machines, all started with the same command plus the arguments `more`. A fourth
/// machine is left to the test.
fn on_three(
    test: &str,
    more: &[&str],
    run: impl FnOnce(&mut Machines, &[&str]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    isolated(test, || {
        let place = tempfile::tempdir().context("creating a directory")?;
        let mut machines = Machines::connect(4, place.path())?;
        let secret = machines.secret_file()?.display().to_string();
        let seeds = seeds(1..=3);
        let line = [
            &["run", "tftp", "--seeds", &seeds, "--secret-file", &secret],
            more,
        ]
        .concat();
        (1..=3).try_for_each(|number| machines.start(number, &line))?;
        run(&mut machines, &line)
    })
}

#[test]
fn same_command_on_each_machine_forms_a_group() {
    isolated("machines::same_command_on_each_machine_forms_a_group", || {
        let place = tempfile::tempdir().context("creating a directory")?;
        let mut machines = Machines::connect(4, place.path())?;
        let secret = machines.secret_file()?.display().to_string();
        let seeds = seeds(1..=3);
        let line = ["run", "tftp", "--seeds", &seeds, "--secret-file", &secret];
        for number in [3, 1, 2] {
            machines.start(number, &line)?;
        }
        let leader = machines.leader(&[1, 2, 3], 3)?;

        let content = random_bytes(1, 2 * MIB);
        machines.put(leader, "image", &content)?;
        let fetch = |leader: usize| {
            let local = place.path().join("fetched");
            let client = Client::Curl { block_size: 1428 };
            let mut download = client.start_at(&address(leader), 69, "image", &local)?;
            download.ends_identical(&content, DEADLINE)
        };
        fetch(leader)?;

        // The leader's machine dies for good. A new machine replaces it, using the same command.
        machines.kill(leader);
        std::fs::remove_dir_all(machines.disk(leader))?;
        machines.start(4, &line)?;
        let others: Vec<usize> = (1..=4).filter(|number| *number != leader).collect();
        let next = eventually("the successor has taken its place", DEADLINE, || {
            let members = machines.status(4)?.detail.context("no detail")?.members;
            let has = |number| members.iter().any(|member| member.name == address(number));
            ensure!(has(4) && !has(leader), "{members:?}");
            machines.leader(&others, 3)
        })?;
        fetch(next)?;

        // It comes back with an empty disk.
        std::fs::create_dir_all(machines.disk(leader))?;
        machines.start(leader, &line)?;
        fetch(machines.leader(&[1, 2, 3, 4], 4)?)
    })
    .unwrap();
}

#[test]
fn lone_seed_that_lost_its_disk_joins_the_group_that_calls_it() {
    let name = "machines::lone_seed_that_lost_its_disk_joins_the_group_that_calls_it";
    isolated(name, || {
        let place = tempfile::tempdir().context("creating a directory")?;
        let mut machines = Machines::connect(3, place.path())?;
        let secret = machines.secret_file()?.display().to_string();
        let line = ["run", "tftp", "--seeds", "10.0.0.1", "--secret-file", &secret];
        (1..=3).try_for_each(|number| machines.start(number, &line))?;
        machines.put(machines.leader(&[1, 2, 3], 3)?, "image", b"content")?;
        machines.kill(1);
        std::fs::remove_dir_all(machines.disk(1).join("tftp"))?;
        machines.start(1, &line)?;
        machines.serves(machines.leader(&[1, 2, 3], 3)?, "image", b"content")
    })
    .unwrap();
}

#[test]
fn virtual_ip_fails_over_however_the_leader_is_lost() {
    let name = "machines::virtual_ip_fails_over_however_the_leader_is_lost";
    on_three(name, &["--address", "10.0.0.100/24"], |machines, line| {
        let leader = machines.leader(&[1, 2, 3], 3)?;
        let content = random_bytes(2, 11 * MIB);
        machines.put(leader, "image", &content)?;
        for how in MachineFault::ALL {
            let served = ("10.0.0.100", "image", &content[..]);
            let pause = machines.lose_leader(how, line, Client::TftpHpa, served)?;
            eprintln!("{how:?}: {pause:?} without progress");
        }
        Ok(())
    })
    .unwrap();
}

#[test]
fn machine_that_cannot_join_reports_why() {
    isolated("machines::machine_that_cannot_join_reports_why", || {
        let place = tempfile::tempdir().context("creating a directory")?;
        let mut machines = Machines::connect(2, place.path())?;
        let secret = machines.secret_file()?.display().to_string();
        let other = place.path().join("other-secret");
        std::fs::write(&other, "another secret that is long enough")?;
        let seeds = seeds(1..=2);
        machines.start(1, &["run", "tftp", "--seeds", &seeds, "--secret-file", &secret])?;
        let says = |machines: &Machines, part: &str| {
            eventually("the reason", DEADLINE, || {
                let detail = machines.status(1)?.detail.context("no detail")?;
                let why = detail.alarm.context("no alarm")?;
                ensure!(why.contains(part), "{why}");
                Ok(())
            })
        };
        says(&machines, "waiting for 10.0.0.2:7401: ")?;
        let other = other.display().to_string();
        machines.start(2, &["run", "tftp", "--seeds", &seeds, "--secret-file", &other])?;
        says(&machines, "its secret differs from this machine's")?;
        eventually("the status of all", DEADLINE, || {
            let (code, told) = machines.outcome(1, &["status"])?;
            ensure!(
                code == 3 && told.contains("10.0.0.2 has another secret"),
                "{told}"
            );
            Ok(())
        })?;
        machines.start(
            2,
            &[
                "run",
                "tftp",
                "--seeds",
                &seeds,
                "--secret-file",
                &secret,
                "--name",
                "10.0.0.1",
            ],
        )?;
        says(&machines, "10.0.0.2:7401 is called 10.0.0.1, too")?;
        machines.start(2, &["run", "tftp", "--seeds", &seeds, "--secret-file", &secret])?;
        machines.leader(&[1, 2], 2).map(drop)
    })
    .unwrap();
}

#[test]
fn uefi_boots_from_the_address_while_the_leader_hands_over() {
    let name = "machines::uefi_boots_from_the_address_while_the_leader_hands_over";
    on_three(name, &["--address", "10.0.0.100/24"], |machines, line| {
        let pause = machines.boot(MachineFault::Drained, line, Firmware::Uefi, "10.0.0.100")?;
        eprintln!("{pause:?} without progress");
        Ok(())
    })
    .unwrap();
}

#[test]
fn grub_boots_from_the_address_while_another_machine_takes_over() {
    let name = "machines::grub_boots_from_the_address_while_another_machine_takes_over";
    let address = ["--address", "10.0.0.100/24", "--virtual-mac"];
    on_three(name, &address, |machines, line| {
        let pause = machines.boot(MachineFault::CutOff, line, Firmware::Grub, "10.0.0.100")?;
        eprintln!("{pause:?} without progress");
        Ok(())
    })
    .unwrap();
}

#[test]
fn machine_that_is_gone_leaves_the_group_by_itself_and_may_come_back() {
    let name = "machines::machine_that_is_gone_leaves_the_group_by_itself_and_may_come_back";
    on_three(name, &["--remove-after-seconds", "10"], |machines, line| {
        machines.leader(&[1, 2, 3], 3)?;
        machines.start(4, line)?;
        let gone = machines.leader(&[1, 2, 3, 4], 4)? % 4 + 1;
        machines.kill(gone);
        let left: Vec<_> = (1..=4).filter(|number| *number != gone).collect();
        machines.leader(&left, 3)?;
        machines.start(gone, line)?;
        eventually("it ends, since it was removed", DEADLINE, || {
            ensure!(!machines.agent(gone)?.is_alive(), "it still runs");
            Ok(())
        })?;
        // Restart the agent, as systemd would.
        machines.start(gone, line)?;
        machines.leader(&[1, 2, 3, 4], 4).map(drop)
    })
    .unwrap();
}

#[test]
fn members_are_found_at_their_new_addresses() {
    let name = "machines::members_are_found_at_their_new_addresses";
    on_three(name, &[], |machines, line| {
        let content = random_bytes(3, MIB);
        machines.put(machines.leader(&[1, 2, 3], 3)?, "image", &content)?;
        let recorded = |machines: &Machines| {
            eventually("the new addresses are recorded", DEADLINE, || {
                let leader = machines.leader(&[1, 2, 3], 3)?;
                let members = machines.status(leader)?.detail.context("no detail")?.members;
                for number in 1..=3 {
                    let own = format!("{}:", machines.address(number));
                    let mut recorded = members.iter().map(|member| &member.admin_address);
                    ensure!(
                        recorded.any(|address| address.starts_with(&own)),
                        "{own} is not in {members:?}"
                    );
                }
                Ok(leader)
            })
        };

        // One machine has a new address after a restart, with no change to the configuration.
        machines.kill(2);
        machines.renumber(2, "10.0.0.12".to_owned())?;
        machines.start(2, line)?;
        recorded(machines)?;

        // The whole site is renumbered.
        (1..=3).for_each(|number| machines.kill(number));
        let addresses = [1, 2, 3].map(|number| format!("10.0.0.2{number}"));
        let seeds = addresses.join(",");
        for (number, address) in (1..).zip(addresses) {
            machines.renumber(number, address)?;
        }
        let mut line = line.to_vec();
        line[3] = &seeds;
        (1..=3).try_for_each(|number| machines.start(number, &line))?;
        let leader = recorded(machines)?;
        machines.serves(leader, "image", &content)?;

        // New connections work too.
        machines.kill(leader);
        let left: Vec<_> = (1..=3).filter(|number| *number != leader).collect();
        let next = machines.leader(&left, 3)?;
        machines.serves(next, "image", &content)
    })
    .unwrap();
}

#[test]
fn of_two_machines_with_one_data_directory_the_one_that_the_group_does_not_use_is_rebuilt() {
    let name =
        "machines::of_two_machines_with_one_data_directory_the_one_that_the_group_does_not_use_is_rebuilt";
    isolated(name, || {
        let place = tempfile::tempdir().context("creating a directory")?;
        let mut machines = Machines::connect(4, place.path())?;
        let secret = machines.secret_file()?.display().to_string();
        let seeds = seeds(1..=3);
        let line = ["run", "tftp", "--seeds", &seeds, "--secret-file", &secret];
        (1..=3).try_for_each(|number| machines.start(number, &line))?;
        machines.put(machines.leader(&[1, 2, 3], 3)?, "image", b"content")?;
        let id = machines.status(3)?.node_id;
        machines.kill(3);
        let mut copy = std::process::Command::new("cp");
        ensure!(
            copy.arg("-a")
                .arg(machines.disk(3).join("tftp"))
                .arg(machines.disk(4))
                .status()?
                .success()
        );
        machines.start(4, &line)?;
        eventually("the move is recorded", DEADLINE, || {
            let members = machines.status(4)?.detail.context("no detail")?.members;
            ensure!(
                members.iter().any(|member| member.name == address(4)),
                "{members:?}"
            );
            Ok(())
        })?;

        machines.start(3, &line)?;
        eventually("the outdated one ends", DEADLINE, || {
            ensure!(!machines.agent(3)?.is_alive(), "it still runs");
            Ok(())
        })?;
        // Restart the agent, as systemd would.
        machines.start(3, &line)?;
        let leader = machines.leader(&[1, 2, 3, 4], 4)?;
        ensure!(machines.status(4)?.node_id == id && machines.status(3)?.node_id > id);
        machines.serves(leader, "image", b"content")
    })
    .unwrap();
}

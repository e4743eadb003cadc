//! Running the same command on each of three machines forms a group.

use anyhow::{Context, ensure};
use e2e::clock::DEADLINE;
use e2e::data::{MIB, random_bytes};
use e2e::firmware::Firmware;
use e2e::machines::{MachineFault, Machines, address};
use e2e::{Client, Setup, Site, eventually};

/// The `--seeds` value for a group on the first three machines.
const SEEDS: &str = "10.0.0.1,10.0.0.2,10.0.0.3";

/// Runs a test on a group of three machines, all started with the same command plus the arguments `more`. A fourth
/// machine is left to the test.
fn on_three(
    more: &[&str],
    test: impl FnOnce(&mut Machines, &[&str]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    Setup::tftp().spares(1).on_idle_machines(|machines| {
        let secret = machines.secret_file()?.display().to_string();
        let line = [&["run", "tftp", "--seeds", SEEDS, "--secret-file", &secret], more].concat();
        for number in [3, 1, 2] {
            machines.start(number, &line)?;
        }
        test(machines, &line)
    })
}

/// Waits until a machine's agent ends by itself, and restarts it, as systemd would.
fn restart_once_ended(machines: &mut Machines, number: usize, line: &[&str]) -> anyhow::Result<()> {
    eventually("the agent ends", DEADLINE, || {
        ensure!(!machines.agent(number)?.is_alive(), "it still runs");
        Ok(())
    })?;
    machines.start(number, line)
}

#[test]
fn same_command_on_each_machine_forms_a_group() -> anyhow::Result<()> {
    on_three(&[], |machines, line| {
        let leader = machines.await_whole()?;

        let content = random_bytes(1, 2 * MIB);
        machines.put(leader, "image", &content)?;
        let local = machines.scratch().join("fetched");
        let fetch = |leader: usize| {
            let client = Client::Curl { block_size: 1428 };
            let mut download = client.start_at(&address(leader), 69, "image", &local)?;
            download.ends_identical(&content, DEADLINE)
        };
        fetch(leader)?;

        // The leader's machine dies for good. A new machine replaces it, using the same command.
        machines.kill(leader);
        std::fs::remove_dir_all(machines.disk(leader))?;
        machines.start(4, line)?;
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
        machines.start(leader, line)?;
        fetch(machines.leader(&[1, 2, 3, 4], 4)?)
    })
}

#[test]
fn lone_seed_that_lost_its_disk_joins_the_group_that_calls_it() -> anyhow::Result<()> {
    Setup::tftp().members(1).spares(2).on_idle_machines(|machines| {
        machines.start_all(1..=3)?;
        machines.put(machines.leader(&[1, 2, 3], 3)?, "image", b"content")?;
        machines.kill(1);
        std::fs::remove_dir_all(machines.data(1))?;
        machines.start_configured(1)?;
        machines.serves(machines.leader(&[1, 2, 3], 3)?, "image", b"content")
    })
}

#[test]
fn virtual_ip_fails_over_however_the_leader_is_lost() -> anyhow::Result<()> {
    on_three(&["--address", "10.0.0.100/24"], |machines, line| {
        let leader = machines.await_whole()?;
        let content = random_bytes(2, 11 * MIB);
        machines.put(leader, "image", &content)?;
        for how in MachineFault::ALL {
            let served = ("10.0.0.100", "image", &content[..]);
            let pause = machines.lose_leader(how, line, Client::TftpHpa, served)?;
            eprintln!("{how:?}: {pause:?} without progress");
        }
        Ok(())
    })
}

#[test]
fn machine_that_cannot_join_reports_why() -> anyhow::Result<()> {
    Setup::tftp().members(2).on_idle_machines(|machines| {
        let secret = machines.secret_file()?.display().to_string();
        let other = machines.write_file(2, "other-secret", "another secret that is long enough")?;
        let run = ["run", "tftp", "--seeds", "10.0.0.1,10.0.0.2", "--secret-file"];
        machines.start(1, &[&run[..], &[&secret]].concat())?;
        machines.await_alarm(1, Some("waiting for 10.0.0.2:7401: "))?;
        machines.start(2, &[&run[..], &[&other]].concat())?;
        machines.await_alarm(1, Some("its secret differs from this machine's"))?;
        machines.await_cli("status", 3, "10.0.0.2 has another secret")?;
        machines.start(2, &[&run[..], &[&secret, "--name", "10.0.0.1"]].concat())?;
        machines.await_alarm(1, Some("10.0.0.2:7401 is called 10.0.0.1, too"))?;
        machines.start(2, &[&run[..], &[&secret]].concat())?;
        machines.await_whole().map(drop)
    })
}

#[test]
fn uefi_boots_from_the_address_while_the_leader_hands_over() -> anyhow::Result<()> {
    on_three(&["--address", "10.0.0.100/24"], |machines, line| {
        let pause = machines.boot(MachineFault::Drained, line, Firmware::Uefi, "10.0.0.100")?;
        eprintln!("{pause:?} without progress");
        Ok(())
    })
}

#[test]
fn grub_boots_from_the_address_while_another_machine_takes_over() -> anyhow::Result<()> {
    let address = ["--address", "10.0.0.100/24", "--virtual-mac"];
    on_three(&address, |machines, line| {
        let pause = machines.boot(MachineFault::CutOff, line, Firmware::Grub, "10.0.0.100")?;
        eprintln!("{pause:?} without progress");
        Ok(())
    })
}

#[test]
fn machine_that_is_gone_leaves_the_group_by_itself_and_may_come_back() -> anyhow::Result<()> {
    on_three(&["--remove-after-seconds", "10"], |machines, line| {
        machines.await_whole()?;
        machines.start(4, line)?;
        let gone = machines.leader(&[1, 2, 3, 4], 4)? % 4 + 1;
        machines.kill(gone);
        let left: Vec<_> = (1..=4).filter(|number| *number != gone).collect();
        machines.leader(&left, 3)?;
        machines.start(gone, line)?;
        // It ends, since it was removed.
        restart_once_ended(machines, gone, line)?;
        machines.leader(&[1, 2, 3, 4], 4).map(drop)
    })
}

#[test]
fn members_are_found_at_their_new_addresses() -> anyhow::Result<()> {
    on_three(&[], |machines, line| {
        let content = random_bytes(3, MIB);
        machines.put(machines.await_whole()?, "image", &content)?;
        let recorded = |machines: &Machines| {
            eventually("the new addresses are recorded", DEADLINE, || {
                let leader = machines.await_whole()?;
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
        machines.kill_all(1..=3);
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
}

#[test]
fn of_two_machines_with_one_data_directory_the_one_that_the_group_does_not_use_is_rebuilt()
-> anyhow::Result<()> {
    on_three(&[], |machines, line| {
        machines.put(machines.await_whole()?, "image", b"content")?;
        let id = machines.status(3)?.node_id;
        machines.kill(3);
        let mut copy = std::process::Command::new("cp");
        copy.arg("-a").arg(machines.data(3)).arg(machines.disk(4));
        e2e::process::run(copy, None)?;
        machines.start(4, line)?;
        eventually("the move is recorded", DEADLINE, || {
            let members = machines.status(4)?.detail.context("no detail")?.members;
            ensure!(
                members.iter().any(|member| member.name == address(4)),
                "{members:?}"
            );
            Ok(())
        })?;

        machines.start(3, line)?;
        // The outdated one ends.
        restart_once_ended(machines, 3, line)?;
        let leader = machines.leader(&[1, 2, 3, 4], 4)?;
        ensure!(machines.status(4)?.node_id == id && machines.status(3)?.node_id > id);
        machines.serves(leader, "image", b"content")
    })
}

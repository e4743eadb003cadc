//! A machine is a record: it is installed at most once, with its own answers, through any member or edge cache.

use std::fs;

use anyhow::{Context, ensure};
use e2e::boot_site::{BootSite, MAC, VIRTUAL_IP};
use e2e::clock::{DEADLINE, eventually};
use e2e::data::MIB;
use e2e::firmware::{Firmware, RELAYED_RANGE, Switch};
use e2e::ipxe::{Ticket, request};
use e2e::machines::{CONFIG_FILE, Machines, address};
use e2e::namespace::{isolated, run};
use e2e::stored::curl_url;
use serde_json::json;

const UUID: &str = "00112233-4455-6677-8899-aabbccddeeff";
const DISK: &str = "/var/lib/quorate";
const SHEET: &str = "Name;MAC;Profile;Once;Root password\r\n\
                     web1;52:54:00:00:00:01 52:54:00:00:00:02;debian;yes;first\r\n\
                     web2;52:54:00:00:00:03;debian;yes;second\r\n";

/// Runs a command on machine 1, and checks its exit status and a part of its output.
fn says(machines: &Machines, line: &str, code: i32, text: &str) -> anyhow::Result<()> {
    let outcome = machines.outcome(1, &Vec::from_iter(line.split(' ')))?;
    ensure!(
        outcome.0 == code && outcome.1.contains(text),
        "{line}: {outcome:?}"
    );
    Ok(())
}

fn server(number: usize) -> String {
    format!("{}:80", address(number))
}

fn ticket(server: &str, identity: &str) -> anyhow::Result<Ticket> {
    eventually("a ticket", DEADLINE, || {
        Ticket::select(server, identity)?.context("no one-time boot is pending")
    })
}

/// Starts `members` members and an edge cache, stores the profile `debian`, and imports [`SHEET`].
fn start(members: usize, place: &std::path::Path) -> anyhow::Result<Machines> {
    let mut machines = Machines::connect(members + 1, place)?;
    let voters = Vec::from_iter(1..=members);
    for number in 1..=members + 1 {
        let mut fields = json!({
            "seeds": Vec::from_iter(voters.iter().copied().map(address)),
            "service": {"kind": "tftp", "http": {"listen": "0.0.0.0:80"}},
        });
        if number > members {
            fields["role"] = "cache".into();
        }
        machines.configure(number, &fields)?;
        machines.start_configured(number)?;
    }
    machines.leader(&voters, members)?;
    for (name, content) in [
        ("linux", "kernel"),
        ("ks.cfg.j2", "{{ name }} {{ root_password }}"),
        (
            "profiles.csv",
            "name,kernel,cmdline,attach\ndebian,linux,ks={{ profile_url }}/ks.cfg,ks.cfg.j2\n",
        ),
        ("devices.csv", SHEET),
    ] {
        fs::write(machines.disk(1).join(name), content)?;
    }
    says(
        &machines,
        &format!("profiles import {DISK}/profiles.csv"),
        0,
        "stored the profile debian",
    )?;
    says(
        &machines,
        &format!("devices import {DISK}/devices.csv"),
        0,
        "2 new, 2 with a new assignment",
    )?;
    Ok(machines)
}

/// Retries until the group says whether the machine may start.
fn may_start(ticket: &Ticket, server: &str) -> anyhow::Result<bool> {
    eventually("a response to the ticket", DEADLINE, || ticket.confirm(server))
}

fn profile_script(server: &str, identity: &str) -> anyhow::Result<(u16, String)> {
    request(
        server,
        &format!("for/{identity}/profiles/debian/quorate-once.ipxe"),
        &[],
    )
}

#[test]
fn ticket_is_confirmed_again_after_a_failover_and_by_no_other_boot() {
    isolated(
        "boot_records::ticket_is_confirmed_again_after_a_failover_and_by_no_other_boot",
        || {
            let place = tempfile::tempdir()?;
            let mut machines = start(3, place.path())?;
            let leader = machines.leader(&[1, 2, 3], 3)?;
            let (follower, cache) = (server(leader % 3 + 1), server(4));
            let ports = ["525400000001", "525400000002"].map(|mac| format!("{mac}_{UUID}_"));
            let (first, second) = (ticket(&cache, &ports[0])?, ticket(&follower, &ports[1])?);
            eventually("the edge cache serves the answers", DEADLINE, || {
                let (_, script) = profile_script(&cache, &ports[0])?;
                let mut words = script.split_whitespace();
                let answers = words.find_map(|word| word.strip_prefix("ks=http://10.0.0.4/quorate-boot/"));
                ensure!(request(&cache, answers.context(script.clone())?, &[])?.1 == "web1 first");
                Ok(())
            })?;
            ensure!(request(&follower, &second.0, &["--head"])?.0 == 409);
            ensure!(may_start(&first, &cache)?);

            machines.kill(leader);
            ensure!(may_start(&first, &follower)? && !may_start(&second, &follower)?);
            machines.start_configured(leader)?;
            machines.leader(&[1, 2, 3], 3)?;
            let import = format!("devices import {DISK}/devices.csv");
            says(&machines, &import, 0, "0 new, 0 with a new assignment")?;
            says(
                &machines,
                &format!("devices show {UUID}"),
                0,
                "local, after debian (once)",
            )
        },
    )
    .unwrap();
}

#[test]
fn missing_variable_fails_the_boot_visibly_and_a_cancellation_voids_its_ticket() {
    isolated(
        "boot_records::missing_variable_fails_the_boot_visibly_and_a_cancellation_voids_its_ticket",
        || {
            let place = tempfile::tempdir()?;
            let machines = start(1, place.path())?;
            let loading = ticket(&server(2), "525400000003__")?;
            says(
                &machines,
                "devices set web2 --unset root_password",
                0,
                "cannot boot its profile",
            )?;
            let (status, why) = profile_script(&server(1), "525400000003__")?;
            ensure!(status == 500 && why.contains("root_password"), "{why}");
            eventually("the page shows the failure", DEADLINE, || {
                let page = curl_url("http://10.0.0.1:9401/", &[])?;
                ensure!(
                    page.contains("Network boots") && page.contains("<td>failed</td>"),
                    "{page}"
                );
                Ok(())
            })?;
            says(&machines, "profiles assign local web2", 0, "web2 boots local")?;
            ensure!(!may_start(&loading, &server(2))?);
            let listed = curl_url("http://10.0.0.1:9401/v1/boot/devices", &[])?;
            ensure!(
                listed.contains("web1") && !listed.contains("first"),
                "variables need no token: {listed}"
            );
            Ok(())
        },
    )
    .unwrap();
}

#[test]
fn restored_group_holds_pending_boots_until_they_are_resumed() {
    isolated(
        "boot_records::restored_group_holds_pending_boots_until_they_are_resumed",
        || {
            let place = tempfile::tempdir()?;
            let mut machines = start(1, place.path())?;
            says(&machines, &format!("backup --archive {DISK}/archive"), 0, "")?;
            let used = ticket(&server(1), "525400000001__")?;
            ensure!(may_start(&used, &server(1))?);
            machines.kill(1);
            fs::remove_dir_all(machines.disk(1).join("tftp"))?;
            machines.start(
                1,
                &[
                    "run",
                    "--config",
                    CONFIG_FILE,
                    "--restore-archive",
                    &format!("{DISK}/archive"),
                ],
            )?;
            machines.leader(&[1], 1)?;

            ensure!(!may_start(&used, &server(1))?);
            says(
                &machines,
                &format!("devices import {DISK}/devices.csv"),
                0,
                "0 with a new assignment",
            )?;
            says(
                &machines,
                "devices ls",
                0,
                "waiting: it was pending before the group was restored",
            )?;
            says(&machines, "devices resume web2", 0, "web2 boots debian (once)")?;
            for server in [server(1), server(2)] {
                // The edge cache has the restored group's records once it has the new generation.
                eventually("web2 starts", DEADLINE, || {
                    ensure!(Ticket::select(&server, "525400000003__")?.is_some());
                    ensure!(Ticket::select(&server, "525400000001__")?.is_none());
                    Ok(())
                })?;
            }
            ensure!(may_start(&ticket(&server(2), "525400000003__")?, &server(2))?);
            Ok(())
        },
    )
    .unwrap();
}

/// The profile's script loads the answers as a file for Linux, which prints them.
#[test]
fn firmware_in_two_networks_gets_its_own_answers_through_a_failover_and_then_boots_its_disk() {
    let name = "boot_records::firmware_in_two_networks_gets_its_own_answers_through_a_failover_and_then_boots_its_disk";
    isolated(name, || {
        let mut site = BootSite::with_proxy_dhcp()?;
        let (files, far_mac) = (site.scratch().join("files"), "52:54:00:00:02:01");
        site.configure_dhcp(&[RELAYED_RANGE])?;
        let far = Switch::behind_relay(3, &["10.0.0.254", VIRTUAL_IP], &site.scratch())?;
        fs::remove_file(files.join("boot"))?;
        fs::write(files.join("answers.j2"), "host={{ name }} disk={{ disk }}")?;
        let loads = [
            "kernel --timeout 5000 linux console=ttyS0 quiet",
            "initrd initramfs",
            "initrd answers /answers",
        ];
        fs::write(
            files.join("install.ipxe"),
            format!("#!ipxe\n{}\nboot\n", loads.join("\n")),
        )?;
        let (sheet, files) = (site.scratch().join("sheet.csv"), files.display().to_string());
        fs::write(
            &sheet,
            format!("name,mac,profile,once,disk\nnear,{MAC},p,yes,sda\nfar,{far_mac},p,yes,nvme0n1\n"),
        )?;
        site.servers.run(
            1,
            &[
                "boot",
                "--script",
                &format!("{files}/install.ipxe"),
                "--attach",
                &files,
                "--profile",
                "p",
            ],
        )?;
        site.servers
            .run(1, &["devices", "import", &sheet.display().to_string()])?;

        let card = format!("virtio-net-pci.mac={far_mac}");
        for (name, disk) in [("near", "sda"), ("far", "nvme0n1")] {
            let power_on = |site: &BootSite| match name {
                "near" => site.power_on(Firmware::Ipxe, &[]),
                _ => far.power_on(Firmware::Ipxe, &["-global", &card], &site.scratch()),
            };
            let mut machine = power_on(&site)?;
            // Slow the link down, so that the kernel's download lasts seconds.
            run(
                "tc",
                &Vec::from_iter(
                    "qdisc add dev guest root tbf rate 40mbit burst 64k latency 100ms".split(' '),
                ),
            )?;
            machine.pause_after(3 * MIB as u64)?;
            let leader = site.leader()?;
            site.servers.kill(leader);
            machine.resume()?;
            machine.runs_linux(&format!("host={name} disk={disk}"))?;
            site.servers.start_configured(leader)?;
            site.leader()?;
            says(
                &site.servers,
                &format!("devices show {name}"),
                0,
                "local, after p (once)",
            )?;
            drop(machine);
            power_on(&site)?.says("from Hard Disk")?;
        }
        Ok(())
    })
    .unwrap();
}

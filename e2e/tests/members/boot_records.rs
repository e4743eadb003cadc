//! A machine is a record: it is installed at most once, with its own answers, through any member or edge cache.

use std::fs;

use anyhow::{Context, ensure};
use e2e::boot_site::{BootSite, MAC, VIRTUAL_IP};
use e2e::browser::Browser;
use e2e::clock::{DEADLINE, eventually};
use e2e::data::MIB;
use e2e::firmware::{Firmware, RELAYED_RANGE, Switch};
use e2e::ipxe::{Ticket, request};
use e2e::machines::{Machines, address};
use e2e::namespace::isolate;
use e2e::{Setup, Site, curl};
use serde_json::json;

const UUID: &str = "00112233-4455-6677-8899-aabbccddeeff";
const ARCHIVE: &str = "/var/lib/quorate/archive";
const IMPORT: &str = "devices import /var/lib/quorate/devices.csv";
const ORDER: &str = "profiles assign debian web1 web2 --once";
const SHEET: &str = "Name;MAC;Root password\r\n\
                     web1;52:54:00:00:00:01 52:54:00:00:00:02;first\r\n\
                     web2;52:54:00:00:00:03;second\r\n";

pub(super) fn server(number: usize) -> String {
    format!("{}:80", address(number))
}

pub(super) fn ticket(server: &str, identity: &str) -> anyhow::Result<Ticket> {
    eventually("a ticket", DEADLINE, || {
        Ticket::select(server, identity)?.context("no one-time boot is pending")
    })
}

/// Runs a test on `members` members and an edge cache, which have the profile `debian` and the devices of [`SHEET`].
pub(super) fn with_devices(
    members: usize,
    test: impl FnOnce(&mut Machines) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let setup = Setup::tftp().members(members).cache();
    setup.on_idle_machines(|machines| {
        for number in 1..=members + 1 {
            let http = json!({"listen": "0.0.0.0:80"});
            machines.edit(number, |file| file["service"]["http"] = http)?;
            machines.start_configured(number)?;
        }
        machines.await_whole()?;
        for (name, content) in [
            ("linux", "kernel"),
            ("ks.cfg.j2", "{{ name }} {% include 'root.inc' %}"),
            ("root.inc", "{{ root_password }}"),
            (
                "profiles.csv",
                "name,kernel,cmdline,attach\ndebian,linux,ks={{ profile_url }}/ks.cfg,ks.cfg.j2 root.inc\n",
            ),
            ("devices.csv", SHEET),
        ] {
            machines.write_file(1, name, content)?;
        }
        let profiles = "profiles import /var/lib/quorate/profiles.csv";
        machines.cli_says(profiles, 0, "stored the profile debian")?;
        machines.cli_says(IMPORT, 0, "2 new")?;
        machines.cli(ORDER)?;
        test(machines)
    })
}

/// Retries until the group says whether the machine may start.
pub(super) fn may_start(ticket: &Ticket, server: &str) -> anyhow::Result<bool> {
    eventually("a response to the ticket", DEADLINE, || ticket.confirm(server))
}

#[test]
fn file_that_a_template_includes_is_no_clients_to_read() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        let files = machines.cli("files ls")?;
        let stored = files
            .split_whitespace()
            .find(|word| word.ends_with("-root.inc"))
            .context("it is not stored")?;
        for name in [
            stored,
            "quorate-boot/profiles/debian/root.inc",
            "quorate-boot/profiles/debian/root.inc.j2",
        ] {
            ensure!(
                machines.serves(1, name, b"{{ root_password }}").is_err(),
                "{name} is served"
            );
        }
        Ok(())
    })
}

#[test]
fn installer_that_is_assigned_without_once_at_a_terminal_needs_a_yes() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        for (profile, answer, is_asked, is_assigned) in [
            ("debian", "", true, false),
            ("debian", "y", true, true),
            ("local", "", false, true),
        ] {
            let assign = machines.command(1, &["profiles", "assign", profile, "web1"])?;
            let mut terminal = std::process::Command::new("sh");
            terminal.args(["-c", r#"echo "$0" | "$@""#, answer]);
            terminal.args([
                "/usr/bin/python3",
                "-c",
                "import pty, sys; sys.exit(pty.spawn(sys.argv[1:]) > 0)",
            ]);
            let ended = terminal
                .arg(assign.get_program())
                .args(assign.get_args())
                .output()?;
            let said = String::from_utf8_lossy(&ended.stdout);
            let found = (said.contains("Install at every boot?"), ended.status.success());
            ensure!(found == (is_asked, is_assigned), "{said}");
        }
        Ok(())
    })
}

#[test]
fn installer_that_is_assigned_without_once_by_a_script_gets_a_warning() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        machines
            .cli_says(
                "profiles assign debian web1",
                0,
                "installs a system at every boot",
            )
            .map(drop)
    })
}

#[test]
fn removed_kernel_of_an_assigned_profile_degrades_the_group_until_no_device_needs_it() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        let files = machines.cli("files ls")?;
        let kernel = files.split_whitespace().find(|word| word.ends_with("-linux"));
        machines.cli(&format!("files rm {}", kernel.context("it is not stored")?))?;
        let await_alarm = |is_expected: bool| {
            eventually("the alarm follows the assignments", DEADLINE, || {
                let (_, said) = machines.cli_outcome("status")?;
                ensure!(
                    said.contains("cannot boot the profile `debian`") == is_expected,
                    "{said}"
                );
                Ok(())
            })
        };
        await_alarm(true)?;
        machines.cli("profiles assign local web1 web2")?;
        await_alarm(false)
    })
}

#[test]
fn boot_with_once_replaces_no_profile_that_a_device_boots_every_time() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        let boot = "boot /var/lib/quorate/linux --profile live --cmdline";
        machines.cli(&format!("{boot} live --device web1"))?;
        for device in ["web1", "web2"] {
            let refused = format!("{boot} install --once --device {device}");
            machines.cli_says(&refused, 1, "web1 boots the profile `live` every time")?;
        }
        machines.cli("profiles assign local web1")?;
        machines
            .cli(&format!("{boot} install --once --again --device web1"))
            .map(drop)
    })
}

#[test]
fn edge_cache_serves_a_profiles_former_version_until_it_has_the_new_files() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        let store = |machines: &Machines, version: &str, kernel: &[u8], device: &str| {
            let kernel = machines.write_file(1, version, kernel)?;
            machines.cli(&format!("boot {kernel} --profile live --device {device}"))
        };
        let await_kernel = |version: &str| {
            eventually(
                &format!("the cache serves the kernel {version}"),
                DEADLINE,
                || {
                    let get = |file: &str| {
                        curl(format!("http://{}/quorate-boot/profiles/live/{file}", server(2))).response()
                    };
                    let (_, script) = get("boot.ipxe")?;
                    let kernel = script.split_whitespace().find(|word| word.ends_with(version));
                    ensure!(get(kernel.context("the script has another kernel")?)?.1 == version);
                    Ok(())
                },
            )
        };
        store(machines, "first", b"first", "web1")?;
        await_kernel("first")?;
        machines.kill(2);
        machines.edit(2, |file| file["rate"] = json!("16Ki"))?;
        machines.start_configured(2)?;
        store(machines, "large", &vec![7; 8 * MIB], "web1")?;
        // The cache has seen the new version once it knows a later order.
        machines.cli("profiles assign --once debian 52:54:00:00:00:09")?;
        ticket(&server(2), "52-54-00-00-00-09__")?;
        await_kernel("first")?;
        store(machines, "third", b"third", "web1")?;
        await_kernel("third")
    })
}

#[test]
fn profile_that_would_break_a_running_installation_is_refused() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        machines.cli("profiles assign local web1")?;
        ensure!(may_start(
            &ticket(&server(1), "52-54-00-00-00-03__")?,
            &server(1)
        )?);
        let import = "profiles import /var/lib/quorate/profiles.csv";
        machines.write_file(1, "root.inc", "{{ root_pasword }}")?;
        machines.cli_says(import, 1, "web2 could no longer boot")?;
        machines.write_file(1, "root.inc", "")?;
        let sheet =
            "name,kernel,cmdline,attach\ndebian,linux,ks={{ profile_url }}/ks.cf,ks.cfg.j2 root.inc\n";
        machines.write_file(1, "profiles.csv", sheet)?;
        machines.cli_says(import, 1, "names `ks.cf`").map(drop)
    })
}

#[test]
fn exported_devices_come_back_without_their_installations() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        let sheet = machines.run(1, &["devices", "export"])?;
        let file = machines.write_file(1, "exported.csv", &sheet)?;
        machines.cli("devices rm web1 web2")?;
        machines.cli_says(&format!("devices import {file}"), 0, "2 new")?;
        machines.cli_says("devices show web2", 0, "root_password=second")?;
        ensure!(Ticket::select(&server(1), "52-54-00-00-00-03__")?.is_none());
        Ok(())
    })
}

#[test]
fn ticket_is_confirmed_again_after_a_failover_and_by_no_other_boot() -> anyhow::Result<()> {
    with_devices(3, |machines| {
        let leader = machines.await_whole()?;
        let (follower, cache) = (server(leader % 3 + 1), server(4));
        let ports = ["525400000001", "525400000002"].map(|mac| format!("{mac}_{UUID}_"));
        let (first, second) = (ticket(&cache, &ports[0])?, ticket(&follower, &ports[1])?);
        let answers = eventually("the edge cache serves the script", DEADLINE, || {
            let (_, script) = first.fetch(&cache, "debian", "quorate-once.ipxe")?;
            let mut words = script.split_whitespace();
            let answers = words.find_map(|word| word.strip_prefix("ks=http://10.0.0.4/quorate-boot/"));
            answers.map(str::to_owned).context(script.clone())
        })?;
        ensure!(request(&cache, &answers, &[])?.0 == 409);
        ensure!(request(&follower, &second.0, &["--head"])?.0 == 409);
        ensure!(may_start(&first, &cache)?);
        ensure!(request(&cache, &answers, &[])?.1 == "web1 first");
        ensure!(second.fetch(&cache, "debian", "ks.cfg")?.0 == 409);
        let history = machines.admin_request(4, "/v1/devices")?.text()?;
        let secret = first.0.rsplit('/').next().context("a ticket")?;
        ensure!(
            history.contains("booted/") && !history.contains(secret),
            "{history}"
        );

        machines.kill(leader);
        ensure!(may_start(&first, &follower)? && !may_start(&second, &follower)?);
        machines.start_configured(leader)?;
        machines.await_whole()?;
        machines.cli_says(ORDER, 0, "installation 1 of web1 was ordered before")?;
        machines.cli_says(&format!("devices show {UUID}"), 0, "local, after debian (once)")?;
        Ok(())
    })
}

#[test]
fn missing_variable_fails_the_boot_visibly_and_a_cancellation_voids_its_ticket() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        let outdated = ticket(&server(2), "525400000003__")?;
        let unset = "devices set web2 --unset root_password";
        machines.cli_says(unset, 0, "cannot boot its profile")?;
        ensure!(!may_start(&outdated, &server(1))?);
        let loading = ticket(&server(1), "525400000003__")?;
        let (status, why) = loading.fetch(&server(1), "debian", "quorate-once.ipxe")?;
        ensure!(status == 500 && why.contains("root_password"), "{why}");
        eventually("the page shows the failure", DEADLINE, || {
            let page = machines.admin_request(1, "/")?.text()?;
            ensure!(
                page.contains("Network boots") && page.contains(">failed</td>"),
                "{page}"
            );
            Ok(())
        })?;
        machines.cli_says("profiles assign local web2", 0, "web2 boots local")?;
        ensure!(!may_start(&loading, &server(2))?);
        Ok(())
    })
}

#[test]
fn profile_that_a_device_could_not_boot_does_not_replace_a_working_one() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        let before = machines.cli("profiles show debian")?;
        for (cmdline, problem) in [
            ("a={{dsik}}", "dsik"),
            ("ks={{profile_url}}/ks.cfg", "`ks.cfg`, which is not attached"),
        ] {
            let store = format!("boot /var/lib/quorate/linux --profile debian --cmdline {cmdline}");
            let said = machines.cli_says(&store, 1, "web1 could no longer boot")?;
            ensure!(said.contains(problem), "{said}");
        }
        ensure!(machines.cli("profiles show debian")? == before);
        Ok(())
    })
}

#[test]
fn shared_uuid_is_shown_as_a_conflict_until_it_is_ignored() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        let [first, second] = ["525400000001", "525400000003"].map(|mac| format!("{mac}_{UUID}_"));
        ensure!(may_start(&ticket(&server(1), &first)?, &server(1))?);
        ensure!(Ticket::select(&server(1), &second)?.is_none());
        let conflict = "conflict: one machine has presented identifiers of both web2 and web1";
        machines.await_cli("devices show web2", 0, conflict)?;
        machines.cli(&format!("devices ignore {UUID}"))?;
        ensure!(!machines.cli("devices ls")?.contains("conflict"));
        ensure!(may_start(&ticket(&server(2), &second)?, &server(2))?);
        Ok(())
    })
}

#[test]
fn deadline_ends_an_order_at_an_edge_cache() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        let loading = ticket(&server(2), "525400000003__")?;
        let soon = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(2);
        machines.cli(&format!(
            "profiles assign debian web2 --once --install-before {soon}"
        ))?;
        eventually("the edge cache offers no installation", DEADLINE, || {
            ensure!(Ticket::select(&server(2), "525400000003__")?.is_none());
            Ok(())
        })?;
        ensure!(!may_start(&loading, &server(2))?);
        machines
            .cli_says(
                "devices ls",
                0,
                "expired: the deadline of debian (once) has passed",
            )
            .map(drop)
    })
}

#[test]
fn template_source_is_read_only_with_the_token() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        let listed = machines.cli("files ls")?;
        let sources = listed.split_whitespace().filter(|word| word.ends_with(".j2"));
        let sources = Vec::from_iter(sources);
        ensure!(sources.len() == 2, "{listed}");
        for path in sources {
            ensure!(curl(format!("http://10.0.0.1/{path}")).response()?.0 == 403);
        }
        machines
            .cli_says("profiles show debian", 0, "{{ profile_url }}")
            .map(drop)
    })
}

/// The name and stage of each device whose cells all lie within the screen's width, with whether the stage has a colour.
const ROWS_IN_SIGHT: &str = "[...document.querySelectorAll('#boots tbody tr')]
    .filter((row) => [...row.cells].every((cell) => cell.getBoundingClientRect().right <= innerWidth - 16))
    .map(({cells: [name, stage]}) =>
        [name.innerText, stage.innerText, getComputedStyle(stage).color !== getComputedStyle(name).color])";

/// It leaves its pictures in cargo's `target/tmp`.
#[test]
fn browser_shows_failures_and_pending_installations_first_on_a_laptop_and_a_phone() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        let (long, server) = ("a".repeat(64), server(1));
        let failing = ticket(&server, "525400000003__")?;
        ensure!(may_start(&failing, &server)?);
        request(&server, "for/525400000003__/failed/0x2e008001", &[])?;
        request(&server, "select/525400000003__", &[])?;
        machines.cli(&format!("devices set {long} --mac 525400000009"))?;
        machines.cli(&format!("profiles assign local {long}"))?;
        request(&server, &format!("select/525400000009_{UUID}_"), &[])?;

        let mut browser = Browser::open(machines.cli("login")?.trim(), machines.scratch())?;
        let rows = json!([
            ["web2", "failed", true],
            ["web1", "pending", true],
            [long, "local", false]
        ]);
        for (width, height) in [(1280, 1000), (375, 1400)] {
            browser.resize(width, height)?;
            eventually("every stage is in sight", DEADLINE, || {
                let shown = browser.evaluate(ROWS_IN_SIGHT)?;
                ensure!(shown == rows, "at {width} pixels: {shown}");
                Ok(())
            })?;
            ensure!(browser.evaluate("document.documentElement.scrollWidth <= innerWidth")? == true);
            browser.save_picture(format!("{}/status-{width}.png", env!("CARGO_TARGET_TMPDIR")).as_ref())?;
        }

        let shows_missed = "document.body.innerText.includes('missed-name')";
        ensure!(browser.evaluate("document.body.innerText.includes('select/')")? == false);
        browser.resize(1280, 1000)?;
        browser.evaluate("document.querySelector('summary').click()")?;
        request(&server, "missed-name", &[])?;
        eventually("the unfolded history is updated", DEADLINE, || {
            ensure!(browser.evaluate(shows_missed)? == true);
            Ok(())
        })?;
        browser.evaluate("document.querySelector('summary').scrollIntoView()")?;
        browser.save_picture(concat!(env!("CARGO_TARGET_TMPDIR"), "/status-history.png").as_ref())
    })
}

#[test]
fn restored_group_holds_pending_boots_until_they_are_resumed() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        machines.cli_says(&format!("backup --archive {ARCHIVE}"), 0, "")?;
        let used = ticket(&server(1), "525400000001__")?;
        ensure!(may_start(&used, &server(1))?);
        machines.start_restored(1, &["--archive", ARCHIVE])?;
        machines.await_whole()?;

        ensure!(!may_start(&used, &server(1))?);
        machines.cli_says(ORDER, 0, "web2 may be installed already")?;
        let held = "waiting: it was pending before the group was restored";
        machines.cli_says("devices ls", 0, held)?;
        machines.cli_says("devices resume web2", 0, "web2 boots debian (once)")?;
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
    })
}

/// The profile's script loads the answers as a file for Linux, which prints them.
#[test]
fn firmware_in_two_networks_gets_its_own_answers_through_a_failover_and_then_boots_its_disk()
-> anyhow::Result<()> {
    isolate(|| {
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
            format!("name,mac,disk\nnear,{MAC},sda\nfar,{far_mac},nvme0n1\n"),
        )?;
        site.servers.cli(&format!(
            "boot --script {files}/install.ipxe --attach {files} --profile p"
        ))?;
        site.servers.cli(&format!("devices import {}", sheet.display()))?;
        site.servers.cli("profiles assign p near far --once")?;

        let card = format!("virtio-net-pci.mac={far_mac}");
        for (name, disk) in [("near", "sda"), ("far", "nvme0n1")] {
            let power_on = |site: &BootSite| match name {
                "near" => site.power_on(Firmware::Ipxe, &[]),
                _ => far.power_on(Firmware::Ipxe, &["-global", &card], &site.scratch()),
            };
            let mut machine = power_on(&site)?;
            site.slow_down_guest()?;
            machine.pause_after(3 * MIB as u64)?;
            let leader = site.leader()?;
            site.servers.kill(leader);
            machine.resume()?;
            machine.runs_linux(&format!("host={name} disk={disk}"))?;
            site.servers.start_configured(leader)?;
            site.leader()?;
            site.servers
                .cli_says(&format!("devices show {name}"), 0, "local, after p (once)")?;
            drop(machine);
            power_on(&site)?.says("from Hard Disk")?;
        }
        Ok(())
    })
}

#[test]
fn edge_cache_that_no_longer_copies_devices_forgets_their_orders() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        ticket(&server(2), "52-54-00-00-00-01__")?;
        machines.edit(2, |file| file["prefixes"] = json!(["quorate-boot/profiles/"]))?;
        machines.start_configured(2)?;
        eventually("the order is gone", DEADLINE, || {
            let url = format!("http://{}/quorate-boot/select/52-54-00-00-00-01__", server(2));
            let (status, script) = curl(url).response()?;
            ensure!(status < 500 && !script.contains("debian"), "{script}");
            Ok(())
        })
    })
}

#[test]
fn broken_version_of_a_group_file_that_a_profile_includes_is_refused() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        machines.put(1, "common/disks.inc", b"{{ name }}")?;
        let template = machines.write_file(1, "answers.j2", "{% include 'common/disks.inc' %}")?;
        machines.cli(&format!(
            "boot /var/lib/quorate/linux --profile other --attach {template}"
        ))?;
        eventually("the broken file is refused", DEADLINE, || {
            machines.put(1, "common/disks.inc", b"{{ name }}")?;
            ensure!(machines.put(1, "common/disks.inc", b"{% if %}").is_err());
            Ok(())
        })
    })
}

#[test]
fn cut_off_edge_cache_starts_no_installation_that_includes_a_file_of_the_group() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        machines.put(1, "disk.inc", b"sda")?;
        let sheet = "name,kernel,cmdline\nother,linux,disk={% include 'disk.inc' %}\n";
        let sheet = machines.write_file(1, "profiles.csv", sheet)?;
        machines.cli(&format!("profiles import {sheet}"))?;
        machines.cli("profiles assign --once other 52:54:00:00:00:09")?;
        let ticket = ticket(&server(2), "52-54-00-00-00-09__")?;
        let script = || ticket.fetch(&server(2), "other", "quorate-once.ipxe");
        let await_disk = |disk| {
            eventually(disk, DEADLINE, || {
                let (status, script) = script()?;
                ensure!(status == 200 && script.contains(disk), "{script}");
                Ok(())
            })
        };
        await_disk("disk=sda")?;
        machines.block(2, &format!("ip saddr {}", address(1)))?;
        machines.put(1, "disk.inc", b"sdb")?;
        let (status, text) = script()?;
        ensure!(
            status == 503 && text.contains("may be outdated"),
            "{status} {text}"
        );
        machines.unblock(2)?;
        await_disk("disk=sdb")?;
        ensure!(may_start(&ticket, &server(2))?);
        Ok(())
    })
}

#[test]
fn bulk_undelete_brings_back_no_script_of_a_device() -> anyhow::Result<()> {
    with_devices(1, |machines| {
        for name in ["quorate-boot/devices/mac-525400000009", "other"] {
            machines.put(1, name, b"#!ipxe")?;
            machines.cli(&format!("files rm {name}"))?;
        }
        machines.cli_says("files undelete --since 1h", 0, "1 files undeleted")?;
        ensure!(!machines.cli("files ls")?.contains("mac-525400000009"));
        Ok(())
    })
}

//! Machines boot with real firmware through a failover, even while other machines were powered off in the middle of a
//! download. Name rules and a template provide their files.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::clock::{DEADLINE, eventually};
use e2e::data::MIB;
use e2e::firmware::{FIRST_MACHINE, Firmware, SERVER, Switch};
use e2e::namespace::{ip, isolate, run};
use e2e::process::Process;
use e2e::{Group, GroupOptions, curl};
use serde_json::json;

/// The longest stall that does not count as an interruption. An election plus one retransmission takes a third of it.
const PAUSE_MAX: Duration = Duration::from_millis(1500);
/// The machine's value in the template's table. It ends up on the kernel command line.
const RACK: &str = "r17";

/// Two machines on the switch that lose their power while each downloads a file.
fn machines_that_vanish(group: &Group) -> anyhow::Result<()> {
    // Mount a private /run, because named network namespaces are files below it.
    run("mount", &["-t", "tmpfs", "names", "/run"])?;
    // `Curl::on` runs in the namespace of this name.
    ip("netns add m1")?;
    ip("link add port type veth peer name eth0 netns m1")?;
    ip("link set port master switch up")?;
    ip("-n m1 link set eth0 up")?;
    let mut downloads = Vec::new();
    for host in [100, 101] {
        let address = format!("10.99.7.{host}");
        ip(&format!("-n m1 addr add {address}/24 dev eth0"))?;
        let file = group.scratch().join(&address);
        let request = curl(format!("tftp://{SERVER}/large")).args(["--interface", &address, "-o"]);
        let client = request.args([&file]).on(1).command();
        let download = Process::start("a download", client, group.scratch().join("client"))?;
        downloads.push((download, file));
    }
    eventually("both have begun", DEADLINE, || {
        for (_, file) in &downloads {
            let bytes = std::fs::metadata(file).context("the first block")?.len();
            ensure!(bytes > 0, "{bytes} bytes have come");
        }
        Ok(())
    })?;
    for (mut download, _) in downloads {
        ensure!(
            download.ended()?.is_none(),
            "the file is too small: it is there already"
        );
    }
    ip("link del port")
}

/// Starts a group whose files are reachable only through name rules. The boot loader's configuration comes from a
/// template.
fn serve(firmware: Firmware, place: &Path) -> anyhow::Result<Group> {
    let (root, site) = (place.join("root"), place.join("root/site"));
    firmware.fill(&site, "rack={{ racks[address].name }}")?;
    let large = File::create(site.join("large")).context("creating a large file")?;
    large.set_len(30 * MIB as u64).context("creating a large file")?;
    let racks = json!({ FIRST_MACHINE: {"name": RACK} });
    std::fs::write(root.join("racks.json"), racks.to_string()).context("writing the table")?;
    let rules = json!([
        {"pattern": format!("^{}$", firmware.configuration()), "template": {"tables": ["racks.json"]}},
        {"pattern": "^", "to": ["site/"]},
    ]);
    let group = Group::start_with(GroupOptions {
        tftp_root: Some(root),
        tftp_options: Some(json!({ "names": rules })),
        listen: Some(format!("{SERVER}:69").parse()?),
        ..GroupOptions::default()
    })?;
    group.supervisor()?.await_output("files imported")?;
    Ok(group)
}

/// Boots a machine whose server dies in the middle of each large file. Returns the longest stall.
fn boot(switch: &Switch, firmware: Firmware) -> anyhow::Result<Duration> {
    let place = tempfile::tempdir().context("creating a directory")?;
    let group = serve(firmware, place.path())?;
    machines_that_vanish(&group)?;
    let mut machine = switch.boot(firmware, &place.path().join("root/site"), place.path())?;
    for file in firmware.large_files() {
        group.all_ready()?;
        machine.has_half(file)?;
        group.kill_leader()?;
    }
    let pause = machine.runs_linux(&format!("rack={RACK}"))?;
    eprintln!("{firmware:?}: {machine:?}");
    Ok(pause)
}

fn boots_through_a_fail_over(firmware: Firmware) -> anyhow::Result<()> {
    isolate(|| {
        let place = tempfile::tempdir().context("creating a directory")?;
        let switch = Switch::start(place.path())?;
        let pause = boot(&switch, firmware)?;
        ensure!(pause < PAUSE_MAX, "the boot stalled for {pause:?}");
        Ok(())
    })
}

#[test]
fn ipxe_boots_through_a_fail_over() -> anyhow::Result<()> {
    boots_through_a_fail_over(Firmware::Ipxe)
}

#[test]
fn pxelinux_boots_through_a_fail_over() -> anyhow::Result<()> {
    boots_through_a_fail_over(Firmware::Pxelinux)
}

#[test]
fn uefi_and_grub_boot_through_fail_overs() -> anyhow::Result<()> {
    boots_through_a_fail_over(Firmware::Uefi)
}

#[test]
fn uefi_and_ipxe_boot_over_http_through_a_fail_over() -> anyhow::Result<()> {
    isolate(|| {
        let place = tempfile::tempdir().context("creating a directory")?;
        let switch = Switch::start(place.path())?;
        let group = serve(Firmware::UefiHttp, place.path())?;
        let root = place.path().join("root/site");
        let mut machine = switch.boot(Firmware::UefiHttp, &root, place.path())?;
        // UEFI's own client loads less than this, and would give up if its server died.
        group.kill_http_server_after(4 * MIB as u64)?;
        machine.runs_linux(&format!("rack={RACK}")).map(drop)
    })
}

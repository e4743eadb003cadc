//! `quorate-agent boot` and ProxyDHCP boot real firmware, beside a DHCP server that knows nothing of booting.

use anyhow::ensure;
use e2e::Site;
use e2e::boot_site::{BootSite, MAC};
use e2e::firmware::Firmware;
use e2e::namespace::isolate;
use serde_json::json;

const UUID: &str = "00112233-4455-6677-8899-aabbccddeeff";
const OTHER_MAC: &str = "52:54:00:00:00:02";

/// Runs `quorate-agent boot` without a group on the only server.
fn serve(site: &mut BootSite, more: &[&str]) -> anyhow::Result<()> {
    let (kernel, initrd) = (site.file("linux"), site.file("initramfs"));
    let words = [
        "boot",
        "--standalone",
        &kernel,
        &initrd,
        "--cmdline",
        "console=ttyS0 quiet one=command",
    ];
    site.servers.start(1, &[&words, more].concat())?;
    site.servers.await_log(1, "ready: start the machines")
}

#[test]
fn one_command_boots_the_named_machines_and_no_other() -> anyhow::Result<()> {
    isolate(|| {
        let mut site = BootSite::connect(1)?;
        serve(&mut site, &["--device", MAC, "--device", UUID])?;
        let card = format!("virtio-net-pci.mac={OTHER_MAC}");
        let other = site.power_on(Firmware::Ipxe, &["-global", &card])?;
        other.says("Nothing to boot")?;
        let requests = site.requests(1, OTHER_MAC)?;
        ensure!(
            requests.iter().all(|request| request.end == "unknown"),
            "{requests:?}"
        );
        site.servers
            .await_log(1, "no profile is assigned to the device")?;
        drop(other);
        for (firmware, hardware) in [
            (Firmware::Ipxe, &[][..]),
            (Firmware::Uefi, &["-global", &card, "-uuid", UUID]),
            (Firmware::UefiHttp, &[]),
        ] {
            site.power_on(firmware, hardware)?.runs_linux("one=command")?;
        }
        site.has_request(1, "UEFI HTTP", "answered")
    })
}

#[test]
fn a_machine_boots_once_through_two_failovers() -> anyhow::Result<()> {
    isolate(|| BootSite::boot_through_two_failovers(Firmware::Ipxe))
}

/// The group has no HTTP port, so iPXE loads everything over TFTP.
#[test]
fn a_script_profile_boots_a_machine_that_is_named_by_its_serial_number() -> anyhow::Result<()> {
    isolate(|| {
        let site = BootSite::with_group(&json!({"kind": "tftp", "proxyDhcp": {"answerAll": true}}))?;
        let script = site.scratch().join("menu.ipxe");
        std::fs::write(
            &script,
            "\u{feff}#!ipxe\r\necho the script of ${serial} runs\r\nshell\r\n",
        )?;
        let script = script.display().to_string();
        site.servers.run(
            1,
            &["boot", "--script", &script, "--device", "serial:CZ 1/2", "--once"],
        )?;
        let machine = site.power_on(Firmware::Ipxe, &["-smbios", "type=1,serial=CZ 1/2"])?;
        machine.says("the script of CZ 1/2 runs")?;
        let third = site.servers.at(3);
        third.cli_says("profiles ls", 0, "serial:CZ 1/2  local").map(drop)
    })
}

#[test]
fn profiles_are_stored_from_urls_replaced_removed_and_undeleted() -> anyhow::Result<()> {
    isolate(|| {
        let site = BootSite::with_group(&json!({"kind": "tftp", "http": {"listen": "0.0.0.0:80"}}))?;
        let check = |line: &str, code, part: &str| site.servers.cli_says(line, code, part);
        site.servers.put(1, "first", b"1")?;
        site.servers.put(1, "second", b"2")?;
        let url = format!("http://10.0.0.{}", site.leader()?);
        check(&format!("boot {url}/absent --device {MAC}"), 1, "404")?;
        check(
            &format!("boot {url}/first --profile p --device {MAC}"),
            0,
            "ProxyDHCP is off",
        )?;
        check(
            &format!("boot {url}/second --profile p"),
            0,
            "stored the profile p",
        )?;
        ensure!(!check("files ls", 0, "-second")?.contains("-first"));
        check("devices", 0, "MISSED NAME")?;
        site.servers.put(1, "page", b"<!DOCTYPE html>")?;
        check(&format!("boot {url}/page --profile q"), 1, "page is a web page")?;
        check("profiles assign q default", 1, "there is no profile `q`")?;
        check("profiles assign p default --once", 1, "name each machine")?;
        for line in ["profiles rm p --check", "profiles rm p"] {
            check(line, 1, &format!("{MAC} boots the profile `p`"))?;
        }
        check(&format!("profiles unassign {MAC}"), 0, "")?;
        check("profiles rm p", 0, "")?;
        ensure!(!check("files ls", 0, "loaders/")?.contains("profiles/"));
        check("files undelete --prefix quorate-boot/profiles/p/", 0, "")?;
        check("profiles show p", 0, "-second")?;
        let page = site.servers.admin_request(2, "/")?.text()?;
        ensure!(
            page.contains("Names most often missed") && page.contains("absent"),
            "{page}"
        );
        Ok(())
    })
}

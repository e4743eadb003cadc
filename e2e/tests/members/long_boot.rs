//! The slow boots through ProxyDHCP, which `e2e/run long boot` runs.

use std::os::unix::fs::symlink;
use std::process::Command;

use anyhow::Context;
use e2e::boot_site::BootSite;
use e2e::firmware::Firmware;
use e2e::namespace::{isolate, run};
use e2e::program::{agent, guide_blocks, tools};
use serde_json::json;

#[test]
fn uefi_boots_through_two_failovers() -> anyhow::Result<()> {
    isolate(|| BootSite::boot_through_two_failovers(Firmware::Uefi))
}

#[test]
fn uefi_http_boots_through_two_failovers() -> anyhow::Result<()> {
    isolate(|| BootSite::boot_through_two_failovers(Firmware::UefiHttp))
}

/// The site has no Debian mirror, so the test ends when the installer has loaded its answers from the group.
#[test]
fn the_debian_guide_starts_an_unattended_installation() -> anyhow::Result<()> {
    isolate(|| {
        let script = guide_blocks("install-debian", "sh")?.concat();
        let site = BootSite::with_group(&json!({"kind": "tftp", "http": {"listen": "0.0.0.0:80"}}))?;
        let work = site.scratch();
        symlink(agent()?, work.join("quorate-agent"))?;
        // `e2e/run` has unpacked the installer's package instead of installing it.
        let unpacked = tools()
            .context("finding the unpacked packages")?
            .join("installer");
        let layers = format!("lowerdir={}:/usr/lib", unpacked.join("usr/lib").display());
        run(
            "mount",
            &["-t", "overlay", "-o", &layers, "installer", "/usr/lib"],
        )?;
        let disk = site.servers.disk(1).display().to_string();
        run("mount", &["--rbind", &disk, "/var/lib/quorate"])?;
        let mut commands = Command::new("ip");
        commands.args(["netns", "exec", "m1", "bash", "-euc"]);
        commands
            .arg(format!("PATH=$PWD:$PATH\n{script}"))
            .current_dir(&work);
        e2e::process::run(commands, None)?;

        let machine = site.power_on(Firmware::Ipxe, &["-m", "1024"])?;
        site.has_request(2, "/booted/", "complete")?;
        site.has_request(2, "preseed.cfg", "complete")?;
        drop(machine);
        let _again = site.power_on(Firmware::Ipxe, &[])?;
        site.has_request(2, "local.ipxe", "complete")
    })
}
